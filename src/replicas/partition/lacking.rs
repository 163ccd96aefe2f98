//! Keeps a replica that lacks records from passing for a whole one.
//!
//! A log may lack its oldest records ([`vltava_log::removals`]), or have a *hole*: a missing segment
//! in its middle. Either is an [obstacle](super::fitness::Obstacle), so the replica is not elected
//! while a better one is in sync. If it leads anyway, its readers wait for as long as another
//! replica may have the records. They go on when none has, or when DeleteRecords gives them up.
//!
//! A tiered log may have lost its first local segments before their upload. That looks like a
//! deletion which a crash has made the replica forget, so its leader waits only for replicas in sync.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicI64, Ordering::SeqCst};

use super::machine::Copies;
use super::replica::Replica;
use vltava_log::files::page_cache::cached_only;
use vltava_log::view::PartitionView;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{NONE, NodeId, Offset};
use vltava_runtime::faults;

/// The error for a reader that waits for another replica's records. All clients retry after it.
const WAIT: ErrorCode = ErrorCode::ReplicaNotAvailable;

/// What a replica has found out about the records that it lacks.
#[derive(Debug)]
pub(super) struct Lacking {
    /// The last leader epoch in which the leader was seen to lack records that this replica has.
    better_than_leader_in: AtomicI32,
    /// The first offset of the last hole that was found; −1 if none has.
    hole_start: AtomicI64,
    /// In a tiered log: the local start, if a leader has found no remote segment that reaches it.
    uncopied_before: AtomicI64,
}

impl Default for Lacking {
    fn default() -> Self {
        Self {
            better_than_leader_in: NONE.into(),
            hole_start: AtomicI64::new(-1),
            uncopied_before: AtomicI64::new(-1),
        }
    }
}

impl Replica {
    /// Whether the replica should leave the leadership to one with more records. If only its oldest records
    /// are missing, a leader does so when a follower in sync has some of them. A follower assumes that others do.
    pub(super) fn lacks_records(&self) -> bool {
        if self.hole().is_some() {
            return true;
        }
        let follower_has_more = |end| self.machine.lock().copies_before(end) == Copies::InSync;
        // A tiered log may have records that are neither local nor remote.
        if let Some(end) = self.uncopied_before() {
            return !self.leads() || follower_has_more(end);
        }
        let Some(missing) = self.shared_view().missing_start() else { return false };
        if self.leads() { follower_has_more(missing.end) } else { !self.has_more_than_leader() }
    }

    /// Whether this follower has seen, since the present leader took over, that the leader lacks even more.
    fn has_more_than_leader(&self) -> bool {
        let seen_in_epoch = self.lacking.better_than_leader_in.load(SeqCst);
        seen_in_epoch != NONE && seen_in_epoch >= self.led_since()
    }

    /// Has the watch of obstacles look at this replica, if it lacks its oldest records.
    pub fn report_if_short(&self) {
        if self.shared_view().missing_start().is_some() || self.uncopied_before().is_some() {
            self.device().flag();
        }
    }

    /// Takes note of whether remote segments have the records just before the local start of this
    /// tiered log. A follower may only not have heard of them yet, so it finds no new loss.
    pub fn note_copied(&self, is_copied: bool) {
        if is_copied {
            self.lacking.uncopied_before.store(-1, SeqCst);
        } else if self.leads() {
            self.lacking.uncopied_before.store(self.shared_view().local_start_offset(), SeqCst);
            self.report_if_short();
        }
    }

    /// The offset before which records of a tiered log are neither local nor remote.
    fn uncopied_before(&self) -> Option<Offset> {
        let end = self.lacking.uncopied_before.load(SeqCst);
        (end > self.shared_view().log_start_offset()).then_some(end)
    }

    /// Whether a replica that could take over from this leader may have records before `offset`.
    pub fn successor_may_have(&self, offset: Offset) -> bool {
        self.redundancy().has_successor
            && self.machine.lock().copies_before(offset) >= Copies::Unreported
    }

    /// Takes note of the log start offset of the leader that this replica follows.
    pub(crate) fn note_leader_start(&self, start: Offset) {
        if self.shared_view().missing_start().is_some_and(|missing| missing.end < start) {
            self.lacking.better_than_leader_in.store(self.leader_epoch(), SeqCst);
        }
    }

    /// Whether this follower must not fetch yet. It would join the in-sync set, and could be
    /// elected, before the controller knows that it lacks records.
    pub(crate) fn must_yield_first(&self) -> bool {
        let redundancy = self.redundancy();
        let could_be_reported = redundancy.is_incomplete && redundancy.has_successor;
        could_be_reported && !redundancy.is_seen_yielding && self.lacks_records()
    }

    /// The offsets before the log's start whose records another replica may still have.
    pub fn awaited_start(&self) -> Option<Range<Offset>> {
        let missing = self.shared_view().missing_start()?;
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if faults::is_planted("short-leader-skips-records") {
            return None;
        }
        let is_lost =
            self.leads() && self.machine.lock().copies_before(missing.end) == Copies::Lost;
        (!is_lost).then_some(missing)
    }

