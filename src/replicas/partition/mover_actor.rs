//! Moves replicas between the log directories of this node: copies a log while it is written to, and replaces it by the
//! copy when that is complete.
//!
//! Each move is a task. `num.replica.alter.log.dirs.threads` of them run at a time, and share the rate
//! `replica.alter.log.dirs.io.max.bytes.per.second`. A move that is interrupted by a stop continues at the next start.
//! Logs are only used on the blocking pool.
//!
//! KIP-113: `AlterReplicaLogDirs` starts a move, DescribeLogDirs shows it as a future replica with its lag.
//!
//! The controller is told the new log directory when the future log has caught up, and the swap follows once it has
//! stored that (KIP-858). Otherwise a start without the new disk would look in the old directory and create an empty
//! log. In between, the log is not where the metadata says. A start without the old disk detects that from the future
//! log (`home`), so a cancelled one stays until the controller has the old directory again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, Handler, Message};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use super::directories::until_removable;
use super::future_log::{self, FutureLog, Move, Swapped};
use super::replica::Replica;
use super::reports::{Announce, Placed, directory_to_announce};
use super::table::PartitionTable;
use super::undo;
use vltava_config::{Config, paths};
use vltava_log::manager::LogManager;
use vltava_log::names;
use vltava_log::view::PartitionView;
use vltava_protocol::bucket::{Bucket, Fill};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, TopicPartition, Uuid};
use vltava_runtime::blocking::run_blocking;
use vltava_runtime::supervision::{DeathWatch, Port};
use vltava_runtime::task;

/// The backoff before a failed move is retried.
const BACKOFF: Duration = Duration::from_secs(10);
/// The longest sleep for the throttle: a cancelled move ends after that.
const SLEEP_MAX_MS: Millis = 500;
/// The delay before a log directory report that the controller has not stored is sent again.
const REPORT_AGAIN: Duration = Duration::from_secs(1);

/// The dependencies of the mover.
#[derive(Clone)]
pub struct MoverSpec {
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    pub clock: Clock,
    /// Asks the controller to store the log directory of a replica.
    pub placed: Port<Announce>,
}

/// Moves a replica to another log directory, or cancels its move if it is there already.
pub struct AlterLogDir {
    /// The replica.
    pub name: TopicPartition,
    /// The path of the log directory.
    pub path: PathBuf,
}

impl Message for AlterLogDir {
    type Result = Result<(), ErrorCode>;
}

/// Resumes a move to another log directory that an earlier process has begun.
pub(super) struct Resume {
    pub(super) replica: Arc<Replica>,
    /// The log directory of the copy.
    pub(super) to: usize,
    /// The name of the copy's directory.
    pub(super) left: String,
}

vltava_runtime::without_reply!(Resume);

/// The actor that moves replicas.
pub struct Mover {
    spec: MoverSpec,
    /// Permits to copy: `num.replica.alter.log.dirs.threads`, or one for each log directory.
    turns: Arc<Semaphore>,
    last_turns: Arc<Semaphore>,
    creating: Arc<Semaphore>,
    throttle: Arc<Mutex<Bucket>>,
    watch: DeathWatch,
}

impl Mover {
    /// A mover without moves.
    pub fn new(spec: MoverSpec, watch: DeathWatch) -> Self {
        let configured = spec.config.load().num_replica_alter_log_dirs_threads();
        let turns = configured
            .and_then(|threads| usize::try_from(threads).ok())
            .filter(|threads| *threads > 0)
            .unwrap_or(spec.logs.dirs().len());
        Self {
            spec,
            turns: Arc::new(Semaphore::new(turns.max(1))),
            last_turns: Arc::new(Semaphore::new(turns.max(1))),
            creating: Arc::new(Semaphore::new(1)),
            throttle: Arc::default(),
            watch,
        }
    }

