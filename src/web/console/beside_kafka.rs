//! Access to a cluster in which some brokers still run Apache Kafka, which lets no node act on behalf of a user.
//!
//! In a mixed cluster the console logs in with its user's credentials at the listener that authenticates console users.
//! Brokers then see this node's address, so this is never used for a user whose ACLs name hosts.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::service::Node;
use crate::access::logins::Login;
use crate::access::rights_differ_by_host;
use vltava_client::{Cluster, Connection, Protection, Route, Security, Settings, identity};
use vltava_network::transport::Transport;
use vltava_network::{sasl, tls};
use vltava_protocol::types::{Millis, NodeId, host_port};
use vltava_requests::api::schemas::Caller;
use vltava_runtime::together::together;

/// How long requests that may succeed later are repeated.
const RETRY_MAX: Duration = Duration::from_secs(8);
/// How long a broker has to reveal whether it runs Vltava or Kafka.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// After this time, a broker that has not answered is asked again.
const ASK_AGAIN_MS: Millis = 10_000;

/// Caches whether the brokers run Vltava or Kafka.
#[derive(Default)]
pub(super) struct Programs(RefCell<Option<Answers>>);

struct Answers {
    /// The brokers with their epochs. A broker that switches its program registers with a new epoch.
    brokers: Vec<(NodeId, i64)>,
    has_kafka: bool,
    valid_until_ms: Millis,
}

/// A client with the user's own login; none if all brokers run Vltava, or this user's login cannot be used.
pub(super) async fn cluster(node: &Node, login: &Login, caller: &Caller) -> Option<Cluster> {
    let image = node.registry.context().image();
    let now_ms = node.clock.monotonic();
    let others: Vec<_> = image.cluster.alive_brokers().filter(|one| one.id != node.id).collect();
    let brokers: Vec<_> = others.iter().map(|one| (one.id, one.epoch)).collect();
    let is_current = |known: &&Answers| known.brokers == brokers && now_ms < known.valid_until_ms;
    let known = node.programs.0.borrow().as_ref().filter(is_current).map(|known| known.has_kafka);
    if others.is_empty() || known == Some(false) || rights_differ_by_host(&node.registry, caller) {
        return None;
    }
    let settings = settings(node, login, caller)?;
    let address = |id| {
        let endpoint = image.cluster.endpoint(id, &node.gate.listener)?;
        Some(host_port(&endpoint.host, endpoint.port))
    };
    if known.is_none() {
        let asking = others.iter().map(|one| is_kafka(address(one.id), settings.clone()));
        let answers = together(asking).await;
        let has_kafka = answers.contains(&Some(true));
        let valid_until_ms =
            if answers.contains(&None) { now_ms + ASK_AGAIN_MS } else { Millis::MAX };
        node.programs.0.replace(Some(Answers { brokers, has_kafka, valid_until_ms }));
        if !has_kafka {
            return None;
        }
    }
    Some(Cluster::new(&address(node.id)?, settings, RETRY_MAX))
}

async fn is_kafka(address: Option<String>, settings: Settings) -> Option<bool> {
    let address = address?;
    let asking = async { identity::is_vltava(&Connection::open(&address, settings).await?).await };
    timeout(ANSWER_MAX, asking).await.ok()?.ok().map(|is_vltava| !is_vltava)
}

/// The settings of a client with this login. None for a token or a certificate, which cannot be passed on.
fn settings(node: &Node, login: &Login, caller: &Caller) -> Option<Settings> {
    let config = node.registry.context().config.load_full();
    let name = &node.gate.listener;
    let protocol = config.security_protocol(name)?;
    let login = if protocol.has_sasl() {
        Some(login.password().map(|(by, user, password)| {
            Arc::new(sasl::Login::with_password(by, user.to_owned(), password.to_owned()))
        })?)
    } else {
        None
    };
    // Without SASL, omit the node's certificate: it would authenticate the client as the node itself.
    let is_own = |key: &str| key.starts_with("ssl.key") && !protocol.has_sasl();
    let setting = |key: &str| config.of_listener(name, None, key).filter(|_| !is_own(key));
    let tls = protocol.has_tls().then(|| tls::Client::load(&setting)).transpose().ok()?;
    let security = Security::new(Protection { tls: tls.map(Arc::new), login });
    Some(Settings {
        client_id: format!("console-{}", caller.address),
        route: Route { transport: Transport::Tcp, security },
        ..Settings::default()
    })
}
