//! Deletes from the front of a log: by time, by size, by request.
//!
//! Only whole segments are deleted, and only committed ones. Their files are renamed at once, and removed after
//! `file.delete.delay.ms`, because readers may still use them.
//!
//! A segment is deleted, in this order, if it is below the log start offset (whatever the policy), if the log is above
//! `retention.bytes`, or if its newest timestamp is older than `retention.ms`. Deletion stops at the first segment that
//! stays, so that the log has no holes. If the active segment is due as well, it is rolled first.
//!
//! While a log is uploaded to remote storage, the limits are `local.retention.…`, and they move only the local start
//! offset. A segment stays until it is uploaded, however old it is. So the active one is only rolled, and deleted
//! later.
//!
//! Kafka keeps uncommitted segments too (`deletionUpperBoundOffset`). The producers' snapshot at the beginning of a
//! segment is deleted with it.

use std::path::PathBuf;
use std::sync::Arc;

use crate::Log;
use crate::files::remove_if_there;
use crate::segment::Segment;
use crate::settings::{LogSettings, TierSettings};
use crate::start_reasons::StartReasons;
use crate::writer::Deletion;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{Millis, Offset};

/// How far the clocks of two replicas may differ before their retentions disagree.
const CLOCKS_APART_MS: Millis = 60_000;

/// The fewest bytes of deleted records for which a segment is rewritten.
const SHRINK_BYTES_MIN: u64 = 64 << 10;

/// The result of one retention pass over a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retained {
    /// The number of removed segments.
    pub segments: usize,
    /// The total size of the removed segments, in bytes.
    pub bytes: u64,
    /// The number of files, marked as deleted by earlier passes, that were removed from the disk.
    pub files_removed: usize,
}

impl Log {
    /// Moves the log start offset to `offset`, for a command such as DeleteRecords, and returns the
    /// new start. The next round of retention frees the room.
    ///
    /// Fails with `OFFSET_OUT_OF_RANGE` if `offset` is above the high watermark.
    pub fn delete_records(&mut self, offset: Offset) -> Result<Offset, Error> {
        self.check_usable()?;
        if offset > self.view.high_watermark() {
            let text = format!(
                "The log of {} cannot start at {offset}, beyond its high watermark {}",
                self.topic_partition,
                self.view.high_watermark()
            );
            return Err(ApiError::new(ErrorCode::OffsetOutOfRange, text).into());
        }

        self.advance_start_for(
            offset,
            StartReasons { ordered_start: offset, deleted_start: offset },
        )?;
        if self.view.missing_start().is_some_and(|missing| missing.start < offset) {
            self.explain_start(offset)?;
        }
        Ok(self.log_start_offset())
    }

    /// Whether this log's own retention would clearly keep some of its batches before `offset`,
    /// once the log has grown to the offset `end`.
    ///
    /// Replicas differ a little in their clocks and sizes, so a limit that is nearly reached keeps
    /// nothing. Reads the disk, and counts a segment that cannot be read as recent.
    pub fn would_retain(&self, offset: Offset, end: Offset, now: Millis) -> bool {
        let segments = self.view.segments();
        let size: u64 = segments.iter().map(|segment| self.settings.counted_size(segment)).sum();
        let may_be_larger =
            end > self.log_end_offset() || self.settings.compact || self.view.is_tiered();
        let may_reach_size_limit = u64::try_from(self.settings.retention_bytes)
            .is_ok_and(|limit| may_be_larger || size >= limit / 2);
        if self.settings.delete && may_reach_size_limit {
            return false;
        }

        segments
            .iter()
            .take_while(|segment| segment.base_offset() < offset)
            .any(|segment| self.has_unexpired_batches(segment, offset, now).unwrap_or(true))
    }

    /// Whether `segment` has batches between the log start and `offset` that are clearly too young
    /// for `retention.ms`.
    fn has_unexpired_batches(
        &self,
        segment: &Arc<Segment>,
        offset: Offset,
        now: Millis,
    ) -> Result<bool, Error> {
        let end_position = position_of(segment, offset)?;
        if position_of(segment, self.log_start_offset())? >= end_position {
            return Ok(false);
        }

        let newest = segment.newest_below(offset, end_position)?.timestamp;
        let LogSettings { delete, retention_ms, .. } = *self.settings;
        Ok(!delete
            || retention_ms < 0
            || now.saturating_sub(newest) < retention_ms - CLOCKS_APART_MS)
    }

