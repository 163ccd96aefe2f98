//! JoinGroup (11), versions 0-9: a client joins a classic group, or rejoins it.
//!
//! The response is sent when all members have joined or timed out. v1 adds the rebalance timeout; since v4 a new client
//! must join again with the member id it gets (KIP-394); v5 static members (KIP-345); v7 the protocol type, and no
//! empty protocol name; v8 the reason (KIP-800); v9 tells a returning leader to keep the assignments (KIP-814).
//!
//! MEMBER_ID_REQUIRED: join again with this member id. UNKNOWN_MEMBER_ID: join without a member id. FENCED_INSTANCE_ID:
//! another client uses this instance id, so stop. REBALANCE_IN_PROGRESS: rejoin at once. INCONSISTENT_GROUP_PROTOCOL:
//! there is no common strategy. INVALID_SESSION_TIMEOUT, GROUP_MAX_SIZE_REACHED, INVALID_GROUP_ID: fatal for the
//! client.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::consumer::regex::TopicFilter;
use vltava_groups::request::{GroupReply, GroupRequest, RequestContext};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::join_group::{JoinGroupRequest, JoinGroupResponse};

pub(crate) async fn handle(call: Call, request: JoinGroupRequest) -> JoinGroupResponse {
    let version = call.version;
    let group_id = request.group_id.clone();
    if let Err(code) = call.check(&permissions::JOIN_GROUP, &group_id).await {
        return refused(version, code);
    }
    let join = GroupRequest::Join { request, context: request_context(&call) };
    match call.context.groups.ask(&group_id, join).await {
        Ok(GroupReply::Join(response)) => adapt_protocol_name(version, response),
        Ok(_) => refused(version, ErrorCode::UnknownServerError),
        Err(code) => refused(version, code),
    }
}

/// The client's identity and the request version, for the group coordinator.
pub(in crate::api) fn request_context(call: &Call) -> RequestContext {
    RequestContext {
        version: call.version,
        client_id: call.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: call.session.client_host(),
        filter: filter(call),
    }
}

/// The topics that the caller may see. A regular expression is resolved with its permissions.
fn filter(call: &Call) -> TopicFilter {
    let call = call.copy();
    TopicFilter(Arc::new(move |name| call.may_now(&permissions::CONSUMER_REGEX_TOPIC, name)))
}

fn refused(version: i16, code: ErrorCode) -> JoinGroupResponse {
    adapt_protocol_name(
        version,
        JoinGroupResponse { error_code: code.code(), ..JoinGroupResponse::default() },
    )
}

/// Encodes a missing protocol name as empty before version 7, and as null since then.
fn adapt_protocol_name(version: i16, mut response: JoinGroupResponse) -> JoinGroupResponse {
    let name = response.protocol_name.take().filter(|name| !name.is_empty());
    response.protocol_name = if version < 7 { Some(name.unwrap_or_default()) } else { name };
    response
}
