//! The parts of a node, before any of it runs: directories, sockets, and the values that its actors share.
//!
//! A part is made once and lives as long as the node. Actors may be restarted, but handles and shared values stay. The
//! factory of an actor takes clones of them, so that each of its incarnations begins with the same parts.

use std::net::SocketAddr;
use std::sync::Arc;

use actix_rt::{Arbiter, ArbiterHandle};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::binding::{Bound, bind};
use crate::connections::Routes;
use crate::settings::Loaded;
use crate::topic_usage::UsageFile;
use crate::wiring::context::Stored;
use crate::wiring::tiering::Opened;
use crate::wiring::{self, Features, Storage};
use crate::{history, io_threads, opening};
use vltava_broker::lifecycle::State;
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::disk::Disk;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_network::transport::{Admission, Transport};
use vltava_objects::archive::Dependencies;
use vltava_objects::object_store::Store;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_raft::Quorum;
use vltava_replicas::partition::table::PartitionTable;
use vltava_requests::api::context::Context;
use vltava_runtime::serving::ServingThreads;
use vltava_runtime::supervision::{Handle, StatusTree};

/// The environment of a node besides its configuration: the real one for a server, substitutes in tests.
pub struct Environment {
    /// The file system that holds the log directories.
    pub files: Arc<dyn Files>,
    /// The source of wall-clock and monotonic time.
    pub clock: Clock,
    /// The network: TCP, or memory in a simulation.
    pub transport: Transport,
    /// The threads that serve connections and partitions; with none the node starts its own.
    pub threads: Option<Arc<[ArbiterHandle]>>,
    /// The remote storage, in place of the one that the settings name.
    pub store: Option<Store>,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            files: Arc::new(Disk),
            clock: Clock::System,
            transport: Transport::Tcp,
            threads: None,
            store: None,
        }
    }
}

/// The state that several features of a node share. That of a single feature is in [`Features`].
pub(super) struct NodeParts {
    /// The configuration of the start, for settings that cannot change while the node runs.
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) routes: Routes,
    pub(super) cluster_id: String,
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
    /// The state and the epoch of the broker, set by the broker lifecycle actor.
    pub(super) standing: Arc<watch::Sender<(State, i64)>>,
    /// Whether the broker's listeners refuse, queue or serve connections. Set by the broker lifecycle actor.
    pub(super) admission: Arc<watch::Sender<Admission>>,
    /// The reason why the node cannot go on, once there is one.
    pub(super) lost: watch::Sender<Option<String>>,
    /// How far the node's file of the cluster's history is with closing.
    pub(super) history_stage: watch::Sender<history::Stage>,
    /// The file with the last uses of topics.
    pub(super) usage_file: UsageFile,
    /// The serving threads. The shards of transactions and share groups are spread over them too.
    pub(super) threads: Arc<[ArbiterHandle]>,
    /// Places connections and fetchers on `threads`.
    pub(super) serving: Arc<ServingThreads>,
    /// The threads of the shards of groups.
    pub(super) group_threads: Arc<[ArbiterHandle]>,
    /// The threads whose load is shown to operators.
    pub(super) named_threads: Arc<[io_threads::NamedThread]>,
    /// The current listeners.
    pub(super) bound: Arc<Mutex<Vec<Bound>>>,
    /// The context of the handlers of requests.
    pub(super) context: Arc<Context>,
    pub(super) features: Features,
    /// The states of all actors, for `/status` and `SIGQUIT`.
    pub(super) status: StatusTree,
    /// Keeps the threads that the node has started.
    _arbiters: Mutex<Vec<Arbiter>>,
}

impl NodeParts {
    /// Locks the directories, loads all that the settings name, binds the ports, and starts the
    /// threads. No actor runs yet.
    pub(super) fn prepare(config: Config, environment: Environment) -> Result<Self, Error> {
        let Environment { files, clock, transport, threads, store } = environment;
        let config = Arc::new(config);
        let (logs, cluster_id, directory_ids) = opening::directories(&config, files.clone())?;

        let cache_dir = wiring::tiering::cache_dir(&config);
        let dependencies =
            Dependencies { files: files.clone(), cache_dir, clock: clock.clone(), store };
        let Loaded {
            keys,
            tables,
            archive,
            remote_metadata,
            outbound,
            listeners,
            balancers,
            policy,
            http,
        } = Loaded::load(&config, dependencies);

        // Each loaded value is a result of its own, so that `config check` can name all mistakes at
        // once. Here the first mistake, in this order, ends the start.
        let logs = Arc::new(logs.with_master_keys(keys?));
        let tables = tables?;
        // `archive` is the object store of tiered storage, if one is configured.
        let remote = match (archive?, remote_metadata?) {
            (Some((store, warnings)), Some(settings)) => {
                Some(Opened::new(&config, &files, store, &warnings, settings)?)
            }
            _ => None,
        };
        let routes = Routes::with_security(outbound?, &transport);
        let bound = Arc::new(Mutex::new(bind(&config, listeners, &balancers?, &transport)?));

        // Build the values that handlers and actors share.
        let controller = Handle::default();
        let stored = Stored { cluster_id: &cluster_id, logs: &logs, remote: remote.as_ref() };
        let context =
            wiring::context::build(&config, stored, &controller, &clock, &routes, policy?);
        let mut all_threads = io_threads::Threads::new(threads);
        let incarnation_id = Uuid::random();
        let claimant = wiring::ownership::Claimant { incarnation_id, files };
        let storage = Storage { logs: &logs, directory_ids, remote, tables, claimant };
        let features =
            Features::prepare(&context, controller, storage, http, &routes, &mut all_threads)?;

        // Start the threads for connections, for long requests and for groups.
        let threads = all_threads.serving(&config);
        all_threads.long(&config, &context.long);
        let group_threads = all_threads.groups(&config);

        // Remove the marks of the last clean stop. That comes last, when nothing can keep the node
        // from starting any more.
        logs.begin();
        let usage_file = UsageFile::open(&context, &logs);
        Ok(Self {
            status: StatusTree::new("node", clock.clone()),
            config,
            clock,
            routes,
            cluster_id,
            incarnation_id,
            logs,
            current: context.config.clone(),
            image: context.image.clone(),
            table: context.partitions.clone(),
            quorum: context.quorum.clone(),
            // The broker's state and its epoch, which it gets when it registers.
            standing: Arc::new(watch::Sender::new((State::NotRunning, -1))),
            admission: Arc::default(),
            lost: watch::Sender::new(None),
            history_stage: watch::Sender::default(),
            usage_file,
            serving: ServingThreads::new(&threads),
            threads,
            group_threads,
            named_threads: all_threads.named.into(),
            bound,
            context,
            features,
            _arbiters: Mutex::new(all_threads.started),
        })
    }

    /// The threads without which no client is served.
    pub(super) fn vital_threads(&self) -> Arc<[ArbiterHandle]> {
        self.threads.iter().chain(&*self.group_threads).cloned().collect()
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
            // Cannot fail: `self` owns the sender of the `standing` channel.
            let _ = self.standing.subscribe().wait_for(|(state, _)| *state == State::Running).await;
        }
    }

    /// Marks the log directories as closed cleanly. If this process has not registered, the controller knows the broker
    /// by an earlier epoch, and must learn that its replicas are still complete.
    pub(super) fn mark_clean(&self) {
        let (_, epoch) = *self.standing.borrow();
        let has_registered = epoch >= 0;
        let epoch = if has_registered {
            epoch
        } else {
            wiring::broker::previous_epoch(self).unwrap_or(epoch)
        };
        self.logs.clean_shutdown(epoch);
        self.usage_file.close(epoch);
    }
}
