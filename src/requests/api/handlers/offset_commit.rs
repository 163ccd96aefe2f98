//! OffsetCommit (8), versions 2-10: stores the offsets of a group.
//!
//! v2-4 have a retention time, which is stored with the offsets; v6 leader epochs (KIP-320); v7 static members
//! (KIP-345); v9 members of KIP-848 groups, and GROUP_ID_NOT_FOUND; v10 topic ids (KIP-848). Partitions that do not
//! exist get an error, and the others are committed.
//!
//! All errors are reported for each partition, even if the whole request is refused: UNKNOWN_MEMBER_ID,
//! ILLEGAL_GENERATION (in KIP-848 groups STALE_MEMBER_EPOCH), FENCED_INSTANCE_ID and REBALANCE_IN_PROGRESS, which tell
//! a consumer that it has lost its partitions; OFFSET_METADATA_TOO_LARGE; NOT_COORDINATOR and
//! COORDINATOR_LOAD_IN_PROGRESS. The response is sent when the records are committed.

use crate::api::context::Call;
use crate::api::permissions::{self, Permission};
use crate::api::undo;
use vltava_groups::commit_messages::{CommitRequest, CommitResponse};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};

/// Checks the permissions, and has the group's coordinator commit the offsets of the partitions
/// that pass.
pub(crate) async fn handle(call: Call, mut request: OffsetCommitRequest) -> OffsetCommitResponse {
    if let Err(code) = call.check(&permissions::OFFSET_COMMIT, &request.group_id).await {
        return request.refused(code);
    }

    let has_ids = call.version >= 10;
    let mut response = match undo::check_restoration(&call, &request).await {
        None => {
            remove_refused(&call, &mut request, &permissions::OFFSET_COMMIT_TOPIC, has_ids).await
        }
        Some(Ok(())) => OffsetCommitResponse::default(),
        Some(Err(code)) => return request.refused(code),
    };
    if request.topics.is_empty() {
        return response;
    }

    let group_id = request.group_id.clone();
    // The response for a failure is prepared here, because the request moves to the coordinator.
    let refusal = request.refused(ErrorCode::UnknownServerError);
    let is_member = request.generation_id_or_member_epoch >= 0;
    let commit = GroupRequest::CommitOffsets { request, version: call.version };
    // A commit from outside the group, such as a tool's, carries its sender for `vltava undo`.
    let commit = if is_member { commit } else { call.signed(commit) };
    response.merge(match call.context.groups.ask(&group_id, commit).await {
        Ok(GroupReply::CommitOffsets(committed)) => committed,
        Ok(_) => refusal,
        Err(code) => refusal.with_code(code),
    });
    response
}

/// Removes from `request` the partitions that do not exist or that the caller may not read, and
/// returns their errors. The remaining topics get both their name and their id. `has_ids` says by
/// which of the two the request names them.
pub(in crate::api) async fn remove_refused<R: CommitRequest>(
    call: &Call,
    request: &mut R,
    permission: &Permission,
    has_ids: bool,
) -> R::Response {
    let image = call.context.image();
    let names = request.topics().filter_map(|(name, id)| {
        if has_ids { image.topics.by_id(id).map(|topic| &*topic.name) } else { Some(name) }
    });
    let denied = call.denied(permission, names).await;

    // The closure returns a topic or its error. `remove_refused` then checks the topic's
    // partitions.
    request.remove_refused(|name, id| {
        if has_ids {
            *name = image.topics.by_id(*id).ok_or(ErrorCode::UnknownTopicId)?.name.as_ref().into();
        }
        if denied.contains(name) {
            return Err(permission.error);
        }
        let topic = image.topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        // Set even if the client uses names: the id distinguishes the topic from a later one with the same name.
        *id = topic.id;
        Ok(&**topic)
    })
}
