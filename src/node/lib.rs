//! The node: it turns a configuration into a running supervision tree, and stops that gracefully.
//!
//! Only the command line and the simulator import this folder. All children with their order are in [`tree`].
//!
//! # From start to end
//!
//! 1. [`run`] prepares the [`NodeParts`](parts): it opens and locks the log directories, reads the node's identity from
//!    them, and binds every port. Any problem ends the start with a message, before an actor runs. A node that formats
//!    its own disk has found its cluster before that: see [`joining`].
//! 2. [`tree::build`] makes the supervision tree, which starts in order: the quorum reads its log, the publisher makes
//!    metadata images of it, partitions come up, the broker registers.
//! 3. When the broker has caught up, its listeners open their ports, and it asks to be unfenced. Until then connections
//!    are refused; after that they wait until it is unfenced. So no client meets a node that is half started. Then
//!    `ready` is called, and [`notify`] tells the service manager.
//! 4. At a signal the node may first wait until stopping is safe (`stopping`). The broker hands its leaderships
//!    over, for at most `CONTROLLED_SHUTDOWN_MAX`. Then it sends clients to other brokers for a moment
//!    ([`redirection`]), while an active controller hands over its work, for at most `SUCCESSION_MAX`. Then the tree
//!    stops in the reverse order of its start: listeners answer the requests under way, shards and partitions flush,
//!    the quorum resigns.
//! 5. A log directory whose logs were all closed is marked as clean, and the next start trusts its logs. Otherwise the
//!    next start recovers them; nothing else depends on the mark.
//!
//! `parts` has the values that several features share. `wiring` makes the actors, in one file for each feature.
//! [`tree`] lists all actors with their supervisors. Nothing here decides anything about Kafka's state.
//!
//! # Other files
//!
//! * `wiring/` makes the actors, a file for each feature, such as `wiring/mirrors.rs`.
//! * `settings.rs` loads all that the settings name, for the start and for `config check` (`rehearsal.rs`).
//! * `opening.rs` checks that log directories belong to the node.
//! * `directories.rs` decides whether a failed disk ends it.
//! * `signals.rs`; `notify/watchdog.rs`: systemd's watchdog.
//! * `health.rs`: `/healthz`, `/readyz`.
//! * `listeners_actor.rs` reloads certificates.
//! * `gauges/`: metrics read at a scrape; `gauges/groups.rs`: lag.
//! * `format/` formats directories, `recover/` replaces a lost quorum.
//! * `wiring/strimzi.rs`: Strimzi's agent; `free_space.rs`: its stop for producers.

mod binding;
mod conditions;
mod connection_bounds;
mod connections;
pub mod controls;
mod directories;
pub mod embedded;
pub mod format;
mod free_space;
mod gauges;
mod health;
mod history;
mod io_threads;
pub mod joining;
mod known_names;
mod listeners_actor;
mod notify;
mod opening;
mod parts;
pub mod recover;
mod redirection;
mod refusals;
mod rehearsal;
mod settings;
mod signals;
mod stopping;
mod survey;
#[cfg(test)]
mod tests;
mod topic_usage;
pub mod tree;
mod wiring;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr};
use tokio::sync::oneshot;

use controls::Controls;
use joining::FirstStart;
use notify::Notifier;
pub use parts::Environment;
use parts::NodeParts;
use redirection::redirect_clients;
pub use rehearsal::{Rehearsal, rehearse};
use signals::{StopSignals, quit_signal, report_on_quit, survive_large_files};
use vltava_broker::lifecycle::State;
use vltava_broker::lifecycle_actor::BeginShutdown;
use vltava_client::membership::Stage;
use vltava_config::Config;
use vltava_controller::handle::retire;
use vltava_protocol::error::Error;
use vltava_protocol::text::in_brackets;
use vltava_runtime::supervision::{End, Stop, Supervisor};
use vltava_runtime::task;
pub use wiring::registry::check_logins;

/// How long a controlled shutdown may take.
const CONTROLLED_SHUTDOWN_MAX: Duration = Duration::from_secs(30);
/// How long the other controllers may take to elect a new leader.
const SUCCESSION_MAX: Duration = Duration::from_secs(1);
/// The interval between checks whether a new leader is elected.
const SUCCESSION_CHECK: Duration = Duration::from_millis(5);
/// How long the supervision tree may take to stop when a disk is broken.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that serves.
#[derive(Debug)]
pub struct Running {
    addresses: Vec<(String, std::net::SocketAddr)>,
    metrics_address: Option<std::net::SocketAddr>,
    console_url: Option<String>,
    registry_url: Option<String>,
    controls: Controls,
}

impl Running {
    fn from_parts(parts: &Arc<NodeParts>) -> Self {
        let features = &parts.features;
        Self {
            controls: Controls(parts.clone()),
            addresses: parts.addresses(),
            metrics_address: features.metrics.as_ref().and_then(|socket| socket.local_addr().ok()),
            console_url: features.console.as_ref().and_then(|console| console.endpoint.url()),
            registry_url: features.registry.as_ref().and_then(|gateway| gateway.endpoint.url()),
        }
    }

