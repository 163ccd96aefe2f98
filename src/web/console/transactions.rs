//! Transactions that are open in partitions, and whether a coordinator will end them.
//!
//! A transaction that no coordinator knows hangs: it holds back `read_committed` consumers until somebody aborts it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::fault::Fault;
use super::groups::topic_name;
use super::lacks::Lacks;
use super::topics::{find_topic, offsets, offsets_at_level};
use vltava_client::Cluster;
use vltava_client::admin::transactions;
use vltava_client::cluster::CoordinatorKind;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_operations::why::{TRANSACTION_USUAL_MS, sees_all_transactions};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{
    Millis, NodeId, Offset, PartitionId, TRANSACTION_TIMEOUT_MAX_MS, TopicPartition,
};
use vltava_protocol::wire::messages::describe_transactions::TransactionState;
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;

/// The isolation level of `read_committed` consumers.
const COMMITTED: i8 = 1;
/// The most partitions in one request for offsets, so that a broker answers each within its timeout.
const PARTITIONS_PER_REQUEST: usize = 1_000;
/// After this long, the remaining partitions are reported as unchecked, so that the call ends in time.
const SEARCH_MAX: Duration = Duration::from_secs(20);

/// An open transaction in one partition.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Open {
    topic: String,
    partition: PartitionId,
    producer_id: i64,
    producer_epoch: i32,
    coordinator_epoch: i32,
    start_offset: Offset,
    last_timestamp: Millis,
}

impl Open {
    /// Whether `other` is the same transaction, seen at another time.
    fn is_same_as(&self, other: &Self) -> bool {
        self.topic == other.topic
            && self.partition == other.partition
            && self.producer_id == other.producer_id
            && self.start_offset == other.start_offset
    }
}

/// Returns whether no coordinator will end the transaction. `owner` is the coordinator's state for
/// its producer.
///
/// If no coordinator lists the producer, the coordinator may just be moving, or may hide the
/// transaction from the user. It may still commit it, and an abort would lose records. So such a
/// transaction hangs only after the longest possible timeout.
fn hangs(transaction: &Open, owner: Option<&TransactionState>, now: Millis) -> bool {
    let Some(owner) = owner else {
        return now - transaction.last_timestamp > TRANSACTION_TIMEOUT_MAX_MS;
    };
    let mut topics = owner.topics.iter().filter(|topic| topic.topic == transaction.topic);
    // A coordinator that writes the markers no longer lists the partitions that have theirs.
    !owner.transaction_state.starts_with("Prepare")
        && !topics.any(|topic| topic.partitions.contains(&transaction.partition))
}

/// Lists the open transactions, each with its age, whether it `hangs` because no coordinator will
/// end it, and whether it `isLong`: open for `TRANSACTION_USUAL_MS` or more. `unchecked` counts the
/// partitions that have no leader, or that the search has not reached in time.
pub(super) async fn list(
    cluster: &mut Cluster,
    now: Millis,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let Candidates { by_leader, unchecked } = find_held_back(cluster, lacks).await?;
    if unchecked > 0 {
        lacks.add(format!(
            "Partitions that were not checked, because no leader answers or the search took too long: \
             {unchecked}. To search one topic, run `vltava transactions find-hanging --topic NAME`."
        ));
    }
    let open = find_open(cluster, &by_leader).await?;
    if open.is_empty() {
        return Ok(json!({"open": [], "unchecked": unchecked}));
    }

    // The coordinator's state of each producer's transaction.
    let producer_ids = open.iter().map(|transaction| transaction.producer_id).collect();
    let owners = transactions::find_by_producer_ids(cluster, producer_ids).await?;

    // A producer that no coordinator lists may only be hidden from this user. Its transaction
    // counts as hanging only if the user may see all transactions.
    let has_unlisted =
        open.iter().any(|transaction| !owners.contains_key(&transaction.producer_id));
    let sees_all = has_unlisted && sees_all_transactions(cluster).await?;

    // Check again: a transaction that has ended meanwhile is unknown to its coordinator, but does not hang.
    let still_open = find_open(cluster, &by_leader).await?;
    let rows = open.iter().map(|transaction| {
        let owner = owners.get(&transaction.producer_id).map(|(_, state)| state);
        let mut row = json!(transaction);
        row["transactionalId"] = json!(owner.map(|state| &state.transactional_id));
        row["timeoutMs"] = json!(owner.map(|state| state.transaction_timeout_ms));
        let is_open = still_open.iter().any(|other| other.is_same_as(transaction));
        row["hangs"] =
            json!(is_open && (owner.is_some() || sees_all) && hangs(transaction, owner, now));
        let since = owner.map(|state| state.transaction_start_time_ms).filter(|since| *since >= 0);
        row["ageMs"] = json!(since.map(|since| now - since));
        row["isLong"] =
            json!(is_open && since.is_some_and(|since| now - since >= TRANSACTION_USUAL_MS));
        row
    });
    Ok(json!({"open": rows.collect::<Vec<_>>(), "unchecked": unchecked}))
}

