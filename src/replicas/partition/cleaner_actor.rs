//! Compacts the logs of the node, the dirtiest first, `log.cleaner.threads` at a time.
//!
//! `compaction` does one log. A partition that fails is logged, counted and tried again later, and does not stop the
//! others.
//!
//! ```text
//! scan (aside) ──▶ in order of dirt ──▶ job ──▶ map, then per group: write, .swap, sync, exchange, sync ──▶ checkpoint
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

use super::cleaner::{Registry, dirtiest_first};
use super::compaction::Compaction;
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

/// The dependencies of the cleaner.
#[derive(Clone)]
pub struct CleanerSpec {
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
    /// The cleaner's state, which outlives its actor.
    pub state: Arc<CleanerState>,
}

impl CleanerSpec {
    /// The time between two scans of the logs.
    pub(super) fn backoff(&self) -> Duration {
        let wait_ms = self.config.load().log_cleaner_backoff_ms().clamp(1, BACKOFF_MAX_MS);
        Duration::from_millis(wait_ms.unsigned_abs())
    }

    /// Whether a single segment of the replica may be replaced now. A segment with records in an
    /// object store must stay as it is.
    pub(super) fn may_rewrite(&self, replica: &Replica) -> bool {
        !replica.is_tiered() && self.may_replace_file(replica)
    }

    /// Whether a segment of the replica may be replaced now by one with the same batches.
    pub(super) fn may_replace_file(&self, replica: &Replica) -> bool {
        !replica.is_offline()
            && !replica.is_diskless()
            && !replica.is_under_repair()
            && !replica.device().is_stuck()
            && self.table.moving(&replica.id).is_none()
    }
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
    clean_at_rest: HashSet<TopicIdPartition>,
    /// Whether the logs are being examined.
    is_scanning: bool,
    timer: Option<SpawnHandle>,
    /// Cleared when the actor ends, which makes its compactions stop.
    wanted: Arc<AtomicBool>,
    /// Tells the supervisor when the actor ends.
    _watch: DeathWatch,
}

impl Cleaner {
    /// A cleaner that examines the logs at once.
    pub fn new(spec: CleanerSpec, watch: DeathWatch) -> Self {
        Self {
            spec,
            clean_at_rest: HashSet::new(),
            is_scanning: false,
            timer: None,
            wanted: Arc::new(AtomicBool::new(true)),
            _watch: watch,
        }
    }

    /// Searches all logs in the background for those that need compaction, and then starts to
    /// compact them. Does nothing if a search is under way, and tries later if all cleaner threads
    /// are busy.
    fn scan(&mut self, ctx: &mut Context<Self>) {
        let config = self.spec.config.load();
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let threads = usize::try_from(config.log_cleaner_threads()).unwrap_or(0);
        if self.is_scanning || !config.log_cleaner_enable() {
            return;
        }
        // A compaction whose disk is stuck does not count, so that it cannot block all others.
        if self.spec.state.registry.lock().running_if(|id| self.is_advancing(id)) >= threads {
            return self.schedule_scan(ctx);
        }

        self.is_scanning = true;
        // The scan borrows the set of unopened logs that are known to need no compaction, and
        // returns it updated.
        let scan = CompactionScan {
            spec: self.spec.clone(),
            clean_at_rest: std::mem::take(&mut self.clean_at_rest),
        };
        ctx.spawn(wrap_future::<_, Self>(scan.run()).map(
            |(candidates, clean_at_rest), cleaner, ctx| {
                cleaner.is_scanning = false;
                cleaner.clean_at_rest = clean_at_rest;
                cleaner.begin(candidates, ctx);
            },
        ));
    }

    /// Whether the compaction of this partition counts for `log.cleaner.threads`: not while its disk is stuck.
    fn is_advancing(&self, id: &TopicIdPartition) -> bool {
        self.spec.table.get(id).is_none_or(|replica| !replica.device().is_stuck())
    }

    /// Starts the next scan after `log.cleaner.backoff.ms`.
    fn schedule_scan(&mut self, ctx: &mut Context<Self>) {
        self.timer = Some(ctx.run_later(self.spec.backoff(), |cleaner, ctx| {
            cleaner.timer = None;
            cleaner.scan(ctx);
        }));
    }

    /// Starts compactions on all free threads.
    fn begin(&mut self, candidates: Vec<(Arc<Replica>, Candidate)>, ctx: &mut Context<Self>) {
        let threads = usize::try_from(self.spec.config.load().log_cleaner_threads()).unwrap_or(0);
        for (replica, candidate) in dirtiest_first(candidates) {
            let state = self.spec.state.clone();
            let mut registry = state.registry.lock();
            if registry.running_if(|id| self.is_advancing(id)) >= threads {
                break;
            }
            if !registry.begin(replica.id) {
                continue;
            }

            let guard = CompactionGuard { state: state.clone(), id: replica.id };
            let wanted = self.wanted.clone();
            let spec = self.spec.clone();
            let compaction = Compaction { spec, replica, candidate, wanted, guard };
            ctx.spawn(
                wrap_future::<_, Self>(compaction.run()).map(|(), cleaner, ctx| cleaner.scan(ctx)),
            );
        }
        self.schedule_scan(ctx);
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        self.wanted.store(false, Ordering::Release);
    }
}

/// Marks a partition as being compacted until it is dropped.
pub(super) struct CompactionGuard {
    state: Arc<CleanerState>,
    pub(super) id: TopicIdPartition,
}

impl CompactionGuard {
    /// Marks a partition as being compacted. Returns `None` if it is already.
    pub(super) fn if_free(state: &Arc<CleanerState>, id: TopicIdPartition) -> Option<Self> {
        let is_free = state.registry.lock().begin(id);
        if !is_free {
            return None;
        }
        Some(Self { state: state.clone(), id })
    }
}

