//! The transaction that holds the last stable offset of a partition.

use std::collections::BTreeMap;

use super::place;
use crate::kafka::transactions::{description, list_transactions, producers};
use crate::own::command::Failure;
use crate::own::why::answer::Answer;
use crate::own::why::lso::{self, Known, Open};
use vltava_client::admin::topics;
use vltava_client::offsets::{LATEST, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TRANSACTION_TOPIC, TopicPartition};
use vltava_protocol::wire::messages::describe_producers::ProducerState;
use vltava_protocol::wire::messages::list_transactions::ListTransactionsRequest;

/// Answers `why lso` for one partition.
pub(in crate::own::why) async fn lso(
    cluster: &mut Cluster,
    subject: &str,
) -> Result<Answer, Failure> {
    let place = place(subject)?;
    topics::refresh(cluster, [&place]).await?;
    if !cluster.has(&place) {
        return Err(Failure::new(format!("there is no partition {place}")));
    }
    // Read the end offset last, so that it is never below the stable offset.
    let stable = end(cluster, &place, 1).await?;
    let end = end(cluster, &place, 0).await?;
    let mut open = None;
    if stable < end {
        let all = producers(cluster, &place, None).await?;
        let with_start = all.into_iter().filter(|state| state.current_txn_start_offset >= 0);
        let first = with_start.min_by_key(|state| state.current_txn_start_offset);
        if let Some(state) = first {
            let known = known(cluster, &place, &state).await?;
            // Check again: a transaction that has ended meanwhile is unknown to its coordinator, but does not hang.
            let now = producers(cluster, &place, None).await?;
            open = is_among(&now, &state).then_some(Open {
                producer_id: state.producer_id,
                start: state.current_txn_start_offset,
                last_write: state.last_timestamp,
                known,
            });
        }
    }
    let now = Clock::System.now();
    Ok(lso::explain(&lso::Facts { place, stable, end, open, now }))
}

/// Whether the open transaction of `state` is among those of another reading.
fn is_among(all: &[ProducerState], state: &ProducerState) -> bool {
    let id = |one: &ProducerState| (one.producer_id, one.current_txn_start_offset);
    all.iter().any(|one| id(one) == id(state))
}

async fn end(
    cluster: &mut Cluster,
    place: &TopicPartition,
    isolation_level: i8,
) -> Result<Offset, ClientError> {
    let times = BTreeMap::from([(place.clone(), LATEST)]);
    let found = list_offsets(cluster, &times, isolation_level).await?;
    let missing = || Err(ClientError::Protocol("the response lacks the partition".to_owned()));
    found.into_values().next().unwrap_or_else(missing)
}

/// The producer's transaction by its coordinator; none if no coordinator knows the producer.
async fn known(
    cluster: &mut Cluster,
    place: &TopicPartition,
    state: &ProducerState,
) -> Result<Option<Known>, ClientError> {
    let request = ListTransactionsRequest {
        producer_id_filters: vec![state.producer_id],
        ..Default::default()
    };
    let Some((_, listed)) = list_transactions(cluster, &request).await?.into_iter().next() else {
        return check_coordinators(cluster).await.map(|()| None);
    };
    let (coordinator, found) = match description(cluster, &listed.transactional_id).await {
        Ok(found) => found,
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => return Ok(None),
        Err(error) => return Err(error),
    };
    let of_topic = found.topics.iter().filter(|topic| topic.topic == place.topic);
    let has_partition =
        of_topic.into_iter().any(|topic| topic.partitions.contains(&place.partition));
    Ok(Some(Known {
        id: found.transactional_id,
        coordinator,
        state: found.transaction_state,
        since: Some(found.transaction_start_time_ms).filter(|since| *since >= 0),
        timeout_ms: i64::from(found.transaction_timeout_ms),
        has_partition,
    }))
}

/// Fails if a coordinator is unavailable: its transactions are then not listed, and would seem to hang.
async fn check_coordinators(cluster: &mut Cluster) -> Result<(), ClientError> {
    let topics = cluster.metadata(Some(&[TRANSACTION_TOPIC.to_owned()]), false).await?.topics;
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let Some(lost) = partitions.find(|partition| partition.leader_id < 0) else { return Ok(()) };
    let place = TopicPartition::new(TRANSACTION_TOPIC, lost.partition_index);
    let why = format!("{place} has no leader, and nobody else knows the transactions in it");
    Err(ClientError::api(ErrorCode::CoordinatorNotAvailable.code(), Some(why)))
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
