//! Makes the specifications of the actors that need more than a few lines.
//!
//! Nothing is started here. Each specification may be used for several incarnations of its actor.

use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::{Handler, Message};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::binding::{Bound, bound_port};
use crate::connection_bounds::ConnectionBoundsUpdater;
use crate::connections::{controller_client, counted_pool};
use crate::listeners_actor::Rebind;
use crate::parts::NodeParts;
use vltava_client::identity;
use vltava_config::Config;
use vltava_coordinator::SettingsNow;
use vltava_groups::machine::GroupMachine;
use vltava_groups::member_count::MemberCount;
use vltava_metadata::cluster::VersionRange;
use vltava_metadata::{Image, features};
use vltava_network::transport::Admission;
use vltava_protocol::types::{
    METADATA_TOPIC, Millis, OFFSETS_TOPIC, TRANSACTION_TOPIC, TopicPartition, Uuid,
};
use vltava_protocol::wire::messages::broker_registration::{
    BrokerRegistrationRequest, Feature, Listener,
};
use vltava_replicas::coordinator_runtime;
use vltava_replicas::partition;
use vltava_replicas::replication;
use vltava_requests::api;
use vltava_requests::api::context::ListenerKind;
use vltava_requests::api::fetch_session::FetchSessions;
use vltava_requests::broker::assignments_actor::AssignmentsSpec;
use vltava_requests::broker::in_sync_actor::InSyncSpec;
use vltava_requests::broker::lifecycle::Settings as LifecycleSettings;
use vltava_requests::broker::lifecycle_actor::LifecycleSpec;
use vltava_requests::broker::publisher_actor::{Partitions, Published};
use vltava_requests::broker::registrar_actor::RegistrarSpec;
use vltava_requests::broker::settings::Reconfigured;
use vltava_requests::telemetry::Telemetry;
use vltava_runtime::device::Health;
use vltava_runtime::host_name::host_name;
use vltava_runtime::supervision::{Child, Handle, Port, Refused};
use vltava_transactions::machine::TransactionMachine;
use vltava_transactions::marker_actor::MarkerSpec;

pub(super) fn fetch_sessions(config: &Config) -> FetchSessions {
    let slots = usize::try_from(config.max_incremental_fetch_session_cache_slots()).unwrap_or(0);
    FetchSessions::new(slots, 120_000, || {
        let [a, b, c, d, ..] = *Uuid::random().as_bytes();
        i32::from_be_bytes([a, b, c, d])
    })
}

/// The windows over which quotas are measured.
pub(super) fn quota_settings(config: &Config) -> vltava_quotas::QuotaSettings {
    vltava_quotas::QuotaSettings {
        clients: (config.quota_window_num(), config.quota_window_size_seconds()),
        controller: (
            config.controller_quota_window_num(),
            config.controller_quota_window_size_seconds(),
        ),
    }
}

/// The store for the metrics that clients push, where `client.telemetry.series.max` gives it room.
pub(super) fn telemetry(config: &Config) -> Option<Arc<Telemetry>> {
    let series_max = usize::try_from(config.client_telemetry_series_max()).unwrap_or(0);
    let push_bytes_max = usize::try_from(config.telemetry_max_bytes()).unwrap_or(0);
    (series_max > 0).then(|| Arc::new(Telemetry::new(series_max, push_bytes_max)))
}

