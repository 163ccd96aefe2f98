//! The actor that replicates partitions from one leader: fetches records, and has each partition's own actor append
//! them.
//!
//! As soon as the logs have the records of a response, the next request leaves: it tells the leader how far this
//! replica is, and producers with `acks=all` wait for that. The logs are written at the same time, each by the actor of
//! its partition.
//!
//! All state is in one task, [`Fetching::run`]. An actor that has died starts again with the same partitions, and asks
//! their logs where they end.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Recipient};
use arc_swap::ArcSwap;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::damage::{begin_remedy, find_damage, truncate_damaged};
use super::follower_start::LeaderStart;
use super::link::Link;
use super::machine::Machine;
use super::messages::{EARLIEST, Follower, LATEST, read_range};
use super::position::{Failure, Followed, Job, LeaderRange, Moved, Position, Task};
use super::quota::{self, ReplicationQuota};
use super::syncing::DueSync;
use super::targets::{FetcherId, Target};
use super::widths::Traffic;
use super::{evicting, follower_log, tiered};
use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use vltava_client::{ClientError, Connection, Route};
use vltava_config::Config;
use vltava_log::Log;
use vltava_log::manager::LogManager;
use vltava_log::settings::LogSettings;
use vltava_metadata::healer_journal;
use vltava_metrics::{FetcherCounts, Lag, Metrics};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, TopicIdPartition};
use vltava_runtime::relay::relayed;
use vltava_runtime::supervision::DeathWatch;

/// How often the metrics of the partitions are updated, at most.
const REPORT_MS: Millis = 1_000;
/// The most partitions whose metrics a fetcher updates per second; with more, it updates less often.
const REPORTED_PER_S: Millis = 2_000;

/// The longest pause of a throttled replica before it checks the quota again: the rate may have been raised.
const PAUSE_MAX_MS: Millis = 1_000;

/// How often a fetcher that waits for its logs checks whether their disk is stuck.
const RECOUNT_MS: Millis = 100;

/// A fetcher has passed the check with this number. Its earlier requests are answered then, and the
/// jobs that it began before the check are in the mailboxes of their partitions.
pub(super) struct Checked(pub FetcherId, pub u64);

vltava_runtime::without_reply!(Checked);

/// What a fetcher has met since the manager last looked. The number of fetchers depends on it.
#[derive(Debug, Default)]
pub(super) struct Tally {
    bytes: AtomicU64,
    appends: AtomicU64,
    is_refused: AtomicBool,
}

impl Tally {
    fn count_append(&self, bytes: usize) {
        if bytes > 0 {
            self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            self.appends.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Adds the counts to `traffic`, and begins anew.
    pub(super) fn drain_into(&self, traffic: &mut Traffic) {
        traffic.bytes += self.bytes.swap(0, Ordering::Relaxed);
        traffic.appends += self.appends.swap(0, Ordering::Relaxed);
        traffic.is_refused |= self.is_refused.swap(false, Ordering::Relaxed);
    }
}

/// The dependencies of a fetcher.
#[derive(Clone)]
pub(super) struct FetcherSpec {
    /// The leader and the number of the fetcher.
    pub id: FetcherId,
    /// The fetcher's current assignment: the leader's address and the partitions.
    pub target: Arc<watch::Sender<Target>>,
    /// The fetcher's traffic, for the manager.
    pub tally: Arc<Tally>,
    pub manager: Recipient<Checked>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    /// The log directories, which must learn of truncations.
    pub logs: Arc<LogManager>,
    /// The node's configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// The epoch of this broker's registration; −1 before it is registered.
    pub broker_epoch: Arc<dyn Fn() -> i64 + Send + Sync>,
    /// How to reach the leader.
    pub route: Route,
    pub clock: Clock,
    /// The budget of all throttled replicas.
    pub quota: Arc<ReplicationQuota>,
    pub metrics: Arc<Metrics>,
}

/// The actor that fetches from one leader.
#[doc(alias = "ReplicaFetcherThread")]
pub(super) struct Fetcher {
    spec: FetcherSpec,
    counts: Arc<FetcherCounts>,
    _watch: DeathWatch,
}

impl Fetcher {
    /// A fetcher that has not begun.
    pub(crate) fn new(spec: FetcherSpec, watch: DeathWatch) -> Self {
        let counts = spec.metrics.replication.fetcher(spec.id.0, spec.id.1);
        Self { spec, counts, _watch: watch }
    }
}

impl Actor for Fetcher {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.counts.set_up(true);
        let fetching = Fetching::new(self.spec.clone(), self.counts.clone());
        ctx.spawn(wrap_future::<_, Self>(fetching.run()).map(|(), _, ctx| ctx.stop()));
    }
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.counts.set_up(false);
    }
}