    /// Moves the log start offset forwards to `offset`, as retention does. The next round of
    /// retention deletes the segments below it. The new offset survives a crash once it is in the
    /// checkpoint.
    pub fn advance_start(&mut self, offset: Offset) -> Result<(), Error> {
        if offset <= self.log_start_offset() {
            return Ok(());
        }
        self.advance_start_for(offset, StartReasons { ordered_start: 0, deleted_start: offset })
    }

    /// Moves the log start offset forwards to `offset`, and stores the `reasons` for that. They
    /// count even if the log starts there already.
    pub fn advance_start_for(
        &mut self,
        offset: Offset,
        reasons: StartReasons,
    ) -> Result<(), Error> {
        self.move_start(offset, reasons)?;
        self.store_start_reasons();
        Ok(())
    }

    /// Moves the log start offset forwards to `offset`, and adapts the leader epochs and the last
    /// stable offset.
    fn move_start(&mut self, offset: Offset, reasons: StartReasons) -> Result<(), Error> {
        if offset <= self.log_start_offset() {
            self.view.removals.reasons.raise(reasons);
            return Ok(());
        }
        assert!(
            offset <= self.log_end_offset(),
            "{}: the log start offset {offset} would be beyond the log end offset",
            self.topic_partition
        );

        // No segment goes here. But if a changed limit can be undone, `vltava undo` must note the
        // old start before it moves.
        self.keep_for_undo(&[]);
        self.publish_start(offset, reasons);
        let have_epochs_changed = self.change_epochs(|epochs| epochs.truncate_from_start(offset));
        // A transaction whose marker was deleted does not hold the last stable offset back. So
        // treat the markers below the new start as committed.
        self.producers.high_watermark_moved(offset);
        self.publish_unstable();

        if !have_epochs_changed {
            return Ok(());
        }
        match self.store_epochs() {
            // The epoch file keeps stale epochs, which is harmless. Deleting must work on a full disk.
            Err(error) if error.is_disk_full() => {
                self.epochs_stored = false;
                Ok(())
            }
            stored => stored,
        }
    }

    /// Removes segments below the log start offset, and with `cleanup.policy=delete` those beyond its time or size.
    /// Removes files that have waited long enough from the disk.
    pub fn retention(&mut self, now: Millis) -> Result<Retained, Error> {
        self.check_usable()?;
        let files_removed = self.remove_due(now)?;
        Ok(Retained { files_removed, ..self.retain(now)? })
    }

    /// Removes segments, but no files: see [`Log::take_due`].
    pub fn retain(&mut self, now: Millis) -> Result<Retained, Error> {
        self.retain_as_of(now, now)
    }

    /// Runs one round of retention: deletes the segments below the log start offset, and then those
    /// beyond the limits of size and time. Their files are only renamed here.
    ///
    /// The age of records is judged as of the time `as_of`. `now` is the real time, from which
    /// `file.delete.delay.ms` counts.
    pub fn retain_as_of(&mut self, as_of: Millis, now: Millis) -> Result<Retained, Error> {
        self.check_usable()?;
        let mut retained = Retained::default();
        // Skip this pass during a segment swap: the compacted segment could bring deleted records back.
        if self.replacing {
            return Ok(retained);
        }

        // Delete only up to where records are known to have been deleted on purpose. That is the
        // log start offset, unless a damaged checkpoint has moved it.
        let start = self.view.removals().explained_start;
        self.delete_front(now, &mut retained, |_, next| {
            Ok(next.is_some_and(|next| next.base_offset() <= start))
        })?;

        // While the log is uploaded to remote storage, the local limits apply, whatever the policy.
        let (bytes_max, age_max_ms) = match self.uploading_tier() {
            Some(tier) => (tier.local_retention_bytes, tier.local_retention_ms),
            None if self.settings.delete => {
                (self.settings.retention_bytes, self.settings.retention_ms)
            }
            None => return Ok(retained),
        };
        self.delete_by_size(bytes_max, now, &mut retained)?;
        self.delete_by_time(age_max_ms, as_of, now, &mut retained)?;
        Ok(retained)
    }