    /// Handles AlterReplicaLogDirs for one partition: starts a move, and cancels one that goes
    /// elsewhere. For a replica that does not exist yet, it remembers the directory as preferred.
    fn alter(&self, request: &AlterLogDir, ctx: &mut Context<Self>) -> Result<(), ErrorCode> {
        if !names::has_future(&request.name) {
            // The topic's name is too long for the directory name of a future log.
            return Err(ErrorCode::InvalidTopicException);
        }

        let logs = &self.spec.logs;
        let data_dirs = self.spec.config.load().log_dirs();
        let path = data_dirs.iter().find(|dir| paths::is_same(dir, &request.path));
        let to = path.and_then(|path| logs.find_dir(path)).ok_or(ErrorCode::LogDirNotFound)?;
        if logs.dirs().get(to).is_none_or(|dir| dir.is_offline()) {
            return Err(ErrorCode::KafkaStorageError);
        }
        if self.spec.config.load().is_cordoned(&request.path) {
            // A cordoned log directory takes no new replicas.
            return Err(ErrorCode::InvalidReplicaAssignment);
        }

        let Some(replica) = self.spec.table.find(&request.name) else {
            // As in Kafka, the directory is remembered, and the caller gets an error all the same.
            self.spec.table.preferred_dirs.lock().insert(request.name.clone(), to);
            return Err(ErrorCode::ReplicaNotAvailable);
        };
        // A preference may have come too late for this replica. It must not apply to a later one.
        self.spec.table.preferred_dirs.lock().take(&request.name);
        if replica.is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }

        let earlier_move = self.spec.table.moving(&replica.id);
        if let Some(moving) = &earlier_move {
            if moving.to == to {
                return Ok(());
            }
            moving.cancel();
            self.spec.table.end_move(moving);
        }

        // Nothing is to do if the replica is in the requested directory. But the move that was just
        // cancelled may still complete, so in that case start a move back.
        if replica.log_dir() == to && earlier_move.is_none() {
            return Ok(());
        }
        if replica.log_dir() != to && logs.dirs().iter().any(|dir| dir.is_offline()) {
            // The offline log directory might already hold a copy of this partition.
            return Err(ErrorCode::KafkaStorageError);
        }
        self.begin(Move::new(replica, to, None), ctx);
        Ok(())
    }

    fn begin(&self, moving: Move, ctx: &mut Context<Self>) {
        let moving = Arc::new(moving);
        tracing::info!(partition = %moving.replica.name, to = moving.to, resumed = moving.resumed, "moving a replica");
        self.spec.table.begin_move(moving.clone());
        self.run(moving, ctx);
    }

    fn run(&self, moving: Arc<Move>, ctx: &mut Context<Self>) {
        let copying = MoveTask {
            spec: self.spec.clone(),
            turns: self.turns.clone(),
            last_turns: self.last_turns.clone(),
            creating: self.creating.clone(),
            throttle: self.throttle.clone(),
            moving,
        };
        ctx.spawn(
            wrap_future::<_, Self>(copying.run()).map(|(), mover, _| mover.show_move_count()),
        );
        self.show_move_count();
    }

    fn show_move_count(&self) {
        self.watch.detail(format!("{} moves", self.spec.table.move_count()));
    }
}

/// The task that moves one replica to another log directory.
struct MoveTask {
    spec: MoverSpec,
    turns: Arc<Semaphore>,
    /// Permits for a move's last phase, after the controller's response, which must not wait behind long copies.
    last_turns: Arc<Semaphore>,
    /// Held while the directory of a copy is created, before the move gets its permit.
    creating: Arc<Semaphore>,
    throttle: Arc<Mutex<Bucket>>,
    moving: Arc<Move>,
}

