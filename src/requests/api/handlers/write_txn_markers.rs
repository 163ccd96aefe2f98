//! WriteTxnMarkers (27), versions 1–2: a transaction coordinator ends transactions in the partitions that this node
//! leads.
//!
//! v2 has the producer's transaction version (KIP-1228): from 2 on, a late marker cannot end a later transaction.
//! Markers for the offsets of groups go through the group's shard, which needs the outcome. This node's own coordinator
//! calls [`write`] directly.
//!
//! Errors of a partition: after UNKNOWN_TOPIC_OR_PARTITION and NOT_LEADER_OR_FOLLOWER the coordinator looks for the new
//! leader and retries, as long as the topic exists; after INVALID_PRODUCER_EPOCH and TRANSACTION_COORDINATOR_FENCED it
//! drops the marker, because a newer coordinator has ended the transaction. A repeated marker is written again and has
//! no effect. REQUEST_TIMED_OUT: the marker is not on all in-sync replicas yet. The response comes without it, because
//! the coordinator sends one request at a time, and the markers of other partitions must not wait. KAFKA_STORAGE_ERROR:
//! something is wrong with the log.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::api::context::{Call, Context};
use crate::api::permissions;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Kind;
use vltava_protocol::extensions::topic_id::may_mean;
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, PartitionId, TopicIdPartition};
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use vltava_replicas::coordinator_runtime::transactional::End;
use vltava_replicas::partition::append::AppendResult;

/// How long a response waits for markers to be committed.
const COMMIT_WAIT: Duration = Duration::from_secs(5);

/// Serves a request of another coordinator, or of an administrator who aborts a hanging transaction.
pub(crate) async fn handle(call: Call, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let granted = if call.may_cluster(&permissions::ABORT_TRANSACTION).await {
        Ok(())
    } else {
        call.check_cluster(&permissions::WRITE_TXN_MARKERS).await
    };

    // Only the client id tells a coordinator, also one of Kafka, from an administrator.
    let is_by_hand = request.markers.iter().all(|marker| !marker.transaction_result)
        && !call.client_id.as_deref().is_some_and(|id| id.starts_with("broker-"));
    let response = write_if_granted(&call.context, granted, request).await;
    if is_by_hand {
        record_aborts(&call, &response);
    }
    response
}

/// Records in the history each partition in which an administrator has aborted a transaction.
fn record_aborts(call: &Call, response: &WriteTxnMarkersResponse) {
    for marker in &response.markers {
        let event = Kind::Data
            .event(format!("aborted a transaction of the producer {}", marker.producer_id));
        for topic in &marker.topics {
            for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                call.record_change(
                    event.clone().with_partition(&topic.name, partition.partition_index),
                );
            }
        }
    }
}

/// The state of one partition's marker after its write was started.
enum Started {
    Refused(ErrorCode),
    Sent(oneshot::Receiver<AppendResult>),
    Group(oneshot::Receiver<Result<(), ErrorCode>>),
}

/// The results of the topics, by producer id.
type Results = BTreeMap<i64, Vec<WritableTxnMarkerTopicResult>>;

/// Writes all markers at once, and returns when each is committed or refused.
pub(in crate::api) async fn write(
    context: &Context,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    write_if_granted(context, Ok(()), request).await
}

