//! DeleteShareGroupOffsets (92), version 0: a share group without members forgets topics (KIP-932).
//!
//! Errors: NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND. COORDINATOR_LOAD_IN_PROGRESS: the share coordinator is still busy with
//! an earlier operation of the group. UNKNOWN_TOPIC_OR_PARTITION: also for a topic the group has not read.

use super::share_group_heartbeat::ask;
use crate::api::context::{Call, Context};
use crate::api::permissions;
use vltava_groups::share::request::{ShareReply, ShareRequest};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::Kind;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
};
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;

/// Deletes the group's offsets in the topics that the caller may read, and records that in the
/// history.
pub(crate) async fn handle(
    call: Call,
    mut request: DeleteShareGroupOffsetsRequest,
) -> Result<DeleteShareGroupOffsetsResponse, ApiError> {
    if !call.serves_share_groups() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    call.check(&permissions::DELETE_SHARE_OFFSETS, &request.group_id).await?;

    let mut denied = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        match call.check(&permissions::DELETE_SHARE_OFFSETS_TOPIC, &topic.topic_name).await {
            Ok(()) => request.topics.push(topic),
            Err(code) => denied.push(topic_result(&topic.topic_name, TopicId::ZERO, code)),
        }
    }
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }

    // The group coordinator checks the group, and returns the request for the share coordinators,
    // which store the offsets. Their results go to the front of the response.
    let group_id = request.group_id.clone();
    let reply = ask(&call.context, &group_id, ShareRequest::DeleteOffsets(request)).await?;
    let ShareReply::DeleteOffsets { mut response, delete } = reply else {
        return Err(ErrorCode::UnknownServerError.into());
    };
    if let Some(state_request) = delete {
        response.responses.splice(..0, delete_offsets(&call.context, state_request).await);
    }

    if response.error_code == 0 {
        for topic in response.responses.iter().filter(|topic| topic.error_code == 0) {
            call.record_change(
                Kind::Data
                    .event("deleted the offsets")
                    .with_group(&group_id)
                    .with_topic(&topic.topic_name),
            );
        }
        response.responses.extend(denied);
    }
    Ok(response)
}

/// Has the share coordinator delete state, and tells the group the result.
async fn delete_offsets(
    context: &Context,
    request: DeleteShareGroupStateRequest,
) -> Vec<DeleteShareGroupOffsetsResponseTopic> {
    let group_id = request.group_id.clone();
    let image = context.image();
    let results = delete_states(context, request).await;
    let reported = report_deletions(context, &group_id, &results).await;

    results
        .iter()
        .map(|&(topic_id, code)| {
            let name = image.topics.name(topic_id).map(|name| &**name).unwrap_or_default();
            // A deletion that the group has not heard of counts as failed.
            let code = match reported {
                Err(error) if code == ErrorCode::None => error,
                _ => code,
            };
            topic_result(name, topic_id, code)
        })
        .collect()
}

/// Has the share coordinator delete state. Returns for each topic the first error of its
/// partitions, if any.
pub(in crate::api) async fn delete_states(
    context: &Context,
    request: DeleteShareGroupStateRequest,
) -> Vec<(TopicId, ErrorCode)> {
    let response = context.share_persister.delete(request).await;
    response
        .results
        .iter()
        .map(|topic| {
            let code = match topic.partitions.iter().find(|partition| partition.error_code != 0) {
                Some(failed) => {
                    ErrorCode::from_code(failed.error_code).unwrap_or(ErrorCode::UnknownServerError)
                }
                None => ErrorCode::None,
            };
            (topic.topic_id, code)
        })
        .collect()
}

/// Whether this result means that the topic has no share state left. The coordinator drops deleted topics itself.
pub(in crate::api) const fn is_gone(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::None | ErrorCode::UnknownTopicOrPartition)
}

/// Tells the group which topics have no state any more.
pub(in crate::api) async fn report_deletions(
    context: &Context,
    group_id: &str,
    results: &[(TopicId, ErrorCode)],
) -> Result<(), ErrorCode> {
    let deleted = results.iter().filter(|(_, code)| is_gone(*code)).map(|(id, _)| *id).collect();
    let kept = results.iter().filter(|(_, code)| !is_gone(*code)).map(|(id, _)| *id).collect();
    let request = ShareRequest::OffsetsDeleted { group_id: group_id.to_owned(), deleted, kept };
    ask(context, group_id, request).await.map(drop)
}

fn topic_result(
    name: &str,
    topic_id: TopicId,
    code: ErrorCode,
) -> DeleteShareGroupOffsetsResponseTopic {
    DeleteShareGroupOffsetsResponseTopic {
        topic_name: name.into(),
        topic_id,
        error_code: code.code(),
        error_message: (code != ErrorCode::None).then(|| code.message().into()),
        ..DeleteShareGroupOffsetsResponseTopic::default()
    }
}
