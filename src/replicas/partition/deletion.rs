//! Lets a client that deletes records wait until the followers have deleted them too.
//!
//! The leader deletes at once, and the followers when they hear of it with their next fetch. A follower that is elected
//! before that would serve the records again.
//!
//! The client does not wait for a follower that is down. When that follower returns, it must delete
//! the records before it may join the in-sync replicas. But it may be elected without ever hearing
//! from this leader. So the metadata stores a deletion that a follower has missed, and each later
//! leader repeats it. While all replicas run, a deletion costs the controller nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep};

use super::leadership_check::CheckGuard;
use super::replica::Replica;
use super::table::PartitionTable;
use vltava_log::Log;
use vltava_log::manager::LogManager;
use vltava_log::waiters::Watch;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, NONE, NodeId, Offset};

/// The backoff between two checks of the followers.
const BACKOFF: Backoff = Backoff::new(1, 250);

impl Replica {
    /// Writes the log start offsets that were noted in this replica's log directory to its disk.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR`.
    pub async fn store_start(&self, logs: &Arc<LogManager>) -> Result<(), ErrorCode> {
        let logs = logs.clone();
        let log_dir = self.log_dir();
        let stored = self.device().run(move || logs.store_starts(log_dir)).await;
        stored.ok().and_then(Result::ok).ok_or(ErrorCode::KafkaStorageError)
    }

    /// Whether a follower still has records that a command has deleted from this leader's log.
    ///
    /// `follower_start` is the log start offset in the follower's fetch. Old versions of the request
    /// lack that field, and give −1. The result is then `false`, or the follower could never join.
    pub(super) fn follower_missed_deletion(&self, follower_start: Offset) -> bool {
        (0..self.deleted_to()).contains(&follower_start)
    }

    /// Whether a follower in sync may still have records that a command has deleted from this leader's log.
    pub fn successor_may_have_deleted_records(&self) -> bool {
        self.deleted_to() > 0 && self.successor_may_have(self.deleted_to())
    }

    /// The offset before which a command has deleted this log's records.
    fn deleted_to(&self) -> Offset {
        let removals = self.shared_view().removals();
        // A follower moves its start only as far as this log has a reason for its own.
        removals.ordered_start.min(removals.explained_start)
    }

    /// The offset before which later leaders must delete the records too. It is 0 for a mirror,
    /// whose leaders take the start from its source.
    pub(super) fn ordered_to(&self) -> Offset {
        if self.settings().is_mirrored { 0 } else { self.deleted_to() }
    }

    /// Has the controller told how far this leader has deleted records, if a follower has missed that.
    pub fn report_deletion(&self, table: &PartitionTable) {
        let offset = self.ordered_to();
        let has_proposal = self.machine.lock().check_ordered_start(offset);
        if has_proposal {
            table.note_proposal(self.id);
        }
    }

    /// Waits until the controller knows of this leader's deletion of the records before `offset`,
    /// unless no follower has missed it.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` at the deadline, and those of [`Replica::check_leader`]. The leader goes on
    /// trying after the deadline.
    pub async fn until_deletion_stored(
        &self,
        table: &PartitionTable,
        offset: Offset,
        deadline: Instant,
    ) -> Result<(), ErrorCode> {
        let offset = offset.min(self.ordered_to());
        let mut backoff = BACKOFF;
        loop {
            self.check_leader(NONE)?;
            if self.is_alone() || self.machine.lock().is_deletion_safe(offset) {
                return Ok(());
            }
            self.report_deletion(table);
            if Instant::now() >= deadline {
                return Err(ErrorCode::RequestTimedOut);
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Deletes the records of `log` that an earlier leader has deleted while this replica was away.
    ///
    /// A replica that does not lead yet deletes only below its high watermark, which is all that
    /// consumers could read at the moment of its election. One that must catch up with a leader
    /// first leaves the deletion to that leader, whose log may differ from its own.
    pub(super) fn repeat_missed_deletion(&self, log: &mut Log) {
        if self.ordered_offset.load(Ordering::Acquire) <= log.log_start_offset() {
            return;
        }
        let history = self.history();
        let Some(ordered) = history.ordered_start else { return };
        let leads = self.leads();
        let may_lead_next = leads || history.is_complete || self.leader() == NONE;
        if history.is_mirrored || !may_lead_next {
            return;
        }

        // A later leader with a shorter log has written new records at the deleted offsets.
        let epochs = log.view().epochs();
        let later = epochs.entries().iter().find(|entry| entry.epoch > ordered.leader_epoch);
        let older_end = later.map_or(log.log_end_offset(), |entry| entry.start_offset);
        let offset = ordered.offset.min(older_end);
        if leads && offset > log.view().high_watermark() {
            log.set_high_watermark(offset);
        }

        let offset = offset.min(log.view().high_watermark());
        if offset > log.log_start_offset()
            && let Err(error) = log.delete_records(offset)
        {
            tracing::warn!(partition = %self.name, %error, offset, "cannot repeat a deletion of records that this replica has missed");
        }
    }

    /// Waits until no replica on a live node has records before `offset`, which this leader has
    /// deleted. Returns the low watermark: the first offset that any of these replicas still has.
    /// `is_alive` gets a follower's node, and the monotonic time of its last fetch.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` at the deadline, and those of [`Replica::check_leader`].
    pub async fn until_deleted(
        &self,
        offset: Offset,
        deadline: Instant,
        is_alive: impl Fn(NodeId, Millis) -> bool,
    ) -> Result<Offset, ErrorCode> {
        let low_watermark = || {
            let log_start = self.shared_view().log_start_offset();
            self.machine.lock().low_watermark(log_start, &is_alive)
        };
        // While this guard lives, fetches that wait for records are answered at once.
        let _running = CheckGuard::new(&self.leadership_checks);
        if low_watermark() < offset {
            // Followers report their log start offsets in fetches, so ask for fresh ones.
            self.machine.lock().await_fetches();
        }

        let mut backoff = BACKOFF;
        loop {
            self.check_leader(NONE)?;
            let lowest_start = low_watermark();
            if lowest_start >= offset {
                return Ok(lowest_start);
            }
            if Instant::now() >= deadline {
                return Err(ErrorCode::RequestTimedOut);
            }
            // Wake the followers' waiting fetches, whose responses tell them of the new start.
            self.shared_view().waiters().wake_tasks(Watch::LogEnd);
            sleep(backoff.next_delay()).await;
        }
    }
}