    /// The first offset of the partition for its readers. Unlike the log's start, it does not move
    /// past records that another replica may still have.
    pub fn start_for_readers(&self) -> Offset {
        let start = self.shared_view().log_start_offset();
        self.awaited_start().map_or(start, |awaited| awaited.start)
    }

    /// Checks that a reader at `offset` is not about to be sent past the oldest records.
    ///
    /// # Errors
    /// `REPLICA_NOT_AVAILABLE` while it has to wait for another replica.
    pub fn check_start(&self, offset: Offset) -> Result<(), ErrorCode> {
        match self.awaited_start() {
            Some(awaited) if offset < awaited.end => Err(WAIT),
            _ => Ok(()),
        }
    }

    /// Like [`Replica::check_start`], for a follower whose log ends at `offset`. It waits only for
    /// a replica in sync, which is about to lead, because producers may be waiting for the follower.
    pub fn check_start_for_follower(&self, offset: Offset) -> Result<(), ErrorCode> {
        let Some(missing) = self.shared_view().missing_start() else { return Ok(()) };
        let copies = self.machine.lock().copies_before(missing.end);
        if offset < missing.end && copies >= Copies::Unreported { Err(WAIT) } else { Ok(()) }
    }

    /// Whether `node` has a replica that follows this leader.
    pub fn has_follower(&self, node: NodeId) -> bool {
        self.machine.lock().has_follower(node)
    }

    /// Checks that a read of `offsets` has passed no hole that another replica may fill. A follower
    /// waits only for a replica that can take over now.
    ///
    /// # Errors
    /// `REPLICA_NOT_AVAILABLE` while the reader has to wait, and those of the disk.
    pub async fn check_holes(
        &self,
        offsets: Range<Offset>,
        is_for_follower: bool,
    ) -> Result<(), ErrorCode> {
        let view = self.shared_view();
        // Most reads end in the active segment in which they began.
        if !view.has_passed_segment(&offsets) || self.is_alone() || !self.is_contiguous() {
            return Ok(());
        }
        if view.has_unchecked_end(&offsets) {
            Box::pin(self.check_ends(view.clone(), offsets.clone())).await?;
        }
        let Some(hole) = view.hole_in(&offsets) else { return Ok(()) };

        if self.lacking.hole_start.swap(hole.start, SeqCst) != hole.start {
            tracing::error!(partition = %self.name, from = hole.start, to = hole.end - 1,
                "records are missing in the middle of the log: see docs/recovery.md");
            self.device().flag();
        }
        let redundancy = self.redundancy();
        let has_no_better =
            if is_for_follower { !redundancy.has_successor } else { redundancy.is_last_candidate };
        if self.leads() && has_no_better { Ok(()) } else { Err(WAIT) }
    }

    /// Looks for a hole that no reader has met, so that this replica yields and is repaired while
    /// the others are still whole. Reads the end of each segment once in the life of the process.
    pub(super) async fn look_for_hole(&self) {
        // One segment at a time, because a long call would make the disk seem stuck.
        for pair in self.shared_view().segments().windows(2) {
            let offsets = pair[0].base_offset()..pair[1].base_offset();
            if self.hole().is_some() {
                break;
            }
            if let Err(error) = self.check_holes(offsets, false).await
                && error != WAIT
            {
                tracing::warn!(partition = %self.name, segment = pair[0].base_offset(), %error,
                    "cannot check that no records are missing after this segment");
                break;
            }
        }

        // A leader hands over by itself. A follower leaves the in-sync set to fetch the records again.
        if let Some(hole) = self.hole()
            && !self.leads()
            && self.redundancy().may_recopy
        {
            let error = Error::Corrupt(format!("the offsets {hole:?} are missing"));
            self.report_damage(hole.end - 1, &error);
        }
    }

    /// Runs [`PartitionView::check_ends`], on another thread if it has to wait for the disk.
    async fn check_ends(
        &self,
        view: Arc<PartitionView>,
        offsets: Range<Offset>,
    ) -> Result<(), ErrorCode> {
        let checked = match cached_only(|| view.check_ends(&offsets)) {
            Some(checked) => checked,
            None => self.device().run(move || view.check_ends(&offsets)).await?,
        };
        checked.map_err(|error| error.code())
    }

    /// Whether the log should have a record at each offset. One that was compacted earlier need not.
    pub(super) fn is_contiguous(&self) -> bool {
        !self.settings().may_skip_offsets() && self.shared_view().compacted_to() <= 0
    }

    /// The hole that was found, as long as the log has it.
    pub fn hole(&self) -> Option<Range<Offset>> {
        let start = self.lacking.hole_start.load(SeqCst);
        if start < 0 {
            return None;
        }
        self.shared_view().hole_in(&(start..Offset::MAX))
    }
}
