//! StreamsGroupTopologyDescriptionUpdate (93), version 0: a member describes its topology for a plug-in of the broker
//! (KIP-1331).
//!
//! There are no plug-ins, and so the answer is UNSUPPORTED_VERSION, as from Kafka without one. Members ask only if
//! a heartbeat's response says that the group wants a description.

use crate::api::context::Call;
use crate::api::permissions;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::streams_group_topology_description_update::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    let refused =
        |code: ErrorCode, message: Option<&str>| StreamsGroupTopologyDescriptionUpdateResponse {
            error_code: code.code(),
            error_message: message.map(Into::into),
            ..StreamsGroupTopologyDescriptionUpdateResponse::default()
        };
    if !call.serves_streams_groups() {
        return refused(ErrorCode::UnsupportedVersion, None);
    }
    match call.check(&permissions::STREAMS_TOPOLOGY, &request.group_id).await {
        Err(code) => refused(code, None),
        Ok(()) => refused(
            ErrorCode::UnsupportedVersion,
            Some("The broker has no streams group topology description plugin configured."),
        ),
    }
}