vltava_runtime::stops_at_once!(Fetcher);

/// The result of work that runs alongside the fetch requests.
enum Done {
    /// A job has run in the actor of its partition. The partition must `pause` for the quota.
    Job {
        id: TopicIdPartition,
        epoch: LeaderEpoch,
        result: Result<Position, Failure>,
        pause: Millis,
    },
    /// The leader has reported where its logs begin and end.
    Ranges(Vec<(TopicIdPartition, LeaderEpoch, Result<LeaderRange, ErrorCode>)>),
    /// The leader has reported where to continue for partitions whose next records are in remote storage.
    Targets(Vec<(Moved, Result<tiered::Target, ErrorCode>)>),
    /// Remote storage has responded for a partition whose next records the leader has only there.
    Resumed(Moved, Result<Task, ErrorCode>),
}

/// The task of a fetcher, with all its state.
struct Fetching {
    spec: Rc<FetcherSpec>,
    counts: Arc<FetcherCounts>,
    machine: Machine,
    link: Link,
    /// The work that runs in tasks of its own: all but appends.
    working: JoinSet<Done>,
    /// The monotonic time of the last update of the metrics.
    reported: Millis,
    /// The node's count of log failures when the state machine was last notified.
    log_failures: u64,
}

impl Fetching {
    fn new(spec: FetcherSpec, counts: Arc<FetcherCounts>) -> Self {
        let backoff_ms = Millis::from(spec.config.load().replica_fetch_backoff_ms());
        Self {
            machine: Machine::new(backoff_ms),
            link: Link::new(
                spec.id,
                spec.config.clone(),
                spec.broker_epoch.clone(),
                spec.route.clone(),
            ),
            working: JoinSet::new(),
            reported: 0,
            log_failures: log_failures(&spec),
            spec: Rc::new(spec),
            counts,
        }
    }

    fn now(&self) -> Millis {
        self.spec.clock.monotonic()
    }

    /// Fetches as long as the actor lives. Each turn of the loop starts all work that the state
    /// machine asks for, and then waits for the next event.
    async fn run(mut self) {
        let mut target = self.spec.target.subscribe();
        target.mark_changed();
        // Reuse one timer, since one per request would cost a system call. It is moved to an
        // earlier deadline at once, but to a later one only after it has fired.
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut timer_at = None;
        // Appends are polled in this loop, since a task for each would cost more than the append.
        // All other jobs are tasks in `self.working`.
        let mut appending = FuturesUnordered::new();

        loop {
            // Take over a new assignment: the leader's address and the partitions.
            // The sender is in `spec`, so the channel is open.
            if target.has_changed().unwrap_or(false) {
                let target = target.borrow_and_update().clone();
                self.link.turn_to(&target, &mut self.machine);
                self.machine.assign(&target.partitions, self.now());
            }
            self.check_log_failures();

            // Start the work on the logs, the questions to the leader, and the next fetch.
            for job in self.machine.take_jobs() {
                let spec = self.spec.clone();
                let counts = self.counts.clone();
                match job.task {
                    Task::Append { .. } => appending.push(run_job(spec, counts, job)),
                    _ => {
                        self.working.spawn_local(relayed(run_job(spec, counts, job)));
                    }
                }
            }
            self.ask_leader();
            let now = self.now();
            // Do not wait for jobs on a stuck disk.
            let next_disk_check = self.discount_stuck(now);
            self.link.begin_next_operation(&mut self.machine, now);
            self.report(now);

            // Set the timer for the earliest deadline, unless it fires earlier anyway.
            let deadlines =
                [self.machine.deadline(), self.link.deadline(&self.machine), next_disk_check];
            if let Some(deadline) = deadlines.into_iter().flatten().min()
                && timer_at.is_none_or(|set_for| deadline < set_for)
            {
                let delay = Duration::from_millis((deadline - now).max(0).unsigned_abs());
                timer.as_mut().reset(Instant::now() + delay);
                timer_at = Some(deadline);
            }

            tokio::select! {
                // Poll the branches in a fixed order, so that a simulation can repeat a run.
                biased;
                // The next iteration of the loop reads the new target.
                _ = target.changed() => target.mark_changed(),
                Some(done) = self.working.join_next(), if !self.working.is_empty() => {
                    self.on_done(done, self.now());
                    while let Some(done) = self.working.try_join_next() {
                        self.on_done(done, self.now());
                    }
                }
                Some(done) = appending.next(), if !appending.is_empty() => {
                    let now = self.now();
                    self.on_done(Ok(done), now);
                    while let Some(Some(done)) = appending.next().now_or_never() {
                        self.on_done(Ok(done), now);
                    }
                }
                // The link has connected, got a response, or ended its backoff.
                step = self.link.step() => {
                    let now = self.now();
                    let has_leader_answered = self.link.finish_operation(step, &mut self.machine, now);
                    if has_leader_answered {
                        self.counts.answered(self.machine.streams());
                    }
                    self.tell_manager();
                }
                () = &mut timer, if timer_at.is_some() => {
                    timer_at = None;
                    self.machine.wake(self.now());
                }
            }
        }
    }

