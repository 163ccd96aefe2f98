//! Rewrites damaged segments without losing any intact batch.
//!
//! The new file gets the records of the segment in their order: the log's own ones where they are intact, and the
//! leader's in place of the damaged ones. Then it replaces the segment as a compacted one does (`replace`). So a crash
//! leaves the old segment or the new one, and the records after the segment stay as they are.
//!
//! ```text
//! own batches   ▓▓▓▓▓▓▓▓▓▓▓▓ damaged ▓▓▓▓▓▓▓▓▓▓▓▓▓▓│ next segment
//! copied from   the old file │ leader │ the old file
//!                            ▲ Log::repair_offset, until the leader has answered
//! ```
//!
//! A follower repairs a segment step by step from its leader ([`Log::repair`]). Any replica can use remote segments
//! instead, in the background while its log stays in use ([`SegmentRepair`]). Only one of the two runs at a time,
//! because their files have the same names.
//!
//! Compacted logs are not repaired: the leader may have fewer records, and the cleaner's files have the same names.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::cleaner::{Output, remove_leftovers};
use crate::encryption::is_encrypted;
use crate::epochs::Epochs;
use crate::room::check_room_for_copy;
use crate::scan::Scanner;
use crate::segment::Segment;
use crate::{Log, names};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchHeader, split};

/// The bytes of local records that a repair copies at a time, so that other work on the log need not wait long.
const STEP: u64 = 64 << 20;

/// A repair is abandoned after this many errors without a new record from the leader: the leader's log may be damaged
/// too.
const ERRORS_MAX: u32 = 10;

/// The damaged segments of a log that are being repaired.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// The base offsets of the segments whose repair has not begun.
    damaged: BTreeSet<Offset>,
    /// The segment that is being rewritten with the leader's records.
    copying: Option<Box<Copying>>,
    /// The offset last requested from the leader, and the error count before that request.
    asked: (Option<Offset>, u32),
    /// A weak reference that stays alive as long as a [`SegmentRepair`] exists.
    repairing: Weak<()>,
}

/// A segment that is being repaired with batches from remote segments. Its methods wait for the disk. If it is dropped,
/// its files are removed.
#[derive(Debug)]
pub struct SegmentRepair {
    /// The segment rewrite in progress; none once the repair is finished.
    copying: Option<Copying>,
    /// The log's local start offset when the repair began.
    start: Offset,
    epochs: Epochs,
    /// The log's number of truncations when the repair began.
    truncations: u64,
    _running: Arc<()>,
}

impl SegmentRepair {
    /// Copies `records`, which begin at the offset that the last call returned, and then the
    /// segment's own intact records after them.
    ///
    /// Returns the next offset that is needed from the remote segments, or `None` when the segment
    /// is complete.
    pub fn advance(&mut self, records: &Bytes) -> Result<Option<Offset>, Error> {
        let Some(copying) = &mut self.copying else { return Ok(None) };
        if let Some(why) = copying.copy_fetched(records, self.start, &self.epochs)? {
            return Err(Error::Corrupt(format!(
                "the remote segment cannot repair the local one: {why}"
            )));
        }

        // `copy_local` stops at damage or at its byte limit, so repeat it until it makes no
        // progress.
        let mut before = None;
        while before != Some(copying.remaining) && !copying.remaining.is_done(self.start) {
            before = Some(copying.remaining);
            copying.copy_local(self.start, &self.epochs)?;
        }

        if !copying.remaining.is_done(self.start) {
            return Ok(Some(copying.remaining.next(self.start)));
        }
        copying.complete()?;
        Ok(None)
    }
}

impl Drop for SegmentRepair {
    fn drop(&mut self) {
        if let Some(copying) = self.copying.take() {
            copying.output.discard();
        }
    }
}

/// A segment that is being rewritten.
#[derive(Debug)]
struct Copying {
    old: Arc<Segment>,
    remaining: Remaining,
    output: Output,
}

/// The records that are still to be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Remaining {
    /// The offset after the last copied record, or the first offset of the segment.
    copied: Offset,
    /// The offset after the segment.
    end: Offset,
}

impl Remaining {
    /// The next offset, in a log that starts at `start`: deleted records are not copied.
    fn next(&self, start: Offset) -> Offset {
        self.copied.max(start)
    }

    fn is_done(&self, start: Offset) -> bool {
        self.next(start) >= self.end
    }

