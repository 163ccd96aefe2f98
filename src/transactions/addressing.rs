//! Finds the leaders that must write the markers of ended transactions, and interprets their responses. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::request::Markers;
use crate::state::Partitions;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, PartitionId};
use vltava_protocol::undo;
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};

/// One request for each leader that has none in flight, and the number of transactions that must wait because a
/// partition has no leader. The partitions in the requests move to `asked`. Deleted ones need no marker.
pub(super) fn requests(
    image: &Image,
    coordinator_epoch: LeaderEpoch,
    open: &mut [Markers],
) -> (BTreeMap<NodeId, WriteTxnMarkersRequest>, usize) {
    let silent: BTreeSet<NodeId> = open.iter().flat_map(|one| one.asked.keys().copied()).collect();
    let mut requests: BTreeMap<NodeId, WriteTxnMarkersRequest> = BTreeMap::new();
    let mut waiting = 0;
    for one in open {
        let mut waits = false;
        for (topic, partitions) in &mut one.partitions {
            partitions.retain(|partition| {
                let Some(known) = image.topics.partition(topic, *partition) else { return false };
                let leader = known.leader();
                waits |= leader.is_none();
                let Some(leader) = leader.filter(|leader| !silent.contains(leader)) else {
                    return true;
                };
                let asked = one.asked.entry(leader).or_default();
                asked.entry(topic.clone()).or_default().insert(*partition);
                false
            });
        }
        one.partitions.retain(|_, partitions| !partitions.is_empty());
        waiting += usize::from(waits);
        for (leader, partitions) in &one.asked {
            if !silent.contains(leader) {
                let marker = marker(image, one, coordinator_epoch, partitions);
                requests.entry(*leader).or_default().markers.push(marker);
            }
        }
    }
    (requests, waiting)
}

fn marker(
    image: &Image,
    one: &Markers,
    coordinator_epoch: LeaderEpoch,
    partitions: &Partitions,
) -> WritableTxnMarker {
    let topic = |(name, partitions): (&Arc<str>, &BTreeSet<PartitionId>)| WritableTxnMarkerTopic {
        name: name.to_string(),
        partition_indexes: partitions.iter().copied().collect(),
        unknown_tags: image.topics.id(name).map(undo::naming).unwrap_or_default(),
    };
    WritableTxnMarker {
        producer_id: one.producer_id,
        producer_epoch: one.producer_epoch,
        transaction_result: one.committed,
        topics: partitions.iter().map(topic).collect(),
        coordinator_epoch,
        transaction_version: i8::try_from(one.client_version).unwrap_or(0),
        ..Default::default()
    }
}

/// Notes that a leader's request has ended. Its partitions are pending again until their markers are known to be
/// written.
pub(super) fn give_back(open: &mut [Markers], leader: NodeId) {
    for one in open {
        for (topic, partitions) in one.asked.remove(&leader).unwrap_or_default() {
            one.partitions.entry(topic).or_default().extend(partitions);
        }
    }
}

/// The outcome of one marker.
enum MarkerOutcome {
    Written,
    Again,
    /// The partition refuses the marker for good: a newer coordinator or producer has ended the transaction there.
    Refused,
}

const fn fate(code: ErrorCode) -> MarkerOutcome {
    match code {
        ErrorCode::None | ErrorCode::UnsupportedForMessageFormat => MarkerOutcome::Written,
        ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced => {
            MarkerOutcome::Refused
        }
        _ => MarkerOutcome::Again,
    }
}

/// Removes the partitions whose markers are written, and returns their number. Marks the transactions that a partition
/// refused for good.
pub(super) fn apply_response(open: &mut [Markers], response: &WriteTxnMarkersResponse) -> usize {
    let mut written = 0;
    let mut places: HashMap<i64, usize> =
        open.iter().enumerate().map(|(place, one)| (one.producer_id, place)).collect();
    for result in &response.markers {
        let Some(place) = places.remove(&result.producer_id) else { continue };
        let one = &mut open[place];
        for topic in &result.topics {
            let Some(partitions) = one.partitions.get_mut(topic.name.as_str()) else { continue };
            for answered in &topic.partitions {
                let code = ErrorCode::from_code(answered.error_code)
                    .unwrap_or(ErrorCode::UnknownServerError);
                match fate(code) {
                    MarkerOutcome::Written => {
                        written += usize::from(partitions.remove(&answered.partition_index));
                    }
                    MarkerOutcome::Again => {}
                    MarkerOutcome::Refused => {
                        let id = &*one.transactional_id;
                        let partition = answered.partition_index;
                        tracing::error!(
                            id,
                            topic = topic.name,
                            partition,
                            %code,
                            "a partition has permanently refused a transaction marker; the transaction cannot \
                             complete"
                        );
                        partitions.remove(&partition);
                        one.is_refused = true;
                    }
                }
            }
            if partitions.is_empty() {
                one.partitions.remove(topic.name.as_str());
            }
        }
    }
    written
}
