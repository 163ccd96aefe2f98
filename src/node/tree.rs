//! The supervision tree: every actor of a node, its supervisor, and the consequences of its
//! failure.
//!
//! Children start in the order written here and stop in the reverse order, partitions in parallel. A child that keeps
//! failing ends its parent, and the root ends the process, which systemd starts again; but a partition or a shard goes
//! offline alone.
//!
//! The start order follows the dependencies: the metadata log, since everything follows from it; the controller, which
//! writes it; the broker's actors; the metadata publisher, once all receivers of images run; the listeners last. With
//! the reverse stop order, no actor gets a request after it has stopped.
//!
//! A supervisor's intensity is the number of restarts that it accepts per minute. Where one child's
//! failures say nothing about its siblings (partitions, shards), the child has its own count and
//! goes offline by itself: a corrupt partition must not take the node down.
//!
//! [`children`] is the only list: the running tree ([`build`]) and the picture of it ([`describe`]) are made from it.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use crate::conditions;
use crate::parts::NodeParts;
use crate::recover::rivals;
use crate::wiring::{
    audit, broker, captures, console, controller, groups, healer, listeners, master_keys, metrics,
    mirrors, publisher, quorum, registry, replicas, share, strimzi, tables, tiering, transactions,
};
use vltava_config::Config;
use vltava_runtime::supervision::{Child, Handle, Intensity, Supervisor};

/// The facts about a node that decide which actors its supervision tree has.
struct Shape<'a> {
    config: &'a Config,
    /// The names of the listeners, which may change while the node runs.
    listeners: Vec<String>,
}

/// One child of a supervisor, as a description from which the child can be built or printed.
struct Entry {
    name: String,
    /// The restart policy, as text for the printed tree.
    restarts: &'static str,
    /// The actor's source folder and its job, for the printed tree.
    task: &'static str,
    kind: Kind,
}

