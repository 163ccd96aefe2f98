//! Regular work on all logs, one after the other: retention, expiry of producers, syncs, checkpoints, removal of files.
//!
//! A log is only changed by its own actor, and work that waits for the disk runs on the blocking pool. A partition that
//! fails or does not respond is logged and skipped. The log decides which records are deleted, by its topic's settings.
//!
//! One round (a pass over all partitions) runs at a time, partition by partition in each log directory, so that ten
//! thousand logs never use a disk at once. A round skips stuck disks. Work that becomes due during a round is left to
//! the next one. Checkpoints only read the views, and need no round.
//!
//! In a full log directory, intervals, deletion delays and `deletions.paused` are ignored, to free space at once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, Handler};
use arc_swap::ArcSwap;

use super::actor::syncing::rewrite_unsynced;
use super::directories::remove_leftover;
use super::replica::Replica;
use super::table::PartitionTable;
use super::upkeep::{Schedule, Task};
use vltava_config::Config;
use vltava_log::Log;
use vltava_log::checkpoint::{
    CLEANER_OFFSETS, HIGH_WATERMARKS, LOG_START_OFFSETS, RECOVERY_POINTS,
};
use vltava_log::data_keys::KeysTask;
use vltava_log::flush::FlushTask;
use vltava_log::manager::LogManager;
use vltava_log::names::Directory;
use vltava_log::retention::Retained;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::supervision::DeathWatch;
use vltava_runtime::task;
use vltava_runtime::together::together;

/// The timeout for the upkeep of one partition.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The longest sleep, so that a clock that was set forward is noticed.
const SLEEP_MAX_MS: Millis = 60_000;
/// How often upkeep tries to free space in a full log directory.
pub(super) const ROOM_EVERY: Duration = Duration::from_secs(1);
/// An upkeep pass yields to other tasks on the thread after this many partitions.
const YIELD_EVERY: usize = 256;

/// The dependencies of the upkeep actor.
#[derive(Clone)]
pub struct UpkeepSpec {
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
}

/// The actor for regular work on logs.
pub struct Upkeep {
    spec: UpkeepSpec,
    /// The next time of each kind of work.
    schedule: Schedule,
    /// The tasks for the next upkeep pass over all partitions.
    pending: BTreeSet<Task>,
    /// The times when files of partitions can be removed from the disk.
    removals: BTreeMap<TopicIdPartition, Millis>,
    /// Directories of deleted partitions, and when each was first found.
    deleted_dirs: HashMap<(usize, PathBuf), Millis>,
    /// Whether an upkeep pass over all partitions is running.
    running: bool,
    watch: DeathWatch,
}

impl Upkeep {
    /// An upkeep actor whose schedule begins now.
    pub fn new(spec: UpkeepSpec, watch: DeathWatch) -> Self {
        let schedule = Schedule::new(&spec.config.load(), spec.clock.monotonic());
        Self {
            spec,
            schedule,
            pending: BTreeSet::new(),
            removals: BTreeMap::new(),
            deleted_dirs: HashMap::new(),
            running: false,
            watch,
        }
    }

    /// Starts the tasks that are due, and sets the timer for the next one.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        // File removal uses the wall clock, as the logs do; the upkeep schedule uses the monotonic clock.
        let now = self.spec.clock.now();
        let monotonic = self.spec.clock.monotonic();
        for task in self.schedule.take(&self.spec.config.load(), monotonic) {
            match task {
                Task::RecoveryPoints => self.checkpoint(RECOVERY_POINTS),
                Task::StartOffsets => self.checkpoint(LOG_START_OFFSETS),
                Task::HighWatermarks => self.checkpoint(HIGH_WATERMARKS),
                Task::MasterKeys => {
                    // Reload the master keys in the background. Nobody waits for the result.
                    let keys = self.spec.logs.master_keys().clone();
                    drop(spawn_blocking(move || keys.reload()));
                }
                // The other tasks concern each log, and are left to the next round.
                other => {
                    self.pending.insert(other);
                }
            }
        }
        self.begin_round(now, ctx);

