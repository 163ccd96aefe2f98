//! `vltava topic-usage`: each topic's size, last write, last read and groups.

use std::cmp::Reverse;

use super::command::{self, Failure, UNANSWERED};
use super::units::{size, span};
use vltava_client::Cluster;
use vltava_operations::topic_usage::{self, Reader, Topic, TopicUsage};
use vltava_protocol::amounts::parse_span;
use vltava_protocol::calendar::iso;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::json::encode;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::topic_usage::Question;
use vltava_protocol::types::Millis;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::topics::TOPIC_USAGE as TOOL;
use vltava_tools::{complain, say, tool};

const HEADS: [&str; 7] =
    ["TOPIC", "SIZE", "LAST-WRITE", "LAST-READ", "UNUSED-FOR", "KNOWN-SINCE", "GROUPS"];
/// The most groups that the table names for a topic.
const GROUPS_MAX: usize = 3;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, list)
}

async fn list(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let sort = sorter(parsed.value("sort").unwrap_or("unused"))?;
    let unused_min_ms = parsed.value("unused-for").map(parse_unused_for).transpose()?;
    let question = Question { topic: parsed.value("topic").map(str::to_owned) };

    let mut usage = match (topic_usage::list(cluster, &question).await, &question.topic) {
        (Err(error), Some(topic)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            let known = cluster.metadata(None, false).await?.topics;
            return Err(Failure::no_topic(topic, known.iter().filter_map(|it| it.name.as_deref())));
        }
        (Err(error), _) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return Err(Failure::new("this needs the permission Describe on the cluster."));
        }
        (usage, _) => usage?,
    };

    let mut topics = std::mem::take(&mut usage.topics);
    let mut remark = String::new();
    if let Some(min_ms) = unused_min_ms {
        remark = too_young(&topics, usage.now, min_ms);
        topics.retain(|topic| usage.unused_ms(topic) >= Some(min_ms));
    }
    sort(&mut topics);
    usage.topics = topics;

    if parsed.has("json") {
        say(&format!("{}\n", encode(&usage)));
    } else if usage.topics.is_empty() && unused_min_ms.is_some() {
        say(&format!("No topic is known to be unused for that long.\n{remark}"));
    } else {
        let rows = Vec::from_iter(usage.topics.iter().map(|topic| row(&usage, topic)));
        say(&(tool::table(&HEADS, &rows) + &remark));
    }

    for sentence in &usage.missing {
        complain(&format!("{sentence}\n"));
    }
    Ok(if usage.missing.is_empty() { 0 } else { UNANSWERED })
}

/// A span needs its unit: a bare 30 would be milliseconds, and list nearly all topics as unused.
fn parse_unused_for(text: &str) -> Result<Millis, Failure> {
    let has_unit = text.ends_with(|letter: char| letter.is_ascii_alphabetic());
    match parse_span(text) {
        Some(ms) if has_unit && ms >= 0 => Ok(ms),
        _ => Err(Failure::misread(format!(
            "--unused-for needs a time with its unit, such as 30d or 12h, not '{}'",
            OnOneLine(text)
        ))),
    }
}

/// The function that sorts by the column `name`. Equal topics stay in the order of their names.
fn sorter(name: &str) -> Result<fn(&mut [Topic]), Failure> {
    Ok(match name {
        "unused" => |topics| topics.sort_by_key(|it| it.unused_since.unwrap_or(Millis::MAX)),
        "size" => |topics| topics.sort_by_key(|it| Reverse(it.bytes)),
        "write" => |topics| topics.sort_by_key(|it| it.last_write),
        "read" => |topics| topics.sort_by_key(|it| it.last_read),
        "groups" => |topics| topics.sort_by_key(|it| it.groups.len()),
        "name" => |_| {},
        _ => {
            return Err(Failure::misread(format!(
                "--sort takes unused, size, write, read, groups or name, not '{}'",
                OnOneLine(name)
            )));
        }
    })
}

/// A line about the topics that have not been watched for `min_ms` yet; empty if there are none.
fn too_young(topics: &[Topic], now: Option<Millis>, min_ms: Millis) -> String {
    let Some(now) = now else { return String::new() };
    let beginnings = topics.iter().filter_map(|topic| topic.known_since);
    let recent = Vec::from_iter(beginnings.filter(|since| now - since < min_ms));
    let Some(earliest) = recent.iter().min() else { return String::new() };
    format!(
        "The use of {} is known only since {} or later, which is too short to tell.\n",
        command::counted(recent.len(), "topic"),
        iso(earliest / 1_000)
    )
}

fn row(usage: &TopicUsage, topic: &Topic) -> Vec<String> {
    // An empty cell says "none" only if all sources have answered.
    let none = if topic.known_since.is_some() { "-" } else { "?" };
    let moment = |time: Option<Millis>| time.map_or(none.to_owned(), |ms| iso(ms / 1_000));

    let mut groups = Vec::from_iter(topic.groups.iter());
    groups.sort_by_key(|group| group.members == 0);
    let mut names = command::list(groups.iter().take(GROUPS_MAX).map(|group| group_name(group)));
    if groups.len() > GROUPS_MAX {
        names += &format!(" and {} more", groups.len() - GROUPS_MAX);
    }

    vec![
        topic.name.clone(),
        topic.bytes.map_or("?".to_owned(), size),
        moment(topic.last_write),
        moment(topic.last_read),
        usage.unused_ms(topic).map_or(none.to_owned(), span),
        moment(topic.known_since),
        if groups.is_empty() { none.to_owned() } else { names },
    ]
}

fn group_name(group: &Reader) -> String {
    let name = group.name.as_deref().unwrap_or("(hidden)");
    if group.members == 0 { format!("{name} (idle)") } else { name.to_owned() }
}
