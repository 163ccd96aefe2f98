//! Truncates a log at its end: removes the records that a new leader does not have, or all records.
//!
//! The new segments and the new end are published before a file is cut, so that no reader is sent to removed bytes. The
//! records go from the last segment on, and their snapshots too. Then the rest is adapted: recovery point, epochs,
//! producers. So a crash in between leaves too many records and no gap; after the restart the leader's epochs lead to
//! the same truncation again. The owner then has the lower recovery point and log start checkpointed
//! ([`crate::manager::LogManager::truncated`]).
//!
//! A truncation is synced before other records take the offsets. Otherwise a power failure could bring the removed
//! records back, below a high watermark that has passed the new ones.

use std::sync::Arc;

use crate::epochs::Epochs;
use crate::files::{Durability, remove_if_there, replace};
use crate::producers::{ProducerEntry, Producers, snapshot};
use crate::rebuild::rebuild_producers;
use crate::segment::{Newest, Segment};
use crate::start_reasons::{LogStart, StartReasons};
use crate::{Log, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};

/// The initial state of a log after a full truncation.
pub(super) struct Beginning {
    /// The log's start; below `offset` if remote segments have the records in between.
    pub(super) start: LogStart,
    /// The offset of the next record.
    pub(super) offset: Offset,
    pub(super) epochs: Epochs,
    /// The producers of the records in remote segments.
    pub(super) producers: Option<Vec<(i64, ProducerEntry)>>,
}

impl Log {
    /// Truncates the log so that it ends at `offset`: removes the batch that contains `offset`, and
    /// all later ones. Returns whether anything was removed, be it only an epoch without records.
    ///
    /// A tiered log that is truncated below its first segment restarts at its log start, because it
    /// cannot know the producers at `offset`. An error after the first change makes the log
    /// unusable.
    pub fn truncate_to(&mut self, offset: Offset, now: Millis) -> Result<bool, Error> {
        self.check_usable()?;
        if offset >= self.log_end_offset() {
            // Still drop epochs without records at the log end: they would hide where two logs diverge.
            let end = self.log_end_offset();
            let has_changed = self.change_epochs(|epochs| epochs.truncate_from_end(end));
            if has_changed {
                self.store_epochs()?;
            }
            return Ok(has_changed);
        }

        // Nothing may bring the removed records back after a crash: neither an unfinished
        // compaction, nor the journal (the log directory's write-ahead log).
        self.forbid_replacing()?;
        self.leave_journal()?;

        let mut segments = self.view.segments().to_vec();
        if segments.first().is_some_and(|first| first.base_offset() > offset) {
            let start = if self.view.is_tiered() { self.log_start_offset() } else { offset };
            self.truncate_fully_and_start_at(offset.min(start), now)?;
            return Ok(true);
        }

        let kept_count = segments.partition_point(|segment| segment.base_offset() <= offset);
        let mut removed = segments.split_off(kept_count);
        // The last segment is deleted first, so that a crash leaves no gap.
        removed.reverse();
        let last =
            segments.last().expect("the first segment begins at the offset or before").clone();

        // Find the new size of the last segment, and the offset at which its records then end.
        // Batches are never split. If `offset` is inside of one, that batch goes as a whole, and
        // the log still ends at `offset`, with a gap before it, as in Kafka.
        let (size, records_end) = if last.base_offset() == offset {
            // The whole segment goes. It is not read, because damage may be the reason for the truncation.
            (0, offset)
        } else {
            match last.locate(offset, last.size())? {
                Some(located) => (located.position, offset.min(located.header.base_offset)),
                None => (last.size(), offset),
            }
        };
        // Read these before changing anything, so that a damaged batch leaves the log as it is.
        let newest = last.newest_below(offset, size)?;
        let producers = self.producers_at(&segments, records_end, now)?;

        // Publish the new end before any file is cut, so that no reader is sent to removed bytes.
        last.set_size(size);
        // Readers must look for transactions again in the bytes that new batches will take.
        last.findings.forget_search();
        self.begin_active(last.clone(), now);
        self.view.set_segments(segments);
        // A truncation below the log start offset moves the start back to the new end, as in Kafka.
        if offset < self.log_start_offset() {
            self.view.set_log_start_offset(offset);
        }
        self.publish_end(offset);

        // The files are changed last. If that fails, they no longer agree with the memory.
        // Recovery does not check what lies below the recovery point, so after a cut there the
        // shortened transaction index must be synced at once.
        let was_synced = offset <= self.recovery_point();
        let truncated = self
            .delete_segments(&removed, now)
            .and_then(|()| self.remove_later_snapshots(offset))
            .and_then(|()| cut_segment(&last, size, offset, newest, was_synced))
            // Adapt the rest: the recovery point, the epochs and the producers.
            .and_then(|()| self.reload(offset, producers));
        if let Err(error) = &truncated {
            self.fail_after(error);
        }
        self.assert_invariants();
        truncated.map(|()| true)
    }