        // Sleep until the next task, or until deleted files are due for removal.
        let next_removal = self.removals.values().copied().min().unwrap_or(Millis::MAX);
        let next_task_ms = self.schedule.next().saturating_sub(monotonic);
        let wait_ms = next_removal.saturating_sub(now).min(next_task_ms).clamp(1, SLEEP_MAX_MS);
        ctx.run_later(Duration::from_millis(wait_ms.unsigned_abs()), Self::tick);
    }

    /// Checks whether the full log directories are still full, and starts a round that frees space.
    fn make_room(&mut self, ctx: &mut Context<Self>) {
        let full = self.full_dirs();
        for &log_dir in &full {
            self.in_background(log_dir, move |logs| {
                // A deletion may have found no room for its log's new start. If there is still
                // none, the next check tries again.
                drop(logs.store_starts(log_dir));
                logs.dirs()[log_dir].room().is_full()
            });
            self.find_deleted_dirs(log_dir, ctx);
        }
        if !full.is_empty() {
            self.pending.insert(Task::Room);
            self.begin_round(self.spec.clock.now(), ctx);
        }
    }

    /// Starts work in a log directory, unless its disk is stuck.
    fn in_background<T: Send + 'static>(
        &self,
        log_dir: usize,
        work: impl FnOnce(&LogManager) -> T + Send + 'static,
    ) {
        let logs = self.spec.logs.clone();
        let device = self.spec.logs.devices()[log_dir].clone();
        task::spawn(async move { device.run(move || work(&logs)).await });
    }

    fn full_dirs(&self) -> Vec<usize> {
        (0..self.spec.logs.dirs().len())
            .filter(|log_dir| self.spec.logs.is_full(*log_dir))
            .collect()
    }

    /// Gives the log manager the current offsets of the open logs, for its next checkpoint files. No
    /// replica leaves the table meanwhile, because the `PartitionManager` runs on this thread.
    fn collect_offsets(&self, file_name: &str) {
        // High watermarks are checkpointed every few seconds, so skip logs whose high watermark has
        // not moved since the last time.
        let only_changed = file_name == HIGH_WATERMARKS;
        let replicas = self
            .spec
            .table
            .filtered(|replica| !only_changed || replica.take_high_watermark_change());
        for replica in replicas {
            let Some(view) = replica.open_view() else { continue };
            let log_dir = replica.log_dir();
            self.spec.logs.note(log_dir, &replica.name, || view.offsets());
            // The replica may have moved to another disk just now. Leave no entry in the old one.
            if replica.log_dir() != log_dir {
                self.spec.logs.forget(log_dir, &replica.name);
            }
        }
    }

    /// Writes the checkpoint file `file_name` in each log directory, and the cleaner's with it. The
    /// checkpoint of the recovery points also empties the disk's journal.
    fn checkpoint(&self, file_name: &'static str) {
        self.collect_offsets(file_name);

        for log_dir in 0..self.spec.logs.dirs().len() {
            self.in_background(log_dir, move |logs| {
                logs.write_checkpoint(log_dir, file_name);
                // If no log is compacted, nothing else removes deleted logs from the cleaner's checkpoint.
                logs.write_checkpoint(log_dir, CLEANER_OFFSETS);
                // The disk's journal has copies of recent records. Sync their segments and empty
                // it, so that recovery points move on, and no deleted record stays in an idle
                // journal.
                let journal = logs.dirs()[log_dir].journal();
                if let Some(journal) = journal
                    && file_name == RECOVERY_POINTS
                    && logs.is_working(log_dir)
                {
                    journal.renew_or_warn();
                }
            });
        }
    }

    /// Begins an upkeep pass over all partitions, unless one is running or no work is due.
    fn begin_round(&mut self, now: Millis, ctx: &mut Context<Self>) {
        let has_due_removals = self.removals.values().any(|time| *time <= now);
        if self.running || (self.pending.is_empty() && !has_due_removals) {
            return;
        }

        let tasks = std::mem::take(&mut self.pending);
        // The partitions with deleted files whose `file.delete.delay.ms` has passed.
        let due: BTreeSet<_> =
            self.removals.iter().filter(|(_, time)| **time <= now).map(|(id, _)| *id).collect();
        self.removals.retain(|id, _| !due.contains(id));
        // Together with retention, look for the directories of deleted partitions.
        if tasks.contains(&Task::Retention) {
            for log_dir in 0..self.spec.logs.dirs().len() {
                self.find_deleted_dirs(log_dir, ctx);
            }
        }

        self.running = true;
        // Show in the actor's status what this round does.
        let mut names: Vec<_> = tasks.iter().map(|task| task.name()).collect();
        if !due.is_empty() {
            names.push("removal of deleted partitions");
        }
        self.watch.detail(format!("last: {}", names.join(", ")));

        // The round returns when each log has further files to remove.
        let full = self.full_dirs();
        let round =
            Round { spec: self.spec.clone(), tasks, full, due, removals: RefCell::default() };
        ctx.spawn(wrap_future::<_, Self>(Rc::new(round).run()).map(|removals, upkeep, _| {
            upkeep.running = false;
            upkeep.removals.extend(removals);
        }));
    }

    /// Lists the directories of deleted partitions in one log directory.
    fn find_deleted_dirs(&self, log_dir: usize, ctx: &mut Context<Self>) {
        let logs = self.spec.logs.clone();
        let device = self.spec.logs.devices()[log_dir].clone();
        let listing = async move { device.run(move || logs.discover_in(log_dir)).await };
        ctx.spawn(wrap_future::<_, Self>(listing).map(move |found, upkeep, _| {
            let Ok(Ok(found)) = found else { return };
            let deleted = found
                .into_iter()
                .filter(|directory| matches!(directory.kind, Directory::Deleted(_)));
            upkeep.remove_deleted_dirs(log_dir, deleted.map(|directory| directory.path).collect());
        }));
    }

    /// Removes the directories of deleted partitions that are still there after `file.delete.delay.ms`, or
    /// on a full disk.
    fn remove_deleted_dirs(&mut self, log_dir: usize, found: BTreeSet<PathBuf>) {
        self.deleted_dirs.retain(|(dir, path), _| *dir != log_dir || found.contains(path));
        let now = self.spec.clock.now();
        let delay_ms = self.spec.config.load().log_segment_delete_delay_ms();
        for path in found {
            let since = *self.deleted_dirs.entry((log_dir, path.clone())).or_insert(now);
            // Even on a full disk, the replica's own removal gets the time of one check to do it.
            let delay_ms = if self.spec.logs.is_full(log_dir) { 0 } else { delay_ms };
            if now.saturating_sub(since) > delay_ms {
                self.in_background(log_dir, move |logs| remove_leftover(logs, &path));
            }
        }
    }
}

