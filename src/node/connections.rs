//! Connections to other nodes: to the controllers, and to other brokers. Opens none before the first request.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::parts::NodeParts;
use vltava_client::membership::{self, Answer};
use vltava_client::traffic::Traffic;
use vltava_client::{Pool, Route};
use vltava_config::Config;
use vltava_controller::actor::Controller;
use vltava_controller::client::ControllerClient;
use vltava_controller::handle::ControllerHandle;
use vltava_metadata::Image;
use vltava_network::transport::Transport;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_raft::Quorum;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_runtime::supervision::Handle;
use vltava_runtime::task;
use vltava_security::outbound::Outbound;

/// How this node reaches others.
#[derive(Clone, Debug)]
pub(super) struct Routes {
    /// The route to other brokers.
    pub(super) brokers: Route,
    pub(super) controllers: Route,
}

impl Routes {
    /// Applies the current security settings to future connections.
    pub(super) fn renew(&self, config: &Config) -> Result<(), String> {
        let newer = Outbound::load(config)?;
        self.brokers.security.renew(&newer.brokers);
        self.controllers.security.renew(&newer.controllers);
        Ok(())
    }

    /// Routes over `transport`, secured as the settings say.
    pub(super) fn new(config: &Config, transport: &Transport) -> Result<Self, Error> {
        Ok(Self::with_security(Outbound::load(config).map_err(Error::Config)?, transport))
    }

    pub(super) fn with_security(
        Outbound { brokers, controllers }: Outbound,
        transport: &Transport,
    ) -> Self {
        let route = |security| Route { transport: transport.clone(), security };
        Self { brokers: route(brokers), controllers: route(controllers) }
    }
}

/// How long a broker may take to accept a connection of another, in ms.
const PEER_CONNECT_MS: u64 = 2_000;

/// A controller client for forwarding clients' requests.
pub(super) fn clients_controller(
    config: &Config,
    quorum: &Quorum,
    controller: &Handle<Controller>,
    clock: &Clock,
    routes: &Routes,
) -> ControllerClient {
    ControllerClient {
        node_id: config.node_id(),
        quorum: Arc::new(quorum.clone()),
        local: ControllerHandle::new(controller.clone(), clock.clone()),
        connections: peers(config, &routes.controllers),
        clock: clock.clone(),
        request_bytes_max: usize::try_from(config.socket_request_max_bytes()).unwrap_or(0),
    }
}

/// A controller client for one of this node's actors, over connections that no other actor uses.
pub(super) fn controller_client(parts: &NodeParts) -> ControllerClient {
    let connections = pool(&parts.config, &parts.routes.controllers);
    ControllerClient { connections, ..parts.context.controller.clone() }
}

/// Like [`controller_client`], for short reports. Without a connection of their own, they use that
/// of the client `heartbeats`: a broker that has no file descriptors left must still hand over.
pub(super) fn reporting_client(
    parts: &NodeParts,
    heartbeats: &ControllerClient,
) -> ControllerClient {
    let pool = Pool::new(node_settings(&parts.config, &parts.routes.controllers));
    let connections = Arc::new(pool.with_spare(heartbeats.connections.clone()));
    ControllerClient { connections, ..heartbeats.clone() }
}

/// Connections to other nodes' controller listeners, for one of this node's internal tasks.
pub(super) fn pool(config: &Config, route: &Route) -> Arc<Pool> {
    counted_pool(config, route, None)
}

/// Like `pool`, and counts the connections' traffic in `traffic`.
pub(super) fn counted_pool(
    config: &Config,
    route: &Route,
    traffic: Option<Arc<Traffic>>,
) -> Arc<Pool> {
    Arc::new(Pool::new(vltava_client::Settings { traffic, ..node_settings(config, route) }))
}

fn node_settings(config: &Config, route: &Route) -> vltava_client::Settings {
    let timeout_ms = u64::try_from(config.controller_quorum_request_timeout_ms()).unwrap_or(2_000);
    vltava_client::Settings {
        client_id: format!("node-{}", config.node_id()),
        connect_timeout_ms: timeout_ms,
        request_timeout_ms: timeout_ms,
        in_flight_max: 16,
        route: route.clone(),
        ..vltava_client::Settings::default()
    }
}

/// Asks all these addresses at once about their membership. Returns each answer, or the reason why there is none.
pub(super) async fn ask_members<K: Ord>(
    pool: &Arc<Pool>,
    kind: ListenerKind,
    addresses: impl IntoIterator<Item = (K, String)>,
) -> BTreeMap<K, Result<Answer, String>> {
    let tasks: Vec<_> = addresses
        .into_iter()
        .map(|(key, address)| {
            let pool = pool.clone();
            (key, task::spawn(async move { membership::ask(&pool, &address, kind).await }))
        })
        .collect();

    let mut answers = BTreeMap::new();
    for (key, answer) in tasks {
        let answer = answer.await.map_err(|error| error.to_string());
        answers.insert(key, answer.and_then(|answer| answer.map_err(|error| error.to_string())));
    }
    answers
}

/// Connections to other brokers, for one kind of request.
pub(super) fn to_brokers(
    config: &Arc<ArcSwap<Config>>,
    image: &Arc<ArcSwap<Image>>,
    routes: &Routes,
) -> Peers {
    let connections = peers(&config.load(), &routes.brokers);
    Peers { config: config.clone(), image: image.clone(), connections }
}

/// Connections for requests that a client is waiting for: to other brokers' listeners, or to the controllers'.
fn peers(config: &Config, route: &Route) -> Arc<Pool> {
    let timeout_ms = u64::try_from(config.request_timeout_ms()).unwrap_or(30_000);
    Arc::new(Pool::new(vltava_client::Settings {
        client_id: format!("broker-{}", config.node_id()),
        connect_timeout_ms: timeout_ms.min(PEER_CONNECT_MS),
        request_timeout_ms: timeout_ms,
        in_flight_max: 64,
        route: route.clone(),
        ..vltava_client::Settings::default()
    }))
}
