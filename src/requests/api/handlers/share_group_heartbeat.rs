//! ShareGroupHeartbeat (76), version 1: a member of a share group joins, stays, leaves (KIP-932). Served if
//! `share.version` is at least 1.
//!
//! Each response can have a new assignment. Partitions are assigned once they have state at the share coordinator. A
//! heartbeat that finds partitions without state triggers its initialization, and does not wait for it.
//!
//! UNKNOWN_MEMBER_ID and FENCED_MEMBER_EPOCH: join again with epoch 0. GROUP_MAX_SIZE_REACHED, INVALID_REQUEST: fatal.
//! GROUP_ID_NOT_FOUND: also for a group of another type.

use super::describe_share_group_offsets::summary_request;
use super::join_group::request_context;
use crate::api::context::{Call, Context};
use crate::api::{permissions, share_access};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_groups::share::initialize::Outcome;
use vltava_groups::share::request::{ShareHeartbeat, ShareReply, ShareRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::in_brackets;
use vltava_protocol::wire::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use vltava_protocol::wire::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use vltava_runtime::task;

pub(crate) async fn handle(
    call: Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    if let Err(code) = check(&call, &request).await {
        // As in Kafka, only errors that come from the group itself have a message.
        return ShareGroupHeartbeatResponse { error_message: None, ..refused(code) };
    }

    let group_id = request.group_id.clone();
    let heartbeat = ShareHeartbeat { context: request_context(&call), request };
    match ask(&call.context, &group_id, ShareRequest::Heartbeat(Box::new(heartbeat))).await {
        Ok(ShareReply::Heartbeat { response, initialize: to_initialize }) => {
            if let Some(request) = to_initialize {
                let context = call.context.clone();
                task::spawn(
                    async move { initialize(&context, request, FailureScope::Topic).await },
                );
            }
            response
        }
        Ok(_) => refused(ErrorCode::UnknownServerError),
        Err(code) => refused(code),
    }
}

async fn check(call: &Call, request: &ShareGroupHeartbeatRequest) -> Result<(), ErrorCode> {
    if !call.serves_share_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    call.check(&permissions::SHARE_HEARTBEAT, &request.group_id).await?;
    if !share_access::is_member_id(&request.member_id) {
        return Err(ErrorCode::InvalidRequest);
    }
    for name in request.subscribed_topic_names.iter().flatten() {
        call.check(&permissions::SHARE_HEARTBEAT_TOPIC, name).await?;
    }
    Ok(())
}

/// Sends a request about a share group to the group's shard.
pub(in crate::api) async fn ask(
    context: &Context,
    group_id: &str,
    request: ShareRequest,
) -> Result<ShareReply, ErrorCode> {
    let reply = context.groups.ask(group_id, GroupRequest::Share(Box::new(request))).await?;
    let GroupReply::Share(reply) = reply else { return Err(ErrorCode::UnknownServerError) };
    match *reply {
        ShareReply::Refused(code) => Err(code),
        reply => Ok(reply),
    }
}

/// The unit in which an initialization of share state succeeds or fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum FailureScope {
    /// All partitions of a topic together: the same rule determines their start offsets.
    Topic,
    /// Each partition succeeds or fails alone, because its start offset was chosen individually.
    Partition,
}

