//! Writes damaged segments of a follower's log anew, without giving up a sound batch.
//!
//! The new file gets the records of the segment in their order: the log's own ones as far as they are sound, and the
//! leader's in place of the damaged ones. Then it replaces the segment as a compacted one does (`replace`). So a crash
//! leaves the old segment or the new one, and the records behind the segment stay as they are.
//!
//! ```text
//! own batches   ▓▓▓▓▓▓▓▓▓▓▓▓ damaged ▓▓▓▓▓▓▓▓▓▓▓▓▓▓│ next segment
//! copied from   the old file │ leader │ the old file
//!                            ▲ Log::repair_offset, until the leader has answered
//! ```
//!
//! Compacted logs are not repaired: the leader may have fewer records, and the cleaner's files have the same names.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::cleaner::{Output, remove_leftovers};
use super::epochs::Epochs;
use super::scan::Scanner;
use super::segment::Segment;
use super::{Log, names};
use crate::encryption::is_encrypted;
use crate::error::{ApiError, Error, ErrorCode};
use crate::types::{Millis, Offset};
use crate::wire::records::{BatchHeader, split};

/// Bytes of own records that are copied in one step, so that other work on the log need not wait long.
const STEP: u64 = 64 << 20;

/// After so many errors without a new record from the leader a repair ends: the leader's log may be damaged too.
const ERRORS_MAX: u32 = 10;

/// The damaged segments of a log, while they are written anew.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// The first offsets of those that are not begun.
    damaged: BTreeSet<Offset>,
    copying: Option<Box<Copying>>,
    /// The offset that the leader was asked for last, and the count of errors before that.
    asked: (Option<Offset>, u32),
}

/// A segment that is written anew.
#[derive(Debug)]
struct Copying {
    old: Arc<Segment>,
    wanted: Wanted,
    output: Output,
}

/// The records that are still to be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Wanted {
    /// The offset behind the last copied record, or the first offset of the segment.
    copied: Offset,
    /// The offset behind the segment.
    end: Offset,
}

impl Wanted {
    /// The next offset, in a log that starts at `start`: deleted records are not copied.
    fn next(&self, start: Offset) -> Offset {
        self.copied.max(start)
    }

    fn is_done(&self, start: Offset) -> bool {
        self.next(start) >= self.end
    }