    /// Removes the snapshots after `offset`, and syncs the directory. Otherwise a power loss could bring them back, or
    /// later segments, beside other records. A process that was killed in a truncation may have removed some.
    fn remove_later_snapshots(&mut self, offset: Offset) -> Result<(), Error> {
        let dir = self.dir();
        for later in self.snapshots.split_off(&(offset + 1)) {
            remove_if_there(&*self.place.files, &dir.join(names::file(later, names::SNAPSHOT)))?;
        }
        Ok(self.place.files.fsync_dir(&dir)?)
    }

    /// The producers of the records before `end`, which is in the last of these segments. The effects of the removed
    /// batches cannot be undone one by one, because only the last five batches of a producer are kept.
    fn producers_at(
        &mut self,
        segments: &[Arc<Segment>],
        end: Offset,
        now: Millis,
    ) -> Result<Producers, Error> {
        let expiration_ms = self.settings.producer_id_expiration_ms;
        rebuild_producers(&self.place, segments, &mut self.snapshots, end, expiration_ms, now)
    }

    /// Adapts everything but the segments and snapshots to the new end at `offset`.
    fn reload(&mut self, offset: Offset, producers: Producers) -> Result<(), Error> {
        self.count_truncation(offset);
        self.gap = self.gap.filter(|gap| *gap < offset);
        let copied = self.view.highest_remote_offset();
        self.view.set_highest_remote_offset(copied.map(|last| last.min(offset - 1)));
        self.view.set_recovery_point(self.recovery_point().min(offset));
        if self.change_epochs(|epochs| epochs.truncate_from_end(offset)) {
            self.store_epochs()?;
        }
        self.producers = producers;
        self.load_active()?;
        self.find_final_gap();
        self.publish_all(self.view.high_watermark());
        Ok(())
    }

    /// Records that the log was cut at `end`. Flushes and compactions that began earlier notice the
    /// new count, and are discarded.
    fn count_truncation(&mut self, end: Offset) {
        self.truncations += 1;
        self.first_copy = None;
        self.followed_from = self.followed_from.min(end);
        self.view.removals.note_truncation(end);
    }

    /// Removes all records. The log continues at `offset`, and keeps what it knows about the
    /// records before that. A log that takes over another one's start uses [`Log::begin_empty`].
    pub fn truncate_fully_and_start_at(
        &mut self,
        offset: Offset,
        now: Millis,
    ) -> Result<(), Error> {
        let explained = match self.view.missing_start() {
            Some(missing) if offset <= missing.end => missing.start.min(offset),
            _ => offset,
        };
        self.begin_empty(LogStart { offset, explained, reasons: StartReasons::default() }, now)
    }

    /// Removes all records. The log continues at `start`.
    pub fn begin_empty(&mut self, start: LogStart, now: Millis) -> Result<(), Error> {
        let epochs = Epochs::default();
        self.begin_again(Beginning { start, offset: start.offset, epochs, producers: None }, now)
    }