    /// The controls for tests.
    pub fn controls(&self) -> Controls {
        self.controls.clone()
    }

    /// The address of the node's first broker listener: `host:port`.
    pub fn broker_address(&self) -> String {
        self.addresses.first().map(|(_, address)| address.to_string()).unwrap_or_default()
    }

    /// The address of the console for a browser on this machine, if there is one.
    pub fn console_url(&self) -> Option<&str> {
        self.console_url.as_deref()
    }

    /// The address of the schema registry for a client on this machine, if there is one.
    pub fn registry_url(&self) -> Option<&str> {
        self.registry_url.as_deref()
    }

    /// The address of the endpoint for monitoring, if there is one.
    pub fn metrics_address(&self) -> Option<std::net::SocketAddr> {
        self.metrics_address
    }
}

/// Runs a node until it is told to stop (`SIGTERM`, `SIGINT`, `SIGHUP`) or cannot go on. Calls `ready` when it serves.
///
/// # Errors
/// The problem that an operator must correct, or the part of the tree that has given up.
pub fn run(
    config: Config,
    first: FirstStart,
    ready: Box<dyn FnOnce(&Running)>,
) -> Result<(), Error> {
    let notifier = Rc::new(Notifier::from_environment());
    let outcome =
        actix_rt::System::new().block_on(start_and_serve(config, first, ready, notifier.clone()));
    if let Err(error) = &outcome {
        notifier.failed(&error.to_string());
    }
    outcome
}

/// Starts a node, lets it serve, and stops it: the steps at the top of this file.
async fn start_and_serve(
    config: Config,
    first: FirstStart,
    ready: Box<dyn FnOnce(&Running)>,
    notifier: Rc<Notifier>,
) -> Result<(), Error> {
    // Settings of the whole process. A write beyond `ulimit -f` must fail instead of ending the
    // process, and SIGQUIT must log the actors' state instead of ending it.
    survive_large_files();
    let quit = quit_signal();
    // Load from disk which credentials other services have refused in the node's earlier runs.
    vltava_network::dependency::remember_refusals(config.originals());
    // Resolve this machine's name now, while nothing else has to wait for the resolver.
    wiring::listeners::look_up_host_name(&config);
    let environment = Environment::default();
    let mut signals = StopSignals::default();

    // A recovery of the quorum that was ordered for this start, and the formatting of an empty
    // disk, come first.
    recover::order::carry_out(&config, &environment).await?;
    if config.controller_quorum_auto_format_enable() {
        tokio::select! {
            biased;
            formatted = joining::format_for_cluster(&config, &environment, first) => formatted?,
            () = signals.next() => return Ok(()),
            // Never ends: it only sends keep-alives to the service manager meanwhile.
            () = notifier.unformatted() => {}
        }
    }

    let parts = Arc::new(NodeParts::prepare(config, environment)?);
    let version = env!("CARGO_PKG_VERSION");
    let node_id = parts.config.node_id();
    let log_dirs = in_brackets(parts.config.log_dirs().iter().map(|dir| dir.display()));
    tracing::info!(version, cluster_id = parts.cluster_id, node_id, %log_dirs, "starting");
    // Warn of replication factors that a single node cannot satisfy.
    warn_of_factors(&parts.config);

    // Start the supervision tree. `end` tells when its root has ended, and why.
    let (end_sender, mut end) = oneshot::channel();
    let root = tree::build(&parts).on_end(move |reason| drop(end_sender.send(reason))).start();
    // Three tasks run outside of the tree. They pass questions about refused credentials to the
    // active controller, answer SIGQUIT, and send keep-alives to the service manager.
    task::spawn(refusals::attend(parts.clone()));
    task::spawn(report_on_quit(quit, parts.status.clone()));
    task::spawn(notify::attend(notifier.clone(), parts.clone(), root.clone()));

    // Wait until the node serves, unless it has to end before that.
    let running = Running::from_parts(&parts);
    tokio::select! {
        () = parts.serving() => {
            if let Some(url) = &running.registry_url {
                tracing::info!(url, "schema registry");
            }
            let addresses = running.addresses.iter().map(|(name, address)| format!("{name}://{address}"));
            tracing::info!(addresses = %in_brackets(addresses), "serving");
            notifier.serving(&running.addresses);
            ready(&running);
            // The listeners accept on this thread, so it must not block any more. Its startup work
            // on the directories is done, so mark it as a thread that must not wait for a disk.
            vltava_runtime::blocking::set_serving(true);
        }
        // The supervision tree has ended by itself.
        reason = &mut end => return finish(&parts, reason.ok()),
        () = signals.next() => {
            notifier.stopping();
            return shut_down(&parts, &root, end).await;
        }
        // Log directories have failed, or the broker's registration has.
        why = directories::lost(&parts) => return give_up(&parts, &root, end, why).await,
    }

    // Serve until a signal comes, or the node cannot go on. After a signal the node may wait until
    // stopping is safe for the cluster.
    let stop = async {
        signals.next().await;
        notifier.stopping();
        tokio::select! {
            () = stopping::await_safety(&parts) => {}
            () = signals.next() => tracing::warn!("a second signal: stopping at once"),
        }
    };
    tokio::select! {
        reason = &mut end => finish(&parts, reason.ok()),
        why = directories::lost(&parts) => give_up(&parts, &root, end, why).await,
        () = stop => shut_down(&parts, &root, end).await,
    }
}

