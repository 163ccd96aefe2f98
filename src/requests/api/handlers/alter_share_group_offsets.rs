//! AlterShareGroupOffsets (91), version 0: sets where a share group without members begins to read (KIP-932).
//!
//! Errors: NON_EMPTY_GROUP. GROUP_ID_NOT_FOUND: the group has another type; a group that does not exist is created.
//! COORDINATOR_LOAD_IN_PROGRESS: the share coordinator is still busy with an earlier operation of the group.

use super::share_group_heartbeat::{Unit, ask, initialize};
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

pub(crate) async fn handle(
    call: Call,
    mut request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, ApiError> {
    if !call.serves_share_groups() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    call.check(&permissions::ALTER_SHARE_OFFSETS, &request.group_id).await?;
    let image = call.context.image();
    let mut denied = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let granted = call.check(&permissions::ALTER_SHARE_OFFSETS_TOPIC, &topic.topic_name).await;
        let known = image.topics.id(&topic.topic_name).ok_or(ErrorCode::UnknownTopicOrPartition);
        match granted.and(known) {
            Ok(_) => request.topics.push(topic),
            Err(code) => denied.push(refused_topic(&topic, code)),
        }
    }
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let mut response = alter(&call.context, request.clone()).await?;
    let fenced = ErrorCode::FencedStateEpoch.code();
    let mut altered = response.responses.iter().flat_map(|topic| &topic.partitions);
    if altered.any(|partition| partition.error_code == fenced) {
        // An earlier group of this name left state with a higher epoch. The group has now moved past that epoch, so
        // retry.
        response = alter(&call.context, request.clone()).await?;
    }
    if response.error_code == 0 {
        for topic in &response.responses {
            for partition in topic.partitions.iter().filter(|it| it.error_code == 0) {
                let event = Kind::Data.event("reset the offsets").of_group(&request.group_id);
                call.record_change(
                    event.of_partition(&topic.topic_name, partition.partition_index),
                );
            }
        }
        response.responses.splice(..0, denied);
    }
    Ok(response)
}

async fn alter(
    context: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> Result<AlterShareGroupOffsetsResponse, ErrorCode> {
    let group_id = request.group_id.clone();
    let reply = ask(context, &group_id, ShareRequest::AlterOffsets(request)).await?;
    let ShareReply::AlterOffsets { mut response, initialize: asked } = reply else {
        return Err(ErrorCode::UnknownServerError);
    };
    if let Some(request) = asked {
        apply(&mut response, &initialize(context, request, Unit::Partition).await);
    }
    Ok(response)
}

/// Puts the errors of the share coordinator into the response.
fn apply(
    response: &mut AlterShareGroupOffsetsResponse,
    results: &InitializeShareGroupStateResponse,
) {
    for topic in &mut response.responses {
        let found = results.results.iter().find(|result| result.topic_id == topic.topic_id);
        for result in found.into_iter().flat_map(|found| &found.partitions) {
            let mut altered = topic.partitions.iter_mut();
            let altered = altered.find(|altered| altered.partition_index == result.partition);
            if let Some(altered) = altered.filter(|altered| altered.error_code == 0) {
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
    let partition = |partition_index| AlterShareGroupOffsetsResponsePartition {
        partition_index,
        error_code: code.code(),
        error_message: Some(code.message().into()),
        ..AlterShareGroupOffsetsResponsePartition::default()
    };
    let indexes = topic.partitions.iter().map(|partition| partition.partition_index);
    AlterShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name.clone(),
        partitions: indexes.map(partition).collect(),
        ..AlterShareGroupOffsetsResponseTopic::default()
    }
}