pub(super) fn quorum_child(parts: &NodeParts) -> Child {
    let config = &parts.config;
    parts.quorum.connect_by(config.controller_listener_name());
    let voters = config.controller_quorum_voters();
    let fixed = (!voters.is_empty()).then(|| {
        let listener = config.controller_listener_name();
        let voters = voters.iter().map(|voter| (voter.id, voter.host.as_str(), voter.port));
        vltava_raft::voters::VoterSet::fixed(&listener, voters)
    });
    // Kafka ignores unknown files in this directory, but would not start with an unknown directory beside it.
    let metadata_dir = TopicPartition::new(METADATA_TOPIC, 0).to_string();
    let backup =
        vltava_metadata::store::SnapshotBackup::new(&config.metadata_log_dir().join(metadata_dir));
    let links =
        || counted_pool(config, &parts.routes.controllers, Some(parts.quorum_traffic.clone()));
    let spec = vltava_raft::actor::QuorumSpec {
        me: vltava_raft::voters::ReplicaKey::new(config.node_id(), parts.metadata_directory_id()),
        cluster_id: parts.cluster_id.clone(),
        fixed_voters: fixed,
        endpoints: with_ports(&parts.bound, config.advertised_controller_listeners())
            .map(|(name, host, port, _)| vltava_raft::voters::Endpoint { name, host, port })
            .collect(),
        is_host_guessed: config.advertised_controller_listeners().any(|one| is_anywhere(&one.host)),
        bootstrap_servers: config.controller_quorum_bootstrap_servers().to_vec(),
        log_dir: config.metadata_log_dir(),
        files: parts.logs.files().clone(),
        cache: parts.logs.cache().clone(),
        store: vltava_raft::store::StoreSettings {
            segment_bytes: u32::try_from(config.metadata_log_segment_bytes()).unwrap_or(1 << 30),
            segment_ms: config.metadata_log_segment_ms(),
            retention_bytes: config.metadata_max_retention_bytes(),
            retention_ms: config.metadata_max_retention_ms(),
        },
        fetch_timeout_ms: Millis::from(config.controller_quorum_fetch_timeout_ms()),
        election_timeout_ms: Millis::from(config.controller_quorum_election_timeout_ms()),
        election_backoff_max_ms: Millis::from(config.controller_quorum_election_backoff_max_ms()),
        retry_backoff_ms: Millis::from(config.controller_quorum_retry_backoff_ms()),
        request_timeout_ms: Millis::from(config.controller_quorum_request_timeout_ms()),
        auto_join: config.controller_quorum_auto_join_enable(),
        peers: Arc::new(vltava_raft::peers::Links::new(links(), links(), links())),
        backup: parts.logs.files().is_disk().then_some(backup),
        seed: seed(),
        clock: parts.clock.clone(),
    };
    vltava_raft::actor::QuorumActor::child(spec, &parts.quorum, parts.quorum_host.clone())
}

/// A seed that is unique to this node and this run.
fn seed() -> u64 {
    let random = u128::from_be_bytes(*Uuid::random().as_bytes());
    (random >> 64) as u64 ^ random as u64
}

pub(super) fn controller_child(parts: &NodeParts) -> Child {
    let settings = vltava_controller::machine::Settings {
        cluster_id: parts.cluster_id.clone(),
        ..vltava_controller::machine::Settings::new(parts.config.clone())
    };
    let spec = vltava_controller::actor::ControllerSpec {
        settings,
        bootstrap: parts.bootstrap.clone(),
        proposer: Arc::new(parts.quorum.clone()),
        clock: parts.clock.clone(),
        seed: Arc::new(seed),
    };
    vltava_controller::actor::Controller::child(spec, &parts.controller)
}

/// The receiver that applies each new image before it is published: this node's partitions, if it has any.
pub(super) fn partitions(parts: &NodeParts) -> Option<Partitions> {
    let port = images(&parts.manager, partition::manager_actor::ImageChanged);
    parts.config.is_broker().then(|| Partitions { port, table: parts.table.clone() })
}

/// The receivers of each published image, in order: the fetchers, the coordinators, and last the lifecycle, which
/// reports the broker as ready.
pub(super) fn subscribers(parts: &NodeParts) -> Vec<Port<Published>> {
    let mut subscribers = Vec::new();
    if parts.config.is_controller() {
        subscribers.push(parts.registrar.port());
    }
    if parts.config.is_broker() {
        subscribers.extend([
            with_replicas(parts, images(&parts.fetchers, replication::manager_actor::ImageChanged)),
            images(&parts.groups, coordinator_runtime::manager_actor::ImageChanged),
            images(&parts.transactions, coordinator_runtime::manager_actor::ImageChanged),
            images(&parts.share_state, coordinator_runtime::manager_actor::ImageChanged),
            fetch_sessions_port(parts),
            parts.lifecycle.port(),
        ]);
    }
    subscribers
}