enum Kind {
    /// An actor, built from the node's parts and the entry's name.
    Actor(fn(&Arc<NodeParts>, &str) -> Child),
    /// A supervisor with children of its own.
    Supervisor(Intensity, fn(&Shape<'_>) -> Vec<Entry>),
    /// A set of children, which a sibling actor adds and removes while the node runs.
    Added,
}

/// Describes an actor, which `make` builds when its supervisor is built.
fn actor(name: &str, task: &'static str, make: fn(&Arc<NodeParts>, &str) -> Child) -> Entry {
    Entry { name: name.to_owned(), restarts: "always", task, kind: Kind::Actor(make) }
}

/// Describes a supervisor below the root.
fn supervisor(
    name: &str,
    task: &'static str,
    restarts_per_minute: usize,
    children: fn(&Shape<'_>) -> Vec<Entry>,
) -> Entry {
    let kind = Kind::Supervisor(Intensity::per_minute(restarts_per_minute), children);
    Entry { name: name.to_owned(), restarts: "always", task, kind }
}

/// Describes children that are added while the node runs. They appear only in the printed tree.
fn added(name: &str, restarts: &'static str, task: &'static str) -> Entry {
    Entry { name: name.to_owned(), restarts, task, kind: Kind::Added }
}

const ROOT: &str = "node";
const ROOT_INTENSITY: Intensity = Intensity::per_minute(3);

/// The children of the root supervisor, in start order. Each entry has a name, a description for
/// the printed tree, and the function that makes it. The number in a `supervisor` entry is how many
/// restarts it accepts per minute.
fn children(shape: &Shape<'_>) -> Vec<Entry> {
    let config = shape.config;
    let mut entries = vec![actor("quorum", "raft: the metadata log", quorum::actor)];
    entries.push(actor("history", "node: keeps the events of the cluster", crate::history::actor));
    if config.strimzi_agent_listener().is_some() {
        entries.push(actor("agent", "node: the broker's state for Strimzi", strimzi::agent));
    }

    if config.is_controller() {
        entries.extend([
            actor(
                "controller",
                "controller: decides on topics, brokers, leaders",
                controller::actor,
            ),
            actor("registrar", "broker: registers this controller", controller::registrar),
            actor("healer", "healer: moves replicas where needed", healer::actor),
        ]);
    }

    if config.is_broker() && !config.encryption_keys_location().is_empty() {
        entries.push(actor(
            "master-keys",
            "node: has Vault unwrap master keys",
            master_keys::actor,
        ));
    }
    if config.is_broker() {
        entries.push(supervisor("broker", "", 3, broker));
    }

    if config.is_controller() && config.controller_quorum_bootstrap_servers().len() > 1 {
        entries.push(actor(
            "rivals",
            "node: looks for a second quorum of this cluster",
            rivals::actor,
        ));
    }
    entries.push(actor(
        "survey",
        "node: compares clocks and safety settings",
        crate::survey::actor,
    ));
    entries.push(actor("conditions", "node: finds what fails, or soon will", conditions::actor));
    if strimzi::checks_free_space(config) {
        entries.push(actor(
            "free-space",
            "node: stops producers while a volume fills",
            strimzi::free_space,
        ));
    }

    if tiering::is_on(config) {
        entries.push(supervisor("tiering", "", 10, |_| {
            vec![
                actor("metadata", "tiering: reads __remote_log_metadata", tiering::metadata),
                actor("copier", "tiering: uploads and deletes remote segments", tiering::uploader),
            ]
        }));
    }
    if config.is_broker() && !config.audit_log_topic().is_empty() {
        entries.push(actor("audit", "audit: writes access decisions to a topic", audit::writer));
    }
    if config.is_broker() {
        entries.push(actor("schemas", "registry: reads and writes the schemas", registry::actor));
    }
    if tables::is_on(config) {
        entries.push(actor("tables", "tables: writes topics as Iceberg tables", tables::actor));
    }
    if captures::is_on(config) {
        entries.push(actor("captures", "captures: writes databases' changes", captures::actor));
    }

    entries.extend(http_listeners(config));
    entries.extend([
        actor("balancer", "runtime: moves connections between threads", listeners::balancer),
        actor("publisher", "broker: committed metadata to images", publisher::actor),
        supervisor("listeners", "started last, stopped first", 30, listeners),
    ]);
    entries
}

/// The children of the root supervisor that serve HTTP, in start order.
fn http_listeners(config: &Config) -> Vec<Entry> {
    let mut entries = Vec::new();
    if config.is_broker() && config.schema_registry_listener().is_some() {
        entries.push(actor(
            "gateway",
            "gateway: the schema registry over HTTP",
            registry::listener,
        ));
    }
    if config.metrics_listener().is_some() {
        entries.push(actor("metrics", "net: metrics, status and health", metrics::endpoint));
    }
    if config.console_listener().is_some() {
        entries.push(actor("console", "console: the cluster in a browser", console::listener));
    }
    entries
}

/// The children of the `broker` supervisor, in start order. The number of a supervisor is the
/// restarts that it accepts per minute. An `added` entry stands for the children that the manager
/// beside it starts and stops while the node runs.
fn broker(_: &Shape<'_>) -> Vec<Entry> {
    vec![
        supervisor("partitions", "", 10, |_| {
            vec![
                actor("manager", "partition: metadata to replicas", replicas::manager),
                added(
                    "<topic>-<n>",
                    "3 a minute, then offline alone",
                    "partition: one writer each",
                ),
            ]
        }),
        actor("disks", "partition: finds disks that do not answer", replicas::disks),
        actor("upkeep", "partition: retention, syncs, checkpoints", replicas::upkeep),
        actor("cleaner", "partition: compaction", replicas::cleaner),
        actor("mover", "partition: replicas to other log directories", replicas::mover),
        actor("load", "healer: measures disks and traffic", healer::load),
        actor("assignments", "broker: reports replicas' log directories", broker::assignments),
        supervisor("replication", "", 10, |_| {
            vec![
                actor("manager", "replication: metadata to fetchers", replicas::fetchers),
                added("<leader>-<n>", SHARD_RESTARTS, "replication: copies one leader's records"),
            ]
        }),
        actor("comparison", "comparison: finds replicas that differ", replicas::comparison),
        actor("topic-usage", "node: keeps when topics were last used", crate::topic_usage::actor),
        actor("mirrors", "mirrors: copies topics from other clusters", mirrors::actor),
        actor("in-sync", "broker: tells which replicas are in sync", broker::in_sync),
        // The three coordinators. A shard serves one partition of their internal topics.
        supervisor("groups", "", 10, |_| {
            vec![
                actor("manager", "coordinator: which shards are here", groups::manager),
                added("__consumer_offsets-<n>", SHARD_RESTARTS, "group: one shard each"),
            ]
        }),
        supervisor("transactions", "", 10, |_| {
            vec![
                actor("manager", "coordinator: which shards are here", transactions::manager),
                added("__transaction_state-<n>", SHARD_RESTARTS, "transaction: one shard each"),
                actor(
                    "markers",
                    "transaction: writes commit and abort markers",
                    transactions::markers,
                ),
            ]
        }),
        supervisor("share-state", "", 10, |_| {
            vec![
                actor("manager", "coordinator: which shards are here", share::manager),
                added(
                    "__share_group_state-<n>",
                    SHARD_RESTARTS,
                    "share_coordinator: one shard each",
                ),
            ]
        }),
        actor("lifecycle", "broker: registration and heartbeats", broker::lifecycle),
    ]
}

const SHARD_RESTARTS: &str = "10 a minute, then after a minute";

/// The children of the `listeners` supervisor: an actor for each listener, and their manager.
fn listeners(shape: &Shape<'_>) -> Vec<Entry> {
    let mut entries: Vec<_> = shape
        .listeners
        .iter()
        .map(|name| actor(name, "net: accepts, owns its connections", listeners::listener))
        .collect();
    let task = "node: changes of listeners and certificates";
    entries.push(actor("manager", task, listeners::manager));
    entries
}

/// Builds the node's supervision tree, without starting it.
pub(super) fn build(parts: &Arc<NodeParts>) -> Supervisor {
    crate::directories::watch(parts);
    let root = Supervisor::new(ROOT, ROOT_INTENSITY, parts.clock.clone());
    with_children(root.with_status_tree(parts.status.clone()), children, parts)
}

/// Builds the children that `children` describes, and adds them to `supervisor`.
fn with_children(
    mut supervisor: Supervisor,
    children: fn(&Shape<'_>) -> Vec<Entry>,
    parts: &Arc<NodeParts>,
) -> Supervisor {
    let listeners = parts.bound.lock().iter().map(|bound| bound.listener.name.clone()).collect();
    for entry in children(&Shape { config: &parts.config, listeners }) {
        let child = match entry.kind {
            Kind::Actor(make) => make(parts, &entry.name),
            Kind::Supervisor(intensity, children) => branch(parts, entry.name, intensity, children),
            Kind::Added => continue,
        };
        supervisor = supervisor.child(child);
    }
    supervisor
}

/// Makes a supervisor that is the child of another. Each restart builds its children anew.
fn branch(
    parts: &Arc<NodeParts>,
    name: String,
    intensity: Intensity,
    children: fn(&Shape<'_>) -> Vec<Entry>,
) -> Child {
    let parts = parts.clone();
    let own_name = name.clone();
    Child::new(name, MAILBOX, &Handle::default(), move |watch| {
        let supervisor = Supervisor::new(own_name.as_str(), intensity, parts.clock.clone());
        with_children(supervisor.under(watch), children, &parts)
    })
    .stop_within(BRANCH_STOP_MAX)
}

/// How long a child supervisor may take to stop. Its children have their own timeouts; partitions have long ones.
const BRANCH_STOP_MAX: Duration = Duration::from_secs(60 * 60);

/// The mailbox capacity: enough for the children that may be added at once, and for their failure reports.
const MAILBOX: usize = 65_536;

/// The supervision tree that a node of this configuration runs, drawn as text.
pub fn describe(config: &Config) -> String {
    let listeners = config.listeners().iter().map(|listener| listener.name.clone()).collect();
    let shape = Shape { config, listeners };
    let mut picture = String::new();
    row(&mut picture, ROOT, "", "ends the process when a child gives up");
    draw(&mut picture, &children(&shape), &shape, "");
    picture
}

/// Appends a row for each of `entries` and their descendants. Each row starts with `indent`.
fn draw(picture: &mut String, entries: &[Entry], shape: &Shape<'_>, indent: &str) {
    for (index, entry) in entries.iter().enumerate() {
        let is_last = index + 1 == entries.len();
        let (branch, below) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
        row(picture, &format!("{indent}{branch}{}", entry.name), entry.restarts, entry.task);
        if let Kind::Supervisor(_, children) = entry.kind {
            draw(picture, &children(shape), shape, &format!("{indent}{below}"));
        }
    }
}

fn row(picture: &mut String, name: &str, restarts: &str, task: &str) {
    let row = format!("{name:<34}{restarts:<34}{task}");
    // Writing to a string cannot fail.
    let _ = writeln!(picture, "{}", row.trim_end());
}
