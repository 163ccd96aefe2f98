//! Everything that a handler can access: the state of the node, of the connection and of the request. Only look-ups, no
//! decisions.
//!
//! There is one [`Context`] for the node, one [`Session`] for each connection, and one [`Call`] for each request.
//! Configuration and metadata change while the node runs and are kept in an `ArcSwap`: a handler loads them where it
//! needs them, and uses one load for everything that must be consistent.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::authentication::Authentication;
use super::clients::{Clients, Connected};
use super::fetch_session::FetchSessions;
use super::long::LongRequests;
use super::policy::Policy;
use super::producer_ids::ProducerIds;
use super::refused_batches::RefusedBatches;
use super::schemas::Store;
use super::share_session::ShareSessions;
use super::throttle::Meter;
use super::undo::lost_topics::LostTopics;
use super::verification::PartitionOfTransaction;
use vltava_broker::healer_reports::HealerReports;
use vltava_broker::in_sync_actor::InSync;
use vltava_client::Connection;
use vltava_client::membership::Stage;
use vltava_config::Config;
use vltava_controller::client::ControllerClient;
use vltava_controller::requests::RequestContext;
use vltava_groups::machine::GroupMachine;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metadata::features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION};
use vltava_metrics::Metrics;
use vltava_observers::audit::Audit;
use vltava_observers::history::History;
use vltava_observers::telemetry::Telemetry;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicIdPartition};
use vltava_protocol::wire::codec::{DecodeError, replace_invalid_utf8};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use vltava_protocol::wire::messages::write_txn_markers::WritableTxnMarker;
use vltava_quotas::Quotas;
use vltava_raft::Quorum;
use vltava_replicas::comparison::Comparer;
use vltava_replicas::coordinator_runtime::broker_batches::BrokerBatches;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_replicas::partition::mover_actor::Mover;
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::table::PartitionTable;
use vltava_replicas::remote_read::readers::Readers;
use vltava_replicas::replication::quota::ReplicationQuota;
use vltava_runtime::supervision::Handle;
use vltava_security::authorizer::Authorizer;
use vltava_security::listener::ListenerSecurity;
use vltava_share::coordinator::persister::Persister;
use vltava_share::coordinator::service::ShareCoordinator;
use vltava_share::partition::registry::SharePartitions;
use vltava_transactions::machine::TransactionMachine;

use vltava_network::transport::Offers;
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};

/// The state of one connection, which its requests share.
#[derive(Debug)]
pub struct Session {
    /// The name of the listener that accepted the connection.
    pub listener: Arc<str>,
    /// Whether that listener is a broker's or a controller's.
    pub kind: ListenerKind,
    /// The address and port of the other end.
    pub peer: SocketAddr,
    /// The peer's address as Java writes it.
    pub host: String,
    /// The peer's identity, or the progress of its login.
    pub authentication: Authentication,
    /// The client's software name and version, from its ApiVersions requests.
    pub software: super::software::Software,
    /// While held, the connection is counted in the metric of connections by client software.
    pub software_mark: Mutex<Option<Arc<()>>>,
    /// Whether the last fetch came from a follower: the metrics count follower and consumer fetches separately.
    pub by_follower: AtomicBool,
    /// The state of a follower that has many fetches under way.
    pub stream: super::handlers::fetch_stream::Stream,
    /// The client id of the first request. Nearly all later requests have the same.
    pub client_id: OnceLock<Arc<str>>,
    /// Set while the client is over a quota: nothing is read from the connection.
    pub mute: Mute,
    /// Whether the last request was too large to be started within one time slice. If so, the next request waits until
    /// all batches of that one are handed to their partitions.
    pub blocks_next_request: AtomicBool,
    /// A large response to a long request holds a clone until it is sent, so the count of
    /// references tells whether the connection has such a response.
    pub long_response: Arc<()>,
    /// The bytes of the last request that wait to be uploaded in a shared diskless object. They count towards
    /// `diskless.buffer.bytes` instead of the request memory.
    pub diskless_bytes: AtomicUsize,
    /// Dropped with the connection. Fetch sessions use it to tell which connection owns them.
    pub alive: Arc<()>,
    /// Set when an enveloped request has reached a node without the active controller.
    pub misdirected: Option<Arc<AtomicBool>>,
    /// The session for all further requests, once a broker has declared that it sends them on behalf of one of its
    /// clients.
    pub successor: OnceLock<Arc<Self>>,
    /// Whether this session is the `successor` of another one.
    pub is_on_behalf: bool,
    /// The socket, only on a node of `vltava dev --test`: its faults are for clients that are still connected.
    pub watched: Weak<tokio::net::TcpStream>,
    /// The client's counters for `vltava clients`. Set at the first request after the login.
    pub usage: OnceLock<Connected>,
    /// The monotonic time of the first request that was refused because the clients have moved to another cluster.
    pub first_refusal_at: OnceLock<Millis>,
    /// The client's search for a coordinator, in a cluster that has taken part in a switch.
    pub search: Mutex<super::moved::Search>,
    /// The mirror link that takes the connection over after the current response, and the address
    /// of the peer's broker.
    pub offer: OnceLock<Box<(Arc<Offers>, String)>>,
}