/// Writes the markers of `request` to their partitions, and waits a limited time for them to be
/// replicated. If the permission is not `granted`, each partition gets that error instead.
async fn write_if_granted(
    context: &Context,
    granted: Result<(), ErrorCode>,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    // Start all writes before waiting for any.
    let image = context.image();
    let mut started = Vec::new();
    for marker in request.markers {
        // The producer, and whether its transaction is committed or aborted.
        let end = end(&marker);
        for topic in marker.topics {
            // The topic may have been deleted and created again since the transaction wrote to it.
            let is_same_topic =
                image.topics.id(&topic.name).is_some_and(|id| may_mean(&topic.unknown_tags, id));
            let partitions: Vec<_> = topic
                .partition_indexes
                .iter()
                .map(|&partition| {
                    let state = match granted {
                        Err(code) => Started::Refused(code),
                        Ok(()) if !is_same_topic => {
                            Started::Refused(ErrorCode::UnknownTopicOrPartition)
                        }
                        Ok(()) => start(context, &image, &topic.name, partition, end),
                    };
                    (partition, state)
                })
                .collect();
            started.push((marker.producer_id, topic.name, partitions));
        }
    }

    // Wait for all writes, with one deadline for all of them.
    let deadline = Instant::now() + COMMIT_WAIT;
    let mut results = Results::new();
    let mut topic_indexes: HashMap<(i64, String), usize> = HashMap::new();
    for (producer_id, name, partitions) in started {
        let mut topic = WritableTxnMarkerTopicResult { name, ..Default::default() };
        for (partition_index, started) in partitions {
            let refused = finish(started, deadline).await.err();
            let error_code = refused.unwrap_or(ErrorCode::None).code();
            topic.partitions.push(WritableTxnMarkerPartitionResult {
                partition_index,
                error_code,
                ..Default::default()
            });
        }

        // The results are grouped by producer, and a topic that is named again joins its first
        // entry.
        let topics = results.entry(producer_id).or_default();
        match topic_indexes.get(&(producer_id, topic.name.clone())) {
            Some(&index) => topics[index].partitions.extend(topic.partitions),
            None => {
                topic_indexes.insert((producer_id, topic.name.clone()), topics.len());
                topics.push(topic);
            }
        }
    }

    let markers = results
        .into_iter()
        .map(|(producer_id, topics)| WritableTxnMarkerResult {
            producer_id,
            topics,
            ..Default::default()
        })
        .collect();
    WriteTxnMarkersResponse { markers, ..Default::default() }
}

/// Starts to write the marker `end` to a partition that this node leads. A marker for
/// `__consumer_offsets` goes through the group coordinator, which needs the outcome for its pending
/// offsets. Any other is appended directly.
fn start(
    context: &Context,
    image: &Image,
    topic: &str,
    partition: PartitionId,
    end: End,
) -> Started {
    let replica = image
        .topics
        .id(topic)
        .and_then(|topic_id| context.partitions.get(&TopicIdPartition { topic_id, partition }));
    let Some(replica) = replica else {
        return Started::Refused(ErrorCode::UnknownTopicOrPartition);
    };
    if let Err(code) = replica.check_leader(NONE) {
        return Started::Refused(code);
    }

    if topic == OFFSETS_TOPIC {
        // A Kafka coordinator shuts its broker down on an unexpected error, so `for_coordinator`
        // converts the error to one that it knows.
        let started = context.groups.end_transaction(partition, end);
        return started.map_or_else(|code| Started::Refused(for_coordinator(code)), Started::Group);
    }
    let (append, answer) =
        end.append(&replica, context.partitions.deletions().stamp(&context.clock));
    match replica.append(append) {
        Ok(()) => Started::Sent(answer),
        Err(code) => Started::Refused(code),
    }
}

/// Waits until the marker is committed or refused.
async fn finish(started: Started, deadline: Instant) -> Result<(), ErrorCode> {
    let result = match started {
        Started::Refused(code) => return Err(code),
        Started::Sent(answer) => timeout_at(deadline, answer)
            .await
            .map(|answer| answer.map(|result| result.map(drop).map_err(|error| error.code))),
        Started::Group(answer) => timeout_at(deadline, answer).await,
    };
    match result {
        Ok(Ok(result)) => result.map_err(for_coordinator),
        // The partition or the shard has lost its leadership, or is restarting.
        Ok(Err(_)) => Err(ErrorCode::NotLeaderOrFollower),
        Err(_) => Err(ErrorCode::RequestTimedOut),
    }
}

/// The error code for the coordinator. An Apache Kafka coordinator shuts its whole broker down on any other code.
const fn for_coordinator(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::TransactionCoordinatorFenced => code,
        // The group's shard is not ready, or is on another node by now.
        ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::NotCoordinator => ErrorCode::NotLeaderOrFollower,
        // For example a damaged log, which cannot be opened. The coordinator tries again.
        _ => ErrorCode::KafkaStorageError,
    }
}

fn end(marker: &WritableTxnMarker) -> End {
    End {
        producer_id: marker.producer_id,
        producer_epoch: marker.producer_epoch,
        coordinator_epoch: marker.coordinator_epoch,
        is_committed: marker.transaction_result,
        transaction_version: i16::from(marker.transaction_version),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_log_does_not_shut_down_the_coordinators_broker() {
        assert_eq!(for_coordinator(ErrorCode::CorruptMessage), ErrorCode::KafkaStorageError);
        let fenced = ErrorCode::TransactionCoordinatorFenced;
        assert_eq!(for_coordinator(fenced), fenced);
    }
}