/// Makes fetch sessions re-check their idle partitions when permissions change, so that readers learn at once of a lost
/// permission.
fn fetch_sessions_port(parts: &NodeParts) -> Port<Published> {
    let context = parts.context.clone();
    Port::from_fn(move |published: Published| {
        if !published.changes.acls.is_empty() {
            context.fetch_sessions.lock().review_all();
        }
        Ok(())
    })
}

/// Withholds the images from before the registration of this process, for which the node starts no replicas.
fn with_replicas(parts: &NodeParts, to: Port<Published>) -> Port<Published> {
    let (node_id, incarnation_id) = (parts.config.node_id(), parts.incarnation_id);
    let table = parts.table.clone();
    Port::from_fn(move |published: Published| {
        let me = published.image.cluster.broker(node_id);
        match me.is_some_and(|me| me.incarnation_id == incarnation_id) || !table.is_empty() {
            true => to.try_send(published),
            false => Ok(()),
        }
    })
}

/// The port of an actor that receives only the image of what is published.
fn images<A, M>(to: &Handle<A>, message: fn(Arc<Image>) -> M) -> Port<Published>
where
    M: Message + Send + 'static,
    M::Result: Send,
    A: Handler<M>,
    A::Context: ToEnvelope<A, M>,
{
    let to = to.port();
    Port::from_fn(move |published: Published| {
        to.try_send(message(published.image.clone())).map_err(|refused| match refused {
            Refused::Full(_) => Refused::Full(published),
            Refused::Down(_) => Refused::Down(published),
        })
    })
}

/// The receivers of each new configuration that keep something from it. All others read the current configuration when
/// they need it.
pub(super) fn reconfigured(parts: &NodeParts) -> Vec<Reconfigured> {
    let (updater, listeners) =
        (Arc::new(ConnectionBoundsUpdater::new(parts.limits.clone())), parts.listeners.clone());
    vec![
        Arc::new(move |config| updater.update(config)),
        Arc::new(move |_| {
            // It fails if the node is stopping, or if an earlier message waits that has the same effect.
            let _ = listeners.try_send(Rebind);
        }),
    ]
}

pub(super) fn partitions_spec(parts: &NodeParts) -> partition::manager_actor::ManagerSpec {
    partition::manager_actor::ManagerSpec {
        node_id: parts.config.node_id(),
        incarnation_id: parts.incarnation_id,
        config: parts.current.clone(),
        logs: parts.logs.clone(),
        table: parts.table.clone(),
        writers: parts.writers.clone(),
        clock: parts.clock.clone(),
        metrics: parts.context.metrics.clone(),
        mover: parts.mover.clone(),
        placed: parts.assignments.port(),
        names: Arc::default(),
    }
}

pub(super) fn fetchers_spec(parts: &NodeParts) -> replication::manager_actor::ManagerSpec {
    let standing = parts.standing.clone();
    replication::manager_actor::ManagerSpec {
        node_id: parts.config.node_id(),
        table: parts.table.clone(),
        logs: parts.logs.clone(),
        image: parts.image.clone(),
        config: parts.current.clone(),
        broker_epoch: Arc::new(move || standing.borrow().1),
        route: parts.routes.brokers.clone(),
        threads: parts.threads.clone(),
        clock: parts.clock.clone(),
        metrics: parts.context.metrics.clone(),
    }
}

pub(super) fn assignments_spec(parts: &NodeParts) -> AssignmentsSpec {
    AssignmentsSpec {
        node_id: parts.config.node_id(),
        standing: parts.standing.clone(),
        image: parts.image.clone(),
        controller: controller_client(parts),
    }
}

pub(super) fn in_sync_spec(parts: &NodeParts) -> InSyncSpec {
    InSyncSpec {
        node_id: parts.config.node_id(),
        standing: parts.standing.clone(),
        config: parts.current.clone(),
        table: parts.table.clone(),
        controller: controller_client(parts),
        metrics: parts.context.metrics.clone(),
        clock: parts.clock.clone(),
    }
}

