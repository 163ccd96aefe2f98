//! The parts of a node, before any of it runs: directories, sockets, and the values that its actors share.
//!
//! A part is made once and lives as long as the node. Actors may be restarted, but handles and shared values stay. The
//! factory of an actor takes clones of them, so that each of its incarnations begins with the same parts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::{Arbiter, ArbiterHandle};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::binding::{Bound, bind, bind_metrics};
use crate::connection_bounds::connection_bounds;
use crate::connections::Routes;
use crate::console::Console;
use crate::gateway::Gateway;
use crate::listeners_actor::Listeners;
use crate::tiering::{Opened, TieringParts};
use crate::{connections, io_threads, opening, share_state, wiring};
use vltava_client::traffic::Traffic;
use vltava_config::Config;
use vltava_groups::machine::GroupMachine;
use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metrics::Metrics;
use vltava_network::transport::{Admission, Transport};
use vltava_objects::object_store::Store;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::Uuid;
use vltava_quotas::Quotas;
use vltava_raft::Quorum;
use vltava_raft::events::VersionedRecord;
use vltava_replicas::coordinator_runtime::broker_batches::BrokerBatches;
use vltava_replicas::coordinator_runtime::manager_actor::ShardManager;
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_replicas::partition::cleaner_actor::{Cleaner, CleanerSpec};
use vltava_replicas::partition::disk_health::actor::{DiskWatch, DiskWatchSpec};
use vltava_replicas::partition::manager_actor::PartitionManager;
use vltava_replicas::partition::mover_actor::{Mover, MoverSpec};
use vltava_replicas::partition::table::PartitionTable;
use vltava_replicas::partition::upkeep_actor::{Upkeep, UpkeepSpec};
use vltava_replicas::partition::writers::Writers;
use vltava_replicas::replication::manager_actor::FetcherManager;
use vltava_requests::api::authorize;
use vltava_requests::api::context::{Context, ListenerKind};
use vltava_requests::api::mirrors::Mirrors;
use vltava_requests::api::mirrors::actor::MirrorsActor;
use vltava_requests::api::schemas;
use vltava_requests::audit::Audit;
use vltava_requests::audit::actor::{AuditSpec, AuditWriter};
use vltava_requests::broker::assignments_actor::Assignments;
use vltava_requests::broker::in_sync_actor::InSync;
use vltava_requests::broker::lifecycle::State;
use vltava_requests::broker::lifecycle_actor::{LifecycleActor, LifecycleSpec};
use vltava_requests::broker::publisher_actor::{self, Publisher, PublisherSpec};
use vltava_requests::broker::registrar_actor::RegistrarActor;
use vltava_requests::net::limits::ConnectionLimits;
use vltava_requests::net::listener_actor::{ListenerActor, ListenerSpec};
use vltava_requests::net::metrics_actor::{MetricsActor, MetricsSpec};
use vltava_runtime::supervision::{Child, Handle, Host, StatusTree};
use vltava_share::coordinator::machine::ShareMachine;
use vltava_transactions::machine::TransactionMachine;
use vltava_transactions::marker_actor::MarkerSender;

/// The mailbox capacity of an actor that receives every image.
const MAILBOX: usize = 4096;

/// The environment of a node besides its configuration: the real one for a server, substitutes in tests.
pub struct Environment {
    /// The file system.
    pub files: Arc<dyn Files>,
    /// The time.
    pub clock: Clock,
    /// The network.
    pub transport: Transport,
    /// The threads that serve connections and partitions; with none the node starts its own.
    pub threads: Option<Arc<[ArbiterHandle]>>,
    /// The remote storage, in place of the one that the settings name.
    pub store: Option<Store>,
}

impl Default for Environment {
    fn default() -> Self {
        let (files, transport) = (Arc::new(Disk), Transport::Tcp);
        Self { files, clock: Clock::System, transport, threads: None, store: None }
    }
}

