//! `kafka-get-offsets`: prints the offsets of partitions at a time, with Kafka's options, output and exit codes.

use std::collections::BTreeMap;

use vltava_client::offsets::list_offsets;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::java;
use vltava_protocol::types::{Millis, PartitionId, TopicPartition, is_internal_topic};
use vltava_tools::help::commands::topics::GET_OFFSETS;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::tool::{self, IncludeList};
use vltava_tools::{complain, say};

const USAGE: Usage = Usage::new(&GET_OFFSETS);

/// The named times, and their numbers in the protocol.
const TIMES: [(&str, Millis); 6] = [
    ("latest", -1),
    ("earliest", -2),
    ("max-timestamp", -3),
    ("earliest-local", -4),
    ("latest-tiered", -5),
    ("earliest-pending-upload", -6),
];

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options(args).and_then(|options| {
        let mut cluster = tool::admin_cluster(&options.given, "bootstrap-server")?;
        Ok(tool::run(print(&mut cluster, &options))?)
    });
    if matches!(outcome, Err(Stop::Throw(_))) {
        vltava_tools::output::begin_error("Error occurred: ");
    }
    tool::outcome(outcome, &USAGE)
}

struct Options {
    given: Given,
    time: Millis,
    rules: Vec<Rule>,
}

/// Selects a range of partitions in each topic that matches a regular expression.
struct Rule {
    topics: IncludeList,
    from: PartitionId,
    /// The end of the range of partitions, exclusive.
    until: PartitionId,
}

impl Rule {
    fn includes(&self, partition: &TopicPartition) -> Result<bool, Exception> {
        let in_range = (self.from..self.until).contains(&partition.partition);
        Ok(in_range && self.topics.includes(&partition.topic)?)
    }
}

fn options(args: &[String]) -> Result<Options, Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server"])?;
    let topic = given.value("topic")?;
    let partitions = given.value("partitions")?;
    let rules = match given.value("topic-partitions")? {
        Some(_) if topic.is_some() || partitions.is_some() => {
            return Err(
                Exception::plain("--topic-partitions excludes --topic and --partitions").into()
            );
        }
        Some(text) => java::split(text, ',').into_iter().map(rule).collect::<Result<_, _>>()?,
        None => plain_rules(topic, partitions)?,
    };
    let time = time(given.value("time")?.unwrap_or("latest"))?;
    Ok(Options { time, rules, given })
}

/// Parses `--time`: one of the names in `TIMES`, a number, or a moment in words.
fn time(text: &str) -> Result<Millis, Exception> {
    let named = TIMES.iter().find(|(name, _)| *name == text).map(|(_, time)| *time);
    named
        .or_else(|| java::parse_integer(text))
        .or_else(|| {
            vltava_tools::time::parse_moment(text, vltava_protocol::clock::Clock::System.now())
        })
        .ok_or_else(|| {
            Exception::plain(format!(
                "--time takes a name such as earliest, {}, not '{text}'.",
                vltava_tools::time::MOMENTS
            ))
        })
}

/// The rules for `--topic` and `--partitions`.
fn plain_rules(topic: Option<&str>, partitions: Option<&str>) -> Result<Vec<Rule>, Exception> {
    let rule = |from, until| -> Result<Rule, Exception> {
        Ok(Rule { topics: IncludeList::new(topic.unwrap_or(".*"))?, from, until })
    };
    let Some(list) = partitions.filter(|list| !list.is_empty()) else {
        return Ok(vec![rule(0, PartitionId::MAX)?]);
    };
    java::split(list, ',')
        .into_iter()
        .map(|text| match java::parse_integer::<PartitionId>(text) {
            Some(partition) => rule(partition, partition.saturating_add(1)),
            None => {
                Err(Exception::plain(format!("--partitions takes numbers such as 0,2, not {list}")))
            }
        })
        .collect()
}