/// A coordinator's settings from the current configuration, computed once for each configuration.
pub(super) fn live_settings<S>(
    current: &Arc<ArcSwap<Config>>,
    of: fn(&Config) -> S,
) -> SettingsNow<S>
where
    S: Clone + Send + 'static,
{
    let (current, known) = (current.clone(), Mutex::new(None::<(Arc<Config>, S)>));
    Arc::new(move || {
        let (config, mut known) = (current.load_full(), known.lock());
        match &*known {
            Some((from, settings)) if Arc::ptr_eq(from, &config) => settings.clone(),
            _ => known.insert((config.clone(), of(&config))).1.clone(),
        }
    })
}

pub(super) fn groups_spec(
    parts: &NodeParts,
) -> coordinator_runtime::manager_actor::ManagerSpec<GroupMachine> {
    let settings = live_settings(&parts.current, vltava_groups::settings::GroupSettings::of);
    let metrics = parts.context.metrics.groups.clone();
    let member_count = MemberCount::default();
    coordinator_runtime::manager_actor::ManagerSpec {
        node_id: parts.config.node_id(),
        incarnation_id: parts.incarnation_id,
        topic: OFFSETS_TOPIC,
        machine: Arc::new(move |image: &Arc<Image>| {
            let randomness = Box::new(|| *Uuid::random().as_bytes());
            GroupMachine::new(settings(), image.clone(), randomness)
                .with_live_settings(settings.clone())
                .with_metrics(metrics.clone())
                .with_member_count(member_count.for_another_shard())
        }),
        shards: parts.shards.clone(),
        table: parts.table.clone(),
        image: parts.image.clone(),
        threads: parts.threads.clone(),
        clock: parts.clock.clone(),
    }
}

pub(super) fn transactions_spec(
    parts: &NodeParts,
) -> coordinator_runtime::manager_actor::ManagerSpec<TransactionMachine> {
    let settings = live_settings(&parts.current, vltava_transactions::settings::Settings::of);
    coordinator_runtime::manager_actor::ManagerSpec {
        node_id: parts.config.node_id(),
        incarnation_id: parts.incarnation_id,
        topic: TRANSACTION_TOPIC,
        machine: Arc::new(move |image: &Arc<Image>| {
            TransactionMachine::new(settings(), image).with_live_settings(settings.clone())
        }),
        shards: parts.context.transactions.clone(),
        table: parts.table.clone(),
        image: parts.image.clone(),
        threads: parts.threads.clone(),
        clock: parts.clock.clone(),
    }
}

pub(super) fn markers_spec(parts: &NodeParts) -> MarkerSpec {
    let (sink, ids) = (parts.context.clone(), parts.context.clone());
    MarkerSpec {
        shards: parts.context.transactions.clone(),
        image: parts.image.clone(),
        sink: Arc::new(move |leader, request| {
            let context = sink.clone();
            Box::pin(
                async move { api::transactions::send_markers(&context, leader, request).await },
            )
        }),
        producer_ids: Arc::new(move || {
            let context = ids.clone();
            Box::pin(async move { api::transactions::fresh_producer_id(&context).await })
        }),
        metrics: parts.context.metrics.clone(),
    }
}

pub(super) fn registrar_spec(parts: &NodeParts) -> RegistrarSpec {
    use vltava_protocol::wire::messages::controller_registration::{
        ControllerRegistrationRequest, Feature, Listener,
    };
    let listeners = with_ports(&parts.bound, parts.config.advertised_controller_listeners());
    let listener = |(name, host, port, security_protocol)| Listener {
        name,
        host,
        port,
        security_protocol,
        ..Default::default()
    };
    let feature = |(name, range): (&str, VersionRange)| Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Default::default()
    };
    RegistrarSpec {
        registration: ControllerRegistrationRequest {
            controller_id: parts.config.node_id(),
            incarnation_id: parts.incarnation_id,
            zk_migration_ready: false,
            listeners: listeners.map(listener).collect(),
            features: features::supported().map(feature).collect(),
            unknown_tags: identity::mark(),
        },
        controller: controller_client(parts),
        clock: parts.clock.clone(),
    }
}

