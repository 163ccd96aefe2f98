//! The task that keeps a node's copy of the event history (`observers::history`) equal to the
//! active controller's, and saves it on the node's disk. It also records the node's own start and
//! end.

mod file;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::connections::pool;
use crate::parts::NodeParts;
use crate::wiring::child;
use file::{Ending, HistoryFile};
use vltava_client::{ClientError, Pool, events};
use vltava_config::master_key;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_observers::history::History;
use vltava_protocol::events::{Exchange, Kind};
use vltava_protocol::types::{NodeId, OFFSETS_TOPIC, host_port};
use vltava_runtime::supervision::{Child, Handle, Task};

/// The interval at which the node collects its own new events.
const TICK: Duration = Duration::from_millis(500);
/// The interval at which a controller asks the active controller for new events. Until a node has
/// asked, only one disk has them.
const CONTROLLER_ASK_INTERVAL: Duration = Duration::from_millis(900);
/// The same interval for a node that is only a broker.
const BROKER_ASK_INTERVAL: Duration = Duration::from_secs(4);
/// The time limit of one comparison with the active controller. The next comparison goes on from
/// where it stopped.
const COMPARISON_MAX: Duration = Duration::from_secs(3);
/// The longest wait of a stopping node for the controller, and then for its disk.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// The state of the history in this process. It outlives restarts of the actor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    #[default]
    Starting,
    Running,
    Closing,
    Closed,
}

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

/// Loads the history from the disk, and then keeps saving it and comparing it with the
/// controller's.
async fn run(parts: Arc<NodeParts>) {
    let file = HistoryFile::new(&parts);
    let ending = file.load().await;

    // A restart of this actor is not a start of the node.
    let is_first_run = parts.history_stage.send_if_modified(|stage| {
        let was_starting = *stage == Stage::Starting;
        *stage = Stage::Running.max(*stage);
        was_starting
    });
    if is_first_run {
        record_start(&parts, ending);
    }

    // The two run side by side: a disk that hangs must not hold up the comparisons, and a
    // controller that hangs must not hold up the file.
    let (ticks, ticked) = watch::channel(());
    tokio::join!(biased; save(&parts, &file, ticked), follow(&parts, &ticks));
}

/// Records the start of this process. `ending` is how the previous process left the history's file.
fn record_start(parts: &NodeParts, ending: Ending) {
    let id = parts.config.node_id();
    let (kind, more) = match ending {
        Ending::Clean => (Kind::Node, ""),
        Ending::Absent => (Kind::Node, ", and began a history"),
        Ending::Unclean => (Kind::Node, " after an unclean end, whose last events may be missing"),
        Ending::Damaged => (Kind::Gap, " with a damaged history, so earlier events may be missing"),
    };
    let text = format!("node {id} started Vltava {}{more}", env!("CARGO_PKG_VERSION"));
    parts.context.history.recorder.record(kind.event(text).with_node(id));
}

/// Saves the history after each tick of [`follow`], and a last time when the node closes it.
async fn save(parts: &NodeParts, file: &HistoryFile, mut ticked: watch::Receiver<()>) {
    let mut stage = parts.history_stage.subscribe();
    while *stage.borrow_and_update() == Stage::Running {
        file.save(false).await;
        tokio::select! {
            biased;
            _ = ticked.changed() => {}
            _ = stage.changed() => {}
        }
    }

    file.save(true).await;
    parts.history_stage.send_replace(Stage::Closed);
}

/// Records the end of this process, and brings its last events to the controller and to the disk.
/// `failure` is the reason if the node could not go on.
pub(crate) async fn close(parts: &NodeParts, failure: Option<&str>) {
    let history = &parts.context.history;
    let id = parts.config.node_id();
    let why = failure.map(|why| format!(", because it could not go on: {why}")).unwrap_or_default();
    history.recorder.record(Kind::Node.event(format!("node {id} stopped{why}")).with_node(id));
    history.collect(true);
    history.refresh(LAST_WAIT).await;

    parts.history_stage.send_replace(Stage::Closing);
    let mut stage = parts.history_stage.subscribe();
    let _ = timeout(LAST_WAIT, stage.wait_for(|stage| *stage == Stage::Closed)).await;
}

/// At each tick, collects the node's new events and wakes [`save`] through `ticks`.
///
/// It compares the history with the active controller's when a refresh was requested, when the
/// controller or the history has changed, and otherwise at a fixed interval.
async fn follow(parts: &NodeParts, ticks: &watch::Sender<()>) {
    let history = &*parts.context.history;
    let connections = pool(&parts.config, &parts.routes.controllers);
    let mut link =
        Link { parts, history, connections, equal_versions: None, without_history: None };
    let ask_interval =
        if parts.config.is_controller() { CONTROLLER_ASK_INTERVAL } else { BROKER_ASK_INTERVAL };
    let mut refresh_requests = history.asked.subscribe();
    let mut ask_at = Instant::now();
    let mut last_compared = None;
    loop {
        // Write the cluster's new changes to the audit log, if that is configured.
        audit_changes(parts);
        // If the groups' offsets are encrypted, events that name a group are marked as private.
        history.encrypts_groups.store(may_encrypt_groups(parts), Relaxed);

        // Store the new events. An incomplete event may still be merged with later ones, and waits
        // for a later tick.
        let includes_incomplete = false;
        history.collect(includes_incomplete);
        ticks.send_replace(());

        // Requests to refresh are counted, so a new count means a new request.
        let request_count = *refresh_requests.borrow_and_update();
        let leader = parts.quorum.leader_and_epoch().leader_id;
        let has_changed = last_compared != Some((request_count, leader, history.version()));
        if has_changed || Instant::now() >= ask_at {
            let is_up_to_date =
                matches!(timeout(COMPARISON_MAX, link.compare(leader)).await, Ok(Ok(true)));
            // Tell the callers that wait for a refresh whether the controller has answered.
            history.refreshed.send_replace((request_count, is_up_to_date));
            last_compared = Some((request_count, leader, history.version()));
            ask_at = Instant::now() + ask_interval;
        }

        // Wait for the next tick, or for an earlier request to refresh.
        let _ = timeout(TICK, refresh_requests.changed()).await;
    }
}

