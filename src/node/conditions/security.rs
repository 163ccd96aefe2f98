//! Looks at all that a node needs for new connections. Open ones outlive a certificate or a password, so without this
//! nothing would show before the next restart.

use std::sync::Arc;
use std::time::Duration;

use super::{PAUSE, STALE};
use crate::parts::NodeParts;
use vltava_client::Route;
use vltava_client::problems::try_connecting;
use vltava_network::tls::{Client, Outlook, Role};
use vltava_protocol::problems::{Code, Problem, Strands};
use vltava_protocol::types::{NodeId, host_port};
use vltava_runtime::blocking::spawn_blocking;

/// The interval between trial connections, and the shortest one when requests ask for them.
const TRIAL_EVERY: Duration = Duration::from_secs(300);
const TRIAL_STALE: Duration = Duration::from_secs(5);

pub(super) async fn watch(parts: &Arc<NodeParts>) {
    if !super::is_real(parts) {
        return;
    }
    let board = &parts.context.outlook;
    let files = board.keep("certificates", STALE, async || {
        let parts = parts.clone();
        (spawn_blocking(move || certificates(&parts)).await.unwrap_or_default(), PAUSE)
    });
    let mut has_just_started = true;
    let trials = board.keep("connections", TRIAL_STALE, async || {
        // Its own first connections are the trial then.
        if std::mem::take(&mut has_just_started) {
            return (Vec::new(), TRIAL_EVERY);
        }
        let found = tokio::join!(try_controller(parts), try_broker(parts));
        (found.0.into_iter().chain(found.1).collect(), TRIAL_EVERY)
    });
    tokio::join!(files, trials);
}

fn certificates(parts: &NodeParts) -> Vec<Problem> {
    let features = &parts.features;
    let mut outlook = Outlook::at(parts.clock.now());
    let listeners = Vec::from_iter(
        parts.bound.lock().iter().map(|one| (one.listener.name.clone(), one.security.load_full())),
    );
    for (name, security) in listeners {
        let role = if parts.config.is_for_nodes(&name) { Role::Nodes } else { Role::Listener };
        if let Some(tls) = &security.tls {
            tls.look_ahead(&format!("the listener {name}"), role, &mut outlook);
        }
    }
    for (user, tls) in [
        ("the console", features.console.as_ref().map(|it| &it.endpoint.tls)),
        ("the schema registry", features.registry.as_ref().map(|it| &it.endpoint.tls)),
        ("the agent for Strimzi", features.agent.as_ref().map(|it| &it.tls)),
    ] {
        if let Some(Some(tls)) = tls {
            tls.look_ahead(user, Role::Listener, &mut outlook);
        }
    }
    Client::look_ahead(&mut outlook);
    features.listeners.rehearsal.look_ahead(&parts.config.controller_listener_name(), &mut outlook);
    for (user, why) in &*features.listeners.refusals.lock() {
        outlook.add_refusal(user, why, true);
    }
    outlook.problems()
}

async fn try_controller(parts: &NodeParts) -> Option<Problem> {
    let id =
        parts.quorum.leader_and_epoch().leader_id.filter(|id| *id != parts.config.node_id())?;
    let (host, port) = parts.quorum.leader_address()?;
    let listener = parts.config.controller_listener_name();
    try_node(parts, &parts.routes.controllers, &listener, id, host_port(&host, port)).await
}

/// Tries the broker with the next id, so that each is tried by one other.
async fn try_broker(parts: &NodeParts) -> Option<Problem> {
    let image = parts.image.load_full();
    let me = Some(parts.config.node_id()).filter(|id| image.cluster.is_alive(*id))?;
    let others = image.cluster.alive_brokers().map(|one| one.id).filter(|id| *id != me);
    let id = others.min_by_key(|id| (*id < me, *id))?;
    let listener = parts.config.inter_broker_listener_name();
    let at = image.cluster.endpoint(id, &listener)?;
    try_node(parts, &parts.routes.brokers, &listener, id, host_port(&at.host, at.port)).await
}

async fn try_node(
    parts: &NodeParts,
    route: &Route,
    listener: &str,
    id: NodeId,
    address: String,
) -> Option<Problem> {
    parts.config.security_protocol(listener).filter(|it| it.has_tls() || it.has_sasl())?;
    let why = try_connecting(route, &address, &format!("node-{}", parts.config.node_id())).await?;
    let text = format!("a new connection to the listener {listener} of node {id} fails: {why}");
    Some(Problem { strands: Some(Strands::Itself), ..Code::ConnectionRefused.problem(text) })
}