/// The result of the search for partitions that may have an open transaction.
struct Candidates {
    by_leader: BTreeMap<NodeId, Vec<TopicPartition>>,
    /// The number of partitions that have no leader, or for which the search had no time left.
    unchecked: usize,
}

/// Finds the partitions that the user may see and that may have an open transaction.
///
/// A broker describes producers one partition at a time, which is too slow for all partitions of a
/// large cluster. So this leaves out the partitions in which `read_committed` consumers can read to
/// the end, unless all their records have been deleted.
async fn find_held_back(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Candidates, Fault> {
    let began = Instant::now();
    let mut unchecked = 0;
    let mut led_partitions = Vec::new();
    for topic in cluster.metadata(None, false).await?.topics {
        unchecked += topic.partitions.len();
        for partition in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
            let place = TopicPartition::new(topic_name(&topic), partition.partition_index);
            led_partitions.push((place, partition.leader_id));
        }
    }
    led_partitions.sort();

    let mut held_back: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
    for batch in led_partitions.chunks(PARTITIONS_PER_REQUEST) {
        if began.elapsed() >= SEARCH_MAX {
            break;
        }

        let places = batch.iter().map(|(place, _)| place.clone());
        // A broker knows the end of an idle log, but must open the log for the other two offsets.
        // So those are asked only of the partitions that have ever had a record.
        let ends = offsets(cluster, places, LATEST, lacks).await;
        unchecked = unchecked.saturating_sub(ends.len());
        let written: Vec<_> =
            ends.iter().filter(|(_, end)| **end > 0).map(|(place, _)| place.clone()).collect();
        let stable_ends =
            offsets_at_level(cluster, written.iter().cloned(), LATEST, COMMITTED, lacks).await;
        let starts = offsets(cluster, written.into_iter(), EARLIEST, lacks).await;

        for (place, leader) in batch {
            let Some(end) = ends.get(place) else { continue };
            // The stable end is read later than the end, so it may be the higher one.
            let is_stable =
                *end == 0 || stable_ends.get(place).is_some_and(|stable_end| stable_end >= end);
            // The last stable offset is never below the log's start. So in an emptied partition it
            // equals the end, even while a transaction is open.
            let is_emptied = starts.get(place).is_some_and(|start| end <= start);
            if !is_stable || is_emptied {
                held_back.entry(*leader).or_default().push(place.clone());
            }
        }
    }
    Ok(Candidates { by_leader: held_back, unchecked })
}

