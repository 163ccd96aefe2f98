//! The compaction of one log, for the cleaner.
//!
//! The blocking pool reads and writes at the configured rate; the partition's own actor only replaces the finished
//! segments. `log::cleaner` decides which records are kept.
//!
//! No tombstone and no marker goes while another replica is out of sync: it may have older records of that key or
//! transaction, and would never learn their fate. `crate::tombstones` has the other half of this guard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::cleaner_actor::{CleanerSpec, CompactionGuard, give_up};
use super::replica::Replica;
use vltava_log::Log;
use vltava_log::checkpoint::{CLEANER_OFFSETS, RECOVERY_POINTS};
use vltava_log::cleaner::{
    Basis, Candidate, Limits, Replacement, Stats, Work, encrypt_segment, is_stopped,
};
use vltava_metrics::Cleaned;
use vltava_protocol::bucket::Fill;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, Offset, TopicIdPartition};
use vltava_runtime::blocking::spawn_blocking;

/// The number of bytes between two checks of the rate.
const STRIDE: u64 = 256 << 10;
/// The bytes that may be read and written at once, as ms of the allowed rate.
const BURST_MS: Millis = 300;
/// The longest sleep of a thread for the rate, in ms. After that it checks whether its work is still wanted.
const NAP_MAX_MS: Millis = 300;

/// One compaction of one log.
pub(super) struct Compaction {
    pub(super) spec: CleanerSpec,
    pub(super) replica: Arc<Replica>,
    pub(super) candidate: Candidate,
    /// Whether the compaction should go on. Cleared when the cleaner ends.
    pub(super) wanted: Arc<AtomicBool>,
    /// Keeps other compactions away from the log.
    pub(super) guard: CompactionGuard,
}

/// The reason why a compaction ended early.
pub(super) enum EarlyEnd {
    Cancelled,
    /// The partition is not available, with this error.
    Moot(ErrorCode),
    /// The log could not be read or written. The partition is skipped for a while.
    Failed(Error),
}

impl EarlyEnd {
    fn into_error(self) -> Error {
        match self {
            Self::Cancelled => ErrorCode::ReplicaNotAvailable.into(),
            Self::Moot(code) => code.into(),
            Self::Failed(error) => error,
        }
    }
}

impl From<Error> for EarlyEnd {
    fn from(error: Error) -> Self {
        if is_stopped(&error) { Self::Cancelled } else { Self::Failed(error) }
    }
}

impl From<ErrorCode> for EarlyEnd {
    fn from(code: ErrorCode) -> Self {
        Self::Moot(code)
    }
}

impl From<tokio::task::JoinError> for EarlyEnd {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::Failed(Error::Corrupt(format!("compacting panicked: {error}")))
    }
}

impl Compaction {
    /// Compacts the log, and reports the outcome.
    pub(super) async fn run(self) {
        let begun = self.spec.clock.now();
        let name = &self.replica.name;
        let deletions = self.spec.table.deletions();
        let clock = &self.spec.clock;

        // This node's clock may be wrong. So tombstones expire by a time that other nodes confirm,
        // and the retention of new ones begins at a time that is not behind theirs (`stamp`).
        match self.clean(deletions.confirmed_time(clock), deletions.stamp(clock)).await {
            Ok(stats) => {
                self.spec.state.registry.lock().succeeded(&self.guard.id);
                let took_ms = self.spec.clock.now().saturating_sub(begun);
                self.spec.metrics.cleaner.cleaned(Cleaned {
                    took_ms,
                    read_bytes: stats.mapped_bytes + stats.read_bytes,
                    recopied_bytes: stats.read_bytes,
                    written_bytes: stats.written_bytes,
                    map_utilization: stats.map_utilization,
                });
                tracing::info!(partition = %name, took_ms, from_bytes = stats.read_bytes,
                    to_bytes = stats.written_bytes, segments = stats.segments, "compacted a log");
            }
            // The partition has become unavailable, although nobody has cancelled the compaction.
            Err(EarlyEnd::Moot(code)) if self.pacer().is_wanted() => {
                tracing::warn!(partition = %name, %code, "compaction ended early: the log is not available");
            }
            // The compaction was cancelled, which is no problem.
            Err(EarlyEnd::Cancelled | EarlyEnd::Moot(_)) => {
                tracing::debug!(partition = %name, "compaction ended early");
            }
            Err(EarlyEnd::Failed(error)) => {
                // The log could not be read or written. The cleaner skips it for a while.
                let bytes = self.candidate.cleanable_bytes;
                give_up(&self.spec, &self.replica, bytes, &error.to_string());
            }
        }
    }

