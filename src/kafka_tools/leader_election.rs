//! `kafka-leader-election`: elects preferred or unclean leaders, with Kafka's options, output and exit codes.

use std::collections::BTreeSet;

use crate::hash_order::sort_as_hash_map;
use crate::json;
use vltava_client::Cluster;
use vltava_client::admin::partitions::{self, Election};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_tools::help::commands::replicas::LEADER_ELECTION;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::tool::ELECTION_TIMEOUT_MS;
use vltava_tools::tool::{duplicates, joined};
use vltava_tools::{say, tool, user_file};

const USAGE: Usage = Usage::new(&LEADER_ELECTION);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse_some(args)?;
    let kind = election_type(&given)?;
    check(&given)?;
    let partitions = partitions(&given)?;
    let file = if given.has("command-config") { "command-config" } else { "admin.config" };
    let mut cluster = tool::cluster_with(&given, "bootstrap-server", file)?;
    Ok(tool::run(elect(&mut cluster, kind, partitions))?)
}

/// The name of the election type, and the type; none if it was not given.
fn election_type(given: &Given) -> Result<Option<(&'static str, Election)>, Exception> {
    let Some(text) = given.value("election-type")? else { return Ok(None) };
    match text.to_ascii_uppercase().as_str() {
        "PREFERRED" => Ok(Some(("PREFERRED", Election::Preferred))),
        "UNCLEAN" => Ok(Some(("UNCLEAN", Election::Unclean))),
        _ => Err(Exception::plain(format!(
            "--election-type takes preferred or unclean, not '{text}'."
        ))),
    }
}

fn check(given: &Given) -> Result<(), Exception> {
    if !given.has("election-type") {
        return Err(Exception::plain("--election-type is missing: preferred or unclean."));
    }
    let ways = ["topic", "all-topic-partitions", "path-to-json-file"];
    if ways.into_iter().filter(|option| given.has(option)).count() != 1 {
        return Err(Exception::plain(format!(
            "Give exactly one of these options: {}",
            ways.join(", ")
        )));
    }
    match (given.has("topic"), given.has("partition")) {
        (true, false) => Err(Exception::plain("--topic needs --partition.")),
        (false, true) => Err(Exception::plain("Option partition is only allowed if topic is used")),
        _ => Ok(()),
    }
}

/// The partitions given by the options; none for all.
fn partitions(given: &Given) -> Result<Option<BTreeSet<TopicPartition>>, Exception> {
    if let Some(path) = given.value("path-to-json-file")? {
        return parse(&user_file::read_text(path)?).map(Some);
    }
    let Some(topic) = given.value("topic")? else { return Ok(None) };
    let partition = given.number("partition")?.unwrap_or_default();
    Ok(Some(BTreeSet::from([TopicPartition::new(topic, partition)])))
}

/// Parses the file of `--path-to-json-file`. A partition may be listed once.
fn parse(text: &str) -> Result<BTreeSet<TopicPartition>, Exception> {
    let refuse =
        |why: String| Exception::new("org.apache.kafka.server.common.AdminOperationException", why);
    let file =
        json::parse(text).map_err(|why| refuse(format!("The file is not valid JSON: {why}")))?;
    let partitions = json::optional(&file, "partitions")?;
    let missing = "Replica election data is missing \"partitions\" field";
    partitions.ok_or_else(|| refuse(missing.to_owned()))?;

    let listed = json::entries(&file, "partitions", |entry| {
        let topic = json::field(entry, "topic", json::text)?;
        Ok(TopicPartition::new(topic, json::field(entry, "partition", json::integer)?))
    })?;
    let repeated = joined(duplicates(listed.iter().map(ToString::to_string)));
    if !repeated.is_empty() {
        return Err(refuse(format!(
            "Replica election data contains duplicate partitions: {repeated}"
        )));
    }
    Ok(listed.into_iter().collect())
}

/// Lists `partitions` in the order in which Kafka's tool prints them: that of Java's `HashMap`.
fn format_partitions(partitions: &mut [TopicPartition]) -> String {
    sort_as_hash_map(partitions);
    partitions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Elects leaders for `partitions`, or with `None` for all, and prints the outcomes. A partition
/// that has the right leader already is no failure.
///
/// `kind` is the type of election, preferred or unclean, in two forms: its name for the output, and
/// its value for the request.
async fn elect(
    cluster: &mut Cluster,
    kind: Option<(&str, Election)>,
    partitions: Option<BTreeSet<TopicPartition>>,
) -> Result<(), Exception> {
    let (name, election_type) = kind.unwrap_or_default();
    let outcomes =
        partitions::elect(cluster, election_type, partitions.as_ref(), ELECTION_TIMEOUT_MS)
            .await
            .map_err(|error| match error.code() {
            Some(ErrorCode::ClusterAuthorizationFailed) => {
                Exception::plain("Not authorized to perform leader election")
            }
            Some(_) => Exception::plain(error.to_string()),
            None => error.into(),
        })?;

    let mut elected = Vec::new();
    let mut not_needed = Vec::new();
    let mut failures = Vec::new();
    for (partition, outcome) in outcomes {
        match outcome {
            Ok(()) => elected.push(partition),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                not_needed.push(partition)
            }
            Err(error) => failures.push((partition, error)),
        }
    }

    if !elected.is_empty() {
        say(&format!(
            "Successfully completed leader election ({name}) for partitions {}\n",
            format_partitions(&mut elected)
        ));
    }
    if !not_needed.is_empty() {
        say(&format!(
            "Valid replica already elected for partitions {}\n",
            format_partitions(&mut not_needed)
        ));
    }

    if failures.is_empty() {
        return Ok(());
    }
    let thrown = Exception::plain(format!("{} replica(s) could not be elected", failures.len()));
    for (partition, error) in failures {
        let line = Exception::from(error).to_string();
        say(&format!(
            "Error completing leader election ({name}) for partition: {partition}: {line}\n"
        ));
    }
    Err(thrown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complaint(line: &str) -> String {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        match execute(&args) {
            Err(Stop::Throw(thrown)) => thrown.message,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        assert_eq!(
            complaint("--bootstrap-server x --election-type best"),
            "--election-type takes preferred or unclean, not 'best'."
        );
        assert_eq!(
            complaint("--bootstrap-server x --topic t"),
            "--election-type is missing: preferred or unclean."
        );
        let start = "--bootstrap-server x --election-type preferred ";
        assert_eq!(
            complaint(&format!("{start} --topic t --all-topic-partitions")),
            "Give exactly one of these options: topic, all-topic-partitions, path-to-json-file"
        );
        assert_eq!(complaint(&format!("{start} --topic t")), "--topic needs --partition.");
    }

    #[test]
    fn election_files_are_parsed_and_checked() {
        let topic_partitions = parse(r#"{"partitions":[{"topic":"t","partition":1}]}"#);
        assert_eq!(topic_partitions, Ok(BTreeSet::from([TopicPartition::new("t", 1)])));
        let twice = r#"{"partitions":[{"topic":"t","partition":1},{"topic":"t","partition":1}]}"#;
        assert!(parse(twice).expect_err("twice").message.ends_with("duplicate partitions: t-1"));
        let text = r#"{"partitions":[{"topic":"t","partition":"1"}]}"#;
        let says = parse(text).expect_err("it is text").message;
        assert!(says.ends_with("\"1\" is not a whole number of 32 bits"), "{says}");
    }
}