impl Session {
    /// The state of a connection from `peer` that has had no request yet.
    pub fn new(
        listener: Arc<str>,
        kind: ListenerKind,
        peer: SocketAddr,
        authentication: Authentication,
    ) -> Self {
        Self {
            listener,
            kind,
            peer,
            host: super::authorize::java_host_address(peer.ip()),
            authentication,
            software: Default::default(),
            software_mark: Default::default(),
            by_follower: Default::default(),
            stream: Default::default(),
            client_id: Default::default(),
            mute: Default::default(),
            blocks_next_request: Default::default(),
            long_response: Default::default(),
            diskless_bytes: Default::default(),
            alive: Default::default(),
            misdirected: None,
            successor: Default::default(),
            is_on_behalf: false,
            watched: Default::default(),
            usage: Default::default(),
            first_refusal_at: Default::default(),
            search: Default::default(),
            offer: Default::default(),
        }
    }
}

/// Longer client ids are not kept between requests, in bytes.
const CLIENT_ID_KEPT_MAX: usize = 256;

/// The time for which a client over a quota is not read from (KIP-219). A client within its quotas costs one atomic
/// load.
///
/// Handlers set the mute and the connection ends it on the same thread, so the lock is never contended.
#[derive(Debug, Default)]
pub struct Mute {
    /// Whether the connection is muted. Checked before every frame.
    on: AtomicBool,
    /// When the mute ends. If two quotas are exceeded, the later time counts.
    until: Mutex<Option<Instant>>,
}

impl Mute {
    /// Whether the connection is muted. True until [`Mute::lift`].
    pub(crate) fn is_on(&self) -> bool {
        // No need to read the clock: the connection is woken when the mute ends, and calls `lift`.
        self.on.load(Ordering::Acquire)
    }

    /// The end of the mute; none if the connection is not muted.
    pub(crate) fn until(&self) -> Option<Instant> {
        if self.is_on() { *self.until.lock() } else { None }
    }

    /// Mutes the connection for `time` from now, or extends the mute.
    pub(crate) fn hold(&self, time: Duration) {
        let end = Instant::now() + time;
        let mut until = self.until.lock();
        *until = Some(until.map_or(end, |current| current.max(end)));
        self.on.store(true, Ordering::Release);
    }

    /// Ends the mute if its time is over.
    pub(crate) fn lift(&self, now: Instant) {
        if self.is_on() && self.until.lock().is_none_or(|until| now >= until) {
            self.on.store(false, Ordering::Release);
            *self.until.lock() = None;
        }
    }
}

impl Session {
    /// Whether this is the session of a request that a broker has forwarded in an Envelope.
    pub const fn is_forwarded(&self) -> bool {
        self.misdirected.is_some()
    }

    /// The peer; `User:ANONYMOUS` until it is authenticated.
    pub fn principal(&self) -> &Principal {
        self.authentication.principal()
    }

    /// Whether the connection came through a controller listener.
    pub(crate) fn is_on_controller_listener(&self) -> bool {
        self.kind == ListenerKind::Controller
    }

    /// The peer's address as Kafka prints it: `/127.0.0.1`.
    pub(crate) fn client_host(&self) -> String {
        format!("/{}", self.host)
    }

