//! SyncGroup (14), versions 0-5: returns the member's assignment. The leader's request has the assignments of all
//! members.
//!
//! v3 adds static members (KIP-345); v5 requires the protocol's type and name (KIP-559).
//!
//! Other members wait for the leader's request. REBALANCE_IN_PROGRESS and ILLEGAL_GENERATION: rejoin.
//! UNKNOWN_MEMBER_ID: join without a member id. The assignments are written to the log before any member gets one, so a
//! new coordinator knows them all.

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

pub(crate) async fn handle(
    call: Call,
    request: SyncGroupRequest,
) -> Result<SyncGroupResponse, ErrorCode> {
    if call.version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return Err(ErrorCode::InconsistentGroupProtocol);
    }
    let group_id = request.group_id.clone();
    call.check(&permissions::SYNC_GROUP, &group_id).await?;
    match call.context.groups.ask(&group_id, GroupRequest::Sync(request)).await? {
        GroupReply::Sync(response) => Ok(response),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