/// Whether the topic of the groups' offsets is encrypted, or does not exist yet and may come to be.
fn may_encrypt_groups(parts: &NodeParts) -> bool {
    let config = parts.current.load();
    let image = parts.image.load();
    let key = image.configs.value(ResourceType::TOPIC, OFFSETS_TOPIC, ENCRYPTION_KEY);
    let has_key = master_key(key.unwrap_or(config.log_encryption_key()).trim()).is_some();
    !config.encryption_keys_location().is_empty()
        && (has_key || image.topics.id(OFFSETS_TOPIC).is_none())
}

/// Writes the new changes of the cluster to the audit log, if that is configured.
///
/// Every broker gets all changes, so only the live broker with the lowest id writes them.
fn audit_changes(parts: &NodeParts) {
    let Some(audit) = parts.context.audit.as_ref().filter(|audit| audit.has_changes) else {
        return;
    };
    let first_broker = parts.image.load().cluster.alive_brokers().map(|broker| broker.id).min();
    let is_writer = first_broker.map(|id| id == parts.config.node_id());
    for event in parts.context.history.take_unaudited(is_writer) {
        audit.record_change(&event);
    }
}

/// This node's side of its comparisons with the active controller.
struct Link<'a> {
    parts: &'a NodeParts,
    history: &'a History,
    connections: Arc<Pool>,
    /// The versions of this history and of the controller's when neither lacked anything.
    equal_versions: Option<[(u64, u64); 2]>,
    /// The active controller, if it keeps no history.
    without_history: Option<NodeId>,
}

impl Link<'_> {
    /// Exchanges events with the active controller `leader` until neither side lacks any.
    ///
    /// Returns `false` if there is no active controller, or if it keeps no history. The time
    /// without a history is marked by events, which `set_without_history` records.
    async fn compare(&mut self, leader: Option<NodeId>) -> Result<bool, ClientError> {
        // This node is the active controller itself.
        if leader == Some(self.parts.config.node_id()) {
            self.set_without_history(None);
            return Ok(true);
        }
        let Some((host, port)) = self.parts.quorum.leader_address() else { return Ok(false) };
        let connection = self.connections.connection(&host_port(&host, port)).await?;

        // The first message has only the version of this history, which is enough if nothing has
        // changed. Later ones also have its `stock`, a summary of the events that it holds, and the
        // events that the other side lacks.
        let mut ours = self.history.greeting();
        let mut their_previous = Exchange::default();
        loop {
            let answer = events::exchange(&connection, &ours).await?;
            // `accept` stores the controller's events, and fails if they are of another cluster.
            let theirs = match answer {
                Some(theirs) if self.history.accept(&theirs) => theirs,
                _ => {
                    self.set_without_history(leader);
                    return Ok(false);
                }
            };
            self.set_without_history(None);
            // Neither history has changed since they were last found equal.
            if self.equal_versions == Some([ours.version, theirs.version]) {
                return Ok(true);
            }

            let our_next = self.history.offer(&theirs);
            // The histories are equal once this node has sent its `stock`, and neither side has
            // further events for the other.
            if ours.stock.is_some()
                && has_nothing_new(&our_next, &ours)
                && has_nothing_new(&theirs, &their_previous)
            {
                // Events that the controller has already dropped may be missing here. Note that.
                self.history.note_dropped(&theirs);
                self.equal_versions = Some([our_next.version, theirs.version]);
                return Ok(true);
            }
            ours = our_next;
            their_previous = theirs;
        }
    }

    /// Remembers the active controller if it keeps no history, and records where such a gap begins
    /// and ends.
    fn set_without_history(&mut self, controller: Option<NodeId>) {
        let previous = std::mem::replace(&mut self.without_history, controller);
        let text = match (previous, controller) {
            (None, Some(id)) => format!(
                "the active controller {id} keeps no history, so its decisions are missing from here on"
            ),
            (Some(_), None) => {
                "up to here the active controller kept no history, so its decisions are missing"
                    .to_owned()
            }
            _ => return,
        };
        self.history.recorder.record(Kind::Gap.event(text));
    }
}

/// Whether `message` carries no events, or the same as the sender's `previous` message. Events that
/// are sent again are ones that their receiver cannot read, or has no room for.
fn has_nothing_new(message: &Exchange, previous: &Exchange) -> bool {
    message.events.is_empty() || message.events == previous.events
}
