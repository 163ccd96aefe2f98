//! The APIs of the share coordinator, for other brokers (KIP-932): InitializeShareGroupState (83), version 0;
//! ReadShareGroupState (84), version 0; WriteShareGroupState (85), versions 0-1; DeleteShareGroupState (86), version 0;
//! ReadShareGroupStateSummary (87), versions 0-1.
//!
//! Version 1 adds the number of completed deliveries (KIP-1226).
//!
//! Errors of a partition: NOT_COORDINATOR, COORDINATOR_NOT_AVAILABLE and COORDINATOR_LOAD_IN_PROGRESS, after which the
//! caller looks for the coordinator again; FENCED_LEADER_EPOCH and FENCED_STATE_EPOCH, after which it gives up the
//! partition; INVALID_REQUEST without a state; UNKNOWN_TOPIC_OR_PARTITION; CLUSTER_AUTHORIZATION_FAILED.

use crate::api::context::Call;
use crate::api::permissions::{self, Permission};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_share::coordinator::by_partition::{ByPartition, refuse};

pub(crate) async fn handle<R: ByPartition>(call: Call, request: R) -> R::Response {
    match call.check_cluster(permission(R::KEY)).await {
        Ok(()) => call.context.share_coordinator.serve(request).await,
        Err(code) => refuse(request, code),
    }
}

const fn permission(api: ApiKey) -> &'static Permission {
    match api {
        ApiKey::InitializeShareGroupState => &permissions::INITIALIZE_SHARE_STATE,
        ApiKey::ReadShareGroupState => &permissions::READ_SHARE_STATE,
        ApiKey::DeleteShareGroupState => &permissions::DELETE_SHARE_STATE,
        ApiKey::ReadShareGroupStateSummary => &permissions::SUM_UP_SHARE_STATE,
        _ => &permissions::WRITE_SHARE_STATE,
    }
}