    /// Returns whether a valid batch is the next one to copy, and if so counts it as copied.
    ///
    /// Checks the batch's epoch and first offset, which the crc does not cover. The log knows the
    /// epochs of all records but deleted ones.
    fn take(&mut self, header: &BatchHeader, start: Offset, epochs: &Epochs) -> bool {
        let next = self.next(start);
        let epoch = epochs.epoch_for_offset(header.last_offset());
        // Only the first batch may begin before the wanted offset, if the log starts within it.
        let is_next = (self.copied..=next).contains(&header.base_offset)
            && (next..self.end).contains(&header.last_offset())
            && epoch.is_none_or(|epoch| epoch == header.partition_leader_epoch);
        if is_next {
            self.copied = header.next_offset();
        }
        is_next
    }
}

impl Copying {
    /// Copies the batches in `records`, from the leader or from a remote segment, until the segment
    /// is complete. `start` is the log's local start offset, and `epochs` are its leader epochs.
    ///
    /// Returns `Some(reason)` if a batch is damaged or does not match this log.
    fn copy_fetched(
        &mut self,
        records: &Bytes,
        start: Offset,
        epochs: &Epochs,
    ) -> Result<Option<String>, Error> {
        for batch in split(records) {
            let batch = match batch.and_then(|batch| batch.check_crc().map(|()| batch)) {
                Ok(batch) => batch,
                Err(error) => return Ok(Some(error.to_string())),
            };
            let header = batch.header();
            // `remaining` has the offsets of the segment that are still to be copied.
            if self.remaining.is_done(start) {
                break;
            }
            // The batch's records were deleted here while it was in transit.
            if header.last_offset() < self.remaining.next(start) {
                continue;
            }

            // Another node's encrypted batch cannot be read here. `take` checks that the batch is
            // the next one and has the epoch that this log expects, and counts it as copied.
            let is_accepted = !is_encrypted(header) && self.remaining.take(header, start, epochs);
            if !is_accepted {
                let offset = header.base_offset;
                let epoch = header.partition_leader_epoch;
                return Ok(Some(format!(
                    "its batch at offset {offset}, of epoch {epoch}, does not match the local log"
                )));
            }
            self.output.push(header, batch.bytes())?;
        }
        Ok(None)
    }

    /// Copies the local segment's records up to the next damaged batch, at most `STEP` bytes.
    fn copy_local(&mut self, start: Offset, epochs: &Epochs) -> Result<(), Error> {
        let Self { old, remaining, output } = self;
        // A damaged header may block the search for the next batch. The leader's records then fill the gap.
        let Ok(Some(first)) = old.locate(remaining.next(start), old.size()) else { return Ok(()) };

        let file = old.file()?;
        let mut buffer = Vec::new();
        let mut scanner = Scanner::batches(&*file, first.position, old.size(), old.base_offset());

        while scanner.position() - first.position < STEP
            && let Ok(Some(located)) = scanner.next_header()
            && let Ok(stored) = scanner.batch(&located)
            && stored.check_crc().is_ok()
            && let Ok(batch) = old.place().plain(stored, &mut buffer)
            && remaining.take(batch.header(), start, epochs)
        {
            output.push(batch.header(), batch.bytes())?;
        }
        Ok(())
    }

    /// Finishes the new files, with the aborted transactions and the modification time of the old
    /// segment.
    fn complete(&mut self) -> Result<(), Error> {
        for aborted in self.old.aborted()?.iter() {
            self.output.aborted(*aborted)?;
        }
        let path = self.old.path(names::LOG);
        let modified = self.old.place().files.modified(&path).map_err(Error::io(path.display()))?;
        self.output.finish(modified)
    }
}

impl Log {
    /// Starts to repair the segments that begin at the offsets `damaged`, or resumes after a
    /// backoff or an error. `errors` counts the errors since the follower's last success. Blocks on
    /// the disk.
    ///
    /// Returns `false` if a repair is impossible: the log is compacted or has a gap, a repair from
    /// remote segments is running, or the leader has failed too often to send the next record.
    pub fn repair(
        &mut self,
        damaged: impl IntoIterator<Item = Offset>,
        errors: u32,
        now: Millis,
    ) -> Result<bool, Error> {
        self.check_usable()?;
        if self.settings.compact || self.was_compacted || self.gap.is_some() {
            return Ok(false);
        }
        // A repair from remote segments holds this reference as long as it runs.
        if self.repairs.repairing.strong_count() > 0 {
            return Ok(false);
        }

        // While a segment is being rewritten, this call only resumes the repair.
        if self.repairs.copying.is_none() {
            self.repairs.damaged.extend(damaged);
        }
        // Copy the intact local records, up to the next damaged batch, which the leader must send.
        self.copy_local_records(now)?;

        // Count only the errors since the repair last made progress. `asked` has the offset that
        // was last needed from the leader, and the count of errors when it was first needed.
        // `errors` restarts after a success, and so may be below that count.
        let next = self.repair_offset();
        let (last_asked, errors_before) = self.repairs.asked;
        let has_progressed = next != last_asked;
        let errors_before = if has_progressed { errors } else { errors_before.min(errors) };
        self.repairs.asked = (next, errors_before);

        let is_finished = next.is_none();
        Ok(is_finished || errors - errors_before < ERRORS_MAX)
    }