    /// Compacts the log as at the time `now`, and leaves the outcome to the caller.
    pub(super) async fn run_at(self, now: Millis) -> Result<(), Error> {
        self.clean(now, now).await.map(drop).map_err(EarlyEnd::into_error)
    }

    /// Replaces the closed segment at `base` by an encrypted copy.
    pub(super) async fn encrypt_segment(self, base: Offset) -> Result<(), Error> {
        let mut pacer = self.pacer();
        self.rewrite_segment(move |basis| {
            encrypt_segment(basis, base, &mut |bytes| pacer.take(bytes))
        })
        .await
    }

    /// Replaces one segment by the copy that `rewrite` makes of it.
    pub(super) async fn rewrite_segment(
        self,
        rewrite: impl FnOnce(&Basis) -> Result<Option<Replacement>, Error> + Send + 'static,
    ) -> Result<(), Error> {
        let replace = async {
            let basis = self.replica.with_log(Log::prepare_cleaning).await??;
            self.checkpoint_recovery_point().await?;
            match spawn_blocking(move || rewrite(&basis)).await?? {
                Some(replacement) => self.replace(Arc::new(replacement), false).await,
                None => Ok(()),
            }
        };
        replace.await.map_err(EarlyEnd::into_error)
    }

    /// Compacts the log, and reports damage that is found on the way. Tombstones expire by the time
    /// `now`, and the retention of new ones begins at `stamp`.
    async fn clean(&self, now: Millis, stamp: Millis) -> Result<Stats, EarlyEnd> {
        let (basis, truncations) = self
            .replica
            .with_log(|log| Ok::<_, Error>((log.prepare_cleaning()?, log.truncations())))
            .await??;
        // A diskless topic's log must first get its batches from the object store.
        self.inline_references().await?;

        // The compaction fills this slot if it meets a damaged batch.
        let damage_slot = basis.damaged_at();
        let result = self.compact(basis, truncations, now, stamp).await;

        // Report damage, because no consumer may ever read it and the log would grow for ever. But only if another
        // replica can supply the records: otherwise the leader would resign after each compaction attempt.
        if let (Err(EarlyEnd::Failed(error)), Some(offset)) = (&result, damage_slot.get())
            && self.replica.redundancy().may_recopy
            // A truncation during the compaction looks like damage.
            && self.replica.with_log(|log| log.truncations()).await == Ok(truncations)
        {
            self.replica.report_damage(*offset, error);
        }
        result
    }

