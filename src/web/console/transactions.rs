//! Transactions that are open in partitions, and whether a coordinator will end them.
//!
//! A transaction that no coordinator knows hangs: it holds back `read_committed` consumers until somebody aborts it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::groups::named;
use super::topics::found;
use vltava_client::Cluster;
use vltava_client::admin::transactions;
use vltava_protocol::types::{
    Millis, NodeId, Offset, PartitionId, TRANSACTION_TIMEOUT_MAX_MS, TopicPartition,
};
use vltava_protocol::wire::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use vltava_protocol::wire::messages::list_transactions::ListTransactionsRequest;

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
    fn is(&self, other: &Self) -> bool {
        let id = |one: &Self| (one.partition, one.producer_id, one.start_offset);
        self.topic == other.topic && id(self) == id(other)
    }
}

/// Whether no coordinator will end the transaction. If none lists it, its coordinator may just be moving, or hide it
/// from the user. It may still commit the transaction, and an abort would lose records.
fn hangs(one: &Open, owner: Option<&TransactionState>, now: Millis) -> bool {
    let Some(owner) = owner else { return now - one.last_timestamp > TRANSACTION_TIMEOUT_MAX_MS };
    let mut topics = owner.topics.iter().filter(|topic| topic.topic == one.topic);
    !topics.any(|topic| topic.partitions.contains(&one.partition))
}

pub(super) async fn list(cluster: &mut Cluster, now: Millis) -> Result<Value, Fault> {
    let open = open(cluster).await?;
    let known = match open.is_empty() {
        true => BTreeMap::new(),
        false => known(cluster, open.iter().map(|one| one.producer_id).collect()).await?,
    };
    // Check again: a transaction that has ended meanwhile is unknown to its coordinator, but does not hang.
    let still = self::open(cluster).await?;
    let rows = open.iter().map(|one| {
        let owner = known.get(&one.producer_id);
        let mut row = json!(one);
        row["transactionalId"] = json!(owner.map(|state| &state.transactional_id));
        row["timeoutMs"] = json!(owner.map(|state| state.transaction_timeout_ms));
        let is_open = still.iter().any(|other| other.is(one));
        row["hangs"] = json!(is_open && hangs(one, owner, now));
        row
    });
    Ok(json!({"open": rows.collect::<Vec<_>>()}))
}

/// The open transactions of all partitions that the user may see.
async fn open(cluster: &mut Cluster) -> Result<Vec<Open>, Fault> {
    let mut leaders: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
    for topic in cluster.metadata(None, false).await?.topics {
        for partition in topic.partitions.iter().filter(|one| one.leader_id >= 0) {
            let place = TopicPartition::new(named(&topic), partition.partition_index);
            leaders.entry(partition.leader_id).or_default().push(place);
        }
    }
    let mut open = Vec::new();
    for (leader, partitions) in leaders {
        let request = transactions::producers_request(&partitions);
        for topic in cluster.node(leader).await?.ask(&request).await?.topics {
            for partition in &topic.partitions {
                let producers = partition.active_producers.iter();
                open.extend(producers.filter(|one| one.current_txn_start_offset >= 0).map(|one| {
                    Open {
                        topic: topic.name.clone(),
                        partition: partition.partition_index,
                        producer_id: one.producer_id,
                        producer_epoch: one.producer_epoch,
                        coordinator_epoch: one.coordinator_epoch,
                        start_offset: one.current_txn_start_offset,
                        last_timestamp: one.last_timestamp,
                    }
                }));
            }
        }
    }
    Ok(open)
}

/// The transactions of these producers, as their coordinators know them.
async fn known(
    cluster: &mut Cluster,
    producers: BTreeSet<i64>,
) -> Result<BTreeMap<i64, TransactionState>, Fault> {
    let request = ListTransactionsRequest {
        producer_id_filters: producers.into_iter().collect(),
        ..Default::default()
    };
    let mut found = BTreeMap::new();
    for id in cluster.node_ids().await? {
        let answer = cluster.ask_coordinators_of(id, &request, |it| it.error_code).await?;
        check(answer.error_code, None)?;
        let names = answer.transaction_states.into_iter().map(|state| state.transactional_id);
        let transactional_ids: Vec<_> = names.collect();
        if transactional_ids.is_empty() {
            continue;
        }
        let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        let described = cluster.node(id).await?.ask(&request).await?.transaction_states;
        let described = described.into_iter().filter(|state| state.error_code == 0);
        found.extend(described.map(|state| (state.producer_id, state)));
    }
    Ok(found)
}

/// Ends a transaction in one partition by the marker that its coordinator does not send.
pub(super) async fn abort(
    cluster: &mut Cluster,
    asked: &Open,
    now: Millis,
) -> Result<Value, Fault> {
    found(cluster, &asked.topic).await?;
    // Check again, since the page may be stale: a marker would end the producer's next transaction.
    let listed = list(cluster, now).await?;
    let is_it =
        |row: &Value| row["hangs"] == true && Open::deserialize(row).is_ok_and(|one| one.is(asked));
    if !listed["open"].as_array().is_some_and(|open| open.iter().any(is_it)) {
        return Err(Fault::wrong("This transaction does not hang any more."));
    }
    let leader = cluster.leader(&asked.topic, asked.partition);
    let leader = leader.ok_or_else(|| Fault::unknown("The partition has no leader."))?;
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