    /// Reports a check that the link has passed, and a leader that refuses it.
    fn tell_manager(&mut self) {
        if let Some(check) = self.link.take_passed_check() {
            self.spec.manager.do_send(Checked(self.spec.id, check));
        }
        if self.link.is_refused() {
            self.spec.tally.is_refused.store(true, Ordering::Relaxed);
        }
    }

    /// Has every log report its position again if a log has failed since the last check. Called
    /// before each fetch, because a fetch tells the leader where the logs end.
    fn check_log_failures(&mut self) {
        let failures = log_failures(&self.spec);
        if failures != self.log_failures {
            self.log_failures = failures;
            self.machine.locate_all(self.now());
        }
    }

    /// Keeps a disk that is stuck from holding up the partitions of other disks. Gives the time of the next call.
    fn discount_stuck(&mut self, now: Millis) -> Option<Millis> {
        if self.machine.is_full() {
            let table = &self.spec.table;
            self.machine
                .discount(|id| table.get(id).is_some_and(|replica| replica.device().is_stuck()));
        }
        self.machine.is_full().then_some(now + RECOUNT_MS)
    }

    /// Sends the questions that the fetcher's state machine has for the leader.
    fn ask_leader(&mut self) {
        self.ask_targets();
        let out_of_range = self.machine.take_out_of_range();
        if out_of_range.is_empty() {
            return;
        }
        match self.link.connection() {
            Some(connection) => {
                let asking = ask_ranges(self.link.follower, connection.clone(), out_of_range);
                self.working.spawn_local(asking);
            }
            None => {
                for (id, followed) in out_of_range {
                    let lost = Err(ErrorCode::NetworkException);
                    self.machine.ranged(id, followed.leader_epoch, lost, self.now());
                }
            }
        }
    }

    /// Asks the leader about the partitions whose next records are in remote storage.
    fn ask_targets(&mut self) {
        let moved = self.machine.take_moved();
        if moved.is_empty() {
            return;
        }
        let Some(connection) = self.link.connection().cloned() else {
            let now = self.now();
            for partition in &moved {
                self.machine.resume(partition, Err(ErrorCode::NetworkException), now);
            }
            return;
        };
        let skips_uploaded = self.spec.config.load().follower_fetch_last_tiered_offset_enable();
        let asking = tiered::ask_targets(self.link.follower, connection, moved, skips_uploaded);
        self.working.spawn_local(async move { Done::Targets(asking.await) });
    }

    /// Passes the result of finished work to the state machine, or starts its next step.
    fn on_done(&mut self, done: Result<Done, JoinError>, now: Millis) {
        match done {
            Ok(Done::Job { id, epoch, result, pause }) => {
                self.machine.done(id, epoch, result, pause, now);
            }
            Ok(Done::Ranges(ranges)) => {
                // After `OFFSET_OUT_OF_RANGE`, the leader has said where its logs begin and end.
                for (id, epoch, range) in ranges {
                    self.machine.ranged(id, epoch, range, now);
                }
            }
            Ok(Done::Targets(targets)) => {
                // After `OFFSET_MOVED_TO_TIERED_STORAGE`, the leader has said where to continue.
                // Next, remote storage must be asked for the log's state at that offset.
                for (moved, target) in targets {
                    let spec = self.spec.clone();
                    self.working.spawn_local(async move {
                        let task = async { tiered::next_task(&spec, &moved, target?).await }.await;
                        Done::Resumed(moved, task)
                    });
                }
            }
            // Remote storage has answered, and the partition's log can begin there.
            Ok(Done::Resumed(moved, task)) => self.machine.resume(&moved, task, now),
            // Propagate a subtask's panic to the fetcher actor. Nothing else ends a subtask early.
            Err(error) => {
                if let Ok(panic) = error.try_into_panic() {
                    std::panic::resume_unwind(panic);
                }
            }
        }
    }