    /// Whether a sound batch is the next one, which then counts as copied. Its epoch and its first offset are not
    /// covered by the crc. The log knows the epochs of all records but deleted ones.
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
    /// Copies the leader's records. Gives the reason if they do not fit into this log.
    fn copy_theirs(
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
            if self.wanted.is_done(start) {
                break;
            }
            // Its records were deleted while it was on its way.
            if header.last_offset() < self.wanted.next(start) {
                continue;
            }
            if is_encrypted(header) || !self.wanted.take(header, start, epochs) {
                let (offset, epoch) = (header.base_offset, header.partition_leader_epoch);
                return Ok(Some(format!("its batch at {offset}, of epoch {epoch}, does not fit")));
            }
            self.output.push(header, batch.bytes())?;
        }
        Ok(None)
    }

    /// Copies own records up to the next damaged batch, or as many as one step may.
    fn copy_own(&mut self, start: Offset, epochs: &Epochs) -> Result<(), Error> {
        let Self { old, wanted, output } = self;
        // A damaged header may be in the way. The leader's records lead past it.
        let Ok(Some(first)) = old.locate(wanted.next(start), old.size()) else { return Ok(()) };
        let (file, mut buffer) = (old.file()?, Vec::new());
        let mut scanner = Scanner::batches(&*file, first.position, old.size(), old.base_offset());
        while scanner.position() - first.position < STEP
            && let Ok(Some(found)) = scanner.next_header()
            && let Ok(stored) = scanner.batch(&found)
            && stored.check_crc().is_ok()
            && let Ok(batch) = old.place().plain(stored, &mut buffer)
            && wanted.take(batch.header(), start, epochs)
        {
            output.push(batch.header(), batch.bytes())?;
        }
        Ok(())
    }

    /// Completes the new files.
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
    /// Begins to write the segments anew that begin at the offsets `damaged`, or goes on after a pause or an error.
    /// `errors` counts the errors since the follower's last success. False if a repair is impossible. Waits for the
    /// disk.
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
        if self.repairs.copying.is_none() {
            self.repairs.damaged.extend(damaged);
        }
        self.copy_own_records(now)?;
        let (next, (asked, before)) = (self.repair_offset(), self.repairs.asked);
        let before = if next == asked { before.min(errors) } else { errors };
        self.repairs.asked = (next, before);
        Ok(next.is_none() || errors - before < ERRORS_MAX)
    }

    /// The next offset that a repair needs from the leader; none if there is no repair.
    pub fn repair_offset(&self) -> Option<Offset> {
        let copying = self.repairs.copying.as_ref()?;
        Some(copying.wanted.next(self.log_start_offset()))
    }

    /// Goes on with a repair, given the leader's records from [`Log::repair_offset`] on, and its high watermark. Waits
    /// for the disk. After an error the caller gives the repair up ([`Log::stop_repair`]).
    pub fn continue_repair(
        &mut self,
        records: &Bytes,
        committed: Offset,
        now: Millis,
    ) -> Result<(), Error> {
        self.check_usable()?;
        let before = self.repair_offset();
        let (start, epochs) = (self.log_start_offset(), self.view.epochs());
        let Some(copying) = &mut self.repairs.copying else { return Ok(()) };
        let misfit = copying.copy_theirs(records, start, &epochs)?;
        self.copy_own_records(now)?;
        let why = match misfit {
            _ if self.repair_offset() != before => return Ok(()),
            Some(why) => why,
            None if before.is_some_and(|next| next >= committed) => "it has no more".to_owned(),
            // The response was full, or a quota holds the records back.
            None => return Ok(()),
        };
        let text = format!("the leader's records do not repair a damaged segment: {why}");
        Err(ApiError::new(ErrorCode::UnknownServerError, text).into())
    }

    /// Gives up the repair, if there is one. The segments stay as they are.
    pub fn stop_repair(&mut self) {
        if let Some(copying) = std::mem::take(&mut self.repairs).copying {
            let Copying { output, .. } = *copying;
            output.discard();
        }
    }

    /// Copies own records until a damaged batch is next, and finishes the segments that are whole then.
    fn copy_own_records(&mut self, now: Millis) -> Result<(), Error> {
        loop {
            self.begin_copying(now)?;
            let (start, epochs) = (self.log_start_offset(), self.view.epochs());
            let Some(copying) = &mut self.repairs.copying else { return Ok(()) };
            copying.copy_own(start, &epochs)?;
            if !copying.wanted.is_done(start) {
                return Ok(());
            }
            self.finish_copying(now)?;
        }
    }

    /// Begins with the next damaged segment, unless one is being copied.
    fn begin_copying(&mut self, now: Millis) -> Result<(), Error> {
        while self.repairs.copying.is_none()
            && let Some(base_offset) = self.repairs.damaged.pop_first()
        {
            if base_offset == self.active.segment.base_offset() {
                // Only a closed segment can be replaced.
                self.roll(None, now)?;
            }
            let segments = self.view.segments();
            let at = segments.partition_point(|segment| segment.base_offset() < base_offset);
            let (Some(old), Some(next)) = (segments.get(at), segments.get(at + 1)) else {
                continue;
            };
            if old.base_offset() != base_offset {
                // Retention has deleted it.
                continue;
            }
            remove_leftovers(&self.place)?;
            let interval = u64::from(self.settings.index_interval_bytes);
            let master = self.place.master_for_copies(&self.settings)?;
            let output = Output::create(&self.place, base_offset, interval, master.as_ref())?;
            let wanted = Wanted { copied: base_offset, end: next.base_offset() };
            self.repairs.copying = Some(Box::new(Copying { old: old.clone(), wanted, output }));
        }
        Ok(())
    }

    /// Puts the copy in the place of the damaged segment.
    fn finish_copying(&mut self, now: Millis) -> Result<(), Error> {
        let Some(mut copying) = self.repairs.copying.take() else { return Ok(()) };
        let is_deleted = copying.wanted.end <= self.log_start_offset();
        let completed = if is_deleted { Ok(()) } else { copying.complete() };
        let Copying { old, output, .. } = *copying;
        if is_deleted || completed.is_err() {
            output.discard();
            return completed;
        }
        let (path, replacement) = (old.path(names::LOG), output.replace(vec![old]));
        // A truncation ends the repair.
        self.truncations_before_cleaning = self.truncations;
        if !self.begin_replacing(&replacement)? {
            replacement.discard();
            return Ok(());
        }
        if let Err(error) = replacement.sync_names() {
            self.abandon_replacing(&replacement);
            return Err(error);
        }
        if self.finish_replacing(&replacement, now)? {
            tracing::info!(path = %path.display(), "a damaged segment is repaired");
        }
        Ok(())
    }
}

impl Segment {
    /// Whether a batch is damaged. Reads the batches that nobody has read since the segment was found on the disk.
    pub fn is_damaged(self: &Arc<Self>) -> bool {
        let is_sound = match self.verify(0, self.size()) {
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
        let (mut wanted, start) = (Wanted { copied: 10, end: 30 }, 12);
        let mut takes = |base_offset: Offset, last_offset: Offset, partition_leader_epoch| {
            let last_offset_delta = (last_offset - base_offset) as i32;
            let header = BatchHeader {
                base_offset,
                last_offset_delta,
                partition_leader_epoch,
                ..Default::default()
            };
            let takes = wanted.take(&header, start, &epochs);
            (takes, wanted.next(start), wanted.is_done(start))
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
