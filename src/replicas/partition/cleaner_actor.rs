//! Compacts the logs of the node, the dirtiest first, `log.cleaner.threads` at a time.
//!
//! `compaction` does one log. A partition that fails is logged, counted and tried again later, and does not stop the
//! others.
//!
//! ```text
//! look (aside) ──▶ in order of dirt ──▶ job ──▶ map, then per group: write, .swap, sync, exchange, sync ──▶ checkpoint
//!   ▲  every log.cleaner.backoff.ms      ╰── as many as log.cleaner.threads ──╯                                  │
//!   ╰────────────────────────────────────────────────────────────────────────────────────────────────────────────╯
//! ```
//!
//! The cleaner's checkpoint is written last. If the node stops before that, it compacts the same records again, and
//! finds nothing to remove.
//!
//! A log that is moving to another log directory is not compacted. The copy has some of its records already, and would
//! miss tombstones and markers that are removed from the rest.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler, SpawnHandle};
use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::cleaner::{Registry, in_order};
use super::compaction::Compaction;
use super::purge::purge;
use super::replica::Replica;
use super::table::PartitionTable;
use vltava_config::Config;
use vltava_log::cleaner::{Candidate, candidate};
use vltava_log::manager::LogManager;
use vltava_metrics::Metrics;
use vltava_protocol::bucket::Bucket;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_runtime::supervision::{DeathWatch, Stop};

/// The longest backoff of the cleaner, in ms.
const BACKOFF_MAX_MS: Millis = 24 * 60 * 60_000;
/// How often the orders of `vltava undo --purge` are carried out.
const PURGE_EVERY: Duration = Duration::from_secs(1);

/// The dependencies of the cleaner.
#[derive(Clone)]
pub struct CleanerSpec {
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    /// The clock.
    pub clock: Clock,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The cleaner's state, which outlives its actor.
    pub state: Arc<CleanerState>,
}

/// The partitions that are being compacted, by this actor or an earlier one, and those that could not be.
#[derive(Debug, Default)]
pub struct CleanerState {
    pub(super) registry: Mutex<Registry>,
    pub(super) throttle: Mutex<Bucket>,
}

/// The actor for compaction.
#[doc(alias = "LogCleaner")]
pub struct Cleaner {
    spec: CleanerSpec,
    /// Partitions whose log is not open and has nothing to compact.
    rested: HashSet<TopicIdPartition>,
    /// Whether the logs are being examined.
    looking: bool,
    timer: Option<SpawnHandle>,
    wanted: Arc<AtomicBool>,
    /// Tells the supervisor when the actor ends.
    _watch: DeathWatch,
}

impl Cleaner {
    /// A cleaner that examines the logs at once.
    pub fn new(spec: CleanerSpec, watch: DeathWatch) -> Self {
        Self {
            spec,
            rested: HashSet::new(),
            looking: false,
            timer: None,
            wanted: Arc::new(AtomicBool::new(true)),
            _watch: watch,
        }
    }

    /// Examines all logs, unless that is under way or all threads are busy.
    fn look(&mut self, ctx: &mut Context<Self>) {
        let config = self.spec.config.load();
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let threads = usize::try_from(config.log_cleaner_threads()).unwrap_or(0);
        if self.looking || !config.log_cleaner_enable() {
            return;
        }
        if self.spec.state.registry.lock().running_if(|id| self.advances(id)) >= threads {
            return self.later(ctx);
        }
        self.looking = true;
        let look = Look { spec: self.spec.clone(), rested: std::mem::take(&mut self.rested) };
        ctx.spawn(wrap_future::<_, Self>(look.run()).map(|(found, rested), cleaner, ctx| {
            cleaner.looking = false;
            cleaner.rested = rested;
            cleaner.begin(found, ctx);
        }));
    }

    /// Whether the compaction of this partition counts for `log.cleaner.threads`: not while its disk is stuck.
    fn advances(&self, id: &TopicIdPartition) -> bool {
        self.spec.table.get(id).is_none_or(|replica| !replica.device().is_stuck())
    }

    fn later(&mut self, ctx: &mut Context<Self>) {
        let wait_ms = self.spec.config.load().log_cleaner_backoff_ms().clamp(1, BACKOFF_MAX_MS);
        let wait = Duration::from_millis(wait_ms.unsigned_abs());
        self.timer = Some(ctx.run_later(wait, |cleaner, ctx| {
            cleaner.timer = None;
            cleaner.look(ctx);
        }));
    }

    /// Starts compactions on all free threads.
    fn begin(&mut self, found: Vec<(Arc<Replica>, Candidate)>, ctx: &mut Context<Self>) {
        let threads = usize::try_from(self.spec.config.load().log_cleaner_threads()).unwrap_or(0);
        for (replica, candidate) in in_order(found) {
            let state = self.spec.state.clone();
            let mut registry = state.registry.lock();
            if registry.running_if(|id| self.advances(id)) >= threads {
                break;
            }
            if !registry.begin(replica.id) {
                continue;
            }
            let taken = Taken { state: state.clone(), id: replica.id };
            let wanted = self.wanted.clone();
            let spec = self.spec.clone();
            let compaction = Compaction { spec, replica, candidate, wanted, taken };
            ctx.spawn(
                wrap_future::<_, Self>(compaction.run()).map(|(), cleaner, ctx| cleaner.look(ctx)),
            );
        }
        self.later(ctx);
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        self.wanted.store(false, Ordering::Release);
    }
}