    /// Removes all records, and restarts the log from `beginning`. An error makes the log unusable.
    pub(super) fn begin_again(&mut self, beginning: Beginning, now: Millis) -> Result<(), Error> {
        self.check_usable()?;
        self.forbid_replacing()?;
        self.leave_journal()?;
        self.skip_for_undo(now);

        let LogStart { offset, explained, .. } = beginning.start;
        // A crash must not leave the new start without the note that records are missing before it.
        if explained < offset && self.view.missing_start().is_none() {
            self.note_missing(explained..offset)?;
        }

        let begun = self.begin_at(beginning, now);
        if let Err(error) = &begun {
            // Fail the log: the old segments may be gone without a new one having been created.
            self.fail_after(error);
        }
        self.assert_invariants();
        begun?;

        self.store_start_reasons();
        self.explain_start(explained)
    }

    /// Deletes all segments and producer snapshots, and restarts the log with an empty segment, at
    /// the offsets and with the epochs and producers of `beginning`. Syncs the directory.
    fn begin_at(&mut self, beginning: Beginning, now: Millis) -> Result<(), Error> {
        let Beginning { start, offset, epochs, producers } = beginning;
        let mut removed = self.view.segments().to_vec();
        self.view.set_highest_remote_offset(None);
        // The first segment goes last. If a crash left only later ones, the offsets before them would count as deleted,
        // or as uploaded: the replica would be in sync without them, and as a leader make the others delete them.
        removed.reverse();
        let (later, first) = removed.split_at(removed.len().saturating_sub(1));
        if !later.is_empty() {
            self.delete_segments(later, now)?;
            self.place.files.fsync_dir(&self.dir())?;
        }
        self.delete_segments(first, now)?;
        for snapshot_offset in std::mem::take(&mut self.snapshots) {
            remove_if_there(
                &*self.place.files,
                &self.dir().join(names::file(snapshot_offset, names::SNAPSHOT)),
            )?;
        }

        // A tiered log takes over the producers of the records in its remote segments.
        self.producers.clear();
        if let Some(producers) = producers {
            // The snapshot is written before the segment, which must not exist without it. The next start removes a
            // snapshot without a segment.
            for (id, entry) in producers {
                self.producers.load(id, entry);
            }
            let path = self.dir().join(names::file(offset, names::SNAPSHOT));
            let bytes = snapshot::encode(self.producers.active());
            replace(&*self.place.files, &path, &bytes, Durability::Content)?;
            self.snapshots.insert(offset);
            // The old epochs must not be mistaken for those of the remote segments.
            crate::epochs::write(&*self.place.files, &self.dir(), &epochs)?;
        }

        let segment = Segment::create(&self.place, offset)?;
        self.begin_active(segment.clone(), now);
        self.view.set_segments(vec![segment]);
        self.publish_start(start.offset, start.reasons);
        self.publish_end(offset);

        // Reset all that describes the old records. Counting the truncation discards the flushes
        // and compactions that are under way.
        self.count_truncation(offset);
        self.gap = None;
        self.view.set_final_gap(0..0);
        self.view.set_recovery_point(self.recovery_point().min(offset));
        self.change_epochs(|current| *current = epochs);
        self.store_epochs()?;
        self.publish_all(self.view.high_watermark());

        self.place.files.fsync_dir(&self.dir())?;
        // Sync a new directory's name now: the replica may be in sync already, and an empty log is never flushed.
        if let Some(parent) = self.dir().parent()
            && self.unsynced.has_new_dir()
        {
            self.place.files.fsync_dir(parent)?;
        }
        Ok(())
    }
}

/// Cuts the files of `segment` to `size` bytes and the records before `offset`, of which `newest`
/// is the newest. `was_synced` says that `offset` is not above the recovery point. Recovery does
/// not check that part, so the shortened transaction index is synced at once.
fn cut_segment(
    segment: &Arc<Segment>,
    size: u64,
    offset: Offset,
    newest: Newest,
    was_synced: bool,
) -> Result<(), Error> {
    segment.cut(size, true)?;
    segment.truncate_indexes(offset)?;
    segment.set_newest(newest);
    if was_synced {
        segment.sync_aborted()?;
    }
    Ok(())
}
