//! Finds the leaders that must write the markers of ended transactions, and interprets their responses. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::request::Markers;
use crate::state::Partitions;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::topic_id;
use vltava_protocol::types::{LeaderEpoch, NodeId};
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// Builds a WriteTxnMarkers request for each leader that has none in flight, with the markers that
/// the `ending` transactions still need there. Also returns the number of transactions that must
/// wait, because one of their partitions has no leader.
///
/// The partitions in the requests move from [`Markers::partitions`], where they wait, to
/// [`Markers::asked`]. Deleted partitions need no marker, and are dropped.
pub(super) fn build_requests(
    image: &Image,
    coordinator_epoch: LeaderEpoch,
    ending: &mut [Markers],
) -> (BTreeMap<NodeId, WriteTxnMarkersRequest>, usize) {
    let busy_leaders: BTreeSet<NodeId> =
        ending.iter().flat_map(|transaction| transaction.asked.keys().copied()).collect();
    let mut requests: BTreeMap<NodeId, WriteTxnMarkersRequest> = BTreeMap::new();
    let mut without_leader = 0;

    for transaction in ending {
        let mut lacks_leader = false;
        for (topic, partitions) in &mut transaction.partitions {
            // Move each partition to the request for its leader. A partition stays in the list, and
            // goes on waiting, only if it has no leader, or its leader is busy.
            partitions.retain(|partition| {
                let Some(state) = image.topics.partition(topic, *partition) else { return false };
                let Some(leader) = state.leader() else {
                    lacks_leader = true;
                    return true;
                };
                if busy_leaders.contains(&leader) {
                    return true;
                }
                let asked = transaction.asked.entry(leader).or_default();
                asked.entry(topic.clone()).or_default().insert(*partition);
                false
            });
        }
        transaction.partitions.retain(|_, partitions| !partitions.is_empty());
        if lacks_leader {
            without_leader += 1;
        }

        // For a leader that was not busy, `asked` now has just the partitions that were moved
        // above.
        for (leader, partitions) in &transaction.asked {
            if !busy_leaders.contains(leader) {
                let marker = marker(image, transaction, coordinator_epoch, partitions);
                requests.entry(*leader).or_default().markers.push(marker);
            }
        }
    }
    (requests, without_leader)
}

/// The entry of a WriteTxnMarkers request that ends a transaction in `partitions`.
fn marker(
    image: &Image,
    transaction: &Markers,
    coordinator_epoch: LeaderEpoch,
    partitions: &Partitions,
) -> WritableTxnMarker {
    let topics = partitions.iter().map(|(name, partitions)| WritableTxnMarkerTopic {
        name: name.to_string(),
        partition_indexes: partitions.iter().copied().collect(),
        // The topic id keeps the marker out of another topic of the same name.
        unknown_tags: image.topics.id(name).map(topic_id::naming).unwrap_or_default(),
    });
    WritableTxnMarker {
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch,
        transaction_result: transaction.committed,
        topics: topics.collect(),
        coordinator_epoch,
        transaction_version: i8::try_from(transaction.client_version).unwrap_or(0),
        ..Default::default()
    }
}

/// Makes the partitions of a leader's finished request pending again. [`apply_response`] then
/// removes those whose markers were written.
pub(super) fn make_pending_again(ending: &mut [Markers], leader: NodeId) {
    for transaction in ending {
        for (topic, partitions) in transaction.asked.remove(&leader).unwrap_or_default() {
            transaction.partitions.entry(topic).or_default().extend(partitions);
        }
    }
}

enum MarkerOutcome {
    Written,
    Again,
    /// The partition refuses the marker for good: a newer coordinator or producer has ended the transaction there.
    Refused,
}

const fn marker_outcome(code: ErrorCode) -> MarkerOutcome {
    match code {
        ErrorCode::None | ErrorCode::UnsupportedForMessageFormat => MarkerOutcome::Written,
        ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced => {
            MarkerOutcome::Refused
        }
        _ => MarkerOutcome::Again,
    }
}

/// Applies a leader's WriteTxnMarkers response. The caller has already moved the request's
/// partitions back to `partitions`, the set of those that still need a marker.
///
/// Removes the partitions whose markers are written from the `ending` transactions, and returns
/// their number. A partition that refuses its marker for good is removed too, and its transaction
/// is marked as refused. After any other error the partition stays, to be tried again.
pub(super) fn apply_response(ending: &mut [Markers], response: &WriteTxnMarkersResponse) -> usize {
    let mut written = 0;
    // The response names each transaction by its producer id.
    let mut indexes: HashMap<i64, usize> = ending
        .iter()
        .enumerate()
        .map(|(index, transaction)| (transaction.producer_id, index))
        .collect();

    for result in &response.markers {
        let Some(index) = indexes.remove(&result.producer_id) else { continue };
        let transaction = &mut ending[index];
        for topic in &result.topics {
            let Some(partitions) = transaction.partitions.get_mut(topic.name.as_str()) else {
                continue;
            };
            for answered in &topic.partitions {
                let code = ErrorCode::from_code(answered.error_code)
                    .unwrap_or(ErrorCode::UnknownServerError);
                match marker_outcome(code) {
                    MarkerOutcome::Written => {
                        if partitions.remove(&answered.partition_index) {
                            written += 1;
                        }
                    }
                    MarkerOutcome::Again => {}
                    MarkerOutcome::Refused => {
                        let partition = answered.partition_index;
                        log_refusal(&transaction.transactional_id, &topic.name, partition, code);
                        partitions.remove(&partition);
                        transaction.is_refused = true;
                    }
                }
            }
            if partitions.is_empty() {
                transaction.partitions.remove(topic.name.as_str());
            }
        }
    }
    written
}

fn log_refusal(id: &str, topic: &str, partition: i32, code: ErrorCode) {
    if code == ErrorCode::TransactionCoordinatorFenced {
        tracing::info!(id, topic, partition, "a newer coordinator has taken over the transaction");
        return;
    }
    tracing::error!(
        id,
        topic,
        partition,
        %code,
        "a partition has permanently refused a transaction marker; the transaction cannot \
         complete"
    );
}
