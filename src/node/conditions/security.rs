//! Checks what a node needs for new connections: its certificates, and that other nodes accept it.
//!
//! Open connections outlive a certificate or a password, so without these checks nothing would show
//! before the next restart.

use std::sync::Arc;
use std::time::Duration;

use super::{PAUSE, STALE_AFTER};
use crate::parts::NodeParts;
use vltava_client::Route;
use vltava_client::problems::try_connecting;
use vltava_network::tls::{Client, ExpiryReport, Role};
use vltava_protocol::problems::{AffectedNodes, Code, Problem};
use vltava_protocol::types::{NodeId, host_port};
use vltava_runtime::blocking::spawn_blocking;

/// The interval between trial connections.
const TRIAL_INTERVAL: Duration = Duration::from_secs(300);
/// The age of the last trial from which a request causes a new one.
const TRIAL_STALE_AFTER: Duration = Duration::from_secs(5);

/// Runs both checks for ever, and publishes their findings. Returns at once in a simulation.
pub(super) async fn watch(parts: &Arc<NodeParts>) {
    if !super::is_real(parts) {
        return;
    }

    let results = &parts.context.health_checks;
    let certificates = results.run_repeatedly("certificates", STALE_AFTER, async || {
        let parts = parts.clone();
        let problems = spawn_blocking(move || check_certificates(&parts)).await.unwrap_or_default();
        (problems, PAUSE)
    });

    let mut has_just_started = true;
    let trials = results.run_repeatedly("connections", TRIAL_STALE_AFTER, async || {
        // At the start, the node's own first connections serve as the trial.
        if std::mem::take(&mut has_just_started) {
            return (Vec::new(), TRIAL_INTERVAL);
        }
        let (controller, broker) = tokio::join!(try_controller(parts), try_broker(parts));
        (controller.into_iter().chain(broker).collect(), TRIAL_INTERVAL)
    });
    tokio::join!(certificates, trials);
}

/// Finds the certificates of the node that have expired or soon will, and the changes of TLS files
/// or settings that it has refused.
fn check_certificates(parts: &NodeParts) -> Vec<Problem> {
    let features = &parts.features;
    let warning_ms = parts.current.load().certificate_warning_ms();
    // Each `look_ahead` below adds to `outlook` the certificates that expire soon, and the changed
    // files that would be refused.
    let mut outlook = ExpiryReport::at(parts.clock.now(), warning_ms);

    let listeners: Vec<_> = parts
        .bound
        .lock()
        .iter()
        .map(|bound| (bound.listener.name.clone(), bound.security.load_full()))
        .collect();
    for (name, security) in listeners {
        let role = if parts.config.is_for_nodes(&name) { Role::Nodes } else { Role::Listener };
        if let Some(tls) = &security.tls {
            tls.look_ahead(&format!("the listener {name}"), role, &mut outlook);
        }
    }

    // The listeners for HTTP.
    for (user, tls) in [
        ("the console", features.console.as_ref().map(|console| &console.endpoint.tls)),
        ("the schema registry", features.registry.as_ref().map(|registry| &registry.endpoint.tls)),
        ("the agent for Strimzi", features.agent.as_ref().map(|agent| &agent.tls)),
    ] {
        if let Some(Some(tls)) = tls {
            tls.look_ahead(user, Role::Listener, &mut outlook);
        }
    }

    // The certificates that this node uses as a client, and those for its connections to the
    // controllers, which the `rehearsal` tries out before they are used.
    Client::look_ahead(&mut outlook);
    features.listeners.rehearsal.look_ahead(&parts.config.controller_listener_name(), &mut outlook);
    // The parts of the node (`user`) that have refused the latest dynamic security settings.
    for (user, why) in &*features.listeners.refusals.lock() {
        let allows_restart = true;
        outlook.add_refusal(user, why, allows_restart);
    }
    outlook.problems()
}

/// Makes a trial connection to the active controller, unless that is this node.
async fn try_controller(parts: &NodeParts) -> Option<Problem> {
    let id = parts.quorum.leader_and_epoch().leader_id?;
    if id == parts.config.node_id() {
        return None;
    }
    let (host, port) = parts.quorum.leader_address()?;
    let listener = parts.config.controller_listener_name();
    try_node(parts, &parts.routes.controllers, &listener, id, host_port(&host, port)).await
}

/// Makes a trial connection to the live broker with the next higher id, or else the lowest. So each
/// broker is tried by one other.
async fn try_broker(parts: &NodeParts) -> Option<Problem> {
    let image = parts.image.load_full();
    let own_id = parts.config.node_id();
    if !image.cluster.is_alive(own_id) {
        return None;
    }

    let others = image.cluster.alive_brokers().map(|broker| broker.id).filter(|id| *id != own_id);
    let id = others.min_by_key(|id| (*id < own_id, *id))?;
    let listener = parts.config.inter_broker_listener_name();
    let endpoint = image.cluster.endpoint(id, &listener)?;
    let address = host_port(&endpoint.host, endpoint.port);
    try_node(parts, &parts.routes.brokers, &listener, id, address).await
}

/// Connects to the node `id`, and returns a problem if it refuses. A listener with neither TLS nor
/// SASL is not tried.
async fn try_node(
    parts: &NodeParts,
    route: &Route,
    listener: &str,
    id: NodeId,
    address: String,
) -> Option<Problem> {
    let protocol = parts.config.security_protocol(listener)?;
    if !protocol.has_tls() && !protocol.has_sasl() {
        return None;
    }

    let why = try_connecting(route, &address, &format!("node-{}", parts.config.node_id())).await?;
    let text = format!("a new connection to the listener {listener} of node {id} fails: {why}");
    Some(Problem { strands: Some(AffectedNodes::Itself), ..Code::ConnectionRefused.problem(text) })
}