    /// Returns the client id as a string that the connection's requests share.
    ///
    /// # Errors
    /// The id is too long to be stored with a group member.
    pub(super) fn intern_client_id(&self, client_id: &[u8]) -> Result<Arc<str>, DecodeError> {
        if let Some(first) = self.client_id.get()
            && first.as_bytes() == client_id
        {
            return Ok(first.clone());
        }
        let copied: Arc<str> = replace_invalid_utf8(client_id)?.into();
        if client_id.len() <= CLIENT_ID_KEPT_MAX {
            // Fails if a client id is already cached: only the first is kept.
            let _ = self.client_id.set(copied.clone());
        }
        Ok(copied)
    }
}

/// One connection's reference to the node's [`Context`].
///
/// Each request holds a reference. If all were counted in the `Arc` of the context, every request of
/// every thread would write to the same cache line. So a connection counts its requests by itself.
pub struct ContextRef(Arc<OwnCount>);

/// Gives a [`ContextRef`] a reference count of its own.
struct OwnCount(Arc<Context>);

impl ContextRef {
    /// A reference with a new count.
    pub fn new(context: Arc<Context>) -> Self {
        Self(Arc::new(OwnCount(context)))
    }

    /// Another reference with the same count. `clone` gives a plain `Arc<Context>` instead.
    pub(super) fn share(&self) -> Self {
        Self(self.0.clone())
    }
}

impl Deref for ContextRef {
    type Target = Arc<Context>;

    fn deref(&self) -> &Arc<Context> {
        &self.0.0
    }
}

/// One request, as its handler sees it: the header, the connection and the node.
pub struct Call {
    /// The node's shared state.
    pub context: ContextRef,
    /// The connection.
    pub session: Arc<Session>,
    /// The API of the request.
    pub(crate) api: ApiKey,
    /// The version of the request and of its response.
    pub version: i16,
    /// The id by which the client matches responses with requests.
    pub correlation_id: i32,
    /// The client id from the request's header, which may be null.
    pub client_id: Option<Arc<str>>,
    /// Measures the thread time of the request; none if no quota needs it.
    pub(crate) meter: Option<Arc<Meter>>,
    /// Set by a permission check that has got no answer; none without a policy server.
    pub(crate) is_undecided: Option<Arc<AtomicBool>>,
}

/// The parts of a request that its response needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
}

impl Call {
    /// Copies the call, for work that may outlive the handler's borrow. The copy's time is not
    /// measured.
    pub(super) fn copy(&self) -> Self {
        Self {
            context: self.context.share(),
            session: self.session.clone(),
            client_id: self.client_id.clone(),
            meter: None,
            is_undecided: self.is_undecided.clone(),
            ..*self
        }
    }

    /// Whether the consumer group protocol (KIP-848) is enabled, in the cluster's features and in this node's
    /// configuration.
    pub(crate) fn serves_consumer_groups(&self) -> bool {
        let config = self.context.config.load();
        let protocols = config.group_coordinator_rebalance_protocols();
        self.context.image().features.level(GROUP_VERSION) >= 1
            && protocols.iter().any(|protocol| protocol.eq_ignore_ascii_case("consumer"))
    }

    /// Whether share groups (KIP-932) are enabled in the cluster's features.
    pub(crate) fn serves_share_groups(&self) -> bool {
        self.context.image().features.level(SHARE_VERSION) >= 1
    }

    /// Whether the streams group protocol (KIP-1071) is enabled, both in the cluster's features and in this node's
    /// configuration.
    pub(crate) fn serves_streams_groups(&self) -> bool {
        let config = self.context.config.load();
        let protocols = config.group_coordinator_rebalance_protocols();
        self.context.image().features.level(STREAMS_VERSION) >= 1
            && protocols.iter().any(|protocol| protocol.eq_ignore_ascii_case("streams"))
    }

    /// The context of this client request, in the form that the controller takes.
    pub(crate) fn controller_context(&self, timeout_ms: Option<i32>) -> RequestContext {
        let deadline =
            timeout_ms.map(|timeout_ms| self.context.clock.monotonic() + Millis::from(timeout_ms));
        RequestContext {
            version: self.version,
            principal: self.session.principal().clone(),
            is_from_client: true,
            deadline,
            mutations: None,
            misdirected: self.session.misdirected.clone(),
            is_direct: self.session.kind == ListenerKind::Controller
                && !self.session.is_forwarded(),
            rights: Default::default(),
        }
    }

