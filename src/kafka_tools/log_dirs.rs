//! `kafka-log-dirs`: prints the replicas in the brokers' log directories as JSON, with Kafka's options, output and
//! exit codes.

use serde_json::{Value, json};

use crate::hash_order::sort_as_hash_map;
use vltava_client::Cluster;
use vltava_client::admin::log_dirs;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java;
use vltava_protocol::types::{NodeId, list_items};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsResult;
use vltava_tools::help::commands::cluster::LOG_DIRS;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::say;
use vltava_tools::tool::{self, joined};

const USAGE: Usage = Usage::new(&LOG_DIRS);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server", "describe"])?;
    let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
    Ok(tool::run(describe(&mut cluster, &given))?)
}

/// Splits the value of an option at commas.
fn list<'a>(given: &'a Given, option: &str) -> Result<Vec<&'a str>, Exception> {
    Ok(list_items(given.value(option)?.unwrap_or_default()).collect())
}

async fn describe(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let topics = list(given, "topic-list")?;
    let existing = cluster.node_ids().await?;
    let brokers = brokers(&list(given, "broker-list")?, &existing)?;

    say("Querying brokers for log directories information\n");
    let mut described = Vec::new();
    for &broker in &brokers {
        let answer = log_dirs::describe(cluster, broker, None).await?;
        let dirs: Vec<Value> =
            answer.results.into_iter().map(|result| directory(result, &topics)).collect();
        described.push(json!({"broker": broker, "logDirs": dirs}));
    }

    let brokers = joined(&brokers);
    say(&format!("Received log directory information from brokers {brokers}\n"));
    say(&format!("{}\n", json!({"brokers": described, "version": 1})));
    if !given.has("broker-list") {
        crate::partial::check_brokers(cluster).await;
    }
    Ok(())
}

/// The brokers given by `--broker-list`, or all brokers.
fn brokers(asked: &[&str], existing: &[NodeId]) -> Result<Vec<NodeId>, Exception> {
    if asked.is_empty() {
        return Ok(existing.to_vec());
    }
    let asked = asked
        .iter()
        .map(|text| java::parse_integer(text).ok_or_else(|| Exception::not_a_number(text)))
        .collect::<Result<Vec<NodeId>, _>>()?;
    let missing: Vec<_> = asked.iter().copied().filter(|id| !existing.contains(id)).collect();
    if missing.is_empty() {
        return Ok(asked);
    }
    Err(Exception::plain(format!(
        "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
        joined(&missing),
        joined(existing)
    )))
}

/// The JSON of one log directory, with the replicas of `topics`, or of all topics if that is empty.
fn directory(result: DescribeLogDirsResult, topics: &[&str]) -> Value {
    let replicas = log_dirs::replicas(&result).collect_map();
    // Kafka's tool prints the replicas in the order of a `HashMap` of all of them. That order
    // depends on the map's size, so the topics that were not asked for are dropped only afterwards.
    let mut topic_partitions: Vec<_> = replicas.keys().cloned().collect();
    sort_as_hash_map(&mut topic_partitions);
    topic_partitions.retain(|topic_partition| {
        topics.is_empty() || topics.contains(&topic_partition.topic.as_str())
    });

    let shown = topic_partitions.iter().filter_map(|topic_partition| {
        let replica = replicas.get(topic_partition)?;
        Some(json!({
            "partition": topic_partition.to_string(),
            "size": replica.partition_size,
            "offsetLag": replica.offset_lag,
            "isFuture": replica.is_future_key,
        }))
    });
    let error = ErrorCode::from_code(result.error_code).filter(|code| code.is_error());
    json!({
        "partitions": shown.collect::<Vec<_>>(),
        "error": error.map(tool::exception_class),
        "logDir": result.log_dir,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_list_selects_existing_brokers() {
        assert_eq!(brokers(&[], &[1, 2]), Ok(vec![1, 2]));
        assert_eq!(brokers(&["2"], &[1, 2]), Ok(vec![2]));
        let why = brokers(&["1", "7", "9"], &[1, 2]).expect_err("two are missing").message;
        assert!(why.ends_with("from --broker-list: 7,9. Current existent brokers: 1,2"));
    }
}