    /// Starts to repair the closed segment with `offset` from remote segments. None if there is no such segment, or if
    /// other work is in the way. Waits for the disk.
    pub fn begin_repair(&mut self, offset: Offset) -> Result<Option<SegmentRepair>, Error> {
        self.check_usable()?;
        let is_busy = self.repairs.copying.is_some() || self.repairs.repairing.strong_count() > 0;
        if is_busy || self.settings.compact || self.was_compacted || self.gap.is_some() {
            return Ok(None);
        }

        let segments = self.view.segments();
        let old = segments.iter().rfind(|segment| segment.base_offset() <= offset);
        let Some(base_offset) = old.map(|old| old.base_offset()) else { return Ok(None) };
        let Some(copying) = self.create_copying(base_offset)? else { return Ok(None) };

        let running = Arc::new(());
        self.repairs.repairing = Arc::downgrade(&running);
        Ok(Some(SegmentRepair {
            copying: Some(copying),
            start: self.local_start_offset(),
            epochs: self.view.epochs(),
            truncations: self.truncations,
            _running: running,
        }))
    }

    /// Replaces the damaged segment with the repaired one. False if the log has changed too much in the meantime. Waits
    /// for the disk.
    pub fn finish_repair(
        &mut self,
        mut repairing: SegmentRepair,
        now: Millis,
    ) -> Result<bool, Error> {
        let is_valid = repairing.truncations == self.truncations && !self.was_compacted;
        let is_ready =
            |copying: &mut Copying| is_valid && copying.remaining.is_done(repairing.start);
        match repairing.copying.take_if(is_ready) {
            Some(copying) => self.swap_in(copying, now),
            None => Ok(false),
        }
    }

    /// The next offset that a repair needs from the leader; none if there is no repair.
    pub fn repair_offset(&self) -> Option<Offset> {
        let copying = self.repairs.copying.as_ref()?;
        Some(copying.remaining.next(self.local_start_offset()))
    }

    /// Continues a repair with the leader's `records` from [`Log::repair_offset`] on. `committed`
    /// is the leader's high watermark. Blocks on the disk.
    ///
    /// Fails if the repair cannot advance with this leader. After an error the caller gives the
    /// repair up ([`Log::stop_repair`]).
    pub fn continue_repair(
        &mut self,
        records: &Bytes,
        committed: Offset,
        now: Millis,
    ) -> Result<(), Error> {
        self.check_usable()?;
        let offset_before = self.repair_offset();
        let start = self.local_start_offset();
        let epochs = self.view.epochs();
        let Some(copying) = &mut self.repairs.copying else { return Ok(()) };
        // Copy the leader's batches, and then the intact local ones up to the next damage.
        let mismatch = copying.copy_fetched(records, start, &epochs)?;
        self.copy_local_records(now)?;

        // As long as the repair advances, a mismatch is no error: the next fetch may do better.
        if self.repair_offset() != offset_before {
            return Ok(());
        }

        let why = match mismatch {
            Some(why) => why,
            None if offset_before.is_some_and(|next| next >= committed) => {
                "the leader has no more records".to_owned()
            }
            // The leader sent no records: its response was full, or a quota holds them back.
            None => return Ok(()),
        };
        let text = format!("cannot repair a damaged segment with the leader's records: {why}");
        Err(ApiError::new(ErrorCode::UnknownServerError, text).into())
    }

    /// Gives up the repair, if there is one. The segments stay as they are.
    pub fn stop_repair(&mut self) {
        let reset = Repairs { repairing: self.repairs.repairing.clone(), ..Repairs::default() };
        if let Some(copying) = std::mem::replace(&mut self.repairs, reset).copying {
            let Copying { output, .. } = *copying;
            output.discard();
        }
    }

    /// Copies local records up to the next damaged batch, and finishes the segments that are then complete.
    fn copy_local_records(&mut self, now: Millis) -> Result<(), Error> {
        loop {
            self.begin_copying(now)?;
            let start = self.local_start_offset();
            let epochs = self.view.epochs();
            let Some(copying) = &mut self.repairs.copying else { return Ok(()) };
            copying.copy_local(start, &epochs)?;
            if !copying.remaining.is_done(start) {
                return Ok(());
            }
            self.finish_copying(now)?;
        }
    }

