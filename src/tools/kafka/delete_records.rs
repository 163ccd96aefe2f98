//! `kafka-delete-records`: deletes the records before the offsets of a file, with Kafka's options, messages and exit
//! codes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::options::{Exception, Given, Stop, Usage};
use crate::{json, say, tool, user_file};
use vltava_client::cluster::Pause;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition, by_topic};
use vltava_protocol::wire::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};

const USAGE: Usage = Usage::new(include_str!("../usage/delete-records.txt"));
const LOGGER: &str = "org.apache.kafka.clients.admin.internals.DeleteRecordsHandler";
const TIMEOUT_MS: i32 = 30_000;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server", "offset-json-file"])?;
    let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
    let offsets = offsets(&given)?;
    say("Executing records delete operation\n");
    let marks = tool::run(delete(&mut cluster, offsets));
    say("Records delete operation completed:\n");
    for (partition, mark) in marks {
        say(&match mark {
            Ok(mark) => format!("partition: {partition}\tlow_watermark: {mark}\n"),
            Err(thrown) => format!("partition: {partition}\terror: {}\n", thrown.line()),
        });
    }
    Ok(())
}

/// The offsets in the file. A partition may be listed once.
fn offsets(given: &Given) -> Result<BTreeMap<TopicPartition, Offset>, Exception> {
    let text = user_file::read_text(given.value("offset-json-file")?.unwrap_or_default())?;
    let listed = parse(&text)?;
    let mut offsets = BTreeMap::new();
    let mut twice = BTreeSet::new();
    for (partition, offset) in listed {
        if offsets.insert(partition.clone(), offset).is_some() {
            twice.insert(partition.to_string());
        }
    }
    if twice.is_empty() {
        return Ok(offsets);
    }
    let twice = twice.into_iter().collect::<Vec<_>>().join(",");
    Err(Exception::new(
        "org.apache.kafka.tools.AdminCommandFailedException",
        format!("Offset json file contains duplicate topic partitions: {twice}"),
    ))
}

fn parse(text: &str) -> Result<Vec<(TopicPartition, Offset)>, Exception> {
    let refuse = |why: &str| Exception::new("org.apache.kafka.tools.AdminOperationException", why);
    let file = json::parse(text).map_err(|_| refuse("The input string is not a valid JSON"))?;
    let version = json::optional(&file, "version")?.map_or(Ok(1), json::integer)?;
    if version != 1 {
        return Err(refuse(&format!("Not supported version field value {version}")));
    }
    let partitions = json::optional(&file, "partitions")?;
    let partitions = partitions.ok_or_else(|| refuse("Missing partitions field"))?;
    let entry = |entry: &Value| -> Result<_, Exception> {
        let topic = json::text(json::field(entry, "topic")?)?;
        let partition = json::integer(json::field(entry, "partition")?)?;
        let offset = json::long(json::field(entry, "offset")?)?;
        Ok((TopicPartition::new(topic, partition), offset))
    };
    json::array(partitions)?.iter().map(entry).collect()
}

type Marks = BTreeMap<TopicPartition, Result<Offset, Exception>>;

/// Sends the requests to the leaders, and retries transient errors.
async fn delete(cluster: &mut Cluster, mut left: BTreeMap<TopicPartition, Offset>) -> Marks {
    let mut marks = Marks::new();
    let mut pause = Pause::until(cluster.deadline());
    let mut tries = 1;
    loop {
        let round = round(cluster, &left).await;
        for (partition, outcome) in round {
            match outcome {
                Err(error) if error.is_retriable() => {}
                Err(error) => {
                    left.remove(&partition);
                    log(&partition, &error);
                    marks.insert(partition, Err(error.into()));
                }
                Ok(mark) => {
                    left.remove(&partition);
                    marks.insert(partition, Ok(mark));
                }
            }
        }
        if left.is_empty() || !pause.again().await {
            break;
        }
        tries += 1;
    }
    let late = |_| Err(tool::call_timed_out("metadata", cluster.deadline(), tries));
    marks.extend(left.into_iter().map(|(partition, offset)| (partition, late(offset))));
    marks
}

