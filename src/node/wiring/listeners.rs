//! The listeners of Kafka's protocol: their actors, and the addresses that the node advertises for them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::child;
use crate::binding::{Bound, bound_port};
use crate::connection_bounds::connection_bounds;
use crate::listeners_actor::Listeners;
use crate::parts::NodeParts;
use vltava_config::Config;
use vltava_network::transport::Admission;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::messages::broker_registration::Listener;
use vltava_requests::net::limits::ConnectionLimits;
use vltava_requests::net::listener_actor::{ListenerActor, ListenerSpec};
use vltava_runtime::host_name::host_name;
use vltava_runtime::supervision::{Child, Handle};
use vltava_security::outbound::Rehearsal;

pub(crate) struct Parts {
    pub(super) manager: Handle<Listeners>,
    pub(crate) limits: Arc<ConnectionLimits>,
    pub(crate) rehearsal: Arc<Rehearsal>,
    /// Those who have refused the latest dynamic security settings, each with the reason.
    pub(crate) refusals: Mutex<Vec<(String, String)>>,
}

impl Parts {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            manager: Handle::default(),
            limits: ConnectionLimits::new(connection_bounds(config)),
            rehearsal: Arc::new(Rehearsal::new(config)),
            refusals: Mutex::default(),
        }
    }
}

/// The actor that opens and closes listeners while the node runs.
pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 64, &parts.features.listeners.manager, parts.clone(), Listeners::new)
}

/// The actor of the listener called `name`, which is bound.
pub(crate) fn listener(parts: &Arc<NodeParts>, name: &str) -> Child {
    let bound = parts.bound.lock();
    let bound = bound.iter().find(|bound| bound.listener.name == name);
    child_of(parts, bound.expect("children are made for bound listeners alone"))
}

pub(crate) fn child_of(parts: &NodeParts, bound: &Bound) -> Child {
    let idle_max_ms =
        u64::try_from(parts.config.connections_max_idle_ms()).unwrap_or(u64::MAX >> 20);
    let security = Arc::downgrade(&bound.security);
    parts.context.listeners.lock().insert(bound.listener.name.clone(), security);
    let spec = ListenerSpec {
        name: bound.listener.name.as_str().into(),
        kind: bound.kind,
        socket: bound.socket.clone(),
        security: bound.security.clone(),
        balancers: bound.balancers.clone(),
        context: parts.context.clone(),
        threads: parts.threads.clone(),
        limits: parts.features.listeners.limits.clone(),
        request_bytes_max: usize::try_from(parts.config.socket_request_max_bytes()).unwrap_or(0),
        idle_max: Duration::from_millis(idle_max_ms),
        admission: admission(parts, bound.kind),
    };
    child(&bound.listener.name, 16, &Handle::default(), spec, ListenerActor::new)
        .stop_within(Duration::from_secs(10))
}

/// When a listener serves connections. Broker listeners serve nobody until the broker is unfenced, so that no client
/// meets a node that is half started.
fn admission(parts: &NodeParts, kind: ListenerKind) -> watch::Receiver<Admission> {
    match kind {
        ListenerKind::Controller => watch::channel(Admission::Serve).1,
        ListenerKind::Broker => parts.admission.subscribe(),
    }
}

/// The listeners that clients are told to connect to.
pub(super) fn advertised(bound: &Mutex<Vec<Bound>>, config: &Config) -> Vec<Listener> {
    let listener = |(name, host, port, security_protocol)| Listener {
        name,
        host,
        port,
        security_protocol,
        ..Default::default()
    };
    let open = |advertised: &vltava_config::Listener| opened(bound, config, advertised);
    let advertised: Vec<_> = config.advertised_broker_listeners().map(open).collect();
    with_ports(bound, advertised.iter()).map(listener).collect()
}

/// An open listener keeps its address when `listeners` changes. That is the one to advertise, unless
/// `advertised.listeners` names another.
fn opened(
    bound: &Mutex<Vec<Bound>>,
    config: &Config,
    advertised: &vltava_config::Listener,
) -> vltava_config::Listener {
    let is_own = config.get("advertised.listeners").is_some();
    let bound = bound.lock();
    let open = bound.iter().find(|open| !is_own && open.listener.name == advertised.name);
    open.map_or(advertised, |open| &open.listener).clone()
}

/// Name, host, port and protocol of listeners. Port 0 becomes the bound port, an empty host the name of this machine.
pub(super) fn with_ports<'a>(
    bound: &'a Mutex<Vec<Bound>>,
    listeners: impl Iterator<Item = &'a vltava_config::Listener> + 'a,
) -> impl Iterator<Item = (String, String, u16, i16)> + 'a {
    listeners.map(|advertised| {
        let port = match (advertised.port, bound_port(bound, &advertised.name)) {
            (0, Some(port)) => port,
            (port, _) => port,
        };
        let host = if is_anywhere(&advertised.host) {
            host_name().to_owned()
        } else {
            advertised.host.clone()
        };
        (advertised.name.clone(), host, port, advertised.security_protocol.id())
    })
}

/// Resolves this machine's name if it will be advertised. Done at startup, while nothing else has to wait for the
/// resolver.
pub(crate) fn look_up_host_name(config: &Config) {
    let mut advertised =
        config.advertised_broker_listeners().chain(config.advertised_controller_listeners());
    if advertised.any(|listener| is_anywhere(&listener.host)) {
        host_name();
    }
}

/// Whether a listener's host stands for every address, so that it is no address to connect to.
pub(super) fn is_anywhere(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0")
}