    /// Starts rewriting the next damaged segment, unless one is being rewritten.
    fn begin_copying(&mut self, now: Millis) -> Result<(), Error> {
        while self.repairs.copying.is_none()
            && let Some(base_offset) = self.repairs.damaged.pop_first()
        {
            if base_offset == self.active.segment.base_offset() {
                // Only a closed segment can be replaced.
                self.roll(None, now)?;
            }
            self.repairs.copying = self.create_copying(base_offset)?.map(Box::new);
        }
        Ok(())
    }

    /// Creates the new files for the closed segment at `base_offset`. None if retention has deleted it.
    fn create_copying(&mut self, base_offset: Offset) -> Result<Option<Copying>, Error> {
        let segments = self.view.segments();
        let with_next = segments.windows(2).find(|pair| pair[0].base_offset() == base_offset);
        let Some([old, next]) = with_next else { return Ok(None) };

        remove_leftovers(&self.place)?;
        // The old segment stays until the new one is complete.
        check_room_for_copy(&*self.place.files, &self.dir(), old.size())?;
        let interval = u64::from(self.settings.index_interval_bytes);
        let master = self.place.master_for_copies(&self.settings)?;
        let output = Output::create(&self.place, base_offset, interval, master.as_ref())?;
        let remaining = Remaining { copied: base_offset, end: next.base_offset() };
        Ok(Some(Copying { old: old.clone(), remaining, output }))
    }

    /// Completes the rewritten segment, and puts it in the place of the damaged one.
    fn finish_copying(&mut self, now: Millis) -> Result<(), Error> {
        let Some(mut copying) = self.repairs.copying.take() else { return Ok(()) };
        let is_deleted = copying.remaining.end <= self.local_start_offset();
        if is_deleted {
            copying.output.discard();
            return Ok(());
        }
        if let Err(error) = copying.complete() {
            copying.output.discard();
            return Err(error);
        }

        self.swap_in(*copying, now)?;
        Ok(())
    }

    /// Replaces the damaged segment by the complete new files. Returns `false` if the damaged
    /// segment is no longer in the log.
    fn swap_in(&mut self, copying: Copying, now: Millis) -> Result<bool, Error> {
        let Copying { old, output, .. } = copying;
        let path = old.path(names::LOG);
        let replacement = output.replace(vec![old]).into_repair();

        // Satisfy the truncation check of `begin_replacing`: the caller knows that the log was not truncated.
        self.truncations_before_cleaning = self.truncations;
        if !self.begin_replacing(&replacement)? {
            replacement.discard();
            return Ok(false);
        }
        if let Err(error) = replacement.sync_names() {
            self.abandon_replacing(&replacement);
            return Err(error);
        }
        let is_replaced = self.finish_replacing(&replacement, now)?;
        if is_replaced {
            tracing::info!(path = %path.display(), "repaired a damaged segment");
        }
        Ok(is_replaced)
    }
}

impl Segment {
    /// Whether a batch is damaged. Reads the whole segment. Records of format 0 or 1 are no damage.
    pub fn is_damaged(self: &Arc<Self>) -> bool {
        let is_sound = match self.verify(0, self.size(), &(0..Offset::MAX)) {
            Ok(bad) => bad.is_none(),
            Err(error) => !matches!(error, Error::Corrupt(_)),
        };
        !is_sound && !self.is_old()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_batch_of_the_right_epoch_is_taken() {
        let mut epochs = Epochs::default();
        epochs.assign(3, 12);
        epochs.assign(4, 20);
        let mut remaining = Remaining { copied: 10, end: 30 };
        let start = 12;
        let mut takes = |base_offset: Offset, last_offset: Offset, partition_leader_epoch| {
            let last_offset_delta = (last_offset - base_offset) as i32;
            let header = BatchHeader {
                base_offset,
                last_offset_delta,
                partition_leader_epoch,
                ..Default::default()
            };
            let takes = remaining.take(&header, start, &epochs);
            (takes, remaining.next(start), remaining.is_done(start))
        };
        assert_eq!(takes(9, 14, 3), (false, 12, false), "it begins before the segment");
        assert_eq!(takes(10, 11, 3), (false, 12, false), "it is deleted");
        assert_eq!(takes(13, 14, 3), (false, 12, false), "offset 12 is missing");
        assert_eq!(takes(11, 14, 2), (false, 12, false), "another leader has written it");
        assert_eq!(takes(11, 14, 3), (true, 15, false));
        assert_eq!(takes(14, 19, 3), (false, 15, false), "offset 14 is there already");
        assert_eq!(takes(15, 19, 3), (true, 20, false));
        assert_eq!(takes(20, 30, 4), (false, 20, false), "it ends behind the segment");
        assert_eq!(takes(20, 29, 4), (true, 30, true));
    }
}