/// Parses `topic`, `topic:3`, `topic:3-`, `topic:-5` or `topic:3-5`. The topic is a regular expression, and optional.
fn rule(text: &str) -> Result<Rule, Exception> {
    let wrong = || Exception::plain(format!("Invalid rule specification: {text}"));
    let (topic, partitions) = match text.split_once(':') {
        Some((topic, partitions)) => (topic, partitions),
        None => (text, "-"),
    };
    let number = |text: &str, default: PartitionId| match text {
        "" => Ok(default),
        text if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().map_err(|_| wrong()),
        _ => Err(wrong()),
    };

    let (from, until) = match partitions.split_once('-') {
        Some((from, until)) => (number(from, 0)?, number(until, PartitionId::MAX)?),
        None if partitions.is_empty() => (0, PartitionId::MAX),
        None => {
            let partition = number(partitions, 0)?;
            (partition, partition.saturating_add(1))
        }
    };
    let topics = IncludeList::new(if topic.is_empty() { ".*" } else { topic })?;
    Ok(Rule { topics, from, until })
}

/// Prints `topic:partition:offset` for each selected partition. The command line selects them by
/// rules, each of which is a pattern for topics with a range of partitions.
///
/// A partition without an offset at the wanted time is left out. One with an error is reported and
/// skipped.
async fn print(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let answer = cluster.metadata(None, true).await?;
    ClientError::check(answer.error_code, None)?;

    // Select the partitions. The first rule that matches is enough.
    let exclude_internal = options.given.has("exclude-internal-topics");
    let mut times = BTreeMap::new();
    for topic in answer.topics {
        let name = topic.name.unwrap_or_default();
        if exclude_internal && is_internal_topic(&name) {
            continue;
        }
        for partition in topic.partitions {
            let topic_partition = TopicPartition::new(name.clone(), partition.partition_index);
            for rule in &options.rules {
                if rule.includes(&topic_partition)? {
                    times.insert(topic_partition, options.time);
                    break;
                }
            }
        }
    }
    if times.is_empty() {
        return Err(Exception::plain("Could not match any topic-partitions with these options"));
    }

    let mut lines = String::new();
    let read_uncommitted = 0;
    for (topic_partition, offset) in list_offsets(cluster, &times, read_uncommitted).await? {
        match offset {
            Ok(offset) if offset >= 0 => {
                lines.push_str(&format!(
                    "{}:{}:{offset}\n",
                    topic_partition.topic, topic_partition.partition
                ));
            }
            Ok(_) => {}
            Err(error) => {
                let why = Exception::from(error);
                // Kafka's tool still exits with 0 after this. Under Vltava's own conventions the
                // tool fails.
                vltava_tools::output::note_soft_failure();
                complain(&format!("Skip getting offsets for {topic_partition}: {why}\n"));
            }
        }
    }
    say(&lines);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn includes(text: &str, topic: &str, partition: PartitionId) -> bool {
        let rule = rule(text).expect("a rule");
        rule.includes(&TopicPartition::new(topic, partition)).expect("it is told in time")
    }

    #[test]
    fn partition_rules_are_parsed() {
        assert!(includes("a", "a", 7) && !includes("a", "ab", 7));
        assert!(includes("a:1", "a", 1) && !includes("a:1", "a", 2));
        assert!(includes("a.*:1-3", "ab", 2) && !includes("a.*:1-3", "ab", 3));
        assert!(includes(":2-", "any", 9) && !includes(":-2", "any", 2));
        let wrong = rule("a:b:c").err().expect("no rule");
        assert_eq!(wrong.message, "Invalid rule specification: a:b:c");
    }

    #[test]
    fn times_are_parsed() {
        assert_eq!((time("earliest-local"), time("-3"), time("17")), (Ok(-4), Ok(-3), Ok(17)));
        assert!(time("noon").is_err());
    }

    #[test]
    fn lists_of_partitions_may_end_in_commas() {
        let count = |list: &str| plain_rules(None, Some(list)).map(|rules| rules.len());
        assert_eq!((count("0,1,"), count("٣")), (Ok(2), Ok(1)));
        assert!(count("0,,1").is_err());
    }
}
