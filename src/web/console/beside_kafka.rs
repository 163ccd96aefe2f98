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

/// What the other brokers answered when they were asked which program they run.
struct Answers {
    /// The brokers with their epochs. A broker that switches its program registers with a new epoch.
    brokers: Vec<(NodeId, i64)>,
    has_kafka: bool,
    valid_until_ms: Millis,
}

/// Returns a client that logs in with the user's own password, if some broker runs Kafka.
///
/// Returns `None` if all brokers run Vltava, or if this user's login cannot be passed on.
pub(super) async fn cluster(node: &Node, login: &Login, caller: &Caller) -> Option<Cluster> {
    let image = node.registry.context().image();
    let now_ms = node.clock.monotonic();
    let others: Vec<_> =
        image.cluster.alive_brokers().filter(|broker| broker.id != node.id).collect();

    // Whether any broker runs Kafka is cached in `node.programs`, while the same brokers are alive
    // with the same epochs.
    let brokers: Vec<_> = others.iter().map(|broker| (broker.id, broker.epoch)).collect();
    let cached_has_kafka = node
        .programs
        .0
        .borrow()
        .as_ref()
        .filter(|cached| cached.brokers == brokers && now_ms < cached.valid_until_ms)
        .map(|cached| cached.has_kafka);
    if others.is_empty()
        || cached_has_kafka == Some(false)
        || rights_differ_by_host(&node.registry, caller)
    {
        return None;
    }

    let settings = settings(node, login, caller)?;
    // The gate's listener is the one that authenticates the console's users.
    let address = |id| {
        let endpoint = image.cluster.endpoint(id, &node.gate.listener)?;
        Some(host_port(&endpoint.host, endpoint.port))
    };
    if cached_has_kafka.is_none() {
        // Ask each broker what it runs. If one does not answer, the result is valid only for a
        // while.
        let asking = others.iter().map(|broker| is_kafka(address(broker.id), settings.clone()));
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

/// Asks the broker at `address` whether it runs Kafka. Returns `None` if it gives no answer in
/// time.
async fn is_kafka(address: Option<String>, settings: Settings) -> Option<bool> {
    let address = address?;
    let asking = async { identity::is_vltava(&Connection::open(&address, settings).await?).await };
    timeout(ANSWER_MAX, asking).await.ok()?.ok().map(|is_vltava| !is_vltava)
}

/// Returns the settings of a Kafka client that connects to the listener of the console's users, and
/// logs in there with this user's password. Returns `None` if the user has logged in with a token
/// or a certificate, which cannot be passed on, or if the TLS settings cannot be loaded.
fn settings(node: &Node, login: &Login, caller: &Caller) -> Option<Settings> {
    let config = node.registry.context().config.load_full();
    let name = &node.gate.listener;
    let protocol = config.security_protocol(name)?;
    let login = if protocol.has_sasl() {
        let (mechanism, user, password) = login.password()?;
        Some(Arc::new(sasl::Login::with_password(mechanism, user.to_owned(), password.to_owned())))
    } else {
        None
    };

    // Without SASL, omit the node's certificate: it would authenticate the client as the node itself.
    let setting = |key: &str| {
        let is_omitted = key.starts_with("ssl.key") && !protocol.has_sasl();
        if is_omitted { None } else { config.listener_setting(name, None, key) }
    };
    let tls = if protocol.has_tls() { Some(tls::Client::load(&setting).ok()?) } else { None };

    let security = Security::new(Protection { tls: tls.map(Arc::new), login });
    Some(Settings {
        client_id: format!("console-{}", caller.address),
        route: Route { transport: Transport::Tcp, security },
        ..Settings::default()
    })
}
