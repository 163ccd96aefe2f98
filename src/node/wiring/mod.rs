//! The wiring of a node, in one file for each feature. A file has the feature's `Parts`, which
//! outlive its actors, and a function for each child that [`crate::tree`] lists.
//!
//! No actor is started here. A child's specification is made once, and each start of its actor gets
//! a clone.

pub(crate) mod audit;
pub(crate) mod broker;
pub(crate) mod captures;
pub(crate) mod console;
pub(crate) mod context;
pub(crate) mod controller;
pub(crate) mod groups;
pub(crate) mod healer;
mod http;
pub(crate) mod listeners;
pub(crate) mod master_keys;
pub(crate) mod metrics;
pub(crate) mod mirrors;
mod notes;
pub(crate) mod ownership;
pub(crate) mod publisher;
pub(crate) mod quorum;
pub(crate) mod registry;
pub(crate) mod replicas;
mod shards;
pub(crate) mod share;
pub(crate) mod strimzi;
pub(crate) mod tables;
pub(crate) mod tiering;
pub(crate) mod transactions;

use std::net::TcpListener;
use std::sync::Arc;

use actix::{Actor, Handler};

use crate::binding::bind_metrics;
use crate::connections::Routes;
use crate::io_threads::Threads;
use crate::settings::Http;
use vltava_controller::actor::Controller;
use vltava_groups::machine::GroupMachine;
use vltava_log::manager::LogManager;
use vltava_protocol::error::Error;
use vltava_protocol::types::Uuid;
use vltava_replicas::coordinator_runtime::manager_actor::ShardManager;
use vltava_requests::api::context::Context;
use vltava_runtime::supervision::{Child, DeathWatch, Handle, Stop};
use vltava_share::coordinator::machine::ShareMachine;
use vltava_transactions::machine::TransactionMachine;

/// The mailbox capacity of an actor that receives every metadata image.
const MAILBOX: usize = 4096;

/// The node's state that belongs to one feature each. State that request handlers use is in the [`Context`].
pub(crate) struct Features {
    pub(crate) controller: controller::Parts,
    pub(crate) broker: broker::Parts,
    pub(crate) groups: Handle<ShardManager<GroupMachine>>,
    transactions: Handle<ShardManager<TransactionMachine>>,
    share: Handle<ShardManager<ShareMachine>>,
    pub(crate) listeners: listeners::Parts,
    pub(crate) conditions: crate::conditions::Parts,
    /// The socket of `metrics.prometheus.listener`.
    pub(crate) metrics: Option<Arc<TcpListener>>,
    /// The listener of `strimzi.agent.listener`.
    pub(crate) agent: Option<vltava_network::http::Listener>,
    pub(crate) console: Option<console::Console>,
    pub(crate) registry: Option<registry::Gateway>,
    pub(crate) replicas: replicas::Parts,
    pub(crate) quorum: quorum::Parts,
    pub(crate) tiering: Option<tiering::Parts>,
    tables: Option<tables::Parts>,
}

/// The places where a node keeps records, opened but not yet in use.
pub(crate) struct Storage<'a> {
    pub(crate) logs: &'a LogManager,
    /// The ids of the log directories that are online.
    pub(crate) directory_ids: Vec<Uuid>,
    /// The store of tiered storage, if that is enabled.
    pub(crate) remote: Option<tiering::Opened>,
    /// The store and the catalog of Iceberg tables, if they are enabled.
    pub(crate) tables: Option<tables::Destination>,
    /// This process, as it claims the objects in those stores.
    pub(crate) claimant: ownership::Claimant,
}

impl Features {
    /// Builds the parts of all features. It binds the ports for HTTP, and starts threads only when
    /// nothing can fail any more.
    pub(crate) fn prepare(
        context: &Context,
        controller: Handle<Controller>,
        storage: Storage<'_>,
        http: Http,
        routes: &Routes,
        threads: &mut Threads,
    ) -> Result<Self, Error> {
        let Storage { logs, directory_ids, remote, tables, claimant } = storage;
        let Http { agent, console, registry } = http;
        let config = &context.config.load_full();

        // The fields are evaluated in this order, and all that can fail come before the first
        // thread.
        Ok(Self {
            controller: controller::Parts::read(controller, config, logs)?,
            broker: broker::Parts { directory_ids, ..Default::default() },
            groups: Handle::default(),
            transactions: Handle::default(),
            share: Handle::default(),
            listeners: listeners::Parts::new(config),
            conditions: Default::default(),
            metrics: bind_metrics(config)?,
            agent: strimzi::bind_agent(config, agent?)?,
            console: console::Console::prepare(config, console?)?,
            registry: registry::Gateway::prepare(config, registry?)?,
            replicas: replicas::Parts::new(threads.writers(config, logs)),
            quorum: quorum::Parts { host: threads.quorum(config, logs), traffic: Arc::default() },
            tiering: remote.and_then(|opened| {
                opened.into_parts(context, routes, &claimant, threads.start("tiering"))
            }),
            tables: tables.map(|destination| {
                // The request handlers must reach the Iceberg tables at the same place as their
                // writers.
                context.tables.lake.get_or_init(|| destination.lake.clone());
                let ownership = claimant.ownership(context, "iceberg-owner", |config| {
                    config.iceberg_commit_interval_ms().into()
                });
                tables::Parts { destination, ownership, thread: threads.start_yielding("tables") }
            }),
        })
    }
}

/// Makes a child that runs on its supervisor's thread. At each start, `new` makes its actor from a
/// clone of `spec`. `mailbox` is the capacity of its mailbox.
pub(crate) fn child<S, A>(
    name: &str,
    mailbox: usize,
    handle: &Handle<A>,
    spec: S,
    new: fn(S, DeathWatch) -> A,
) -> Child
where
    S: Clone + Send + Sync + 'static,
    A: Actor<Context = actix::Context<A>> + Handler<Stop>,
{
    Child::new(name, mailbox, handle, move |watch| new(spec.clone(), watch))
}

/// A random seed that is unique to this node and this process run.
fn seed() -> u64 {
    let random = u128::from_be_bytes(*Uuid::random().as_bytes());
    (random >> 64) as u64 ^ random as u64
}