/// Has the share coordinator initialize the state of partitions, and tells the group the result.
/// `scope` says whether each partition succeeds or fails alone, or all of a topic together.
pub(in crate::api) async fn initialize(
    context: &Context,
    request: InitializeShareGroupStateRequest,
    scope: FailureScope,
) -> InitializeShareGroupStateResponse {
    let group_id = request.group_id.clone();
    // All partitions of a request have the same epoch.
    let first_partition = request.topics.iter().flat_map(|topic| &topic.partitions).next();
    let epoch = first_partition.map_or(0, |partition| partition.state_epoch);
    let response = context.share_persister.initialize(request).await;

    let mut outcome = outcome(epoch, &response, scope);
    if !outcome.refused.is_empty() {
        let refused = outcome
            .refused
            .iter()
            .map(|(id, partitions)| format!("{id}:{}", in_brackets(partitions)));
        tracing::info!(
            group = group_id,
            refused = %in_brackets(refused),
            "the share coordinator did not initialize the state of all partitions"
        );
        // An earlier group of this name may have left state with a higher epoch. The group is told
        // that epoch, so that it can move past it.
        outcome.fenced_by = fenced_by(context, &group_id, &response).await;
    }

    let initialized = ShareRequest::Initialized { group_id: group_id.clone(), outcome };
    if let Err(code) = ask(context, &group_id, initialized).await {
        // Harmless: the group's next coordinator repeats the initialization.
        tracing::debug!(
            group = group_id,
            ?code,
            "cannot tell the group that its share state is initialized"
        );
    }
    response
}

/// Sorts the partitions of `response` into those that are initialized and those that are refused.
fn outcome(
    epoch: i32,
    response: &InitializeShareGroupStateResponse,
    scope: FailureScope,
) -> Outcome {
    let mut outcome = Outcome { epoch, ..Outcome::default() };
    for topic in &response.results {
        let is_whole = topic.partitions.iter().all(|partition| partition.error_code == 0);
        for partition in &topic.partitions {
            let is_begun =
                is_whole || (scope == FailureScope::Partition && partition.error_code == 0);
            let results = if is_begun { &mut outcome.initialized } else { &mut outcome.refused };
            results.entry(topic.topic_id).or_default().insert(partition.partition);
        }
    }
    outcome
}

/// If partitions have refused the request because its state epoch was too low, returns the highest
/// of their epochs.
async fn fenced_by(
    context: &Context,
    group_id: &str,
    response: &InitializeShareGroupStateResponse,
) -> Option<i32> {
    let mut topics = Vec::new();
    for topic in &response.results {
        let fenced: Vec<_> = topic
            .partitions
            .iter()
            .filter(|partition| partition.error_code == ErrorCode::FencedStateEpoch.code())
            .map(|partition| partition.partition)
            .collect();
        if !fenced.is_empty() {
            topics.push((topic.topic_id, fenced));
        }
    }
    if topics.is_empty() {
        return None;
    }

    // The refusal does not contain the stored epochs, so read them from the share coordinator.
    let summary = context.share_persister.summary(summary_request(group_id, topics)).await;
    summary
        .results
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|state| state.error_code == 0)
        .map(|state| state.state_epoch)
        .max()
}

fn refused(code: ErrorCode) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: code.code(),
        ..ShareGroupHeartbeatResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::TopicId;
    use vltava_protocol::wire::messages::initialize_share_group_state::{
        InitializeStateResult, PartitionResult,
    };

    /// An unreachable share coordinator must block as few partitions as possible.
    #[test]
    fn a_refused_partition_holds_up_its_topic_alone() {
        let topic = |id: u8, codes: &[ErrorCode]| InitializeStateResult {
            topic_id: TopicId::from_bytes([id; 16]),
            partitions: (0..)
                .zip(codes)
                .map(|(partition, code)| PartitionResult {
                    partition,
                    error_code: code.code(),
                    ..PartitionResult::default()
                })
                .collect(),
            ..InitializeStateResult::default()
        };
        let results = vec![
            topic(1, &[ErrorCode::None, ErrorCode::CoordinatorNotAvailable]),
            topic(2, &[ErrorCode::None]),
        ];
        let response = InitializeShareGroupStateResponse { results, ..Default::default() };
        let begun = |scope| {
            let begun = outcome(3, &response, scope).initialized.into_iter();
            begun.map(|(id, partitions)| (id.as_bytes()[0], partitions)).collect::<Vec<_>>()
        };
        assert_eq!(begun(FailureScope::Topic), [(2, [0].into())]);
        assert_eq!(begun(FailureScope::Partition), [(1, [0].into()), (2, [0].into())]);
    }
}