    /// Compacts the log as Kafka's cleaner does: maps each key to its newest offset, rewrites the
    /// segments group by group, and stores the cleaner's checkpoint.
    ///
    /// `basis` is the log's state at the beginning, and `truncations` its count of truncations
    /// then. Tombstones expire by the time `now`, and the retention of new ones begins at `stamp`.
    async fn compact(
        &self,
        basis: Basis,
        truncations: u64,
        now: Millis,
        stamp: Millis,
    ) -> Result<Stats, EarlyEnd> {
        // Store the recovery point first. With an older one, a check after a crash could begin in
        // the middle of a merged segment, and miss markers that are compacted away.
        self.checkpoint_recovery_point().await?;

        let limits = self.key_map_limits();
        let candidate = self.candidate;
        // The pacer throttles the I/O, and ends the work if the compaction is cancelled.
        let mut pacer = self.pacer();
        let mut work = spawn_blocking(move || {
            Work::begin(basis, &candidate, limits, now, &mut |bytes| pacer.take(bytes))
        })
        .await??;
        work.keep_tombstones_from(stamp);

        loop {
            // Tombstones and markers must stay, whatever their age, while another replica is out of
            // sync. Checked for each group of segments, since a replica may fall behind meanwhile.
            let holds_tombstones = must_hold_tombstones(&self.replica);
            if holds_tombstones {
                work.hold_tombstones();
            }
            let mut pacer = self.pacer();
            let expired_before = work.stats().expired_batches;
            let (returned_work, next) = spawn_blocking(move || {
                let next = work.next(&mut |bytes| pacer.take(bytes));
                (work, next)
            })
            .await?;
            work = returned_work;
            let Some(replacement) = next? else { break };

            // Whether this group has tombstones or markers whose retention has run out. They were
            // either kept for a lagging replica, which is noted, or removed.
            let has_expired = work.stats().expired_batches > expired_before;
            if has_expired && holds_tombstones {
                self.spec.table.note_held_tombstones(self.replica.id);
            }
            let removes_tombstones = has_expired && !holds_tombstones;
            self.replace(Arc::new(replacement), removes_tombstones).await?;
        }

        self.checkpoint_cleaned(work.end(), truncations).await?;
        Ok(work.stats())
    }

    /// The limits of the map from keys to offsets. The cleaner's threads share its memory equally.
    fn key_map_limits(&self) -> Limits {
        let config = self.spec.config.load();
        let threads = u64::try_from(config.log_cleaner_threads()).unwrap_or(1).max(1);
        let total_bytes = u64::try_from(config.log_cleaner_dedupe_buffer_size()).unwrap_or(0);
        Limits {
            map_bytes: total_bytes / threads,
            load_factor: config.log_cleaner_io_buffer_load_factor(),
        }
    }

    /// Records that the log is compacted up to `end`, unless its count of truncations is no longer
    /// `truncations`, and writes the cleaner's checkpoint.
    async fn checkpoint_cleaned(&self, end: Offset, truncations: u64) -> Result<(), EarlyEnd> {
        let logs = self.spec.logs.clone();
        let replica = self.replica.clone();
        // Record the cleaned offset in the log's own actor, so that it is not set for another log
        // of the same name, or for records that have replaced the compacted ones.
        self.replica
            .with_log(move |log| {
                if log.truncations() == truncations {
                    log.note_compacted(end);
                    logs.note_cleaned(replica.log_dir(), &replica.name, end);
                }
            })
            .await?;
        self.write_checkpoint(CLEANER_OFFSETS).await
    }

    /// Writes the recovery point. Otherwise a check after a crash could begin in the middle of a segment that was
    /// merged, with an old producers' snapshot, and would miss markers that are compacted away.
    pub(super) async fn checkpoint_recovery_point(&self) -> Result<(), EarlyEnd> {
        let logs = self.spec.logs.clone();
        let replica = self.replica.clone();
        self.replica
            .with_log(move |log| logs.note(replica.log_dir(), &replica.name, || log.offsets()))
            .await?;
        self.write_checkpoint(RECOVERY_POINTS).await
    }

    async fn write_checkpoint(&self, name: &'static str) -> Result<(), EarlyEnd> {
        let logs = self.spec.logs.clone();
        let log_dir = self.replica.log_dir();
        Ok(spawn_blocking(move || logs.write_checkpoint(log_dir, name)).await?)
    }

