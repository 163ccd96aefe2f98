//! LeaveGroup (13), versions 0-5: members leave, or are removed by their instance ids.
//!
//! v3 removes several members at once (KIP-345), each with its own error; v5 adds the reason (KIP-800).
//!
//! UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID of a member. A static member is removed only by its instance id, so that its
//! place survives a restart.

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity,
};

pub(crate) async fn handle(
    call: Call,
    mut request: LeaveGroupRequest,
) -> Result<LeaveGroupResponse, ErrorCode> {
    if call.version < 3 {
        let member_id = std::mem::take(&mut request.member_id);
        request.members = vec![MemberIdentity { member_id, ..MemberIdentity::default() }];
    }
    let group_id = request.group_id.clone();
    call.check(&permissions::LEAVE_GROUP, &group_id).await?;
    match call.context.groups.ask(&group_id, GroupRequest::Leave(request)).await? {
        GroupReply::Leave(response) if call.version < 3 => Ok(for_single_member(response)),
        GroupReply::Leave(response) => Ok(response),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Before version 3 the error of the only member is the top-level error.
fn for_single_member(mut response: LeaveGroupResponse) -> LeaveGroupResponse {
    if let Some(member) = response.members.pop()
        && response.error_code == 0
    {
        response.error_code = member.error_code;
    }
    LeaveGroupResponse { error_code: response.error_code, ..LeaveGroupResponse::default() }
}
