//! The task that keeps a node's copy of the history (`observers::history`) equal to the active controller's, and on its
//! disk. It also records the node's own start and end.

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

/// The interval between two looks for new events of this node.
const TICK: Duration = Duration::from_millis(500);
/// The intervals at which controllers and brokers ask for new events. Until one has, only one disk has them.
const ASK_EVERY: [Duration; 2] = [Duration::from_millis(900), Duration::from_secs(4)];
/// The longest comparison with the active controller. The next one goes on from there.
const COMPARISON_MAX: Duration = Duration::from_secs(3);
/// The longest wait of a stopping node for the controller, and then for its disk.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// How far a process has come with its history.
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

async fn run(parts: Arc<NodeParts>) {
    let file = HistoryFile::of(&parts);
    let ending = file.load().await;
    let begins =
        |stage: &mut Stage| std::mem::replace(stage, Stage::Running.max(*stage)) == Stage::Starting;
    if parts.history_stage.send_if_modified(begins) {
        let id = parts.config.node_id();
        let (kind, more) = match ending {
            Ending::Clean => (Kind::Node, ""),
            Ending::Absent => (Kind::Node, ", and began a history"),
            Ending::Unclean => {
                (Kind::Node, " after an unclean end, whose last events may be missing")
            }
            Ending::Damaged => {
                (Kind::Gap, " with a damaged history, so earlier events may be missing")
            }
        };
        let text = format!("node {id} started Vltava {}{more}", env!("CARGO_PKG_VERSION"));
        parts.context.history.recorder.record(kind.event(text).of_node(id));
    }
    // A disk that hangs must not hold up the comparisons, nor a controller that hangs the file.
    let (ticks, ticked) = watch::channel(());
    tokio::join!(biased; save(&parts, &file, ticked), follow(&parts, &ticks));
}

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
pub(crate) async fn close(parts: &NodeParts, failure: Option<&str>) {
    let id = parts.config.node_id();
    let why = failure.map(|why| format!(", because it could not go on: {why}")).unwrap_or_default();
    parts
        .context
        .history
        .recorder
        .record(Kind::Node.event(format!("node {id} stopped{why}")).of_node(id));
    parts.context.history.collect(true);
    parts.context.history.refresh(LAST_WAIT).await;
    parts.history_stage.send_replace(Stage::Closing);
    let mut stage = parts.history_stage.subscribe();
    let _ = timeout(LAST_WAIT, stage.wait_for(|stage| *stage == Stage::Closed)).await;
}

async fn follow(parts: &NodeParts, ticks: &watch::Sender<()>) {
    let history = &*parts.context.history;
    let connections = pool(&parts.config, &parts.routes.controllers);
    let mut link = Link { parts, history, connections, equal: None, without_history: None };
    let mut asked = history.asked.subscribe();
    let mut ask_at = Instant::now();
    let mut last = None;
    loop {
        audit(parts);
        history.encrypts_groups.store(may_encrypt_groups(parts), Relaxed);
        history.collect(false);
        ticks.send_replace(());
        let count = *asked.borrow_and_update();
        let leader = parts.quorum.leader_and_epoch().leader_id;
        if last != Some((count, leader, history.version())) || Instant::now() >= ask_at {
            let is_current =
                matches!(timeout(COMPARISON_MAX, link.compare(leader)).await, Ok(Ok(true)));
            history.refreshed.send_replace((count, is_current));
            last = Some((count, leader, history.version()));
            ask_at = Instant::now() + ASK_EVERY[usize::from(!parts.config.is_controller())];
        }
        let _ = timeout(TICK, asked.changed()).await;
    }
}

fn may_encrypt_groups(parts: &NodeParts) -> bool {
    let config = parts.current.load();
    let image = parts.image.load();
    let key = image.configs.value(ResourceType::TOPIC, OFFSETS_TOPIC, ENCRYPTION_KEY);
    let has_key = master_key(key.unwrap_or(config.log_encryption_key()).trim()).is_some();
    !config.encryption_keys_location().is_empty()
        && (has_key || image.topics.id(OFFSETS_TOPIC).is_none())
}

/// Every broker gets all changes, so only the first one that serves writes them to the audit log.
fn audit(parts: &NodeParts) {
    let Some(audit) = parts.context.audit.as_ref().filter(|audit| audit.has_changes) else {
        return;
    };
    let first = parts.image.load().cluster.alive_brokers().map(|broker| broker.id).min();
    for event in parts.context.history.take_unaudited(first.map(|id| id == parts.config.node_id()))
    {
        audit.record_change(&event);
    }
}

/// This node's side of its comparisons with the active controller.
struct Link<'a> {
    parts: &'a NodeParts,
    history: &'a History,
    connections: Arc<Pool>,
    /// The versions of this history and of the controller's when neither lacked anything.
    equal: Option<[(u64, u64); 2]>,
    /// The active controller, if it keeps no history.
    without_history: Option<NodeId>,
}

impl Link<'_> {
    /// Sends and takes events until neither side lacks any. False if there is no controller with a history.
    async fn compare(&mut self, leader: Option<NodeId>) -> Result<bool, ClientError> {
        if leader == Some(self.parts.config.node_id()) {
            self.note_lack(None);
            return Ok(true);
        }
        let Some((host, port)) = self.parts.quorum.leader_address() else { return Ok(false) };
        let connection = self.connections.connection(&host_port(&host, port)).await?;
        let mut ours = self.history.greeting();
        let mut before = Exchange::default();
        loop {
            let theirs =
                events::exchange(&connection, &ours).await?.filter(|it| self.history.accept(it));
            self.note_lack(leader.filter(|_| theirs.is_none()));
            let Some(theirs) = theirs else { return Ok(false) };
            if self.equal == Some([ours.version, theirs.version]) {
                return Ok(true);
            }
            let next = self.history.offer(&theirs);
            // The same events again are ones that their receiver cannot read, or has no room for.
            let is_spent =
                |new: &Exchange, old: &Exchange| new.events.is_empty() || new.events == old.events;
            if ours.stock.is_some() && is_spent(&next, &ours) && is_spent(&theirs, &before) {
                self.history.note_dropped(&theirs);
                self.equal = Some([next.version, theirs.version]);
                return Ok(true);
            }
            ours = next;
            before = theirs;
        }
    }

    fn note_lack(&mut self, controller: Option<NodeId>) {
        let text = match (std::mem::replace(&mut self.without_history, controller), controller) {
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
