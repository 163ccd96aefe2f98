//! `kafka-delete-records`: deletes the records before the offsets of a file, with Kafka's options, output and exit
//! codes.

use std::collections::BTreeMap;

use crate::json;
use vltava_client::admin::{partitions, topics};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};
use vltava_runtime::pause::Pause;
use vltava_tools::help::commands::topics::DELETE_RECORDS;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::tool::{duplicates, joined};
use vltava_tools::{say, tool, user_file};

const USAGE: Usage = Usage::new(&DELETE_RECORDS);
const TIMEOUT_MS: i32 = 30_000;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

/// Deletes the records, and prints each partition's new low watermark or its error. As in Kafka, an
/// error in a partition does not fail the tool by itself.
fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server", "offset-json-file"])?;
    let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
    let offsets = offsets(&given)?;

    say("Executing records delete operation\n");
    let low_watermarks = tool::run(delete(&mut cluster, offsets));
    say("Records delete operation completed:\n");

    // `shortened` names the partitions that succeeded, for the note at the end about what was
    // destroyed.
    let mut shortened = Vec::new();
    for (partition, mark) in low_watermarks {
        match mark {
            Ok(mark) => shortened.push(format!("{partition} before offset {mark}")),
            Err(_) => {
                // `begin_error` prints only when the tool imitates Kafka's. Under Vltava's own
                // conventions, `note_soft_failure` makes the tool fail instead.
                vltava_tools::output::begin_error(&format!(
                    "ERROR The records of {partition} were not deleted.\n"
                ));
                vltava_tools::output::note_soft_failure();
            }
        }
        say(&match mark {
            Ok(mark) => format!("partition: {partition}\tlow_watermark: {mark}\n"),
            Err(thrown) => format!("partition: {partition}\terror: {thrown}\n"),
        });
    }

    tool::run(crate::destroyed::tell(&mut cluster, "Deleted the records of", &shortened));
    Ok(())
}

/// The offsets in the file. A partition may be listed once.
fn offsets(given: &Given) -> Result<BTreeMap<TopicPartition, Offset>, Exception> {
    let text = user_file::read_text(given.value("offset-json-file")?.unwrap_or_default())?;
    let listed = parse(&text)?;
    let names = listed.iter().map(|(partition, _)| partition.to_string());
    let repeated = joined(duplicates(names));
    if repeated.is_empty() {
        return Ok(listed.into_iter().collect_map());
    }
    Err(Exception::plain(format!(
        "Offset json file contains duplicate topic partitions: {repeated}"
    )))
}

/// Parses the file of `--offset-json-file`.
fn parse(text: &str) -> Result<Vec<(TopicPartition, Offset)>, Exception> {
    let file = json::parse(text)
        .map_err(|why| Exception::plain(format!("The file is not valid JSON: {why}")))?;
    let version = json::version(&file)?;
    if version != 1 {
        return Err(Exception::plain(format!("Not supported version field value {version}")));
    }
    if json::optional(&file, "partitions")?.is_none() {
        return Err(Exception::plain("Missing partitions field"));
    }

    json::entries(&file, "partitions", |entry| {
        let topic = json::field(entry, "topic", json::text)?;
        let partition = json::field(entry, "partition", json::integer)?;
        let offset = json::field(entry, "offset", json::long)?;
        Ok((TopicPartition::new(topic, partition), offset))
    })
}

/// The new low watermark of each partition, or the reason why its records were not deleted.
type Marks = BTreeMap<TopicPartition, Result<Offset, Exception>>;

/// Sends DeleteRecords to the partitions' leaders, and retries transient errors until the deadline.
/// Returns each partition's new low watermark, or its error.
async fn delete(cluster: &mut Cluster, mut pending: BTreeMap<TopicPartition, Offset>) -> Marks {
    let mut marks = Marks::new();
    let mut pause = Pause::until(cluster.deadline());
    loop {
        for (partition, outcome) in send_round(cluster, &pending).await {
            match outcome {
                Err(error) if error.is_retriable() => {}
                Err(error) => {
                    pending.remove(&partition);
                    marks.insert(partition, Err(error.into()));
                }
                Ok(mark) => {
                    pending.remove(&partition);
                    marks.insert(partition, Ok(mark));
                }
            }
        }
        // `again` waits before the next round, and returns false once the deadline has passed.
        if pending.is_empty() || !pause.again().await {
            break;
        }
    }

    for partition in pending.into_keys() {
        marks.insert(partition, Err(tool::call_timed_out(cluster)));
    }
    marks
}

/// Sends one DeleteRecords to each leader. The partitions of a leader that does not answer get no
/// outcome, and so stay pending.
async fn send_round(
    cluster: &mut Cluster,
    pending: &BTreeMap<TopicPartition, Offset>,
) -> Vec<(TopicPartition, Result<Offset, ClientError>)> {
    // Refresh the leaders. If that fails, give every partition a timeout as its outcome: that is
    // retriable, so the caller tries again.
    if let Err(error) = topics::refresh(cluster, pending.keys()).await {
        let why = error.to_string();
        return pending
            .keys()
            .map(|topic_partition| {
                (topic_partition.clone(), Err(ClientError::Timeout(why.clone())))
            })
            .collect();
    }

    let mut outcomes = Vec::new();
    let mut leaders: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for (topic_partition, &offset) in pending {
        let Some(leader) = cluster.leader(&topic_partition.topic, topic_partition.partition) else {
            let error = ClientError::Api(ErrorCode::LeaderNotAvailable.into());
            outcomes.push((topic_partition.clone(), Err(error)));
            continue;
        };
        leaders.entry(leader).or_default().push((topic_partition, offset));
    }

    for (leader, offsets) in leaders {
        let request = partitions::delete_records_request(offsets, TIMEOUT_MS);
        let asked = async { cluster.node(leader).await?.ask(&request).await };
        let Ok(answer) = asked.await else { continue };
        for topic in answer.topics {
            outcomes.extend(topic.partitions.iter().map(|result| {
                let mark =
                    ClientError::check(result.error_code, None).map(|()| result.low_watermark);
                (TopicPartition::new(&topic.name, result.partition_index), mark)
            }));
        }
    }
    outcomes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_files_are_parsed_and_checked() {
        let good = parse(r#"{"partitions":[{"topic":"t","partition":1,"offset":-1}]}"#);
        assert_eq!(good, Ok(vec![(TopicPartition::new("t", 1), -1)]));
        let says = |text| parse(text).expect_err("it is wrong").message;
        assert!(says("{").starts_with("The file is not valid JSON: "));
        assert_eq!(says(r#"{"version":2}"#), "Not supported version field value 2");
        assert_eq!(says("{}"), "Missing partitions field");
        assert_eq!(
            says(r#"{"partitions":[{"topic":"t"}]}"#),
            r#""partitions": entry 1: "partition" is missing"#
        );
        assert_eq!(
            says(r#"{"version":"1"}"#),
            r#""version": "1" is not a whole number of 32 bits"#
        );
        assert_eq!(
            says(r#"{"partitions":[{"topic":"t","partition":0,"offset":"5"}]}"#),
            r#""partitions": entry 1: "offset": "5" is not a whole number"#
        );
    }
}