/// One upkeep pass over all partitions.
struct Round {
    spec: UpkeepSpec,
    tasks: BTreeSet<Task>,
    /// The log directories that were full when this pass began. All their partitions free space, not only the first.
    full: Vec<usize>,
    /// Partitions with files that can be removed from the disk.
    due: BTreeSet<TopicIdPartition>,
    /// The result of the pass: when each partition next has files to remove.
    removals: RefCell<Vec<(TopicIdPartition, Millis)>>,
}

/// The result of one partition's upkeep in its actor, and the work that is left for other threads.
struct LogUpkeep {
    retained: Result<Retained, Error>,
    remove: Vec<PathBuf>,
    next_removal: Option<Millis>,
    keys: Result<Option<KeysTask>, Error>,
    flush: Result<Option<FlushTask>, Error>,
}

impl Round {
    /// Works through all log directories concurrently. Returns when each partition next has files
    /// to remove.
    async fn run(self: Rc<Self>) -> Vec<(TopicIdPartition, Millis)> {
        let mut replicas = self.spec.table.filtered(|replica| self.may_concern(replica));
        replicas.sort_by(|a, b| a.name.cmp(&b.name));
        let mut by_dir: BTreeMap<usize, Vec<Arc<Replica>>> = BTreeMap::new();
        for replica in replicas {
            by_dir.entry(replica.log_dir()).or_default().push(replica);
        }
        together(by_dir.values().map(|replicas| self.run_through(replicas))).await;
        self.removals.take()
    }