impl MoveTask {
    /// Moves the replica, and retries after failures, until the move is complete, cancelled or
    /// hopeless.
    async fn run(self) {
        let name = &self.moving.replica.name;
        if self.moving.replica.log_dir() == self.moving.to {
            // This is a move back, after a move away was cancelled. The cancelled move may be about
            // to swap the logs, which it does in the partition's actor. Once the actor has handled
            // this empty message, that swap has either happened or never will.
            let _ = self.moving.replica.with_log(|_| ()).await;
            if self.moving.replica.log_dir() == self.moving.to {
                return self.spec.table.end_move(&self.moving);
            }
        }

        if !self.moving.resumed {
            // Create the empty copy now, since the move may wait long for its turn. If the node
            // restarts meanwhile, it finds the copy and continues the move. An error is ignored:
            // the first attempt meets it again, and handles it. One copy is created at a time,
            // because thousands of moves may begin at once, and would keep all other work from the
            // disk.
            let _permit = self.creating.acquire().await;
            drop(self.open_copy().await);
        }

        loop {
            // A turn is a permit to copy: only a few moves run at a time.
            let turn = tokio::select! {
                // Poll the branches in a fixed order, so that a simulation can repeat a run.
                biased;
                () = self.moving.until_cancelled() => return self.abandon().await,
                turn = self.turns.acquire() => turn,
            };
            // An error would mean that the semaphore is closed, which never happens.
            let Ok(turn) = turn else { return };
            let old_dir = self.moving.replica.log_dir();
            match self.attempt(turn).await {
                // `true`: the copy has replaced the log. `false`: the move was cancelled.
                Ok(true) => return self.done(old_dir),
                Ok(false) => return self.abandon().await,
                // The copy has replaced the log already.
                Err(error) if self.moving.replica.log_dir() == self.moving.to => {
                    tracing::warn!(partition = %name, %error, "the replica has moved, but its log failed: reopening it");
                    return self.done(old_dir);
                }
                // The move was cancelled, or the replica's topic was deleted meanwhile.
                Err(_) if self.is_over() => return self.abandon().await,
                Err(error) if self.moving.replica.is_offline() => {
                    tracing::error!(partition = %name, %error, "cannot move the replica: its log has failed");
                    // Keep the future log for the next start: it may be the only copy left. It is removed when a new
                    // replica, whose log may differ from it, replaces the failed one.
                    self.moving.until_cancelled().await;
                    return self.abandon().await;
                }
                Err(error) if self.is_hopeless(&error) => {
                    tracing::error!(partition = %name, %error, "cannot move the replica");
                    return self.abandon().await;
                }
                Err(error) => {
                    tracing::warn!(partition = %name, %error, "moving the replica failed; trying again");
                    // The move may keep failing for a long time. Until the next attempt has caught
                    // up, the controller is told again that the replica is in its old directory.
                    self.moving.set_announced(false);
                    tokio::time::sleep(BACKOFF).await;
                }
            }
        }
    }

    /// Whether another attempt would fail again: the copy belongs to another topic, or its disk
    /// failed.
    fn is_hopeless(&self, error: &Error) -> bool {
        error.code() == ErrorCode::InconsistentTopicId || !self.spec.logs.is_working(self.moving.to)
    }

    /// Opens the copy, and returns it with the view of the replica's log. Returns `None` if an
    /// earlier, cancelled move has completed in the meantime.
    async fn open_copy(&self) -> Result<Option<(Arc<PartitionView>, FutureLog)>, Error> {
        // If the cleaner is replacing segments, this message waits for it. From then on the cleaner ignores the log.
        let read = self.moving.replica.with_log(|log| (log.view().clone(), log.truncations()));
        let (source, truncations) = read.await?;
        if self.moving.replica.log_dir() == self.moving.to {
            return Ok(None);
        }
        let logs = self.spec.logs.clone();
        let moving = self.moving.clone();
        let now = self.spec.clock.now();
        let copy = run_blocking(move || future_log::open(&logs, &moving, truncations, now)).await?;
        Ok(Some((source, copy)))
    }

    /// Copies the log, tells the controller, and swaps. Returns `true` when the copy has replaced
    /// the log, and `false` if the move is cancelled.
    async fn attempt(&self, turn: SemaphorePermit<'_>) -> Result<bool, Error> {
        let Some((source, copy)) = self.open_copy().await? else { return Ok(true) };
        let Some(mut copy) = self.catch_up(&source, copy).await? else { return Ok(false) };

        // Release the permit: other moves copy while this one waits for the controller, and many share one request.
        drop(turn);
        self.announce().await?;

        let _turn = self.last_turns.acquire().await;
        loop {
            let Some(complete) = self.catch_up(&source, copy).await? else { return Ok(false) };
            match self.swap(complete).await? {
                Swapped::Done => return Ok(true),
                Swapped::NotYet(unfinished) => copy = *unfinished,
                Swapped::Failed(error) => return Err(error),
            }
        }
    }

