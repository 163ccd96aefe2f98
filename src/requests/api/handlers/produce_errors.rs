//! The parts of a produce response for partitions that have failed: the error, and the leader to ask instead.

use crate::api::context::Call;
use crate::api::refused_batches::{self, Sequence};
use crate::api::verification::sends_message;
use vltava_metadata::Image;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{NONE, TopicId};
use vltava_protocol::wire::messages::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    ProduceResponse,
};
use vltava_protocol::wire::records::Rejected;
use vltava_replicas::partition::replica::Replica;

/// The result for a batch that its partition has refused with `error`.
pub(super) fn failure(index: i32, replica: &Replica, error: ApiError) -> PartitionProduceResponse {
    // With a message, this error means that the log has refused a gap in the sequence numbers for
    // good.
    let is_gap = error.code == ErrorCode::UnknownProducerId && error.message.is_some();
    PartitionProduceResponse {
        index,
        error_code: error.code.code(),
        base_offset: -1,
        current_leader: current_leader(error.code, Some(replica)),
        error_message: if sends_message(&error) || is_gap { error.message } else { None },
        // After −1 Java's producer would retry for ever, and after a later start it might number its batches anew.
        log_start_offset: if is_gap { 0 } else { -1 },
        ..Default::default()
    }
}

/// Records that a partition has refused a batch, and may change the error in `response`.
///
/// An unknown producer gets an error that every client retries with the same sequence numbers.
/// After `UNKNOWN_PRODUCER_ID` some clients give up, and others number their batches anew.
pub(super) fn note_failure(
    call: &Call,
    name: &str,
    id: TopicId,
    batch: Option<Sequence>,
    response: &mut PartitionProduceResponse,
) {
    let Some(code) = ErrorCode::from_code(response.error_code) else { return };
    // With a message, the log has refused a gap for good. The producer gets that error, and will not retry.
    let is_final = code == ErrorCode::UnknownProducerId && response.error_message.is_some();
    let code = if is_final { ErrorCode::OutOfOrderSequenceNumber } else { code };
    let place = (name, id, response.index);
    // A gap that this node's own refusal has left closes with the producer's retry. After the error, librdkafka would
    // number all its unanswered batches anew, and so double those that other partitions have.
    let is_early = code == ErrorCode::OutOfOrderSequenceNumber
        && batch.is_some_and(|batch| {
            !batch.is_transactional && refused_batches::awaits_earlier(call, place, batch)
        });
    refused_batches::note(call, place, batch, code);

    if code == ErrorCode::UnknownProducerId || is_early {
        let text = "An earlier batch of this producer may be missing. Retry, earliest batch first.";
        response.error_code = ErrorCode::NotEnoughReplicas.code();
        response.error_message = Some(text.to_owned());
    }
}

/// The result for a batch that the handler has refused before it reached its partition.
pub(super) fn rejection(
    index: i32,
    replica: Option<&Replica>,
    rejected: Rejected,
) -> PartitionProduceResponse {
    // Kafka sends a message only with errors of records. But it has no tenants and no mirrors, whose
    // refusals would be misleading with the usual text of their codes.
    let is_explained =
        matches!(rejected.code, ErrorCode::KafkaStorageError | ErrorCode::PolicyViolation)
            && rejected.message != rejected.code.message();
    let error_message = if is_explained {
        Some(rejected.message)
    } else {
        rejected.client_message().map(str::to_owned)
    };
    let record_errors = rejected.record_errors.into_iter().map(|error| BatchIndexAndErrorMessage {
        batch_index: error.batch_index,
        batch_index_error_message: Some(error.message),
        ..Default::default()
    });
    PartitionProduceResponse {
        index,
        error_code: rejected.code.code(),
        error_message,
        record_errors: record_errors.collect(),
        base_offset: -1,
        current_leader: current_leader(rejected.code, replica),
        ..Default::default()
    }
}

/// The current leader (KIP-951), for errors that mean the request went to the wrong node.
fn current_leader(code: ErrorCode, replica: Option<&Replica>) -> LeaderIdAndEpoch {
    match (code, replica) {
        (ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch, Some(replica))
            if !replica.settings().is_fenced =>
        {
            LeaderIdAndEpoch {
                leader_id: replica.leader(),
                leader_epoch: replica.leader_epoch(),
                ..Default::default()
            }
        }
        _ => LeaderIdAndEpoch::default(),
    }
}

/// Adds the current leaders and their addresses to `response`. Before version 10, removes the
/// leaders instead.
pub(super) fn fill_in_leaders(call: &Call, response: &mut ProduceResponse) {
    if call.version >= 10 {
        add_registered_leaders(&call.context.image.load(), response);
        response.node_endpoints = node_endpoints(call, response);
        return;
    }
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses)
    {
        partition.current_leader = LeaderIdAndEpoch::default();
    }
}

/// Adds the leaders of partitions that this node has no replica of, for example after a move. The metadata has them.
fn add_registered_leaders(image: &Image, response: &mut ProduceResponse) {
    for topic in &mut response.responses {
        for partition in &mut topic.partition_responses {
            let leader = &mut partition.current_leader;
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code()
                && leader.leader_epoch == NONE
                && let Some(registration) =
                    image.topics.partition_by_id(topic.topic_id, partition.index)
            {
                leader.leader_id = registration.leader;
                leader.leader_epoch = registration.leader_epoch;
            }
        }
    }
}

/// The addresses of the leaders that `response` names.
fn node_endpoints(call: &Call, response: &ProduceResponse) -> Vec<NodeEndpoint> {
    let mut leaders: Vec<i32> = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
        .map(|partition| partition.current_leader.leader_id)
        .filter(|leader| *leader >= 0)
        .collect();
    leaders.sort_unstable();
    leaders.dedup();

    let image = call.context.image.load();
    leaders
        .into_iter()
        .filter_map(|node_id| {
            let (host, port, rack) = call.broker_address(&image, node_id)?;
            Some(NodeEndpoint { node_id, host, port, rack, ..Default::default() })
        })
        .collect()
}