    /// Removes the segments whose records are all deleted, without waiting for the next round of retention.
    pub fn drop_deleted(&mut self, now: Millis) -> Result<(), Error> {
        self.check_usable()?;
        let start = self.view.removals().explained_start;
        let end = self.log_end_offset();
        if self.replacing {
            return Ok(());
        }
        self.delete_front(now, &mut Retained::default(), |_, next| {
            Ok(next.map_or(end, |next| next.base_offset()) <= start)
        })
    }

    /// Prepares [`crate::cleaner::shrink_first_segment`], if most of the first segment is deleted
    /// and the rest has at most `room` bytes. Returns whether it is worth it. The deleted records
    /// can then no longer be restored by an undo. Blocks on the disk.
    pub fn prepare_shrinking(&mut self, room: u64, now: Millis) -> Result<bool, Error> {
        self.check_usable()?;
        let start = self.view.removals().explained_start;
        let Some(first) = self.view.segments().first().cloned() else { return Ok(false) };
        let deleted_bytes = position_of(&first, start)?;
        let kept_bytes = first.size() - deleted_bytes;
        // A segment without other records goes as a whole.
        if !(1..=room).contains(&kept_bytes) || deleted_bytes < kept_bytes.max(SHRINK_BYTES_MIN) {
            return Ok(false);
        }

        self.close_segment(first.base_offset(), now)?;
        self.give_up_for_undo(first.base_offset())?;
        Ok(true)
    }

    /// Prepares the replacement of the segment at `base`. Blocks on the disk.
    pub fn close_segment(&mut self, base: Offset, now: Millis) -> Result<(), Error> {
        // Only a closed segment can be replaced, and only synced records may have gaps before them.
        if self.active.segment.base_offset() == base {
            self.roll(None, now)?;
        }
        self.flush(self.log_end_offset(), now)?;
        Ok(())
    }

    /// The tiering settings, if the log's segments are being uploaded.
    fn uploading_tier(&self) -> Option<TierSettings> {
        self.settings.tier.filter(|tier| tier.is_copying)
    }

    /// Deletes the oldest segments while the log has more than `limit` bytes; −1 is no limit.
    fn delete_by_size(
        &mut self,
        limit: i64,
        now: Millis,
        retained: &mut Retained,
    ) -> Result<(), Error> {
        let Ok(limit) = u64::try_from(limit) else { return Ok(()) };
        // A segment is only removed if the remaining ones still total `retention.bytes`.
        let settings = self.settings.clone();
        let size: u64 =
            self.view.segments().iter().map(|segment| settings.counted_size(segment)).sum();
        let Some(mut excess) = size.checked_sub(limit) else { return Ok(()) };
        self.delete_front(now, retained, |segment, _| {
            let Some(remaining) = excess.checked_sub(settings.counted_size(segment)) else {
                return Ok(false);
            };
            excess = remaining;
            Ok(true)
        })
    }

    /// Deletes the oldest segments whose newest record is more than `limit` milliseconds old at the
    /// time `as_of`; −1 is no limit.
    fn delete_by_time(
        &mut self,
        limit: Millis,
        as_of: Millis,
        now: Millis,
        retained: &mut Retained,
    ) -> Result<(), Error> {
        if limit < 0 {
            return Ok(());
        }
        let is_copying = self.uploading_tier().is_some();
        self.delete_front(now, retained, |segment, _| {
            // One record with a future timestamp must not keep a tiered log on the disk. The remote segment retains it
            // for its full time.
            let newest = if is_copying {
                segment.past_or_modified(now)?
            } else {
                segment.newest_or_modified()?
            };
            Ok(as_of.saturating_sub(newest) > limit)
        })
    }

