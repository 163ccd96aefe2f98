//! Heartbeat (12), versions 0-4: extends the session of a classic group member. The response tells it whether to
//! rejoin.
//!
//! v3 adds static members (KIP-345).
//!
//! REBALANCE_IN_PROGRESS: rejoin. ILLEGAL_GENERATION and UNKNOWN_MEMBER_ID: the group has continued without the member.
//! FENCED_INSTANCE_ID: another client has replaced this static member.
//!
//! Heartbeats are always answered at once. Holding them until a rebalance begins would tell members sooner, but a
//! client may wait for the response before it commits or closes, and its request timeout is not known here.

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

pub(crate) async fn handle(
    call: Call,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, ErrorCode> {
    let group_id = request.group_id.clone();
    call.check(&permissions::HEARTBEAT, &group_id).await?;
    match call.context.groups.ask(&group_id, GroupRequest::Heartbeat(request)).await? {
        GroupReply::Heartbeat(response) => Ok(response),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
