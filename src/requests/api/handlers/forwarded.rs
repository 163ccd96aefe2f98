//! The APIs that check a permission for the cluster, and leave everything else to the active controller.

use std::time::Duration;

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions::{self, Permission};
use vltava_controller::requests::Exchange;
use vltava_metadata::features::KRAFT_VERSION;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use vltava_protocol::wire::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse,
};
use vltava_protocol::wire::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use vltava_protocol::wire::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use vltava_protocol::wire::messages::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use vltava_protocol::wire::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use vltava_protocol::wire::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use vltava_protocol::wire::messages::update_features::{
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use vltava_runtime::pause::Pause;

/// Asks the active controller, if the caller has the permission for the cluster.
pub(super) async fn ask_if_allowed<E>(
    call: &Call,
    permission: &Permission,
    request: &E,
    timeout_ms: Option<i32>,
) -> Result<<E as Exchange>::Reply, ApiError>
where
    E: Exchange + Request<Response = <E as Exchange>::Reply> + Clone,
{
    call.check_cluster_with_message(permission).await?;
    Ok(forward::ask(call, request.clone(), timeout_ms).await?)
}

/// AllocateProducerIds (67), version 0: gives a broker the next thousand producer ids (KIP-730).
///
/// The block is written to the metadata log before the response, so that no controller ever gives out an id twice.
pub(crate) async fn allocate_producer_ids(
    call: Call,
    request: AllocateProducerIdsRequest,
) -> Result<AllocateProducerIdsResponse, ErrorCode> {
    call.check_cluster(&permissions::ALLOCATE_PRODUCER_IDS).await?;
    forward::ask(&call, request, None).await
}

/// AlterPartition (56), versions 2-3: a leader proposes its in-sync set (KIP-497). v3 adds broker epochs (KIP-903).
///
/// Errors: FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION (the proposal is based on an older state),
/// INELIGIBLE_REPLICA, NEW_LEADER_ELECTED.
pub(crate) async fn alter_partition(
    call: Call,
    request: AlterPartitionRequest,
) -> Result<AlterPartitionResponse, ErrorCode> {
    call.check_cluster(&permissions::ALTER_PARTITION).await?;
    forward::ask(&call, request, None).await
}

/// AssignReplicasToDirs (73), version 0: a broker reports the log directories of its replicas (KIP-858).
pub(crate) async fn assign_replicas_to_dirs(
    call: Call,
    request: AssignReplicasToDirsRequest,
) -> Result<AssignReplicasToDirsResponse, ErrorCode> {
    call.check_cluster(&permissions::ASSIGN_REPLICAS_TO_DIRS).await?;
    forward::ask(&call, request, None).await
}

/// BrokerRegistration (62), versions 0-4: registers a broker that has started (KIP-631). Only on controller listeners.
///
/// The response has the broker's epoch, which is the offset of its record. It distinguishes this run of the broker from
/// earlier ones. DUPLICATE_BROKER_REGISTRATION: another broker with this id is alive, so the sender waits for the end
/// of its session. INCONSISTENT_CLUSTER_ID, UNSUPPORTED_VERSION (it lacks a feature of the cluster): the sender gives
/// up.
pub(crate) async fn broker_registration(
    call: Call,
    request: BrokerRegistrationRequest,
) -> Result<BrokerRegistrationResponse, ErrorCode> {
    call.check_cluster(&permissions::BROKER_REGISTRATION).await?;
    forward::ask(&call, request, None).await
}

/// ControllerRegistration (70), version 0: a controller reports its endpoints and features (KIP-919).
pub(crate) async fn controller_registration(
    call: Call,
    request: ControllerRegistrationRequest,
) -> Result<ControllerRegistrationResponse, ApiError> {
    call.check_cluster(&permissions::CONTROLLER_REGISTRATION).await?;
    Ok(forward::ask(&call, request, None).await?)
}

/// UnregisterBroker (64), version 0: removes the registration of a broker that will not return (KIP-631).
///
/// Without this request a removed broker stays registered, and counts as fenced.
pub(crate) async fn unregister_broker(
    call: Call,
    request: UnregisterBrokerRequest,
) -> Result<UnregisterBrokerResponse, ApiError> {
    ask_if_allowed(&call, &permissions::UNREGISTER_BROKER, &request, None).await
}

/// UnregisterController (94), version 0: removes the registration of a controller that will not return (KIP-1312).
///
/// Without this request a removed controller stays registered, and its feature levels block cluster upgrades.
pub(crate) async fn unregister_controller(
    call: Call,
    request: UnregisterControllerRequest,
) -> Result<UnregisterControllerResponse, ApiError> {
    ask_if_allowed(&call, &permissions::UNREGISTER_CONTROLLER, &request, None).await
}

/// UpdateFeatures (57), versions 0-2: changes the levels of features (KIP-584, KIP-778).
///
/// All features change or none. v2 has only a top-level result (KIP-1022).
///
/// `metadata.version` and the other features apply to the whole cluster, and rise only as far as every node supports.
pub(crate) async fn update_features(
    call: Call,
    request: UpdateFeaturesRequest,
) -> Result<UpdateFeaturesResponse, ApiError> {
    call.check_cluster_with_message(&permissions::UPDATE_FEATURES).await?;
    let enables_dynamic_voters = request
        .feature_updates
        .iter()
        .any(|update| update.feature == KRAFT_VERSION && update.max_version_level == 1);
    if enables_dynamic_voters {
        until_voters_are_known(&call, request.timeout_ms).await;
    }
    let timeout_ms = Some(request.timeout_ms);
    Ok(forward::ask(&call, request, timeout_ms).await?)
}

/// Gives a new leader of fixed voters time to learn their directories. Kafka's voters report theirs only after a fetch
/// timeout.
async fn until_voters_are_known(call: &Call, timeout_ms: i32) {
    let context = &call.context;
    let quorum = &call.context.quorum;
    let lacks_a_report = || {
        let leads = quorum.leader_and_epoch().leader_id == Some(context.node_id);
        leads && quorum.kraft_version() == 0 && quorum.check_upgrade(1).is_err()
    };
    if lacks_a_report() {
        tracing::info!("waiting for all voters to report, before kraft.version is raised");
        let report_ms = context.config.load().controller_quorum_fetch_timeout_ms();
        let wait_ms = report_ms.saturating_mul(2).min(timeout_ms / 2);
        let mut pause = Pause::until(Duration::from_millis(wait_ms.try_into().unwrap_or(0)));
        while lacks_a_report() && pause.again().await {}
    }
}
