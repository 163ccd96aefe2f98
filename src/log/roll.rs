//! Rolling: closes the active segment and begins the next one. Kafka's `LogSegment.shouldRoll` and
//! `UnifiedLog.roll`.

use std::sync::Arc;

use crate::append::Size;
use crate::files::remove_if_there;
use crate::segment::Segment;
use crate::{Log, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};

impl Log {
    /// Whether an append of `size`, which begins at `first_offset`, needs a new segment.
    ///
    /// The reasons are `segment.bytes`, the range of relative offsets (32 bits in both indexes), a
    /// change of the topic's encryption, `segment.index.bytes`, and `segment.ms`. An empty segment
    /// is only replaced if it cannot hold the offset.
    pub(super) fn should_roll(&self, size: &Size, first_offset: Offset, now: Millis) -> bool {
        let active = &self.active;
        let segment_size = self.settings.counted_size(&active.segment) + self.buffer.counted_bytes;
        let last_relative_offset = first_offset + size.offsets - 1 - active.segment.base_offset();

        if last_relative_offset > Offset::from(i32::MAX) {
            return true;
        }
        if segment_size + size.bytes > u64::from(self.settings.segment_bytes) {
            return segment_size > 0;
        }
        if active.segment.size() + self.buffer.bytes > self.settings.max_stored_bytes() {
            return true;
        }
        if segment_size > 0 && self.has_outdated_encryption() {
            return true;
        }

        // The index must have room for one more entry; 12 bytes is the larger size, that of a time entry.
        let index_bytes = self.buffer.index_bytes + 12;
        if index_bytes > self.settings.segment_index_bytes as usize {
            return true;
        }

        // As in Kafka, the age is the time between the first batch's timestamp and this one's: a producer whose clock
        // is ahead closes a segment early. Without timestamps the segment's own age counts.
        let first_timestamp = active
            .first_timestamp
            .or_else(|| self.buffer.batches.first().map(|batch| batch.max_timestamp));
        let age_ms = match first_timestamp {
            Some(first) if first >= 0 => size.max_timestamp.saturating_sub(first),
            _ => now.saturating_sub(active.created),
        };
        segment_size > 0 && age_ms > self.settings.max_segment_ms().saturating_sub(active.jitter_ms)
    }

    /// Closes the active segment and begins another at the log's end, or at `base_offset` if that is higher. Does
    /// nothing if the active segment is empty and begins there already.
    pub fn roll(&mut self, base_offset: Option<Offset>, now: Millis) -> Result<(), Error> {
        let base = base_offset.unwrap_or(0).max(self.log_end_offset());
        self.begin_next_segment(base, now)?;
        self.assert_invariants();
        Ok(())
    }

    /// Closes the active segment and begins a new one at `base`. An old segment without records is
    /// removed.
    ///
    /// This is [`Log::roll`] without the check of the invariants: during an append, the log has
    /// epochs of batches that are not written yet.
    pub(super) fn begin_next_segment(&mut self, base: Offset, now: Millis) -> Result<(), Error> {
        let old = self.active.segment.clone();
        if old.size() == 0 && old.base_offset() == base {
            return Ok(());
        }
        let segment = match self.close_and_create(base) {
            // On a full disk, try once more after all logs have given up their preallocated space.
            Err(error) if error.is_disk_full() && self.place.release_reserves() => {
                self.close_and_create(base)?
            }
            created => created?,
        };

        let mut segments = self.view.segments().to_vec();
        // A tiered log keeps its first segment even if empty: the offsets before it count as uploaded.
        if old.size() == 0 && (segments.len() > 1 || !self.view.is_tiered()) {
            segments.pop();
            // The old segment is removed only after the new one exists, because appends need a segment at all times.
            if let Err(error) = self.delete_segments(std::slice::from_ref(&old), now) {
                self.fail_after(&error);
                return Err(error);
            }
        }

        self.continue_in(segment, segments, now);
        Ok(())
    }

    /// Begins a new segment on a disk without a free byte. The caller deletes all others.
    ///
    /// The old segment gets no index files, and the new one no snapshot. A crash before the next
    /// snapshot thus forgets the producers of the deleted records. An older snapshot must not take
    /// its place, because the batches that follow it are gone.
    pub(super) fn roll_without_writing(&mut self, now: Millis) -> Result<(), Error> {
        self.check_usable()?;
        let end = self.log_end_offset();
        while let Some(offset) = self.snapshots.first().copied().filter(|offset| *offset < end) {
            let path = self.dir().join(names::file(offset, names::SNAPSHOT));
            remove_if_there(&*self.place.files, &path)?;
            self.snapshots.remove(&offset);
        }

        let created = Segment::create(&self.place, end);
        if created.is_err()
            && let Err(error) = self.remove_unfinished_segment(end)
        {
            self.fail_after(&error.into());
        }
        self.continue_in(created?, self.view.segments().to_vec(), now);
        Ok(())
    }

    /// Makes `segment` the active one, after the `closed` ones.
    fn continue_in(&mut self, segment: Arc<Segment>, mut closed: Vec<Arc<Segment>>, now: Millis) {
        closed.push(segment.clone());
        self.begin_active(segment, now);
        self.view.set_segments(closed);
        // The end is published with its segment and position, and these have changed.
        self.publish_end(self.log_end_offset());
    }

    fn close_and_create(&mut self, base: Offset) -> Result<Arc<Segment>, Error> {
        // A closed segment has no reserved room, its index files are complete, and it is never written to again.
        self.seal()?;
        self.create_segment(base)
    }

    /// Creates the segment at `base`, and the producers' snapshot for its beginning, which recovery starts from. If
    /// that fails, the files that exist already are removed: they would lie in the middle of later records. If they
    /// cannot be removed, the log fails.
    fn create_segment(&mut self, base: Offset) -> Result<Arc<Segment>, Error> {
        let created = Segment::create(&self.place, base)
            .and_then(|segment| self.take_snapshot(base).map(|()| segment));
        if created.is_err()
            && let Err(error) = self.remove_unfinished_segment(base)
        {
            self.fail_after(&error.into());
        }
        created
    }

    /// Removes the files that a failed [`Log::create_segment`] may have left.
    fn remove_unfinished_segment(&self, base: Offset) -> std::io::Result<()> {
        let dir = self.dir();
        let files = &*self.place.files;
        remove_if_there(files, &dir.join(names::file(base, names::LOG)))?;
        // An older snapshot at this offset, from the last stop, is still valid and stays.
        if !self.snapshots.contains(&base) {
            remove_if_there(files, &dir.join(names::file(base, names::SNAPSHOT)))?;
        }
        Ok(())
    }

    /// How much earlier than `segment.ms` the active segment is closed: up to `segment.jitter.ms`, constant for one
    /// segment and different between logs.
    pub(super) fn jitter(&self) -> Millis {
        let jitter_max = self.settings.segment_jitter_ms.min(self.settings.segment_ms);
        if jitter_max <= 0 {
            return 0;
        }

        // An FNV-1a hash of the partition and the base offset, because a log draws no random
        // numbers.
        let name = self.topic_partition.to_string();
        let seed = self.active.segment.base_offset() as u64;
        let hash = name.bytes().fold(seed ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        (hash >> 1) as Millis % jitter_max
    }
}