    /// Puts a finished segment in place of the old ones, in two steps in the partition's actor. The
    /// file names are synced after each. `removes_tombstones` tells whether the new segment lacks
    /// tombstones or markers that the old ones have.
    pub(super) async fn replace(
        &self,
        replacement: Arc<Replacement>,
        removes_tombstones: bool,
    ) -> Result<(), EarlyEnd> {
        // Step 1: mark the new files as complete. `Ok(false)` means that the old segments have
        // changed meanwhile. If tombstones are removed, the log first stores that fact, which waits
        // for the disk, and so runs on the blocking pool.
        let new = replacement.clone();
        let begin = move |log: &mut Log| log.begin_replacing(&new);
        let marked = if removes_tombstones {
            self.replica.with_log_blocking(begin).await
        } else {
            self.replica.with_log(begin).await
        };
        if !matches!(marked, Ok(Ok(true))) {
            discard(replacement).await;
            // Return an error as it is. Without one, the compaction counts as cancelled.
            marked??;
            return Err(EarlyEnd::Cancelled);
        }

        // Sync the new file names outside the partition's actor, so that the actor does not wait for the disk.
        if let Err(error) = sync_names(replacement.clone()).await {
            let new = replacement.clone();
            self.replica.with_log(move |log| log.abandon_replacing(&new)).await?;
            return Err(error);
        }

        // Step 2: put the new segment in place, unless that has become unsafe.
        let new = replacement.clone();
        let now = self.spec.clock.now();
        let table = self.spec.table.clone();
        let replica = self.replica.clone();
        let finish = move |log: &mut Log| {
            // Two things may have happened since the segment was written:
            //
            // - The replica has begun to move to another log directory, and must not be compacted.
            //   The mover also messages this actor before it copies, so either the move or the
            //   compaction sees the other.
            // - A new replica has begun to copy the old segments, and needs their tombstones.
            if table.moving(&replica.id).is_some()
                || (removes_tombstones && must_hold_tombstones(&replica))
            {
                log.abandon_replacing(&new);
                return Ok(false);
            }
            log.finish_replacing(&new, now)
        };
        // The final names are synced before the checkpoint is written.
        if self.replica.with_log(finish).await?? {
            sync_names(replacement).await
        } else {
            Err(EarlyEnd::Cancelled)
        }
    }

    pub(super) fn pacer(&self) -> Pacer {
        Pacer {
            spec: self.spec.clone(),
            id: self.replica.id,
            wanted: self.wanted.clone(),
            passed: 0,
        }
    }
}

/// Whether the log must keep its tombstones and markers for another replica.
fn must_hold_tombstones(replica: &Replica) -> bool {
    replica.redundancy().has_lagging && !vltava_runtime::faults::is_planted("tombstones-go-by-time")
}

async fn sync_names(replacement: Arc<Replacement>) -> Result<(), EarlyEnd> {
    Ok(spawn_blocking(move || replacement.sync_names()).await??)
}

async fn discard(replacement: Arc<Replacement>) {
    // Files that cannot be removed are removed by the next compaction or the next start.
    let _ = spawn_blocking(move || replacement.discard()).await;
}

/// Throttles a compaction thread, and aborts its work when the compaction is cancelled.
pub(super) struct Pacer {
    spec: CleanerSpec,
    id: TopicIdPartition,
    wanted: Arc<AtomicBool>,
    /// The bytes since the rate was last checked.
    passed: u64,
}

impl Pacer {
    fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Acquire)
            && !self.spec.table.deletions().is_paused()
            && self.spec.table.get(&self.id).is_some()
            && self.spec.table.moving(&self.id).is_none()
    }

    /// Accounts for `bytes` that were read or written, and sleeps as long as the rate limit asks.
    /// Returns whether the compaction should go on.
    pub(super) fn take(&mut self, bytes: u64) -> bool {
        self.passed += bytes;
        if self.passed < STRIDE {
            return true;
        }

        let rate = self.spec.config.load().log_cleaner_io_max_bytes_per_second();
        let fill = Fill::new(if rate > 0.0 { rate } else { f64::MAX }, BURST_MS);
        let bytes = std::mem::take(&mut self.passed) as f64;
        let now = self.spec.clock.monotonic();
        let mut wait_ms = fill.time(-self.spec.state.throttle.lock().spend(bytes, fill, now));
        while wait_ms > 0 && self.is_wanted() {
            let nap_ms = wait_ms.min(NAP_MAX_MS);
            std::thread::sleep(Duration::from_millis(nap_ms.unsigned_abs()));
            wait_ms -= nap_ms;
        }
        self.is_wanted()
    }
}