    /// Updates the metrics of the partitions, now and then.
    fn report(&mut self, now: Millis) {
        let interval_ms = self.machine.partition_count() as Millis * 1_000 / REPORTED_PER_S;
        if now - self.reported < interval_ms.max(REPORT_MS) {
            return;
        }
        self.reported = now;
        let lags = self.machine.lags().map(|(id, followed, records)| Lag {
            topic: followed.topic.clone(),
            partition: id.partition,
            records,
        });
        self.counts.report(lags.collect(), self.machine.failed());
    }
}

/// Runs a job of the state machine in the actor of its partition, and charges its records to the
/// replication quota. The result says how long the partition must pause for that quota.
async fn run_job(spec: Rc<FetcherSpec>, counts: Arc<FetcherCounts>, job: Job) -> Done {
    let Job { id, leader_epoch: epoch, task, errors } = job;
    let Some(replica) = spec.table.get(&id) else {
        let result = Err(Failure::Refused(ErrorCode::UnknownTopicOrPartition));
        return Done::Job { id, epoch, result, pause: 0 };
    };
    // A replica that cannot serve must not fetch, or it would join the in-sync set and might lead.
    // That is so if its disk hangs or has only just recovered (`stays_away`), or if the master key
    // of its encrypted topic is missing. The key is checked in `Task::Locate`, which asks a log for
    // its position before the first fetch, since an idle partition has no append that would fail.
    let lacks_key = matches!(task, Task::Locate) && replica.missing_key(&spec.logs).is_some();
    if replica.stays_away() || lacks_key {
        let result = Err(Failure::Refused(ErrorCode::KafkaStorageError));
        return Done::Job { id, epoch, result, pause: 0 };
    }

    // On a stalled disk, drop the fetched records instead of holding them in memory. They are fetched again later.
    let task = if replica.device().is_stalled() { Task::Locate } else { task };
    let charged_bytes = bytes_for_quota(&task);
    let result = change_log(&spec, &replica, task, epoch, errors).await;

    let mut pause = 0;
    if let Some(bytes) = charged_bytes
        && let Ok(position) = &result
    {
        counts.appended(bytes);
        spec.tally.count_append(bytes);
        if is_subject_to_throttle(&replica, bytes, position) {
            pause = pause_after(&spec, &replica, bytes);
        }
    }
    Done::Job { id, epoch, result, pause }
}

/// Returns the bytes that `task` charges to the replication quota, or `None` if it does not consult
/// the quota at all.
fn bytes_for_quota(task: &Task) -> Option<usize> {
    match task {
        Task::Append { records, .. } if !records.is_empty() => Some(records.len()),
        // `Locate` may follow a throttle pause, and the quota may still be exceeded.
        Task::Locate => Some(0),
        _ => None,
    }
}

/// Whether a replica may be throttled after appending `bytes` of records up to `position`.
///
/// That holds only for a replica that is catching up. It fetches old records, which are committed
/// already, whereas a replica in sync fetches uncommitted ones. Without an append the replica's state
/// in the metadata tells, which no change of its fetcher or its leader can lose.
fn is_subject_to_throttle(replica: &Replica, bytes: usize, position: &Position) -> bool {
    if bytes == 0 {
        return !replica.may_be_elected();
    }
    position.high_watermark >= position.end
}

/// A number that grows whenever a log may have become unusable: it has failed, or the master keys have changed.
fn log_failures(spec: &FetcherSpec) -> u64 {
    spec.table.log_failures() + spec.logs.master_keys().changes()
}

/// How long the replica must pause after `bytes` of records, to keep to the quota.
fn pause_after(spec: &FetcherSpec, replica: &Replica, bytes: usize) -> Millis {
    let settings = replica.settings();
    let throttled = &settings.config.follower_replication_throttled_replicas;
    let config = spec.config.load();
    // The topic's throttled replicas and the healer's list of moves are almost always empty.
    let is_throttled = quota::is_throttled(throttled, replica.name.partition, config.node_id());
    let throttled_rate = is_throttled.then(|| config.follower_replication_throttled_rate());
    let moves = config.healer_journal();
    let is_healer_move = healer_journal::moves_to(moves, &replica.name, config.node_id());

    let rate = match throttled_rate {
        _ if is_healer_move => {
            config.healer_bytes_per_second().min(throttled_rate.unwrap_or(i64::MAX))
        }
        // A throttle list that is left without a rate would otherwise clear the quota debt of the healer's moves.
        Some(rate) if rate < i64::MAX || moves.is_empty() => rate,
        _ => return 0,
    };
    spec.quota.spend(bytes, rate, spec.clock.monotonic()).min(PAUSE_MAX_MS)
}

