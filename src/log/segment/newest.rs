//! The newest timestamp of a segment. Retention deletes by it, and searches by time skip segments by it, so a time
//! index that has lost its end is not trusted.

use std::sync::Arc;

use super::{Newest, Segment};
use crate::files::{File, page_cache};
use crate::index::{self, OffsetEntry, TimeEntry};
use crate::names;
use crate::scan::{LocatedBatch, ScanError, Scanner};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::NO_TIMESTAMP;

impl Segment {
    /// The newest timestamp. If it is not in memory, it is the last entry of the time index, unless the last batches
    /// contradict that.
    pub(crate) fn newest(&self) -> Result<Newest, Error> {
        if let Some(newest) = *self.newest.lock() {
            return Ok(newest);
        }
        page_cache::may_wait()?;
        let indexed = self.indexed_newest()?;
        let scanned = if self.size() == 0 { None } else { self.newer_than(indexed.timestamp)? };
        Ok(*self.newest.lock().get_or_insert(scanned.unwrap_or(indexed)))
    }

    /// The last entry of the time index.
    pub(crate) fn indexed_newest(&self) -> Result<Newest, Error> {
        Ok(match self.times.last(&*self.place.files, &self.path(names::TIME_INDEX))? {
            Some(last) => Newest {
                timestamp: last.timestamp,
                offset: self.base_offset + Offset::from(last.offset),
            },
            None => Newest { timestamp: NO_TIMESTAMP, offset: self.base_offset },
        })
    }

    /// Checks the time index, whose last timestamp is `indexed`, against the last batches. If one
    /// of them is newer, scans the whole segment and returns its newest timestamp.
    fn newer_than(&self, indexed: Millis) -> Result<Option<Newest>, Error> {
        let hint = self.offsets.peek_last(&*self.place.files, &self.path(names::INDEX))?;
        // The file is not kept open: most segments are needed for nothing else.
        let file = self.open_file()?;
        // Ignore the timestamp 0, which never gets a time index entry.
        let Some(newer) = self.newest_from(&*file, hint, indexed.max(0))? else { return Ok(None) };
        tracing::warn!(path = %self.path(names::TIME_INDEX).display(), "the time index is incomplete: scanning the batches");
        Ok(Some(self.newest_from(&*file, None, newer.timestamp - 1)?.unwrap_or(newer)))
    }

    /// Finds the first batch with the largest timestamp from the index entry `hint` on. Returns
    /// `None` unless that batch is newer than `timestamp`, and has a correct crc.
    fn newest_from(
        &self,
        file: &dyn File,
        hint: Option<OffsetEntry>,
        timestamp: Millis,
    ) -> Result<Option<Newest>, Error> {
        let mut newest_batch: Option<LocatedBatch> = None;
        let walked = self.walk(file, hint, self.size(), |located| {
            let newest_so_far = newest_batch.map_or(timestamp, |batch| batch.header.max_timestamp);
            if located.header.max_timestamp > newest_so_far {
                newest_batch = Some(located);
            }
            // Walk on to the end.
            None::<()>
        });
        // Only I/O errors fail here: readers report damaged batches, and retention must be able to delete them.
        if let Err(error @ Error::Io(_)) = walked {
            return Err(error);
        }
        let Some(newest_batch) = newest_batch else { return Ok(None) };

        // Only the header was read, and a damaged timestamp must not count.
        let mut scanner =
            Scanner::headers(file, newest_batch.position, newest_batch.end(), self.base_offset);
        let is_valid = match scanner.batch(&newest_batch) {
            Err(ScanError::Io(error)) => return Err(error.into()),
            batch => batch.is_ok_and(|batch| batch.check_crc().is_ok()),
        };
        let timestamp = newest_batch.header.max_timestamp;
        let offset = newest_batch.header.last_offset();
        Ok(is_valid.then_some(Newest { timestamp, offset }))
    }

    /// Finds the newest timestamp among the batches below `offset`, which end at the byte position
    /// `end`. Uses the time index, and the batches after its last entry. The timestamp is −1 if
    /// there are none.
    pub(crate) fn newest_below(
        self: &Arc<Self>,
        offset: Offset,
        end: u64,
    ) -> Result<Newest, Error> {
        let mut newest = Newest { timestamp: NO_TIMESTAMP, offset: self.base_offset };
        let Some(last_relative) = self.relative(offset).checked_sub(1) else { return Ok(newest) };
        // Take the last entry below `offset` from each index: `hint` from the offset index, where
        // the walk begins, and `indexed` from the time index, with the newest timestamp so far.
        let hint = self.search_offsets(|entries| index::floor_offset(entries, last_relative))?;
        let indexed = self.search_times(|entries| {
            let count = entries.partition_point(|entry| entry.offset <= last_relative);
            entries[..count].last().copied()
        })?;
        if let Some(TimeEntry { timestamp, offset }) = indexed {
            newest = Newest { timestamp, offset: self.base_offset + Offset::from(offset) };
        }

        // The batches after the last offset index entry may not be in the time index.
        let file = self.file()?;
        self.walk(&*file, hint, end, |located| {
            let timestamp = located.header.max_timestamp;
            let offset = located.header.last_offset();
            if timestamp > newest.timestamp {
                newest = Newest { timestamp, offset };
            }
            // Walk on to the end.
            None::<()>
        })?;
        Ok(newest)
    }

    pub(crate) fn set_newest(&self, newest: Newest) {
        *self.newest.lock() = Some(newest);
    }

    /// The same as [`Segment::newest_or_modified`], but a timestamp after `now` counts as none.
    pub(crate) fn past_or_modified(&self, now: Millis) -> Result<Millis, Error> {
        match self.newest_or_modified()? {
            newest if newest > now => Ok(self.place.files.modified(&self.path(names::LOG))?),
            newest => Ok(newest),
        }
    }

    /// The newest timestamp, or the time of the file's last change if no record has one.
    pub fn newest_or_modified(&self) -> Result<Millis, Error> {
        match self.newest()?.timestamp {
            NO_TIMESTAMP => Ok(self.place.files.modified(&self.path(names::LOG))?),
            timestamp => Ok(timestamp),
        }
    }
}
