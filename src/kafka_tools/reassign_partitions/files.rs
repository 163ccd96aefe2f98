//! The JSON files with the current or the proposed replicas of partitions, and their validation.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Assignment, LogDirs, joined};
use crate::json;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_tools::options::Exception;
use vltava_tools::tool::duplicates;

/// The value for a log directory in the JSON file that lets the broker choose the directory.
const ANY: &str = "any";

/// Formats an assignment as Kafka does. A replica without a known directory gets `any`.
pub(super) fn write(assignment: &Assignment, dirs: &LogDirs) -> String {
    let partitions: Vec<Value> = assignment
        .iter()
        .map(|(topic_partition, replicas)| {
            let dir = |node: &NodeId| {
                dirs.get(&(topic_partition.clone(), *node)).map_or(ANY, String::as_str)
            };
            json!({
                "topic": topic_partition.topic,
                "partition": topic_partition.partition,
                "replicas": replicas,
                "log_dirs": replicas.iter().map(dir).collect::<Vec<_>>(),
            })
        })
        .collect();
    json!({"version": 1, "partitions": partitions}).to_string()
}

/// Parses and checks an assignment: the brokers of each partition, and the log directories that are not `any`.
pub(super) fn parse(text: &str) -> Result<(Assignment, LogDirs), Exception> {
    let mut assignment = Assignment::new();
    let mut dirs = LogDirs::new();
    let mut repeated_partitions = BTreeSet::new();
    for (partition, replicas, dir_names) in entries(text)? {
        for (&node, dir) in replicas.iter().zip(dir_names).filter(|(_, dir)| dir != ANY) {
            dirs.insert((partition.clone(), node), dir);
        }
        if assignment.insert(partition.clone(), replicas).is_some() {
            repeated_partitions.insert(partition);
        }
    }

    if assignment.is_empty() {
        return Err(Exception::plain("Partition reassignment list cannot be empty"));
    }
    if let Some((partition, _)) = assignment.iter().find(|(_, replicas)| replicas.is_empty()) {
        return Err(Exception::plain(format!(
            "Partition replica list cannot be empty: {partition}"
        )));
    }
    if !repeated_partitions.is_empty() {
        let twice = joined(repeated_partitions);
        return Err(Exception::plain(format!(
            "Partition reassignment contains duplicate topic partitions: {twice}"
        )));
    }

    let mut repeated_brokers = Vec::new();
    for (partition, replicas) in &assignment {
        let repeated = duplicates(replicas);
        if !repeated.is_empty() {
            repeated_brokers
                .push(format!("{partition} contains multiple entries for {}", joined(repeated)));
        }
    }
    if !repeated_brokers.is_empty() {
        let repeated_brokers = repeated_brokers.join("; ");
        return Err(Exception::plain(format!(
            "A partition has the same broker twice: {repeated_brokers}"
        )));
    }
    Ok((assignment, dirs))
}

/// A partition in the file, its replicas, and the log directory of each replica.
type Entry = (TopicPartition, Vec<NodeId>, Vec<String>);

fn entries(text: &str) -> Result<Vec<Entry>, Exception> {
    if text.trim().is_empty() {
        return Err(Exception::plain("The input string shouldn't be empty"));
    }
    let file = parse_file(text)?;
    json::entries(&file, "partitions", entry)
}

fn entry(entry: &Value) -> Result<Entry, Exception> {
    let topic = json::field(entry, "topic", json::text)?;
    let partition = TopicPartition::new(topic, json::field(entry, "partition", json::integer)?);
    let replicas = json::entries(entry, "replicas", json::integer)?;
    let dirs = match json::optional(entry, "log_dirs")? {
        Some(_) => json::entries(entry, "log_dirs", json::text)?,
        None => vec![ANY.to_owned(); replicas.len()],
    };
    if dirs.len() != replicas.len() {
        let replicas: Vec<_> = replicas.iter().map(ToString::to_string).collect();
        return Err(Exception::plain(format!(
            "The replicas [{}] and the log_dirs [{}] of {partition} differ in number",
            replicas.join(", "),
            dirs.join(", ")
        )));
    }
    Ok((partition, replicas, dirs))
}

/// Parses the JSON of a file, and checks its version.
fn parse_file(text: &str) -> Result<Value, Exception> {
    let file = json::parse(text)
        .map_err(|why| Exception::plain(format!("The file is not valid JSON: {why}")))?;
    match json::version(&file)? {
        1 => Ok(file),
        version => Err(Exception::plain(format!("Not supported version field value {version}"))),
    }
}

/// The topics that `--topics-to-move-json-file` names.
pub(super) fn topics(text: &str) -> Result<Vec<String>, Exception> {
    let file = parse_file(text)?;
    if json::optional(&file, "topics")?.is_none() {
        return Ok(Vec::new());
    }
    let topics = json::entries(&file, "topics", |entry| json::field(entry, "topic", json::text))?;
    match duplicates(&topics) {
        twice if twice.is_empty() => Ok(topics),
        twice => {
            let twice = joined(twice);
            Err(Exception::plain(format!("The file names a topic twice: {twice}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_survive_a_round_trip() {
        let text = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["/a","any"]}]}"#;
        let (assignment, dirs) = parse(text).expect("it can be read");
        assert_eq!(dirs.len(), 1);
        assert_eq!(write(&assignment, &dirs), text);
    }

    #[test]
    fn invalid_files_are_reported() {
        let says = |partitions: &str| {
            let text = format!("{{\"partitions\":[{partitions}]}}");
            parse(&text).expect_err("it is wrong").message
        };
        assert_eq!(says(""), "Partition reassignment list cannot be empty");
        assert_eq!(
            says(r#"{"topic":"t","partition":0,"replicas":[1,1]}"#),
            "A partition has the same broker twice: t-0 contains multiple entries for 1"
        );
        assert_eq!(
            says(r#"{"topic":"t","partition":0,"replicas":[]}"#),
            "Partition replica list cannot be empty: t-0"
        );
        assert_eq!(
            says(r#"{"topic":"t","partition":0,"replicas":[1,"2"]}"#),
            r#""partitions": entry 1: "replicas": entry 2: "2" is not a whole number of 32 bits"#
        );
        assert_eq!(
            says(r#"{"topic":"t","partition":0,"replicas":[1],"log_dirs":[null]}"#),
            r#""partitions": entry 1: "log_dirs": entry 1: null is not text in quotes"#
        );
        assert_eq!(
            says(r#"{"topic":"t","partition":0,"replicas":[1,2],"log_dirs":["any"]}"#),
            r#""partitions": entry 1: The replicas [1, 2] and the log_dirs [any] of t-0 differ in number"#
        );
        assert!(parse("").expect_err("empty").message.ends_with("shouldn't be empty"));
        let topics = topics(r#"{"topics":[{"topic":"a"},{"topic":"a"}]}"#);
        assert!(topics.expect_err("twice").message.ends_with("a topic twice: a"));
    }
}