    /// Maintains the replicas of one log directory, one after the other. One that fails or takes
    /// too long is logged and skipped.
    async fn run_through(self: &Rc<Self>, replicas: &[Arc<Replica>]) {
        for (index, replica) in replicas.iter().enumerate() {
            if index % YIELD_EVERY == YIELD_EVERY - 1 {
                tokio::task::yield_now().await;
            }
            // A log that is not open is opened only if files of it are due for removal, or if it
            // has records to which retention or encryption applies.
            let is_needed = self.due.contains(&replica.id) || replica.open_view().is_some();
            if !is_needed && !self.must_open(replica).await {
                continue;
            }

            let round = self.clone();
            let maintained = replica.clone();
            // The work runs as a task of its own, which goes on after a timeout. The log hands out
            // each file for removal only once, so cancelled work would leave files behind.
            let maintenance = replica.device().unless_stuck(async move {
                let result = task::spawn(async move { round.maintain(&maintained).await }).await;
                result.unwrap_or(Err(ErrorCode::UnknownServerError))
            });
            // From the outside in, the errors are a timeout, a stuck disk, and a failure of the
            // work.
            match tokio::time::timeout(TIME_LIMIT, maintenance).await {
                // Success, or a stuck disk, which has already been reported.
                Ok(Ok(Ok(())) | Err(_)) => {}
                // A full directory gets upkeep every second, so its failures would flood the log.
                // A log that does not open there has already been reported.
                Ok(Ok(Err(_))) if self.full.contains(&replica.log_dir()) => {}
                Ok(Ok(Err(code))) => {
                    tracing::warn!(partition = %replica.name, %code, "log maintenance failed");
                }
                Err(_) => {
                    tracing::warn!(partition = %replica.name, "the partition does not respond: skipping its maintenance");
                }
            }
        }
    }

    /// Whether there may be work for a partition. A log that is not open has only retention.
    fn may_concern(&self, replica: &Replica) -> bool {
        if replica.is_offline() {
            return false;
        }
        let needs_room = self.full.contains(&replica.log_dir());
        if needs_room || self.due.contains(&replica.id) || self.tasks.contains(&Task::Retention) {
            return true;
        }
        replica.open_view().is_some_and(|view| {
            [Task::Producers, Task::Flush].iter().any(|task| self.tasks.contains(task))
                || (self.tasks.contains(&Task::Sealed) && view.has_unsynced_segments())
        })
    }

    /// Whether a closed log must be opened for upkeep: it has records, and retention or encryption
    /// applies to them, or its disk is full.
    async fn must_open(&self, replica: &Arc<Replica>) -> bool {
        let config = replica.settings().config.clone();
        let has_limits = config.delete && (config.retention_ms >= 0 || config.retention_bytes >= 0);
        // The data keys of an encrypted log may need a new master key.
        // On a full disk, any log may have deleted records or files that an earlier process has left.
        let needs_room = self.full.contains(&replica.log_dir());
        if !has_limits && !needs_room && config.encryption_key.is_none() {
            return false;
        }
        let logs = self.spec.logs.clone();
        let checked = replica.clone();
        let has_records = replica
            .device()
            .run(move || logs.has_records(checked.log_dir(), &checked.name).unwrap_or(false));
        has_records.await.unwrap_or(false)
    }

    /// Runs this round's tasks on one log in its actor, and then the part that waits for the disk
    /// on the blocking pool: removing files, updating data keys and syncing.
    async fn maintain(&self, replica: &Arc<Replica>) -> Result<(), ErrorCode> {
        let now = self.spec.clock.now();
        let tasks = self.tasks.clone();
        let needs_room = self.full.contains(&replica.log_dir());
        if tasks.contains(&Task::Retention) {
            replica.measure_references().await?;
        }

        // Retention goes by a time that other nodes confirm, since this node's clock may be wrong.
        // It does not run while deletions are paused, unless the disk is full.
        let deletions = self.spec.table.deletions();
        let applies_retention = needs_room || !deletions.is_paused();
        let retention_time = applies_retention.then(|| deletions.confirmed_time(&self.spec.clock));
        let upkeep = replica
            .with_log(move |log| maintain_log(log, &tasks, needs_room, retention_time, now))
            .await?;
        match upkeep.retained {
            Ok(deleted) => self.spec.metrics.logs.deleted(deleted.segments, deleted.bytes),
            // The full log directory has already been reported.
            Err(error) if needs_room && error.is_disk_full() => {}
            Err(error) => {
                tracing::error!(partition = %replica.name, %error, "cannot apply retention");
            }
        }

        if let Some(due) = upkeep.next_removal {
            self.removals.borrow_mut().push((replica.id, due));
        }
        if !upkeep.remove.is_empty() {
            let logs = self.spec.logs.clone();
            // Await the file removal, so that only one runs at a time.
            let _ = spawn_blocking(move || logs.remove_files(&upkeep.remove)).await;
        }

        // The log of an encrypted topic has keys of its own, which may need an update.
        if let Some(key_update) = upkeep.keys.transpose() {
            let updating = spawn_blocking(move || key_update?.run());
            if let Ok(Err(error)) = updating.await {
                tracing::warn!(partition = %replica.name, %error, "cannot update the log's data keys; will retry");
            }
        }

        self.sync_log(replica, upkeep.flush).await?;
        if self.tasks.contains(&Task::Retention) {
            replica.look_for_hole().await;
        }
        Ok(())
    }