/// Asks each leader for the open transactions in its partitions.
async fn find_open(
    cluster: &mut Cluster,
    by_leader: &BTreeMap<NodeId, Vec<TopicPartition>>,
) -> Result<Vec<Open>, Fault> {
    let mut open = Vec::new();
    for (leader, partitions) in by_leader {
        let request = transactions::producers_request(partitions);
        for topic in cluster.node(*leader).await?.ask(&request).await?.topics {
            for partition in &topic.partitions {
                for producer in &partition.active_producers {
                    // A negative offset means that the producer has no open transaction here.
                    if producer.current_txn_start_offset < 0 {
                        continue;
                    }
                    open.push(Open {
                        topic: topic.name.clone(),
                        partition: partition.partition_index,
                        producer_id: producer.producer_id,
                        producer_epoch: producer.producer_epoch,
                        coordinator_epoch: producer.coordinator_epoch,
                        start_offset: producer.current_txn_start_offset,
                        last_timestamp: producer.last_timestamp,
                    });
                }
            }
        }
    }
    Ok(open)
}

/// Has the coordinator abort a transaction that has been open for long, in all of its partitions.
pub(super) async fn end(cluster: &mut Cluster, asked: &Open, now: Millis) -> Result<Value, Fault> {
    // Check again, since the page may be stale, and the producer at work on its next transaction.
    let listed = list(cluster, now, &mut Lacks::default()).await?;
    let mut rows = listed["open"].as_array().into_iter().flatten();
    let row = rows.find(|row| row["isLong"] == true && is_row_of(row, asked));
    let id = row
        .and_then(|row| row["transactionalId"].as_str())
        .ok_or_else(|| Fault::wrong("This transaction has ended, or has only just begun."))?;

    // Initializing a producer with this id fences the old one, and aborts its transaction.
    let mut request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        // No transaction follows, and every broker accepts this timeout.
        transaction_timeout_ms: 1,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    request.unknown_tags.push(tag::BY_ADMIN, &[]);
    cluster
        .ask_coordinator(CoordinatorKind::Transaction, id, &request, |response| response.error_code)
        .await?;
    Ok(json!({}))
}

/// Whether a row of [`list`] describes `transaction`.
fn is_row_of(row: &Value, transaction: &Open) -> bool {
    Open::deserialize(row).is_ok_and(|listed| listed.is_same_as(transaction))
}

/// Aborts a hanging transaction in one partition, by writing the abort marker that its coordinator
/// will never send.
pub(super) async fn abort(
    cluster: &mut Cluster,
    asked: &Open,
    now: Millis,
) -> Result<Value, Fault> {
    find_topic(cluster, &asked.topic).await?;
    // Check again, since the page may be stale: a marker would end the producer's next transaction.
    let listed = list(cluster, now, &mut Lacks::default()).await?;
    let mut rows = listed["open"].as_array().into_iter().flatten();
    let still_hangs = rows.any(|row| row["hangs"] == true && is_row_of(row, asked));
    if !still_hangs {
        return Err(Fault::wrong("This transaction does not hang any more."));
    }

    let leader = cluster
        .leader(&asked.topic, asked.partition)
        .ok_or_else(|| Fault::unknown("The partition has no leader."))?;
    let epoch = i16::try_from(asked.producer_epoch).unwrap_or_default();
    let marker = transactions::marker(asked.producer_id, epoch, asked.coordinator_epoch);
    let partition = TopicPartition::new(&asked.topic, asked.partition);
    transactions::abort(&*cluster.node(leader).await?, &partition, marker).await?;
    Ok(json!({}))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::describe_transactions::TopicData;

    #[test]
    fn a_transaction_whose_coordinator_moves_does_not_hang() {
        let open = Open {
            topic: "t".to_owned(),
            partition: 1,
            producer_id: 5,
            producer_epoch: 0,
            coordinator_epoch: 0,
            start_offset: 10,
            last_timestamp: 1_000,
        };
        let late = 1_001 + TRANSACTION_TIMEOUT_MAX_MS;
        assert!(!hangs(&open, None, 2_000));
        assert!(hangs(&open, None, late));
        let owner = |partitions: Vec<PartitionId>| {
            let topic = TopicData { topic: "t".to_owned(), partitions, ..Default::default() };
            TransactionState { topics: vec![topic], ..Default::default() }
        };
        assert!(!hangs(&open, Some(&owner(vec![0, 1])), late));
        assert!(hangs(&open, Some(&owner(vec![0])), 2_000));
    }
}