/// The parts from which all actors of the tree are made.
pub(super) struct NodeParts {
    /// The configuration of the start, for settings that cannot change while the node runs.
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) transport: Transport,
    pub(super) routes: Routes,
    pub(super) cluster_id: String,
    /// The ids of the online log directories, from `storage format`.
    pub(super) directory_ids: Vec<Uuid>,
    /// The first records of a new cluster's metadata log.
    pub(super) bootstrap: Vec<VersionedRecord>,
    /// The id of this run of the node, by which the controller tells a restart from a retry.
    pub(super) incarnation_id: Uuid,
    pub(super) logs: Arc<LogManager>,
    /// The current configuration with its dynamic settings. The publisher replaces it.
    pub(super) current: Arc<ArcSwap<Config>>,
    /// The current metadata. The publisher replaces it when this node's partitions have applied it.
    pub(super) image: Arc<ArcSwap<Image>>,
    /// The replicas of this node.
    pub(super) table: Arc<PartitionTable>,
    pub(super) quorum: Quorum,
    pub(super) controller: Handle<vltava_controller::actor::Controller>,
    pub(super) manager: Handle<PartitionManager>,
    pub(super) mover: Handle<Mover>,
    pub(super) assignments: Handle<Assignments>,
    pub(super) fetchers: Handle<FetcherManager>,
    pub(super) groups: Handle<ShardManager<GroupMachine>>,
    pub(super) shards: Shards<GroupMachine>,
    pub(super) transactions: Handle<ShardManager<TransactionMachine>>,
    pub(super) share_state: Handle<ShardManager<ShareMachine>>,
    pub(super) lifecycle: Handle<LifecycleActor>,
    pub(super) registrar: Handle<RegistrarActor>,
    /// The state and the epoch of the broker. The lifecycle sets them.
    pub(super) standing: Arc<watch::Sender<(State, i64)>>,
    /// The way in which the broker's listeners treat connections. The lifecycle sets it.
    pub(super) admission: Arc<watch::Sender<Admission>>,
    /// The reason why the node cannot go on, once there is one.
    pub(super) lost: watch::Sender<Option<String>>,
    /// Connections, fetchers and shards are spread over these threads; each stays on its own.
    pub(super) threads: Arc<[ArbiterHandle]>,
    pub(super) writers: Writers,
    pub(super) quorum_host: Host,
    /// The current listeners.
    pub(super) bound: Arc<Mutex<Vec<Bound>>>,
    pub(super) listeners: Handle<Listeners>,
    /// The context of the handlers of requests.
    pub(super) context: Arc<Context>,
    /// Requests of the metadata quorum to other nodes.
    pub(super) quorum_traffic: Arc<Traffic>,
    /// The socket of `metrics.prometheus.listener`.
    metrics_socket: Option<Arc<std::net::TcpListener>>,
    console: Option<Console>,
    pub(super) gateway: Option<Gateway>,
    pub(super) tiering: Option<TieringParts>,
    pub(super) limits: Arc<ConnectionLimits>,
    /// The states of all actors.
    pub(super) status: StatusTree,
    _arbiters: Mutex<Vec<Arbiter>>,
}

impl NodeParts {
    /// Locks the directories and binds the ports that the configuration names.
    pub(super) fn prepare(config: Config, environment: Environment) -> Result<Self, Error> {
        let Environment { files, clock, transport, threads, store } = environment;
        let config = Arc::new(config);
        let (logs, cluster_id, directory_ids) = opening::directories(&config, files.clone())?;
        let remote = Opened::new(&config, &files, &clock, store)?;
        let bootstrap = bootstrap(&config, &logs)?;
        let routes = Routes::new(&config, &transport)?;
        let (bound, metrics_socket) = (bind(&config, &transport)?, bind_metrics(&config)?);
        let bound = Arc::new(Mutex::new(bound));
        let console = Console::prepare(&config)?;
        let gateway = Gateway::prepare(&config)?;
        let mut all_threads = io_threads::Threads::new(threads);
        let threads = all_threads.serving(&config);
        let (writers, quorum_host) =
            (all_threads.writers(&config, &logs), all_threads.quorum(&config, &logs));
        let controller = Handle::default();
        let stored = (cluster_id.as_str(), &logs, remote.as_ref());
        let context = context(&config, stored, &controller, (&clock, &routes));
        let tiering =
            remote.and_then(|remote| remote.parts(&context, &routes, all_threads.start("tiering")));
        context.logs.iter().for_each(|logs| logs.begin());
        Ok(Self {
            limits: ConnectionLimits::new(connection_bounds(&config)),
            status: StatusTree::new("node", clock.clone()),
            config,
            clock,
            transport,
            routes,
            cluster_id,
            directory_ids,
            bootstrap,
            incarnation_id: Uuid::random(),
            logs,
            current: context.config.clone(),
            image: context.image.clone(),
            table: context.partitions.clone(),
            quorum: context.quorum.clone(),
            controller,
            manager: Handle::default(),
            mover: context.mover.clone(),
            assignments: Handle::default(),
            fetchers: Handle::default(),
            groups: Handle::default(),
            shards: context.groups.clone(),
            transactions: Handle::default(),
            share_state: Handle::default(),
            lifecycle: Handle::default(),
            registrar: Handle::default(),
            standing: Arc::new(watch::Sender::new((State::NotRunning, -1))),
            admission: Arc::default(),
            lost: watch::Sender::new(None),
            threads,
            writers,
            quorum_host,
            listeners: Handle::default(),
            bound,
            context,
            quorum_traffic: Arc::default(),
            metrics_socket,
            console,
            gateway,
            tiering,
            _arbiters: Mutex::new(all_threads.own),
        })
    }

