//! ConsumerGroupHeartbeat (68), versions 0-1: a member of a consumer group joins, stays, leaves (KIP-848).
//!
//! v1 adds subscriptions by regular expression, and member ids that clients choose. Served if `group.version` is 1 and
//! `group.coordinator.rebalance.protocols` includes `consumer`.
//!
//! This request replaces JoinGroup, SyncGroup, Heartbeat and LeaveGroup. Each response can have a new assignment, and
//! the member reports its partitions. UNKNOWN_MEMBER_ID and FENCED_MEMBER_EPOCH: join again with epoch 0, and give up
//! all partitions. UNRELEASED_INSTANCE_ID: the previous static member has not left. UNSUPPORTED_ASSIGNOR,
//! INVALID_REGULAR_EXPRESSION, GROUP_MAX_SIZE_REACHED, INVALID_REQUEST: fatal.

use std::time::Duration;

use super::join_group::request_context;
use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::consumer::heartbeat::ConsumerHeartbeat;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

/// Delays responses to members that leave, or get a new assignment.
///
/// librdkafka up to 2.12 can mistake a very fast response to its leave for one that belongs to its next membership. It
/// can also rejoin without required fields if it leaves while the application has not seen a new assignment. Both end
/// in a fatal error. Kafka is never that fast.
const RESPONSE_DELAY: Duration = Duration::from_millis(10);

/// Checks the permissions on the group and the subscribed topics, and passes the heartbeat to the
/// coordinator.
pub(crate) async fn handle(
    call: Call,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, ErrorCode> {
    if !call.serves_consumer_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    call.check(&permissions::CONSUMER_HEARTBEAT, &request.group_id).await?;
    for name in request.subscribed_topic_names.iter().flatten() {
        call.check(&permissions::CONSUMER_HEARTBEAT_TOPIC, name).await?;
    }

    let group_id = request.group_id.clone();
    let member_epoch = request.member_epoch;
    let heartbeat = ConsumerHeartbeat { context: request_context(&call), request };
    let heartbeat = GroupRequest::ConsumerHeartbeat(Box::new(heartbeat));
    let GroupReply::ConsumerHeartbeat(response) =
        call.context.groups.ask(&group_id, heartbeat).await?
    else {
        return Err(ErrorCode::UnknownServerError);
    };

    // librdkafka up to 2.12 can end with a fatal error if the response to its leave, or one with a
    // new assignment, comes very fast. So these two are delayed a little.
    let is_leaving = member_epoch < 0;
    let is_reassigned = member_epoch > 0 && response.assignment.is_some();
    if is_leaving || is_reassigned {
        tokio::time::sleep(RESPONSE_DELAY).await;
    }
    Ok(response)
}