    /// Copies chunk after chunk, at the throttled rate, until the copy has all committed records of
    /// `source`. Returns the copy, or `None` if the move is cancelled.
    async fn catch_up(
        &self,
        source: &Arc<PartitionView>,
        mut copy: FutureLog,
    ) -> Result<Option<FutureLog>, Error> {
        loop {
            if self.is_over() {
                return Ok(None);
            }
            // Long waits are divided, so that a cancellation is noticed.
            let must_sleep_longer = self.sleep_for_throttle().await;
            if must_sleep_longer {
                continue;
            }

            let view = source.clone();
            let now = self.spec.clock.now();
            let truncations = copy.truncations;
            // The copy moves to the blocking pool for one chunk, and comes back with the result.
            let copying = run_blocking(move || {
                let copied = future_log::copy(&mut copy, &view, now)?;
                Ok((copied, copy))
            });
            let (copied, returned) = match copying.await {
                Ok(done) => done,
                Err(error) => {
                    // If the source has a damaged batch, have it repaired from the other replicas.
                    self.report_damage(&error, truncations).await;
                    return Err(error);
                }
            };
            copy = returned;

            // Charge the chunk to the throttle that all moves share. The next round sleeps for it.
            let rate = self.rate();
            self.throttle.lock().spend(
                copied as f64,
                Fill::from_rate(rate, 0),
                self.spec.clock.monotonic(),
            );
            if copied == 0 {
                return Ok(Some(copy));
            }
        }
    }

    /// Waits until the controller has the replica in the new log directory, or the move is cancelled.
    async fn announce(&self) -> Result<(), Error> {
        let Some(directory) = self.spec.logs.directory_id(self.moving.to) else { return Ok(()) };
        self.moving.set_announced(true);
        loop {
            if self.moving.replica.is_offline() || !self.spec.logs.is_working(self.moving.to) {
                return Err(ErrorCode::KafkaStorageError.into());
            }
            if self.is_over() || self.report(directory).await {
                return Ok(());
            }
        }
    }

    /// Waits until the metadata no longer has the directory of a cancelled move, or the replica is deleted.
    async fn withdraw(&self) {
        let spec = &self.spec;
        let replica = &self.moving.replica;
        while self.moving.was_announced()
            && self.has_replica()
            && let Some(directory) = directory_to_announce(&spec.table, &spec.logs, replica)
        {
            if replica.is_offline() {
                tokio::time::sleep(BACKOFF).await;
            } else if self.report(directory).await {
                return;
            }
        }
    }

    /// Reports a directory for the replica. True when the controller has stored it; false after [`REPORT_AGAIN`].
    async fn report(&self, directory: Uuid) -> bool {
        let (stored, answer) = oneshot::channel();
        let placed = Placed { id: self.moving.replica.id, directory };
        // If the send fails, the reply channel closes, and the report counts as not stored.
        drop(self.spec.placed.try_send(Announce { placed, stored }));
        let end = tokio::time::Instant::now() + REPORT_AGAIN;
        let is_stored = matches!(tokio::time::timeout_at(end, answer).await, Ok(Ok(())));
        if !is_stored {
            tokio::time::sleep_until(end).await;
        }
        is_stored
    }

    /// Reports damaged records that the move has met, so that they are repaired: perhaps nobody else reads them, and
    /// the replica would never move. Reports nothing if they cannot be repaired: a leader would resign after each
    /// attempt.
    async fn report_damage(&self, error: &Error, truncations: u64) {
        let replica = &self.moving.replica;
        if error.code() == ErrorCode::CorruptMessage
            && replica.can_be_repaired()
            // A truncation while the records were read looks like damage.
            && replica.with_log(|log| log.truncations()).await == Ok(truncations)
        {
            replica.report_damage(self.moving.view().log_end_offset(), error);
        }
    }

    /// Whether the move is cancelled, or its replica deleted.
    fn is_over(&self) -> bool {
        self.moving.is_cancelled() || !self.has_replica()
    }

    fn has_replica(&self) -> bool {
        let here = self.spec.table.get(&self.moving.replica.id);
        here.is_some_and(|here| Arc::ptr_eq(&here, &self.moving.replica))
    }

    fn rate(&self) -> i64 {
        self.spec.config.load().replica_alter_log_dirs_io_max_bytes_per_second()
    }