pub(super) fn lifecycle_spec(parts: &NodeParts) -> LifecycleSpec {
    let config = &parts.config;
    LifecycleSpec {
        node_id: config.node_id(),
        settings: LifecycleSettings {
            heartbeat_interval_ms: Millis::from(config.broker_heartbeat_interval_ms()),
            session_timeout_ms: Millis::from(config.broker_session_timeout_ms()),
            registration_timeout_ms: Millis::from(config.initial_broker_registration_timeout_ms()),
        },
        previous_epoch: previous_epoch(parts),
        registration: registration(parts),
        listeners: Arc::new({
            let (bound, config) = (parts.bound.clone(), parts.current.clone());
            move || advertised(&bound, &config.load())
        }),
        controller: controller_client(parts),
        standing: parts.standing.clone(),
        admission: parts.admission.clone(),
        lost: parts.lost.clone(),
        healer: parts.context.healer.clone(),
        failed_dirs: Arc::new({
            let logs = parts.logs.clone();
            move || crate::directories::failed(&logs)
        }),
        metadata_disk_hangs: Arc::new({
            let device = parts.quorum_host.device.clone();
            move || device.as_ref().is_some_and(|device| device.health() == Health::Hung)
        }),
        cordoned_dirs: Arc::new({
            let (logs, config) = (parts.logs.clone(), parts.current.clone());
            move |image| crate::directories::cordoned(&logs, &config.load(), image)
        }),
        clock: parts.clock.clone(),
    }
}

/// The broker epoch of the last process, if it closed all log directories cleanly. Otherwise records may be missing,
/// and the controller must not treat this broker's replicas as complete (KIP-966).
pub(super) fn previous_epoch(parts: &NodeParts) -> Option<i64> {
    let own = parts.config.log_dirs();
    let dirs = parts.logs.dirs().iter().filter(|dir| own.iter().any(|one| one == dir.path()));
    let mut epochs = dirs.map(|dir| dir.previous_broker_epoch());
    let first = epochs.next()??;
    epochs.all(|epoch| epoch == Some(first)).then_some(first)
}

fn registration(parts: &NodeParts) -> BrokerRegistrationRequest {
    let feature = |(name, range): (&str, VersionRange)| Feature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Default::default()
    };
    BrokerRegistrationRequest {
        broker_id: parts.config.node_id(),
        cluster_id: parts.cluster_id.clone(),
        incarnation_id: parts.incarnation_id,
        features: features::supported().map(feature).collect(),
        rack: parts.config.broker_rack().map(str::to_owned),
        log_dirs: parts.directory_ids.clone(),
        unknown_tags: identity::mark(),
        ..Default::default()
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
fn with_ports<'a>(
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
pub(super) fn look_up_host_name(config: &Config) {
    let mut advertised =
        config.advertised_broker_listeners().chain(config.advertised_controller_listeners());
    if advertised.any(|listener| is_anywhere(&listener.host)) {
        host_name();
    }
}

/// Whether a listener's host stands for every address, so that it is no address to connect to.
fn is_anywhere(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0")
}

/// When a listener serves connections. Broker listeners serve nobody until the broker is unfenced, so that no client
/// meets a node that is half started.
pub(super) fn admission(parts: &NodeParts, kind: ListenerKind) -> watch::Receiver<Admission> {
    match kind {
        ListenerKind::Controller => watch::channel(Admission::Serve).1,
        ListenerKind::Broker => parts.admission.subscribe(),
    }
}

impl NodeParts {
    /// The id of the metadata log's directory.
    fn metadata_directory_id(&self) -> Uuid {
        let dir = self.config.metadata_log_dir();
        let found = self.logs.dirs().iter().find(|known| known.path() == dir);
        found.and_then(|dir| dir.properties()?.directory_id).unwrap_or(Uuid::ZERO)
    }
}