    /// The host, port and rack of a broker, on the listener that the caller connected to.
    pub(super) fn broker_address(
        &self,
        image: &Image,
        broker: NodeId,
    ) -> Option<(String, i32, Option<String>)> {
        let broker = image.cluster.broker(broker)?;
        let endpoint = broker.endpoint(&self.session.listener)?;
        Some((endpoint.host.clone(), endpoint.port.into(), broker.rack.clone()))
    }

    pub(crate) fn head(&self) -> Head {
        Head { version: self.version, correlation_id: self.correlation_id }
    }
}

/// A response that is not ready yet.
pub type Answering<'a, R> = Pin<Box<dyn Future<Output = R> + 'a>>;

/// Answers the requests for the resources of cluster mirrors. `src/mirrors` implements it, above this crate.
pub trait MirrorService: Any + Send + Sync {
    /// Describes mirror links, mirrored topics, or the effect that starting a mirror would have.
    fn describe<'a>(
        &self,
        call: &'a Call,
        request: DescribeConfigsRequest,
    ) -> Answering<'a, DescribeConfigsResponse>;

    /// Changes links or mirrored topics.
    fn alter<'a>(
        &self,
        call: &'a Call,
        request: IncrementalAlterConfigsRequest,
    ) -> Answering<'a, IncrementalAlterConfigsResponse>;

    /// Returns a connection to the source cluster of `link`, which is asked on behalf of the
    /// clients that are redirected there.
    fn connect<'a>(
        &'a self,
        context: &'a Context,
        link: &'a str,
    ) -> Answering<'a, Option<Arc<Connection>>>;
}

/// The node's shared state and services, as request handlers access them.
pub struct Context {
    // The node and the cluster.
    pub node_id: NodeId,
    /// The cluster's id; empty while the node waits to format its disk.
    pub cluster_id: String,
    /// How far the node is with starting or stopping. Other nodes ask for it before they format a
    /// disk or stop.
    pub stage: Mutex<Stage>,
    /// The source of wall-clock and monotonic time.
    pub clock: Clock,
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The cluster's metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The last offset of the metadata log that `image` includes; −1 before anything is loaded.
    pub shown: Arc<watch::Sender<Offset>>,
    /// The metadata quorum.
    pub quorum: Quorum,
    /// The active controller, in this process or in another.
    pub controller: ControllerClient,
    /// Connections to other brokers, for requests about the partitions that they lead.
    pub brokers: Peers,
    /// The requests that run on threads of their own.
    pub long: Arc<LongRequests>,
    /// The latest responses with all topics.
    pub shared_metadata: super::SharedMetadata,
    /// The node's counters and histograms.
    pub metrics: Arc<Metrics>,
    /// Receives the metrics that clients push, if that is enabled.
    pub telemetry: Option<Arc<Telemetry>>,

    // Partitions.
    /// This node's replicas.
    pub partitions: Arc<PartitionTable>,
    /// The log directories; none on a node that is not a broker.
    pub logs: Option<Arc<LogManager>>,
    /// Moves replicas between the log directories.
    pub mover: Handle<Mover>,
    /// Proposes in-sync sets to the controller.
    pub in_sync: Handle<InSync>,
    pub fetch_sessions: FetchSessions,
    /// The reads from remote storage.
    pub readers: Arc<Readers>,
    /// Blocks of producer ids.
    pub producer_ids: ProducerIds,
    /// The refused batches that their producers may send again.
    pub refused_batches: RefusedBatches,
    /// The quota on records that this node sends to followers.
    pub leader_quota: ReplicationQuota,

    // Coordinators.
    /// The group coordinator's shards.
    pub groups: Shards<GroupMachine>,
    /// The transaction coordinator's shards.
    pub transactions: Shards<TransactionMachine>,
    /// The queued verifications of transaction partitions, batched by the broker that is their transaction coordinator.
    pub verifications: Arc<BrokerBatches<PartitionOfTransaction>>,
    /// The transaction markers that wait for partition leaders on other brokers.
    pub markers: Arc<BrokerBatches<WritableTxnMarker>>,
    /// The share coordinator's shards on this node.
    pub share_coordinator: ShareCoordinator,
    /// Reaches the share coordinators, on this node and others.
    pub share_persister: Persister,
    /// The share partitions that this node leads.
    pub share_partitions: SharePartitions,
    pub share_sessions: ShareSessions,