    /// Deletes the oldest committed segments as long as `is_due`, which gets a segment and its
    /// successor, is true. Adds their number and size to the statistics in `retained`.
    ///
    /// If the active segment is due too, it is rolled first. While the log is uploaded, only the
    /// segments that are in remote storage go, and the log start offset stays.
    pub(crate) fn delete_front(
        &mut self,
        now: Millis,
        retained: &mut Retained,
        mut is_due: impl FnMut(&Arc<Segment>, Option<&Arc<Segment>>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut segments = self.view.segments().to_vec();
        let committed = self.view.high_watermark();
        let mut count = 0;
        for (index, segment) in segments.iter().enumerate() {
            let next = segments.get(index + 1);
            let end = next.map_or(self.log_end_offset(), |next| next.base_offset());
            let is_last_and_empty = next.is_none() && segment.size() == 0;
            if committed < end || is_last_and_empty || !is_due(segment, next)? {
                break;
            }
            count += 1;
        }

        let is_uploading = self.uploading_tier().is_some();
        let is_active_due = count > 0 && count == segments.len();
        if is_uploading {
            count = self.count_uploaded(&segments, count);
        }

        // If the active segment is due, roll it, because a log always needs an active segment. That
        // waits until all closed segments can go: while some of them wait for their upload, rolling
        // would only make more small objects.
        if is_active_due && count + 1 >= segments.len() {
            match self.roll(None, now) {
                Ok(()) => segments = self.view.segments().to_vec(),
                // A new segment cannot be created on a full disk, but deleting makes room: all but the last are
                // removed.
                Err(error) if segments.len() > 1 && error.is_disk_full() => {
                    count = segments.len() - 1
                }
                // The only segment goes, so nothing needs to be written for it.
                Err(error) if count == 1 && error.is_disk_full() => {
                    self.roll_without_writing(now)?;
                    segments = self.view.segments().to_vec();
                }
                Err(error) => return Err(error),
            }
        }

        if count == 0 {
            return Ok(());
        }
        let remaining = segments.split_off(count);
        let deleted = segments;
        let start = remaining.first().map_or(self.log_end_offset(), |first| first.base_offset());
        assert!(
            start <= committed,
            "{}: would delete up to offset {start}, beyond the high watermark {committed}",
            self.topic_partition
        );

        // Advance the log start first, so that a reader at an old offset gets an error, not a missing file.
        if !is_uploading {
            self.advance_start(start)?;
        }
        self.view.set_segments(remaining);
        self.store_local_start();

        retained.segments += deleted.len();
        retained.bytes += deleted.iter().map(|segment| segment.size()).sum::<u64>();
        let records = deleted.first().map_or(0, |first| start - first.base_offset());
        tracing::info!(partition = %self.topic_partition, segments = deleted.len(), records, start, "deleted segments");
        self.assert_invariants();

        // If `vltava undo` may need the segments, they are hard-linked before their files go.
        self.keep_for_undo(&deleted);
        self.delete_segments(&deleted, now)
    }

    /// Returns how many of the first `due` of `segments` a tiered log may delete from the disk:
    /// those that are uploaded, or are below the log start offset.
    fn count_uploaded(&self, segments: &[Arc<Segment>], due: usize) -> usize {
        let start = self.log_start_offset();
        let keeps_last_batch = self.uploading_tier().is_some_and(|tier| tier.keeps_last_batch);
        let kept_from = segments
            .iter()
            .rfind(|segment| keeps_last_batch && segment.size() > 0)
            .map_or(Offset::MAX, |segment| segment.base_offset());

        let ends = segments.iter().skip(1).take(due).map(|next| next.base_offset());
        ends.take_while(|&end| end <= start || (end <= kept_from && self.is_copied_up_to(end)))
            .count()
    }

    /// Removes the files that have waited for `file.delete.delay.ms` from the disk.
    pub fn remove_due(&mut self, now: Millis) -> Result<usize, Error> {
        let paths = self.take_due(now);
        for path in &paths {
            remove_if_there(&*self.place.files, path)?;
        }
        Ok(paths.len())
    }

    /// The files that have waited for `file.delete.delay.ms`. The caller removes them on a thread that may wait for the
    /// disk. If it does not, they are removed when the log is opened.
    pub fn take_due(&mut self, now: Millis) -> Vec<PathBuf> {
        let (due, waiting): (Vec<Deletion>, _) = std::mem::take(&mut self.deletions)
            .into_iter()
            .partition(|deletion| deletion.due <= now);
        self.deletions = waiting;
        due.into_iter().flat_map(|deletion| deletion.paths).collect()
    }

    /// The time when the next files can be removed from the disk.
    pub fn next_removal(&self) -> Option<Millis> {
        self.deletions.iter().map(|deletion| deletion.due).min()
    }

    /// Removes producers that have not written for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Millis) {
        self.producers.expire(now, self.settings.producer_id_expiration_ms);
        self.view.set_producers(self.producers.len());
    }
}

/// Returns the position of the first batch of `segment` that ends at or after `offset`, or the
/// segment's size if there is none.
fn position_of(segment: &Arc<Segment>, offset: Offset) -> Result<u64, Error> {
    let located = segment.locate(offset.max(segment.base_offset()), segment.size())?;
    Ok(located.map_or(segment.size(), |located| located.position))
}