    /// Sleeps if the throttle requires it, for at most [`SLEEP_MAX_MS`]. Returns `true` if that was
    /// not long enough.
    async fn sleep_for_throttle(&self) -> bool {
        let wait_ms = self
            .throttle
            .lock()
            .wait_ms(Fill::from_rate(self.rate(), 0), self.spec.clock.monotonic());
        if wait_ms > 0 {
            let wait = Duration::from_millis(wait_ms.min(SLEEP_MAX_MS).unsigned_abs());
            tokio::time::sleep(wait).await;
        }
        wait_ms > SLEEP_MAX_MS
    }

    /// Replaces the replica's log by the copy, while the partition's actor waits.
    async fn swap(&self, copy: FutureLog) -> Result<Swapped, Error> {
        let logs = self.spec.logs.clone();
        let moving = self.moving.clone();
        let now = self.spec.clock.now();
        let (reply, answer) = oneshot::channel();
        // A group coordinator keeps the offsets that `vltava undo` can restore in files beside its
        // log. The copy lacks them, and must say so.
        let may_have_notes = undo::may_have_notes(&self.spec.config.load(), &moving.replica);
        let work = move |source| {
            if may_have_notes {
                undo::note_loss(&logs, &moving.replica, &copy.log.dir(), now);
            }
            let (log, swapped) = future_log::swap(&logs, &moving, source, copy, now)?;
            // An error means that the move's task is gone. The log has moved all the same.
            let _ = reply.send(swapped);
            Ok(log)
        };
        self.moving.replica.exchange_log(Box::new(work)).await?;
        Ok(answer.await.map_err(|_| ErrorCode::KafkaStorageError)?)
    }

    /// Ends a completed move, and has the old files removed.
    fn done(&self, old_dir: usize) {
        let replica = &self.moving.replica;
        tracing::info!(partition = %replica.name, to = self.moving.to, from = old_dir, "a replica has moved");
        if undo::may_have_notes(&self.spec.config.load(), replica) {
            self.spec.table.miss_note(self.spec.clock.now());
        }
        self.spec.table.end_move(&self.moving);
        self.remove_source(old_dir);
    }

    /// Removes the old directory after `file.delete.delay.ms`, when no reader needs its files any more.
    fn remove_source(&self, old_dir: usize) {
        let Some(path) = self.moving.take_source() else { return };
        let logs = self.spec.logs.clone();
        let delay_ms = self.moving.replica.settings().config.file_delete_delay_ms;
        task::spawn(async move {
            until_removable(&logs, old_dir, delay_ms).await;
            remove(logs, path).await;
        });
    }

    /// Ends a cancelled move: removes the copy.
    async fn abandon(&self) {
        self.spec.table.end_move(&self.moving);
        self.withdraw().await;
        if let Some(path) = self.moving.path(&self.spec.logs) {
            remove(self.spec.logs.clone(), path).await;
        }
    }
}

/// Removes a directory that is no partition's log any more.
async fn remove(logs: Arc<LogManager>, path: PathBuf) {
    let shown = path.display().to_string();
    match run_blocking(move || logs.remove_dir(&path)).await {
        Err(Error::Io(error)) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(path = shown, %error, "cannot remove the leftover directory of a replica move")
        }
        Ok(()) => {}
    }
}

impl Actor for Mover {
    type Context = Context<Self>;

    /// Restarts the moves that were running when the previous mover actor died.
    fn started(&mut self, ctx: &mut Self::Context) {
        for moving in self.spec.table.moves() {
            // The previous mover's task may still use its future log, so begin a new one.
            moving.cancel();
            self.spec.table.end_move(&moving);
            self.begin(Move::new(moving.replica.clone(), moving.to, None), ctx);
            if let Some(path) = moving.path(&self.spec.logs) {
                let logs = self.spec.logs.clone();
                drop(task::spawn(remove(logs, path)));
            }
        }
    }
}

impl Handler<AlterLogDir> for Mover {
    type Result = Result<(), ErrorCode>;

    fn handle(&mut self, wanted: AlterLogDir, ctx: &mut Self::Context) -> Self::Result {
        self.alter(&wanted, ctx)
    }
}

impl Handler<Resume> for Mover {
    type Result = ();

    fn handle(&mut self, resume: Resume, ctx: &mut Self::Context) {
        if self.spec.table.moving(&resume.replica.id).is_none() {
            self.begin(Move::new(resume.replica, resume.to, Some(resume.left)), ctx);
        }
    }
}

vltava_runtime::stops_at_once!(Mover);
