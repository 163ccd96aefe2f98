//! AlterShareGroupOffsets (91), version 0: sets where a share group without members begins to read (KIP-932).
//!
//! Errors: NON_EMPTY_GROUP. GROUP_ID_NOT_FOUND: the group has another type; a group that does not exist is created.
//! COORDINATOR_LOAD_IN_PROGRESS: the share coordinator is still busy with an earlier operation of the group.

use super::share_group_heartbeat::{FailureScope, ask, initialize};
use crate::api::context::{Call, Context};
use crate::api::permissions;
use vltava_groups::share::request::{ShareReply, ShareRequest};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::Kind;
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateResponse;

/// Sets the offsets in the topics that exist and that the caller may read, and records that in the
/// history.
pub(crate) async fn handle(
    call: Call,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, ApiError> {
    if !call.serves_share_groups() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    call.check(&permissions::ALTER_SHARE_OFFSETS, &request.group_id).await?;

    let image = call.context.image();
    let mut refused = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let granted = call.check(&permissions::ALTER_SHARE_OFFSETS_TOPIC, &topic.topic_name).await;
        let topic_id = image.topics.id(&topic.topic_name).ok_or(ErrorCode::UnknownTopicOrPartition);
        match granted.and(topic_id) {
            Ok(_) => request.topics.push(topic),
            Err(code) => refused.push(refused_topic(&topic, code)),
        }
    }
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }

    let mut response = alter(&call.context, request.clone()).await?;
    let fenced = ErrorCode::FencedStateEpoch.code();
    let is_fenced = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|partition| partition.error_code == fenced);
    if is_fenced {
        // An earlier group of this name left state with a higher epoch, so the share coordinator
        // refused the change. That refusal has made the group raise its epoch, so a second attempt
        // can succeed.
        response = alter(&call.context, request.clone()).await?;
    }

    if response.error_code == 0 {
        record_resets(&call, &request.group_id, &response);
        response.responses.splice(..0, refused);
    }
    Ok(response)
}

/// Records in the history each partition whose offset was set.
fn record_resets(call: &Call, group_id: &str, response: &AlterShareGroupOffsetsResponse) {
    for topic in &response.responses {
        for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
            let event = Kind::Data.event("reset the offsets").with_group(group_id);
            call.record_change(event.with_partition(&topic.topic_name, partition.partition_index));
        }
    }
}

/// Asks the group's coordinator, and then has the share coordinator store the new offsets.
async fn alter(
    context: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, ErrorCode> {
    let group_id = request.group_id.clone();
    let reply = ask(context, &group_id, ShareRequest::AlterOffsets(request)).await?;
    let ShareReply::AlterOffsets { mut response, initialize: to_initialize } = reply else {
        return Err(ErrorCode::UnknownServerError);
    };
    if let Some(request) = to_initialize {
        copy_errors(&mut response, &initialize(context, request, FailureScope::Partition).await);
    }
    Ok(response)
}

/// Puts the errors of the share coordinator into the response. A partition that has an error already
/// keeps it.
fn copy_errors(
    response: &mut AlterShareGroupOffsetsResponse,
    results: &InitializeShareGroupStateResponse,
) {
    for topic in &mut response.responses {
        let Some(topic_result) =
            results.results.iter().find(|result| result.topic_id == topic.topic_id)
        else {
            continue;
        };
        for result in &topic_result.partitions {
            let altered = topic
                .partitions
                .iter_mut()
                .find(|altered| altered.partition_index == result.partition);
            if let Some(altered) = altered
                && altered.error_code == 0
            {
                altered.error_code = result.error_code;
                altered.error_message.clone_from(&result.error_message);
            }
        }
    }
}

fn refused_topic(
    topic: &AlterShareGroupOffsetsRequestTopic,
    code: ErrorCode,
) -> AlterShareGroupOffsetsResponseTopic {
    let partitions =
        topic.partitions.iter().map(|partition| AlterShareGroupOffsetsResponsePartition {
            partition_index: partition.partition_index,
            error_code: code.code(),
            error_message: Some(code.message().into()),
            ..AlterShareGroupOffsetsResponsePartition::default()
        });
    AlterShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name.clone(),
        partitions: partitions.collect(),
        ..AlterShareGroupOffsetsResponseTopic::default()
    }
}