/// Whether a task may take longer than the other partitions of its thread should wait: a truncation reads the records
/// that stay, and `flush.messages` or `flush.ms` may ask for a sync. With `flush.messages=1` that follows the task.
fn waits_for_disk(task: &Task, settings: &LogSettings) -> bool {
    let writes = match task {
        Task::Append { records, .. } => !records.is_empty() && !settings.syncs_each(),
        _ => true,
    };
    task.truncates() || task.deletes() || (writes && settings.syncs_records())
}

/// Runs a task on the log in the partition's actor, syncs the log if that is due, and returns its
/// new position. `errors` counts the partition's errors so far.
///
/// `Task::Locate` asks the log for its position. It is the first task, and follows each error, so it
/// is also where the repair of damage begins.
async fn change_log(
    spec: &FetcherSpec,
    replica: &Arc<Replica>,
    task: Task,
    leader_epoch: LeaderEpoch,
    errors: u32,
) -> Result<Position, Failure> {
    // Before a repair, scan the log for further damage, outside the partition's actor.
    let begins_repair = matches!(task, Task::Locate) && replica.is_under_repair();
    let damaged = if begins_repair {
        Some(Box::pin(find_damage(&spec.clock, replica, leader_epoch)).await)
    } else {
        None
    };
    // Records that are truncated or deleted are kept for a while, counted from this time. So it
    // must not come from a clock that is behind, which `stamp` corrects by the other nodes' clocks.
    let now = if task.truncates() || task.deletes() {
        spec.table.deletions().stamp(&spec.clock)
    } else {
        spec.clock.now()
    };
    let replica_in_actor = replica.clone();
    let logs = spec.logs.clone();
    let is_blocking = begins_repair || waits_for_disk(&task, &replica.settings().log);
    // For an append: its size, and how many of the newest bytes should stay in the page cache.
    let eviction = match &task {
        Task::Append { records, .. } => {
            evicting::kept_bytes(&spec.config.load()).map(|kept| (records.len(), kept))
        }
        _ => None,
    };

    // This part runs in the partition's actor. It returns the new position with the sync that is
    // due, if any, and whether the log start has moved.
    let change = move |log: &mut Log| {
        check_before_task(&replica_in_actor, log, &task, leader_epoch)?;
        if matches!(task, Task::Locate) {
            begin_remedy(&replica_in_actor, log, damaged.as_deref(), errors, now)?;
        }

        let start = log.log_start_offset();
        let done = carry_out(&replica_in_actor, &logs, log, task, leader_epoch, now);
        let has_deleted = log.log_start_offset() > start;
        if has_deleted {
            logs.note(replica_in_actor.log_dir(), &replica_in_actor.name, || log.offsets());
        }
        if done.is_ok()
            && let Some((appended, kept)) = eviction
        {
            evicting::after_append(&replica_in_actor, log, appended, kept);
        }
        let done = done.map_err(|error| report_failure(&replica_in_actor, &error, errors));
        Ok((done.map(|position| (position, DueSync::begin(log, now))), has_deleted))
    };

    let changed = if is_blocking {
        Box::pin(replica.with_log_blocking(change)).await
    } else {
        replica.with_log(change).await
    };
    let (done, has_deleted) = changed.map_err(Failure::Refused)??;

    if has_deleted {
        // Store the new log start durably, since the next fetch reports it, and the leader may then
        // answer DeleteRecords. That holds after a failed append too. An error is ignored: on a
        // full disk the replica must go on, and the upkeep stores the start when there is room.
        let _ = Box::pin(replica.store_start(&spec.logs)).await;
    }

    let (position, sync) = done?;
    if let Some(sync) = sync {
        sync.finish(replica, now).await.map_err(|error| report_failure(replica, &error, errors))?;
    }
    if position.missing_from.is_some() && replica.must_yield_first() {
        replica.report_if_short();
        return Err(Failure::Refused(ErrorCode::ReplicaNotAvailable));
    }
    Ok(position)
}

