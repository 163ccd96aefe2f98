//! DeleteGroups (42), versions 0-3: deletes groups without members, and their offsets (KIP-229).
//! The offsets of share groups are at the share coordinator, and are deleted first.
//!
//! Errors: NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND. COORDINATOR_LOAD_IN_PROGRESS: the share coordinator is still busy with
//! an earlier operation of the group. A group that is named twice is answered once.
//!
//! The error message of version 3 (KIP-1331) stays empty: Kafka fills it only when the plug-in that stores the
//! topologies of streams groups fails, and there is no such plug-in here.

use super::delete_share_group_offsets::{delete_states, is_gone, report_deletions};
use super::share_group_heartbeat::ask;
use crate::api::context::{Call, Context};
use crate::api::{dedup, permissions};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_groups::share::request::{ShareReply, ShareRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Kind;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::messages::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};

pub(crate) async fn handle(call: Call, mut request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    dedup::keep_first(&mut request.groups_names, String::clone);
    // Asked first: a check that gets no answer ends the request, which must not have deleted anything by then.
    let mut granted = Vec::with_capacity(request.groups_names.len());
    for group_id in &request.groups_names {
        granted.push(call.check(&permissions::DELETE_GROUPS, group_id).await);
    }

    let mut response = DeleteGroupsResponse::default();
    for (group_id, granted) in request.groups_names.into_iter().zip(granted) {
        let deleted = match granted {
            Ok(()) => delete(&call, &group_id).await,
            Err(code) => Err(code),
        };
        response.results.push(DeletableGroupResult {
            error_code: deleted.err().unwrap_or(ErrorCode::None).code(),
            group_id,
            ..DeletableGroupResult::default()
        });
    }
    response
}

/// Deletes the group's state at the share coordinator, and if that succeeds, the group itself.
async fn delete(call: &Call, group_id: &str) -> Result<(), ErrorCode> {
    let context = &call.context;
    let states = delete_share_states(context, group_id).await?;
    let refusal = states.iter().map(|(_, code)| *code).find(|code| !is_gone(*code));
    let deleted = match refusal {
        Some(code) => Err(code),
        None => delete_group(call, group_id).await,
    };

    if deleted.is_ok() {
        call.record_change(Kind::Data.event("deleted the group").with_group(group_id));
    } else if !states.is_empty() {
        // The group was not deleted. Tell it that the state deletion has ended: members that joined meanwhile wait for
        // that.
        let _ = report_deletions(context, group_id, &states).await;
    }
    deleted
}

async fn delete_group(call: &Call, group_id: &str) -> Result<(), ErrorCode> {
    let request = call.signed(GroupRequest::Delete { group_ids: vec![group_id.to_owned()] });
    let GroupReply::Delete(results) = call.context.groups.ask(group_id, request).await? else {
        return Err(ErrorCode::UnknownServerError);
    };
    match results.first().and_then(|result| ErrorCode::from_code(result.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
    }
}

/// Deletes the group's state at the share coordinator, even if share groups are disabled: otherwise a new group of this
/// name could not start. Returns the result of each topic.
async fn delete_share_states(
    context: &Context,
    group_id: &str,
) -> Result<Vec<(TopicId, ErrorCode)>, ErrorCode> {
    let prepare = ShareRequest::PrepareDeletion { group_id: group_id.into() };
    match ask(context, group_id, prepare).await? {
        ShareReply::PrepareDeletion(Some(request)) => Ok(delete_states(context, request).await),
        _ => Ok(Vec::new()),
    }
}