impl Drop for CompactionGuard {
    fn drop(&mut self) {
        self.state.registry.lock().end(&self.id);
    }
}

/// One scan of all logs for compaction candidates.
struct CompactionScan {
    spec: CleanerSpec,
    clean_at_rest: HashSet<TopicIdPartition>,
}

impl CompactionScan {
    /// Returns the logs that should be compacted, and the partitions that need not be examined
    /// again until their log is opened. Finds nothing while deletions are paused.
    async fn run(mut self) -> (Vec<(Arc<Replica>, Candidate)>, HashSet<TopicIdPartition>) {
        // The ages of records are measured at a time that the other nodes' clocks confirm.
        let Some(as_of) = self.spec.table.deletions().expiry_time(&self.spec.clock) else {
            return (Vec::new(), self.clean_at_rest);
        };

        let now = self.spec.clock.now();
        let mut open = Vec::new();
        for replica in self.spec.table.all() {
            // A log is not free while it is being compacted, or for a while after a failure.
            let is_free = self.spec.state.registry.lock().is_free(&replica.id, now);
            let may_be_compacted = replica.settings().config.compact
                && !replica.is_offline()
                && !replica.device().is_stuck()
                && self.spec.table.moving(&replica.id).is_none()
                && is_free;
            // Logs are opened only on demand. This opens one if it may have uncompacted segments.
            if may_be_compacted && self.open_if_dirty(&replica).await {
                open.push(replica);
            }
        }

        let spec = self.spec.clone();
        let candidates =
            vltava_runtime::blocking::spawn_blocking(move || find_candidates(&spec, open, as_of))
                .await;
        (candidates.unwrap_or_default(), self.clean_at_rest)
    }

    /// Opens the log if it may have closed segments that are not compacted. Returns whether the log
    /// is open.
    async fn open_if_dirty(&mut self, replica: &Arc<Replica>) -> bool {
        if replica.open_view().is_some() {
            self.clean_at_rest.remove(&replica.id);
            return true;
        }
        if self.clean_at_rest.contains(&replica.id) {
            return false;
        }

        let logs = self.spec.logs.clone();
        let checked = replica.clone();
        let device = replica.device();
        let Ok(is_dirty) =
            device.run(move || logs.may_be_dirty(checked.log_dir(), &checked.name)).await
        else {
            return false;
        };
        if is_dirty {
            return matches!(device.unless_stuck(replica.view()).await, Ok(Ok(_)));
        }
        self.clean_at_rest.insert(replica.id);
        false
    }
}

/// Returns the logs of `replicas` that are due for compaction, and updates the cleaner's metrics.
/// Reads the disk.
fn find_candidates(
    spec: &CleanerSpec,
    replicas: Vec<Arc<Replica>>,
    now: Millis,
) -> Vec<(Arc<Replica>, Candidate)> {
    let mut candidates = Vec::new();
    let mut max_ratio = 0.0f64;
    let mut max_delay_ms = 0;
    for replica in replicas {
        let Some(view) = replica.open_view() else { continue };
        let settings = replica.settings().log.clone();
        let checkpoint = spec.logs.cleaned(replica.log_dir(), &replica.name);
        match candidate(&view, &settings, checkpoint, now) {
            Ok(candidate) => {
                if candidate.reset {
                    // The cleaner's checkpoint for this log is invalid, so replace it.
                    let from = candidate.first_dirty;
                    spec.logs.note_cleaned(replica.log_dir(), &replica.name, from);
                }
                max_ratio = max_ratio.max(candidate.ratio());
                max_delay_ms = max_delay_ms.max(candidate.overdue_ms);
                if candidate.is_due(&settings) {
                    candidates.push((replica, candidate));
                }
            }
            // Skip this log for a while, and count it as uncleanable.
            Err(error) => give_up(spec, &replica, view.size(), &error.to_string()),
        }
    }

    spec.metrics.cleaner.scanned(spec.clock.now(), max_ratio, max_delay_ms);
    report_uncleanable(spec);
    candidates
}

/// Skips a partition for a while after a failure.
pub(super) fn give_up(spec: &CleanerSpec, replica: &Replica, bytes: u64, error: &str) {
    let mut registry = spec.state.registry.lock();
    let retry_ms = registry.failed(replica.id, replica.log_dir(), bytes, spec.clock.now());
    drop(registry);
    tracing::error!(partition = %replica.name, error, retry_ms, "cannot compact the log; will retry");
    report_uncleanable(spec);
}

/// Updates the metrics of the partitions and bytes that cannot be compacted, per log directory.
fn report_uncleanable(spec: &CleanerSpec) {
    let mut by_dir: Vec<_> =
        spec.logs.dirs().iter().map(|dir| (dir.path().display().to_string(), 0, 0)).collect();
    let mut registry = spec.state.registry.lock();
    for failed in registry.uncleanable(|id| spec.table.get(id).is_some()) {
        if let Some((_, partitions, bytes)) = by_dir.get_mut(failed.log_dir) {
            *partitions += 1;
            *bytes += failed.bytes;
        }
    }
    drop(registry);
    spec.metrics.cleaner.uncleanable(by_dir);
}

impl Actor for Cleaner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.schedule_scan(ctx);
        ctx.spawn(wrap_future(super::shrinking::run(self.spec.clone())));
        ctx.spawn(wrap_future(super::encrypting::run(self.spec.clone(), self.wanted.clone())));
        ctx.spawn(wrap_future(super::undo::purge::run(self.spec.clone())));
    }
}

impl Handler<Stop> for Cleaner {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.wanted.store(false, Ordering::Release);
        ctx.stop();
    }
}