    /// The endpoint of `metrics.prometheus.listener`.
    pub(super) fn metrics_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = MetricsSpec {
            socket: self
                .metrics_socket
                .clone()
                .expect("the tree has this child only if the listener is bound"),
            metrics: self.context.metrics.clone(),
            status: self.status.clone(),
            checks: crate::health::checks(self),
            clock: self.clock.clone(),
            host_names: crate::known_names::known_names(&self.config),
        };
        crate::gauges::install(&spec.metrics, self);
        Child::new(name, 16, &Handle::default(), move |watch| {
            MetricsActor::new(spec.clone(), watch)
        })
    }

    /// The address of the endpoint for metrics and for the state of the actors, if there is one.
    pub(super) fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_socket.as_ref()?.local_addr().ok()
    }

    /// The console of `console.listener`.
    pub(super) fn console_child(self: &Arc<Self>, name: &str) -> Child {
        self.console
            .as_ref()
            .expect("the tree has this child only if the listener is bound")
            .child(self, name)
    }

    /// The address of the console for a browser, if there is one.
    pub(super) fn console_url(&self) -> Option<String> {
        self.console.as_ref()?.url()
    }

    /// The bound address of each listener, those of the broker first.
    pub(super) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        let bound = self.bound.lock();
        let mut bound: Vec<_> = bound.iter().collect();
        bound.sort_by_key(|bound| bound.kind == ListenerKind::Controller);
        bound.into_iter().map(|bound| (bound.listener.name.clone(), bound.address)).collect()
    }

    /// Waits until the node serves clients.
    pub(super) async fn serving(&self) {
        if self.config.is_broker() {
            // The sender lives as long as the parts.
            let _ = self.standing.subscribe().wait_for(|(state, _)| *state == State::Running).await;
        }
    }

    /// Marks the log directories as closed cleanly. If this process has not registered, the controller knows the broker
    /// by an earlier epoch, and must learn that its replicas are still complete.
    pub(super) fn mark_clean(&self) {
        let (_, epoch) = *self.standing.borrow();
        let earlier = (epoch < 0).then(|| wiring::previous_epoch(self)).flatten();
        self.logs.clean_shutdown(earlier.unwrap_or(epoch));
    }

    pub(super) fn quorum_child(self: &Arc<Self>, name: &str) -> Child {
        wiring::quorum_child(self).named(name)
    }

    pub(super) fn controller_child(self: &Arc<Self>, name: &str) -> Child {
        wiring::controller_child(self).named(name)
    }

    pub(super) fn registrar_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::registrar_spec(self);
        Child::new(name, MAILBOX, &self.registrar, move |watch| {
            RegistrarActor::new(spec.clone(), watch)
        })
    }

    pub(super) fn publisher_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = PublisherSpec {
            quorum: self.quorum.clone(),
            image: self.image.clone(),
            shown: self.context.shown.clone(),
            config: self.current.clone(),
            reconfigured: wiring::reconfigured(self),
            quotas: self.context.quotas.clone(),
            metrics: self.context.metrics.clone(),
            partitions: wiring::partitions(self),
            subscribers: wiring::subscribers(self),
            name: "publisher",
            snapshot_bytes: self.config.metadata_log_max_record_bytes_between_snapshots(),
            snapshot_interval_ms: self.config.metadata_log_max_snapshot_interval_ms(),
            clock: self.clock.clone(),
        };
        Child::new(name, publisher_actor::MAILBOX, &Handle::default(), move |watch| {
            Publisher::new(spec.clone(), watch)
        })
    }

    pub(super) fn partitions_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::partitions_spec(self);
        Child::new(name, MAILBOX, &self.manager, move |watch| {
            PartitionManager::new(spec.clone(), watch)
        })
    }

    pub(super) fn upkeep_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = UpkeepSpec {
            config: self.current.clone(),
            logs: self.logs.clone(),
            table: self.table.clone(),
            clock: self.clock.clone(),
            metrics: self.context.metrics.clone(),
        };
        Child::new(name, 16, &Handle::default(), move |watch| Upkeep::new(spec.clone(), watch))
    }

    pub(super) fn disks_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = DiskWatchSpec {
            config: self.current.clone(),
            image: self.image.clone(),
            logs: self.logs.clone(),
            table: self.table.clone(),
            placed: self.assignments.port(),
            clock: self.clock.clone(),
        };
        Child::new(name, 16, &Handle::default(), move |watch| DiskWatch::new(spec.clone(), watch))
    }

    pub(super) fn cleaner_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = CleanerSpec {
            config: self.current.clone(),
            logs: self.logs.clone(),
            table: self.table.clone(),
            clock: self.clock.clone(),
            metrics: self.context.metrics.clone(),
            state: Arc::default(),
        };
        Child::new(name, 16, &Handle::default(), move |watch| Cleaner::new(spec.clone(), watch))
    }

    pub(super) fn mover_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = MoverSpec {
            config: self.current.clone(),
            logs: self.logs.clone(),
            table: self.table.clone(),
            clock: self.clock.clone(),
            placed: self.assignments.port(),
        };
        // A large mailbox, because after a start all interrupted moves arrive at once.
        Child::new(name, 65_536, &self.mover, move |watch| Mover::new(spec.clone(), watch))
    }

    pub(super) fn assignments_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::assignments_spec(self);
        Child::new(name, 65_536, &self.assignments, move |watch| {
            Assignments::new(spec.clone(), watch)
        })
    }

    pub(super) fn fetchers_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::fetchers_spec(self);
        Child::new(name, MAILBOX, &self.fetchers, move |watch| {
            FetcherManager::new(spec.clone(), watch)
        })
    }

    pub(super) fn in_sync_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::in_sync_spec(self);
        Child::new(name, 65_536, &self.context.in_sync, move |watch| {
            InSync::new(spec.clone(), watch)
        })
    }

    pub(super) fn groups_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::groups_spec(self);
        Child::new(name, MAILBOX, &self.groups, move |watch| ShardManager::new(spec.clone(), watch))
    }

    pub(super) fn transactions_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::transactions_spec(self);
        Child::new(name, MAILBOX, &self.transactions, move |watch| {
            ShardManager::new(spec.clone(), watch)
        })
    }

    pub(super) fn share_state_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = share_state::spec(self);
        Child::new(name, MAILBOX, &self.share_state, move |watch| {
            ShardManager::new(spec.clone(), watch)
        })
    }

    pub(super) fn markers_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = wiring::markers_spec(self);
        Child::new(name, MAILBOX, &Handle::default(), move |watch| {
            MarkerSender::new(spec.clone(), watch)
        })
    }

    /// The writer of the audit log, on a node that has one.
    pub(super) fn audit_child(self: &Arc<Self>, name: &str) -> Child {
        let spec = AuditSpec {
            audit: self
                .context
                .audit
                .clone()
                .expect("the tree has this child only if the audit log is enabled"),
            config: self.current.clone(),
            image: self.image.clone(),
            route: self.routes.brokers.clone(),
        };
        Child::new(name, 16, &Handle::default(), move |watch| AuditWriter::new(spec.clone(), watch))
    }

    pub(super) fn mirrors_child(self: &Arc<Self>, name: &str) -> Child {
        let context = self.context.clone();
        let thread = self.threads.last().expect("a node has a thread for connections").clone();
        Child::on_arbiter(name, thread, 16, &Handle::default(), move |watch| {
            MirrorsActor::new(context.clone(), watch)
        })
    }

    pub(super) fn lifecycle_child(self: &Arc<Self>, name: &str) -> Child {
        let spec: LifecycleSpec = wiring::lifecycle_spec(self);
        Child::new(name, MAILBOX, &self.lifecycle, move |watch| {
            LifecycleActor::new(spec.clone(), watch)
        })
    }

    /// The actor that opens and closes listeners while the node runs.
    pub(super) fn listeners_child(self: &Arc<Self>, name: &str) -> Child {
        let parts = self.clone();
        Child::new(name, 64, &self.listeners, move |watch| Listeners::new(parts.clone(), watch))
    }

    /// The actor of the listener called `name`, which is bound.
    pub(super) fn listener_child(self: &Arc<Self>, name: &str) -> Child {
        let bound = self.bound.lock();
        let bound = bound.iter().find(|bound| bound.listener.name == name);
        self.child_of(bound.expect("children are made for bound listeners alone"))
    }

    pub(super) fn child_of(&self, bound: &Bound) -> Child {
        let idle_max_ms =
            u64::try_from(self.config.connections_max_idle_ms()).unwrap_or(u64::MAX >> 20);
        let spec = ListenerSpec {
            name: bound.listener.name.as_str().into(),
            kind: bound.kind,
            socket: bound.socket.clone(),
            security: bound.security.clone(),
            context: self.context.clone(),
            threads: self.threads.clone(),
            limits: self.limits.clone(),
            request_bytes_max: usize::try_from(self.config.socket_request_max_bytes()).unwrap_or(0),
            idle_max: Duration::from_millis(idle_max_ms),
            admission: wiring::admission(self, bound.kind),
        };
        Child::new(bound.listener.name.clone(), 16, &Handle::default(), move |watch| {
            ListenerActor::new(spec.clone(), watch)
        })
        .stop_within(Duration::from_secs(10))
    }
}