    // Security and quotas.
    /// The security in force for each listener that is open, by its name.
    pub listeners: Mutex<BTreeMap<String, Weak<ArcSwap<ListenerSecurity>>>>,
    /// Decides about permissions; none if everything is allowed.
    pub authorizer: Option<Authorizer>,
    /// Open Policy Agent, if it decides in the place of ACLs. Then `authorizer` knows only the super users.
    pub policy: Option<Arc<Policy>>,
    /// The writer of the audit topic; none if there is no audit topic.
    pub audit: Option<Arc<Audit>>,
    /// The recent refusals, whose repetitions are only counted.
    pub refusals: super::refusals::Refusals,
    /// Quotas of clients.
    pub quotas: Arc<Quotas>,

    // Vltava's additions: diagnosis and healing.
    /// What each client costs.
    pub clients: Clients,
    /// When each topic was last written and read.
    pub topic_usage: super::topic_usage::TopicUsage,
    /// This node's copy of the cluster's history.
    pub history: Arc<History>,
    /// Lines for `cluster status` about clocks, settings without effect and paused deletions.
    pub notices: Mutex<Vec<String>>,
    /// The safety settings in the files of the other controllers, as far as they have told them.
    pub controller_files: Mutex<BTreeMap<NodeId, vltava_config::dynamic::Settings>>,
    /// The latest results of the node's periodic health checks.
    pub health_checks: super::outlook::HealthCheckResults,
    /// Compares replicas; none without log directories.
    pub comparer: Option<Arc<Comparer>>,
    /// The brokers' reports to the healer, and the healer's state.
    pub healer: Arc<HealerReports>,

    // Vltava's additions: one field for each other feature, and `serving` for mirrors.
    /// The topics that open transactions may have lost.
    pub lost_topics: LostTopics,
    /// What the tenants use on this broker.
    pub tenants: super::tenants::Tenants,
    /// This broker's in-memory state of the schema registry.
    pub schemas: Store,
    /// The store of Iceberg tables, and the reports of their writers.
    pub tables: super::tables::Tables,
    /// The reports of the captures that this broker runs.
    pub captures: super::captures::Captures,
    /// The broker's cluster mirrors.
    pub mirrors: Box<dyn MirrorService>,
    /// The `ListenerSpec` of each running listener, by name. A mirror link needs it to serve
    /// requests on a connection that the link has opened.
    pub serving: Mutex<BTreeMap<String, Weak<dyn Any + Send + Sync>>>,
}

impl Context {
    /// The current metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// The context of a request that this node sends to the controller on its own behalf.
    pub(crate) fn own_request(&self, version: i16, timeout_ms: Millis) -> RequestContext {
        let deadline = Some(self.clock.monotonic() + timeout_ms);
        RequestContext { version, deadline, ..RequestContext::default() }
    }

    /// The node that clients are told is the controller. Any broker will do, because all forward requests to the
    /// controller.
    pub(crate) fn advertised_controller(&self) -> NodeId {
        let image = self.image.load();
        if image.cluster.is_alive(self.node_id) {
            return self.node_id;
        }
        image
            .cluster
            .alive_brokers()
            .next()
            .map_or(vltava_protocol::types::NONE, |broker| broker.id)
    }

    /// This node's replica of a partition.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if other nodes have the replicas, `UNKNOWN_TOPIC_OR_PARTITION` if there is no such
    /// partition.
    pub fn replica(&self, id: &TopicIdPartition) -> Result<Arc<Replica>, ErrorCode> {
        let is_known =
            || self.image.load().topics.partition_by_id(id.topic_id, id.partition).is_some();
        match self.partitions.get(id) {
            Some(replica) if replica.is_published(is_known) => Ok(replica),
            None if is_known() => Err(ErrorCode::NotLeaderOrFollower),
            _ => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }
}