/// Fails if `task` must not run on the log. Checked in the partition's actor, because the replica
/// may have changed while the message waited.
fn check_before_task(
    replica: &Replica,
    log: &Log,
    task: &Task,
    leader_epoch: LeaderEpoch,
) -> Result<(), Failure> {
    if !replica.follows(leader_epoch) {
        return Err(Failure::Outdated(replica.leader_epoch()));
    }
    // The log may still be open after its directory has failed.
    if replica.is_offline() {
        return Err(Failure::Refused(ErrorCode::KafkaStorageError));
    }
    // A repair must end when too few others are in sync, since writers then wait for this replica.
    // If the log is still repairing, fail: the `Locate` that follows the error ends the repair.
    if !matches!(task, Task::Locate) && log.repair_offset().is_some() && !replica.is_under_repair()
    {
        return Err(Failure::Refused(ErrorCode::KafkaStorageError));
    }
    Ok(())
}

/// Logs the error of a task: as a warning if it is the first of a series.
fn report_failure(replica: &Replica, error: &Error, errors: u32) -> Failure {
    let partition = &replica.name;
    if errors == 0 {
        tracing::warn!(%partition, %error, "cannot apply the leader's response to a follower's log");
    } else {
        tracing::debug!(%partition, %error, "cannot apply the leader's response to a follower's log");
    }
    Failure::Refused(error.code())
}

/// Runs a task on the log, and reports its side effects. The replica is told of the end of a repair
/// and of a failed write. The log directory is told of a truncation, to correct its checkpoints.
fn carry_out(
    replica: &Replica,
    logs: &LogManager,
    log: &mut Log,
    task: Task,
    leader_epoch: LeaderEpoch,
    now: Millis,
) -> Result<Position, Error> {
    let room = logs.dirs()[replica.log_dir()].room();
    let history = replica.history();
    replica.note_leader_start(LeaderStart::from_task(&task, history, now).offset);
    let task = follower_log::unless_too_large(log, task, room, history, now);

    let truncations_before = log.truncations();
    let was_repairing = log.repair_offset().is_some();
    let is_truncation = task.truncates() && !was_repairing;
    let high_watermark_before = log.view().high_watermark();
    // `Locate` follows each error. What failed may have been the update of the checkpoints after an
    // earlier truncation, so that is repeated.
    let repeats_checkpoint_update = matches!(task, Task::Locate);
    let start_before = log.log_start_offset();

    let done = match follower_log::carry_out(log, task, leader_epoch, history, now) {
        // A damaged batch prevents the truncation. Truncate further back, or, if this replica may
        // still be elected, have it leave the in-sync set first.
        Err(error @ Error::Corrupt(_)) if is_truncation => {
            truncate_damaged(replica, log, error, now)
        }
        done => done,
    };

    let has_ended_repair = was_repairing && log.repair_offset().is_none();
    if has_ended_repair {
        replica.end_repair(done.is_ok());
    }
    let has_truncated = log.truncations() != truncations_before;
    if has_truncated || log.log_start_offset() != start_before {
        // The removed records may have gone into a new folder beside the log.
        logs.note_folders(replica.log_dir(), &replica.name);
    }
    if done.as_ref().is_err_and(Error::is_shortage) {
        replica.note_failed_write();
    }

    // Update the directory's checkpoints after a truncation, even if the task has failed later.
    let updated = if has_truncated || repeats_checkpoint_update {
        let has_cut_committed_records = log.view().high_watermark() < high_watermark_before;
        if has_cut_committed_records {
            logs.cut(replica.log_dir(), &replica.name, log.offsets())
        } else {
            logs.truncated(replica.log_dir(), &replica.name, log.offsets())
        }
    } else {
        Ok(())
    };
    let position = done?;
    updated?;
    Ok(position)
}

/// Asks the leader where the logs of these partitions begin and end.
async fn ask_ranges(
    follower: Follower,
    connection: Arc<Connection>,
    partitions: Vec<(TopicIdPartition, Followed)>,
) -> Done {
    let asked = async {
        let latest = connection.ask(&follower.list_offsets(&partitions, LATEST)).await?;
        let earliest = connection.ask(&follower.list_offsets(&partitions, EARLIEST)).await?;
        Ok::<_, ClientError>((earliest, latest))
    };
    let answers = asked.await;
    let mut ranges = Vec::with_capacity(partitions.len());
    for (id, followed) in &partitions {
        let range = match &answers {
            Ok((earliest, latest)) => read_range(earliest, latest, id, followed),
            Err(_) => Err(ErrorCode::NetworkException),
        };
        ranges.push((*id, followed.leader_epoch, range));
    }
    Done::Ranges(ranges)
}
