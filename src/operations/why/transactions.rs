//! The transaction that holds the last stable offset of a partition.

use std::time::Duration;

use super::answer::Answer;
use super::lso::{Facts, Known, Open, explain};
use vltava_client::admin::topics;
use vltava_client::admin::transactions::{of_producers, producers_request};
use vltava_client::offsets::{LATEST, list_offset};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, TRANSACTION_TOPIC, TopicPartition};
use vltava_protocol::wire::messages::describe_producers::ProducerState;
use vltava_protocol::wire::messages::describe_transactions::DescribeTransactionsRequest;

/// The time that followers get to replicate the end of a transaction.
const REPLICATION: Duration = Duration::from_secs(2);

/// Explains the last stable offset of a partition. A transaction that is younger than `usual_ms` is
/// not reported as a cause.
pub async fn lso(
    cluster: &mut Cluster,
    place: &TopicPartition,
    usual_ms: Millis,
) -> Result<Answer, ClientError> {
    Ok(explain(&cluster.retry(async |cluster| collect(cluster, place, usual_ms).await).await?))
}

/// Reads the offsets of the partition, and the transaction that holds back its last stable offset.
async fn collect(
    cluster: &mut Cluster,
    place: &TopicPartition,
    usual_ms: Millis,
) -> Result<Facts, ClientError> {
    topics::refresh(cluster, [place]).await?;
    // Read the end offset last, so that it is never below the stable offset.
    let stable = list_offset(cluster, place, LATEST, 1).await?;
    let end = list_offset(cluster, place, LATEST, 0).await?;

    let open = if stable < end { earliest_open_transaction(cluster, place).await? } else { None };
    if stable < end && open.is_none() {
        tokio::time::sleep(REPLICATION).await;
    }

    let is_unlisted = open.as_ref().is_some_and(|open| open.known.is_none());
    let sees_all = is_unlisted && sees_all_transactions(cluster).await?;
    let has_moved = list_offset(cluster, place, LATEST, 1).await? > stable;
    let now = Clock::System.now();
    Ok(Facts { place: place.clone(), stable, end, open, has_moved, sees_all, usual_ms, now })
}

/// Finds the open transaction with the lowest start offset, and what its coordinator knows of it.
async fn earliest_open_transaction(
    cluster: &mut Cluster,
    place: &TopicPartition,
) -> Result<Option<Open>, ClientError> {
    let states = producers(cluster, place).await?;
    let with_start = states.into_iter().filter(|state| state.current_txn_start_offset >= 0);
    let Some(state) = with_start.min_by_key(|state| state.current_txn_start_offset) else {
        return Ok(None);
    };

    let listed = of_producers(cluster, vec![state.producer_id]).await?.remove(&state.producer_id);
    let known = listed.map(|(coordinator, described)| Known {
        has_partition: described
            .topics
            .iter()
            .any(|topic| topic.topic == place.topic && topic.partitions.contains(&place.partition)),
        id: described.transactional_id,
        coordinator,
        state: described.transaction_state,
        since: Some(described.transaction_start_time_ms).filter(|since| *since >= 0),
        timeout_ms: i64::from(described.transaction_timeout_ms),
    });

    // Check again: a transaction that has ended meanwhile is unknown to its coordinator, but does
    // not hang.
    if !is_among(&producers(cluster, place).await?, &state) {
        return Ok(None);
    }
    Ok(Some(Open {
        producer_id: state.producer_id,
        start: state.current_txn_start_offset,
        last_write: state.last_timestamp,
        known,
    }))
}

/// Whether `states` still has the open transaction of `state`.
fn is_among(states: &[ProducerState], state: &ProducerState) -> bool {
    let id = |producer: &ProducerState| (producer.producer_id, producer.current_txn_start_offset);
    states.iter().any(|producer| id(producer) == id(state))
}

async fn producers(
    cluster: &mut Cluster,
    place: &TopicPartition,
) -> Result<Vec<ProducerState>, ClientError> {
    let leader = cluster.leader(&place.topic, place.partition).unwrap_or(-1);
    let request = producers_request(std::slice::from_ref(place));
    let topics = cluster.node(leader).await?.ask(&request).await?.topics;
    let partition = topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .next()
        .ok_or_else(|| ClientError::Protocol("the response lacks the partition".to_owned()))?;
    ClientError::check(partition.error_code, partition.error_message)?;
    Ok(partition.active_producers)
}

/// Whether all coordinators run, and this user may describe any transactional id. Otherwise a transaction that nobody
/// lists may be alive, however old the timestamps are that its producer has chosen.
pub async fn sees_all_transactions(cluster: &mut Cluster) -> Result<bool, ClientError> {
    let topics = cluster.metadata(Some(&[TRANSACTION_TOPIC.to_owned()]), false).await?.topics;
    if topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader_id < 0) {
        return Ok(false);
    }

    // Only a permission for all ids covers this name.
    let request = DescribeTransactionsRequest {
        transactional_ids: vec!["*".to_owned()],
        ..Default::default()
    };
    let states = cluster.any().await?.ask(&request).await?.transaction_states;
    Ok(states
        .iter()
        .all(|state| state.error_code != ErrorCode::TransactionalIdAuthorizationFailed.code()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_transaction_of_a_producer_is_another_one() {
        let state = |producer_id, current_txn_start_offset| ProducerState {
            producer_id,
            current_txn_start_offset,
            ..Default::default()
        };
        let now = [state(4, 10), state(5, 30)];
        assert!(is_among(&now, &state(5, 30)));
        assert!(!is_among(&now, &state(5, 10)), "it has ended");
    }
}