/// Warns of replication factors that one node cannot satisfy: clients of groups and transactions would only wait.
fn warn_of_factors(config: &Config) {
    let controllers = config
        .controller_quorum_voters()
        .len()
        .max(config.controller_quorum_bootstrap_servers().len());
    let is_alone = config.is_controller() && config.is_broker() && controllers <= 1;
    if !is_alone {
        return;
    }
    for (key, factor) in config.coordinator_factors().into_iter().filter(|(_, factor)| *factor > 1)
    {
        tracing::warn!(
            "{key} is {factor}: clients find no coordinator until the cluster has that many brokers"
        );
    }
}

/// Hands leaderships over, stops the supervision tree and marks the logs as closed cleanly.
async fn shut_down(
    parts: &NodeParts,
    root: &Addr<Supervisor>,
    end: oneshot::Receiver<End>,
) -> Result<(), Error> {
    tracing::info!("shutting down");
    // Other nodes that ask are told that this one is leaving.
    *parts.context.stage.lock() = Stage::Leaving;

    // The controlled shutdown: the controller moves the broker's leaderships, and then releases it.
    let is_controlled = parts.config.is_broker() && parts.config.controlled_shutdown_enable();
    let mut is_released = false;
    if is_controlled && parts.features.broker.lifecycle.try_send(BeginShutdown).is_ok() {
        let mut standing = parts.standing.subscribe();
        let released = standing.wait_for(|(state, _)| *state == State::ShuttingDown);
        is_released = tokio::select! {
            biased;
            released = tokio::time::timeout(CONTROLLED_SHUTDOWN_MAX, released) => released.is_ok(),
            // Without an active controller nobody can release the broker.
            () = stopping::leaderless(parts) => false,
        };
        if !is_released {
            tracing::warn!("leaderships could not be handed over in time");
        }
    }

    // A released broker sends its clients to other brokers. At the same time, an active controller
    // hands over its work.
    let redirecting = async {
        if is_released {
            redirect_clients(parts).await;
        }
    };
    let handing_over = async {
        if parts.config.is_controller()
            && tokio::time::timeout(SUCCESSION_MAX, hand_over_control(parts)).await.is_err()
        {
            tracing::warn!("no other controller has taken over");
        }
    };
    tokio::join!(redirecting, handing_over);
    topic_usage::hand_over(parts).await;

    // Record the end of this process in the event history, and save that.
    history::close(parts, None).await;
    root.do_send(Stop);
    finish(parts, end.await.ok())
}

/// Has another voter lead the metadata quorum while this node still answers, so that changes of metadata hardly pause.
async fn hand_over_control(parts: &NodeParts) {
    let node_id = parts.config.node_id();
    let leader = || parts.quorum.leader_and_epoch().leader_id;
    if leader() != Some(node_id) || parts.quorum.voters().len() < 2 {
        return;
    }
    retire(&parts.features.controller.actor).await;
    parts.quorum.resign();
    while leader().is_none_or(|leader| leader == node_id) {
        tokio::time::sleep(SUCCESSION_CHECK).await;
    }
}

/// Stops a node that cannot go on. Its logs are not marked as closed cleanly.
async fn give_up(
    parts: &NodeParts,
    root: &Addr<Supervisor>,
    end: oneshot::Receiver<End>,
    why: String,
) -> Result<(), Error> {
    tracing::error!(why, "the node cannot continue, and exits");
    history::close(parts, Some(&why)).await;
    root.do_send(Stop);
    // Waits with a timeout, because an actor may hang on the broken disk.
    let _ = tokio::time::timeout(LAST_TIMEOUT, end).await;
    Err(Error::Config(why))
}

/// Turns the end of the supervision tree into the node's result. After an orderly stop, marks the
/// logs as clean.
fn finish(parts: &NodeParts, end: Option<End>) -> Result<(), Error> {
    vltava_runtime::blocking::set_serving(false);
    match end {
        Some(End::Stopped) => {
            parts.mark_clean();
            tracing::info!("stopped");
            Ok(())
        }
        Some(End::GaveUp(child)) => {
            Err(Error::Config(format!("{child} keeps failing; the node gives up")))
        }
        None => Err(Error::Config("the supervision tree has ended unexpectedly".to_owned())),
    }
}
