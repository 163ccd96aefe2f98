//! `find-hanging`: finds open transactions in partitions that no coordinator will end.

use std::collections::{BTreeMap, BTreeSet};

use super::{Numbers, describe_transaction, failed, list_transactions, producers};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::describe_producers::ProducerState;
use vltava_protocol::wire::messages::list_transactions::ListTransactionsRequest;
use vltava_tools::argparse::Parsed;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{self};

const MINUTE_MS: i64 = 60_000;
/// The default age in minutes from which an open transaction is checked.
const TIMEOUT_MINUTES: i32 = 15;

/// An open transaction in one partition.
type Open = (TopicPartition, ProducerState);

/// Prints the hanging transactions of a topic, a partition or a broker. `numbers` has the numeric
/// options of the command line.
///
/// First the partitions are asked for transactions that have been open for longer than the maximum
/// timeout. Of those, a transaction hangs if its coordinator does not know it in that partition.
pub(super) async fn find(
    cluster: &mut Cluster,
    parsed: &Parsed,
    numbers: &Numbers,
) -> Result<(), Exception> {
    let topic = parsed.value("topic");
    if topic.is_none() && numbers.broker_id.is_none() {
        return Err(Exception::plain(
            "find-hanging needs a place to search: --topic or --broker-id",
        ));
    }
    if topic.is_none() && numbers.partition.is_some() {
        return Err(Exception::plain("--partition needs --topic"));
    }

    let partitions = match (topic, numbers.partition) {
        (Some(topic), Some(partition)) => vec![TopicPartition::new(topic, partition)],
        _ => partitions_of(cluster, topic, numbers.broker_id).await?,
    };

    let minutes = numbers.max_transaction_timeout.unwrap_or(TIMEOUT_MINUTES);
    let timeout_ms = i64::from(minutes) * MINUTE_MS;
    let open = find_old_transactions(cluster, &partitions, numbers.broker_id, timeout_ms)
        .await
        .map_err(|error| {
            // The text imitates Java's `Optional`, as in Kafka's message.
            let broker = numbers
                .broker_id
                .map_or("Optional.empty".to_owned(), |id| format!("Optional[{id}]"));
            let count = partitions.len();
            failed(
                format!("Broker {broker} has not described the producers of {count} partitions"),
                error,
            )
        })?;

    let hanging = if open.is_empty() { open } else { hanging(cluster, open).await? };
    print(&hanging);
    Ok(())
}

/// Lists the partitions of `topic` or of all topics. With `broker_id`, only partitions with a
/// replica on that broker count.
async fn partitions_of(
    cluster: &mut Cluster,
    topic: Option<&str>,
    broker_id: Option<NodeId>,
) -> Result<Vec<TopicPartition>, Exception> {
    let named = topic.map(|topic| vec![topic.to_owned()]);
    let what = match topic {
        // Kafka's message counts the topics, and this tool names at most one.
        Some(_) => "Failed to describe 1 topics",
        None => "Failed to list topics",
    };
    let answer =
        cluster.metadata(named.as_deref(), false).await.map_err(|error| failed(what, error))?;

    let mut partitions = Vec::new();
    for topic in answer.topics {
        let checked = ClientError::check(topic.error_code, None);
        checked.map_err(|error| failed("Failed to describe 1 topics", error))?;
        let name = topic.name.unwrap_or_default();
        for partition in &topic.partitions {
            if broker_id.is_none_or(|id| partition.replica_nodes.contains(&id)) {
                partitions.push(TopicPartition::new(name.clone(), partition.partition_index));
            }
        }
    }
    Ok(partitions)
}

/// Returns the open transactions in `partitions` that were last written to more than `timeout_ms`
/// ago.
async fn find_old_transactions(
    cluster: &mut Cluster,
    partitions: &[TopicPartition],
    broker_id: Option<NodeId>,
    timeout_ms: i64,
) -> Result<Vec<Open>, ClientError> {
    let mut old = Vec::new();
    for partition in partitions {
        let now = Clock::System.now();
        for state in producers(cluster, partition, broker_id).await? {
            let is_open = state.current_txn_start_offset >= 0;
            if is_open && now - state.last_timestamp > timeout_ms {
                old.push((partition.clone(), state));
            }
        }
    }
    Ok(old)
}

/// Returns those of the `open` transactions, which partitions report, that are hanging: their
/// coordinator does not know the producer, or does not count that partition in its transaction.
async fn hanging(cluster: &mut Cluster, open: Vec<Open>) -> Result<Vec<Open>, Exception> {
    // A partition knows only the producer id, but a coordinator describes transactions by
    // transactional id. So list the transactions of these producers first, to learn their names.
    let ids: BTreeSet<i64> = open.iter().map(|(_, state)| state.producer_id).collect();
    let request = ListTransactionsRequest {
        producer_id_filters: ids.iter().copied().collect(),
        ..Default::default()
    };
    let listed = list_transactions(cluster, &request).await.map_err(|error| {
        failed(format!("Failed to list transactions for {} producers", ids.len()), error)
    })?;
    let names: BTreeMap<i64, String> = listed
        .into_iter()
        .map(|(_, state)| (state.producer_id, state.transactional_id))
        .collect_map();

    // The partitions in each producer's transaction, according to its coordinator.
    let mut expected: BTreeMap<i64, BTreeSet<TopicPartition>> = BTreeMap::new();
    for (producer_id, name) in &names {
        match describe_transaction(cluster, name).await {
            Ok((_, state)) => {
                let partitions = state.topics.iter().flat_map(|topic| {
                    topic
                        .partitions
                        .iter()
                        .map(|index| TopicPartition::new(topic.topic.clone(), *index))
                });
                expected.insert(*producer_id, partitions.collect());
            }
            // The transactional id has expired since it was listed, so no coordinator will end its transaction.
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
            Err(error) => {
                let what = format!("Failed to describe {} transactions", names.len());
                return Err(failed(what, error));
            }
        }
    }

    let is_expected = |(partition, state): &Open| {
        expected.get(&state.producer_id).is_some_and(|partitions| partitions.contains(partition))
    };
    Ok(open.into_iter().filter(|transaction| !is_expected(transaction)).collect())
}

/// Prints a table of the hanging transactions, with the minutes since their last records.
fn print(hanging: &[Open]) {
    let now = Clock::System.now();
    let row = |(partition, state): &Open| {
        vec![
            partition.topic.clone(),
            partition.partition.to_string(),
            state.producer_id.to_string(),
            state.producer_epoch.to_string(),
            state.coordinator_epoch.to_string(),
            state.current_txn_start_offset.to_string(),
            state.last_timestamp.to_string(),
            ((now - state.last_timestamp) / MINUTE_MS).to_string(),
        ]
    };
    let headers = [
        "Topic",
        "Partition",
        "ProducerId",
        "ProducerEpoch",
        "CoordinatorEpoch",
        "StartOffset",
        "LastTimestamp",
        "Duration(min)",
    ];
    say(&tool::table(&headers, &hanging.iter().map(row).collect::<Vec<_>>()));
}