/// The context of the handlers of requests, with the values that it shares with the node's actors.
fn context(
    config: &Arc<Config>,
    (cluster_id, logs, remote): (&str, &Arc<LogManager>, Option<&Opened>),
    controller: &Handle<vltava_controller::actor::Controller>,
    (clock, routes): (&Clock, &Routes),
) -> Arc<Context> {
    let current = Arc::new(ArcSwap::new(config.clone()));
    let (image, quorum) = (Arc::<ArcSwap<Image>>::default(), Quorum::default());
    let metrics = Metrics::new();
    let tier = remote.map(|remote| remote.tier(cluster_id, &current, clock, &metrics));
    let partitions = Arc::new(PartitionTable::with_tier(tier));
    let share_coordinator = share_state::coordinator(&current, clock, &metrics);
    Arc::new_cyclic(|context| {
        let to_brokers = || connections::to_brokers(&current, &image, routes);
        let here = &share_coordinator;
        let cluster = (config.node_id(), &image);
        let share_persister = share_state::persister(cluster, here, context, to_brokers);
        let (sources, keeper) = ((&current, &image), &share_persister);
        let peers = to_brokers();
        let share_partitions =
            share_state::partitions(context, &partitions, sources, keeper, clock, peers);
        Context {
            node_id: config.node_id(),
            cluster_id: cluster_id.to_owned(),
            clock: clock.clone(),
            shown: Arc::new(watch::Sender::new(-1)),
            partitions,
            logs: Some(logs.clone()),
            mover: Handle::default(),
            in_sync: Handle::default(),
            fetch_sessions: Mutex::new(wiring::fetch_sessions(config)),
            readers: Arc::default(),
            share_sessions: Default::default(),
            controller: connections::clients_controller(config, &quorum, controller, clock, routes),
            verifications: BrokerBatches::new(to_brokers()),
            markers: BrokerBatches::new(to_brokers()),
            brokers: to_brokers(),
            groups: Shards::default(),
            transactions: Shards::default(),
            share_partitions,
            share_persister,
            share_coordinator,
            producer_ids: Default::default(),
            metrics,
            authorizer: authorize::authorizer(config),
            audit: Audit::of(config).map(Arc::new),
            quotas: Quotas::new(wiring::quota_settings(config)),
            healer: Arc::default(),
            leader_quota: Default::default(),
            telemetry: wiring::telemetry(config),
            schemas: schemas::Store::new(routes.brokers.clone()),
            mirrors: Mirrors::new(routes.brokers.transport.clone()),
            config: current,
            image,
            quorum,
        }
    })
}

/// The first records of a new cluster's log, in the versions of its metadata version.
fn bootstrap(config: &Config, logs: &LogManager) -> Result<Vec<VersionedRecord>, Error> {
    let records = vltava_metadata::bootstrap::read(&**logs.files(), &config.metadata_log_dir())?;
    Ok(records.into_iter().map(|record| (record, 0)).collect())
}