/// Marks a partition as being compacted until it is dropped.
pub(super) struct Taken {
    state: Arc<CleanerState>,
    pub(super) id: TopicIdPartition,
}

impl Taken {
    /// Marks a partition as being compacted; none if it is already.
    pub(super) fn if_free(state: &Arc<CleanerState>, id: TopicIdPartition) -> Option<Self> {
        let is_free = state.registry.lock().begin(id);
        is_free.then(|| Self { state: state.clone(), id })
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.state.registry.lock().end(&self.id);
    }
}

/// One scan of all logs for compaction candidates.
struct Look {
    spec: CleanerSpec,
    rested: HashSet<TopicIdPartition>,
}

impl Look {
    /// The logs that should be compacted, and the partitions that need not be examined again until their log is opened.
    async fn run(mut self) -> (Vec<(Arc<Replica>, Candidate)>, HashSet<TopicIdPartition>) {
        let Some(as_of) = self.spec.table.deletions().expiry_time(&self.spec.clock) else {
            return (Vec::new(), self.rested);
        };
        let now = self.spec.clock.now();
        let mut open = Vec::new();
        for replica in self.spec.table.all() {
            let is_free = self.spec.state.registry.lock().is_free(&replica.id, now);
            if replica.settings().config.compact
                && !replica.is_offline()
                && !replica.device().is_stuck()
                && self.spec.table.moving(&replica.id).is_none()
                && is_free
                && self.is_open(&replica).await
            {
                open.push(replica);
            }
        }
        let spec = self.spec.clone();
        let found =
            vltava_runtime::blocking::spawn_blocking(move || find(&spec, open, as_of)).await;
        (found.unwrap_or_default(), self.rested)
    }

    /// Whether the log is open. Opens it if it has closed segments that are not compacted.
    async fn is_open(&mut self, replica: &Arc<Replica>) -> bool {
        if replica.open_view().is_some() {
            self.rested.remove(&replica.id);
            return true;
        }
        if self.rested.contains(&replica.id) {
            return false;
        }
        let logs = self.spec.logs.clone();
        let at = replica.clone();
        let device = replica.device();
        let Ok(is_dirty) = device.run(move || logs.may_be_dirty(at.log_dir(), &at.name)).await
        else {
            return false;
        };
        if is_dirty {
            return matches!(device.unless_stuck(replica.view()).await, Ok(Ok(_)));
        }
        self.rested.insert(replica.id);
        false
    }
}

/// The compaction candidates among the given replicas' logs. Reads the disk.
fn find(
    spec: &CleanerSpec,
    replicas: Vec<Arc<Replica>>,
    now: Millis,
) -> Vec<(Arc<Replica>, Candidate)> {
    let mut found = Vec::new();
    let mut max_ratio = 0.0f64;
    let mut max_delay_ms = 0;
    for replica in replicas {
        let Some(view) = replica.open_view() else { continue };
        let settings = replica.settings().log.clone();
        let checkpoint = spec.logs.cleaned(replica.log_dir(), &replica.name);
        match candidate(&view, &settings, checkpoint, now) {
            Ok(candidate) => {
                if candidate.reset {
                    let from = candidate.first_dirty;
                    spec.logs.note_cleaned(replica.log_dir(), &replica.name, from);
                }
                max_ratio = max_ratio.max(candidate.ratio());
                max_delay_ms = max_delay_ms.max(candidate.overdue_ms);
                if candidate.is_due(&settings) {
                    found.push((replica, candidate));
                }
            }
            Err(error) => give_up(spec, &replica, view.size(), &error.to_string()),
        }
    }
    spec.metrics.cleaner.looked(spec.clock.now(), max_ratio, max_delay_ms);
    tell_uncleanable(spec);
    found
}

/// Skips a partition for a while after a failure.
pub(super) fn give_up(spec: &CleanerSpec, replica: &Replica, bytes: u64, error: &str) {
    let mut registry = spec.state.registry.lock();
    let retry_ms = registry.failed(replica.id, replica.log_dir(), bytes, spec.clock.now());
    drop(registry);
    tracing::error!(partition = %replica.name, error, retry_ms, "cannot compact the log; will retry");
    tell_uncleanable(spec);
}

fn tell_uncleanable(spec: &CleanerSpec) {
    let mut by_dir: Vec<_> =
        spec.logs.dirs().iter().map(|dir| (dir.path().display().to_string(), 0, 0)).collect();
    let mut registry = spec.state.registry.lock();
    for one in registry.uncleanable(|id| spec.table.get(id).is_some()) {
        if let Some((_, partitions, bytes)) = by_dir.get_mut(one.log_dir) {
            *partitions += 1;
            *bytes += one.bytes;
        }
    }
    drop(registry);
    spec.metrics.cleaner.uncleanable(by_dir);
}

impl Actor for Cleaner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.later(ctx);
        let spec = self.spec.clone();
        ctx.spawn(wrap_future(async move {
            loop {
                tokio::time::sleep(PURGE_EVERY).await;
                purge(spec.clone()).await;
            }
        }));
    }
}

impl Handler<Stop> for Cleaner {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.wanted.store(false, Ordering::Release);
        ctx.stop();
    }
}