fn log(topic_partition: &TopicPartition, error: &ClientError) {
    let Some(code) = error.code() else { return };
    let name = code.name();
    tool::log_error(
        &format!(
            "[AdminClient clientId=adminclient-1] DeleteRecords request for topic partition {topic_partition} failed due to an \
             unexpected error {name}"
        ),
        LOGGER,
    );
}

async fn round(
    cluster: &mut Cluster,
    left: &BTreeMap<TopicPartition, Offset>,
) -> Vec<(TopicPartition, Result<Offset, ClientError>)> {
    let names: BTreeSet<_> =
        left.keys().map(|topic_partition| topic_partition.topic.clone()).collect();
    let names: Vec<_> = names.into_iter().collect();
    if let Err(error) = cluster.metadata(Some(&names), false).await {
        let why = error.to_string();
        let failed = |topic_partition: &TopicPartition| {
            (topic_partition.clone(), Err(ClientError::Timeout(why.clone())))
        };
        return left.keys().map(failed).collect();
    }
    let mut outcomes = Vec::new();
    let mut leaders: BTreeMap<NodeId, Vec<(&TopicPartition, DeleteRecordsPartition)>> =
        BTreeMap::new();
    for (topic_partition, &offset) in left {
        let Some(leader) = cluster.leader(&topic_partition.topic, topic_partition.partition) else {
            let error = ClientError::Api(ErrorCode::LeaderNotAvailable.into());
            outcomes.push((topic_partition.clone(), Err(error)));
            continue;
        };
        let partition_index = topic_partition.partition;
        let partition = DeleteRecordsPartition { partition_index, offset, ..Default::default() };
        leaders.entry(leader).or_default().push((topic_partition, partition));
    }
    for (leader, each) in leaders {
        let topics = by_topic(each).into_iter().map(|(name, partitions)| DeleteRecordsTopic {
            name: name.to_owned(),
            partitions,
            ..Default::default()
        });
        outcomes.extend(ask(cluster, leader, topics.collect()).await);
    }
    outcomes
}

async fn ask(
    cluster: &mut Cluster,
    leader: NodeId,
    topics: Vec<DeleteRecordsTopic>,
) -> Vec<(TopicPartition, Result<Offset, ClientError>)> {
    let request = DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let answer = match cluster.node(leader).await {
        Ok(connection) => connection.ask(&request).await,
        Err(error) => Err(error),
    };
    let Ok(answer) = answer else { return Vec::new() };
    let topics = answer.topics.into_iter();
    let outcomes = topics.flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            let topic_partition =
                TopicPartition::new(topic.name.clone(), partition.partition_index);
            let outcome = ClientError::check(partition.error_code, None);
            (topic_partition, outcome.map(|()| partition.low_watermark))
        })
    });
    outcomes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_files_are_parsed_and_checked() {
        let good = parse(r#"{"partitions":[{"topic":"t","partition":1,"offset":-1}]}"#);
        assert_eq!(good, Ok(vec![(TopicPartition::new("t", 1), -1)]));
        let says = |text| parse(text).expect_err("it is wrong").message;
        assert_eq!(says("{"), "The input string is not a valid JSON");
        assert_eq!(says(r#"{"version":2}"#), "Not supported version field value 2");
        assert_eq!(says("{}"), "Missing partitions field");
        assert_eq!(says(r#"{"partitions":[{"topic":"t"}]}"#), "No such field exists: `partition`");
        assert_eq!(says(r#"{"version":"1"}"#), "Expected `Integer` value, received \"1\"");
        assert_eq!(
            says(r#"{"partitions":[{"topic":"t","partition":0,"offset":"5"}]}"#),
            "Expected `Long` value, received \"5\""
        );
    }
}
