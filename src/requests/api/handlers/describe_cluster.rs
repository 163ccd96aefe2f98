//! DescribeCluster (60), versions 0–2.
//!
//! v1 can ask for brokers or controllers (KIP-919); v2 includes fenced brokers.
//!
//! MISMATCHED_ENDPOINT_TYPE: only brokers list brokers, and only controllers list controllers, so that a client with
//! the wrong addresses learns it. UNSUPPORTED_ENDPOINT_TYPE: any other type. Version 0 has INVALID_REQUEST for both.
//! UNSUPPORTED_VERSION: before metadata version 3.7 controllers do not register, so there are none to list.

use crate::api::context::Call;
use crate::api::permissions;
use vltava_client::identity;
use vltava_client::membership::Report;
use vltava_metadata::Image;
use vltava_metadata::features::METADATA_VERSION;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{NONE, host_port};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Lists the brokers on a broker's listener, and the controllers on a controller's.
pub(crate) async fn handle(
    call: Call,
    request: DescribeClusterRequest,
) -> Result<DescribeClusterResponse, ApiError> {
    if call.session.kind == ListenerKind::Controller {
        call.check_cluster_with_message(&permissions::DESCRIBE_CONTROLLERS).await?;
    }

    let endpoint_type = if call.version >= 1 { request.endpoint_type } else { BROKERS };
    let served = match call.session.kind {
        ListenerKind::Broker => BROKERS,
        ListenerKind::Controller => CONTROLLERS,
    };
    if endpoint_type != served {
        return Err(wrong_endpoint_type(call.version, served, endpoint_type));
    }

    let image = call.context.image();
    // Under an old metadata version controllers do not register, so the list would be empty.
    // Vltava's own nodes and tools can do without the list.
    if served == CONTROLLERS && lacks_controllers(&image) && !is_from_vltava(&call, &request) {
        let why =
            "bootstrap.controllers needs metadata.version 3.7-IV0 or later. Ask a broker instead.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }

    let (brokers, controller_id) = match call.session.kind {
        ListenerKind::Broker => (
            brokers(&image, &call.session.listener, request.include_fenced_brokers),
            // Any live broker is named as the controller, because brokers forward requests.
            Some(call.context.advertised_controller()),
        ),
        ListenerKind::Controller => (
            controllers(&image, &call.session.listener),
            call.context.quorum.leader_and_epoch().leader_id,
        ),
    };
    // Name the controller only if it is in the list: a new leader's endpoints may not be known yet.
    let controller_id =
        controller_id.filter(|id| brokers.iter().any(|broker| broker.broker_id == *id));

    let operations = if request.include_cluster_authorized_operations {
        call.cluster_operations(&permissions::DESCRIBE_CLUSTER).await
    } else {
        // The protocol's value for "not requested".
        i32::MIN
    };
    let mut response = DescribeClusterResponse {
        endpoint_type,
        cluster_id: call.context.cluster_id.clone(),
        controller_id: controller_id.unwrap_or(NONE),
        brokers,
        cluster_authorized_operations: operations,
        ..Default::default()
    };

    // Other nodes ask in this way about this node's cluster, for example before they join it.
    if request.unknown_tags.get(tag::MEMBERSHIP).is_some() {
        membership(&call).attach(&mut response.unknown_tags);
    }
    Ok(response)
}

/// The error for a request that asks for another endpoint type than the listener serves.
fn wrong_endpoint_type(version: i16, served: i8, requested: i8) -> ApiError {
    let (code, why) = if matches!(requested, BROKERS | CONTROLLERS) {
        let word = |kind| if kind == BROKERS { "BROKER" } else { "CONTROLLER" };
        let why = format!(
            "The request was sent to an endpoint of type {}, but we wanted an endpoint of type {}",
            word(served),
            word(requested)
        );
        (ErrorCode::MismatchedEndpointType, why)
    } else {
        (ErrorCode::UnsupportedEndpointType, format!("Unsupported endpoint type {requested}"))
    };
    // Version 0 has neither of these codes.
    ApiError::new(if version == 0 { ErrorCode::InvalidRequest } else { code }, why)
}

/// Whether the metadata version is known, and too old for registrations of controllers.
fn lacks_controllers(image: &Image) -> bool {
    image.features.level(METADATA_VERSION) > 0
        && !image.features.metadata_version().is_controller_registration_supported()
}

/// Whether a node or a tool of Vltava asks. These do without the list, and stay with the controller that they know.
fn is_from_vltava(call: &Call, request: &DescribeClusterRequest) -> bool {
    request.unknown_tags.get(tag::MEMBERSHIP).is_some()
        || call.session.software.get().is_some_and(|(name, _)| name == identity::SOFTWARE)
}

/// Reports the state of this node and of its quorum to another node, which needs it before it
/// formats its disk or stops. `stage` is how far this node is with starting or stopping.
fn membership(call: &Call) -> Report {
    let quorum = &call.context.quorum;
    // The voters are listed only on a controller's listener. On a broker's listener this request
    // needs no permission, so it must not reveal the controllers.
    let mut voters = Vec::new();
    if call.session.kind == ListenerKind::Controller {
        for voter in quorum.voters().iter() {
            let Some(endpoint) = voter.endpoint_for(quorum.listener()) else { continue };
            let key = voter.key;
            voters.push(format!(
                "{}@{}:{}",
                key.id,
                host_port(&endpoint.host, endpoint.port),
                key.directory_id
            ));
        }
    }

    // The cluster is disputed if it has no topics, while a node with other metadata takes this one
    // for its controller.
    Report {
        stage: call.context.stage.lock().clone(),
        has_leader: quorum.hears_leader(),
        is_joining: quorum.is_joining(),
        is_disputed: quorum.foreign_node_problem().is_some()
            && call.context.image.load().topics.is_empty(),
        voters: voters.join(","),
    }
}

/// The brokers that have `listener`, with their addresses on it.
fn brokers(image: &Image, listener: &str, fenced_too: bool) -> Vec<DescribeClusterBroker> {
    let shown = image.cluster.brokers.values().filter(|broker| fenced_too || !broker.fenced);
    shown
        .filter_map(|broker| {
            let endpoint = broker.endpoint(listener)?;
            Some(DescribeClusterBroker {
                broker_id: broker.id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone(),
                is_fenced: broker.fenced,
                ..Default::default()
            })
        })
        .collect()
}

fn controllers(image: &Image, listener: &str) -> Vec<DescribeClusterBroker> {
    image
        .cluster
        .controllers
        .values()
        .filter_map(|controller| {
            let endpoint = controller.endpoint(listener)?;
            Some(DescribeClusterBroker {
                broker_id: controller.id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                ..Default::default()
            })
        })
        .collect()
}