    /// Runs the sync that a log has `prepared`, if one is due.
    async fn sync_log(
        &self,
        replica: &Arc<Replica>,
        prepared: Result<Option<FlushTask>, Error>,
    ) -> Result<(), ErrorCode> {
        match prepared {
            Ok(Some(task)) => {
                let metrics = self.spec.metrics.clone();
                let clock = self.spec.clock.clone();
                flush(replica.clone(), task, metrics, clock).await
            }
            Ok(None) => Ok(()),
            // An earlier sync has failed on a full disk, and the kernel may have dropped its data.
            // So write the unsynced files again, on the blocking pool. The next round syncs them.
            Err(error) if error.is_shortage() => replica.exchange_log(rewrite_unsynced()).await,
            Err(error) => {
                tracing::error!(partition = %replica.name, %error, "the log cannot be synced");
                Ok(())
            }
        }
    }
}

/// Syncs a log on the blocking pool, and tells the log the result. A failed sync makes the log
/// fail, unless a shortage has caused it.
async fn flush(
    replica: Arc<Replica>,
    task: FlushTask,
    metrics: Arc<Metrics>,
    clock: Clock,
) -> Result<(), ErrorCode> {
    let timer = clock.clone();
    let synced = spawn_blocking(move || {
        let begun = timer.now();
        let synced = task.run();
        metrics.logs.flushed(timer.now() - begun);
        (synced, task)
    });
    match synced.await {
        Ok((Ok(()), task)) => {
            let now = clock.now();
            replica.with_log(move |log| log.flushed(&task, now)).await
        }
        Ok((Err(error), _)) if error.is_shortage() => {
            tracing::warn!(partition = %replica.name, %error, "cannot sync the log; retrying in the next round");
            Ok(())
        }
        // The kernel may have dropped the data that it could not write: the log is opened again.
        Ok((Err(error), _)) => {
            tracing::error!(partition = %replica.name, %error, "the log cannot be synced");
            replica.with_log(Log::fail).await
        }
        // The sync has panicked.
        Err(_) => Err(ErrorCode::UnknownServerError),
    }
}

/// Runs the upkeep `tasks` on one log, inside the partition's actor, and prepares the work that
/// must wait for the disk.
///
/// Retention and the expiry of producers go by the time `as_of`, which is `None` while deletions
/// are paused. `needs_room` means that the disk is full, so that space is freed without delay.
fn maintain_log(
    log: &mut Log,
    tasks: &BTreeSet<Task>,
    needs_room: bool,
    as_of: Option<Millis>,
    now: Millis,
) -> LogUpkeep {
    let retained = match as_of {
        Some(as_of) if needs_room || tasks.contains(&Task::Retention) => {
            log.retain_as_of(as_of, now)
        }
        _ => Ok(Retained::default()),
    };
    if needs_room {
        // Retention leaves an active segment whose records are all deleted. After an error, the
        // next round tries again.
        drop(log.drop_deleted(now));
    }
    if let Some(as_of) = as_of
        && tasks.contains(&Task::Producers)
    {
        log.expire_producers(as_of);
    }

    // The maintenance of an encrypted log's data keys goes with the retention check.
    let keys = if tasks.contains(&Task::Retention) { log.prepare_keys() } else { Ok(None) };
    // The files of deleted segments whose delay has passed; on a full disk, all of them.
    let remove = log.take_due(if needs_room { Millis::MAX } else { now });
    let flush = if tasks.contains(&Task::Flush) && log.is_flush_due(now) {
        log.prepare_flush(log.log_end_offset())
    } else if tasks.contains(&Task::Sealed) || log.view().is_tiered() {
        // Sync the closed ("sealed") segments. An uploaded segment is deleted locally only when it
        // is synced.
        log.prepare_flush_sealed()
    } else {
        Ok(None)
    };
    LogUpkeep { retained, remove, next_removal: log.next_removal(), keys, flush }
}

impl Actor for Upkeep {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.notify(Tick);
        ctx.run_interval(ROOM_EVERY, Self::make_room);
    }
}

/// The message that starts the upkeep schedule.
struct Tick;

vltava_runtime::without_reply!(Tick);

impl Handler<Tick> for Upkeep {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

vltava_runtime::stops_at_once!(Upkeep);
