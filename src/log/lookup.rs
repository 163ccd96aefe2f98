//! Finds offsets by time, for ListOffsets. Any thread may call this; the writer is not involved.
//!
//! Producers set the timestamps, which need not grow, so there is no binary search. Each segment knows its newest
//! timestamp. The first segment that is new enough is searched batch by batch, from the last time index entry below the
//! wanted time on. Only a batch that is new enough is decompressed. For a diskless reference the result is its first
//! offset and newest timestamp, and the caller searches the real batch.

use std::sync::Arc;

use crate::files::page_cache::{self, cached_only};
use crate::index::floor_timestamp;
use crate::reference::is_reference;
use crate::scan::{ScanError, Scanner};
use crate::segment::Segment;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::records::{Batch, BatchHeader, NO_TIMESTAMP, PartialRecord};

/// The size limit for a decompressed batch.
const UNPACKED_MAX: usize = i32::MAX as usize;
/// The limits of a short search: the batches that it may pass, and the size of the one that it reads.
const SHORT_BATCHES_MAX: usize = 64;
const SHORT_BYTES_MAX: usize = 256 << 10;

/// The result of an offset lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOffset {
    /// The timestamp of the record found.
    pub timestamp: Millis,
    /// The offset of the record found.
    pub offset: Offset,
    /// The epoch of the leader that appended the record; −1 if its batch has none.
    pub leader_epoch: LeaderEpoch,
}

/// The greatest timestamp in the local segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaxTimestamp {
    /// The greatest timestamp of a record that is not deleted; −1 if there is none.
    pub timestamp: Millis,
    /// Whether the log starts inside a diskless batch that may have a greater one. The caller must
    /// search the real batch.
    pub has_cut_reference: bool,
}

/// The failure of an offset lookup by timestamp.
#[derive(Debug)]
pub struct SearchError {
    /// The cause of the failed lookup.
    pub error: Error,
    /// The first offset of the segment with a damaged batch, if that has ended the search. A batch that cannot be
    /// decrypted is not damaged.
    pub damaged_at: Option<Offset>,
}

impl From<Error> for SearchError {
    fn from(error: Error) -> Self {
        Self { error, damaged_at: None }
    }
}

/// A search error that marks `segment` as damaged if `error` is `Corrupt`.
fn damaged(segment: &Segment, error: Error) -> SearchError {
    let is_damage = matches!(error, Error::Corrupt(_));
    SearchError { error, damaged_at: is_damage.then_some(segment.base_offset()) }
}

impl PartitionView {
    /// The first record that is not older than `timestamp`. It may be above the high watermark.
    pub fn offset_for_timestamp(
        &self,
        timestamp: Millis,
    ) -> Result<Option<TimedOffset>, SearchError> {
        let start = self.log_start_offset();
        for segment in self.segments().iter() {
            if segment.newest()?.timestamp < timestamp {
                continue;
            }
            if let Some(found) = first_since(segment, timestamp, start)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// [`Self::offset_for_timestamp`] for a thread that serves sockets. Gives up with `None` if the
    /// search needs the disk, is not short, or fails.
    pub fn try_offset_for_timestamp(&self, timestamp: Millis) -> Option<Option<TimedOffset>> {
        cached_only(|| self.offset_for_timestamp(timestamp))?.ok()
    }

    /// Finds the greatest timestamp of the records that the local segments still serve.
    pub fn max_timestamp(&self) -> Result<MaxTimestamp, SearchError> {
        let start = self.log_start_offset();
        let mut max = MaxTimestamp { timestamp: NO_TIMESTAMP, has_cut_reference: false };
        // The last segment mostly has the greatest timestamp, and then no other one is read.
        for segment in self.segments().iter().rev() {
            let newest = segment.newest()?;
            if newest.timestamp <= max.timestamp {
                continue;
            }
            // A segment remembers its newest timestamp even if that record is deleted.
            let batch = segment
                .locate(newest.offset, segment.size())
                .map_err(|error| damaged(segment, error))?;
            match batch.map(|batch| batch.header) {
                Some(header)
                    if header.max_timestamp == newest.timestamp && is_whole(&header, start) =>
                {
                    max.timestamp = newest.timestamp
                }
                _ => raise_by_scan(&mut max, segment, start)?,
            }
        }
        Ok(max)
    }

    /// Finds the first record that has the greatest timestamp in a log without references.
    pub fn offset_for_max_timestamp(&self) -> Result<Option<TimedOffset>, SearchError> {
        match self.max_timestamp()?.timestamp {
            NO_TIMESTAMP => Ok(None),
            timestamp => self.offset_for_timestamp(timestamp),
        }
    }
}

/// Whether the header's greatest timestamp is that of a record that is left: the batch does not
/// begin before the log's `start`, and compaction has not emptied it.
const fn is_whole(header: &BatchHeader, start: Offset) -> bool {
    header.base_offset >= start && header.records_count > 0
}

/// Raises `max` to the greatest timestamp in `segment` from the offset `start` on. Reads the
/// batches' headers, and the records only of a batch that begins before `start`.
fn raise_by_scan(
    max: &mut MaxTimestamp,
    segment: &Arc<Segment>,
    start: Offset,
) -> Result<(), SearchError> {
    let corrupt = |position: u64, bad: &ScanError| damaged(segment, segment.corrupt(position, bad));
    let size = segment.size();
    let first = segment.locate(start, size).map_err(|error| damaged(segment, error))?;
    let Some(first) = first else { return Ok(()) };
    let file = segment.file().map_err(Error::from)?;

    let mut scanner = Scanner::headers(&*file, first.position, size, segment.base_offset());
    while let Some(located) =
        scanner.next_header().map_err(|bad| corrupt(scanner.position(), &bad))?
    {
        let header = &located.header;
        if header.max_timestamp <= max.timestamp || header.records_count == 0 {
            continue;
        }
        if is_whole(header, start) {
            max.timestamp = header.max_timestamp;
            continue;
        }

        let batch = scanner.batch(&located).map_err(|bad| corrupt(located.position, &bad))?;
        batch.check_crc().map_err(|bad| corrupt(located.position, &bad.into()))?;
        let mut buffer = Vec::new();
        let batch = segment.place().plain(batch, &mut buffer)?;
        if is_reference(batch.header()) {
            max.has_cut_reference = true;
        } else {
            max.timestamp = max.timestamp.max(max_timestamp_of(&batch, start)?);
        }
    }
    Ok(())
}

/// The greatest timestamp of the records of `batch` from the offset `start` on; −1 if there are none.
pub(super) fn max_timestamp_of(batch: &Batch<'_>, start: Offset) -> Result<Millis, Error> {
    if is_whole(batch.header(), start) {
        return Ok(batch.header().max_timestamp);
    }
    let mut max = NO_TIMESTAMP;
    let mut records = batch.stream(UNPACKED_MAX)?;
    while let Some(record) = records.next_partial()? {
        if record.offset >= start {
            max = max.max(record.timestamp);
        }
    }
    Ok(max)
}

/// Finds the first record of `segment` that is at or after the offset `start`, and is not older
/// than `timestamp`. The time index gives the batch at which the search begins.
fn first_since(
    segment: &Arc<Segment>,
    timestamp: Millis,
    start: Offset,
) -> Result<Option<TimedOffset>, SearchError> {
    let floor =
        segment.search_times(|entries| floor_timestamp(entries, timestamp)).map_err(Error::from)?;
    let from = floor
        .map_or(segment.base_offset(), |entry| segment.base_offset() + Offset::from(entry.offset));
    find(segment, from.max(start), |record| record.timestamp >= timestamp && record.offset >= start)
}

/// Finds the first record for which `wanted` is true, in the batches of `segment` from `offset` on.
///
/// Each batch is first tested by its header: `wanted` gets a stand-in record with the batch's
/// newest timestamp. It must accept that stand-in if it accepts any record of the batch.
fn find(
    segment: &Arc<Segment>,
    offset: Offset,
    wanted: impl Fn(&PartialRecord) -> bool,
) -> Result<Option<TimedOffset>, SearchError> {
    let corrupt = |position: u64, bad: &ScanError| damaged(segment, segment.corrupt(position, bad));
    let size = segment.size();
    let first = segment.locate(offset, size).map_err(|error| damaged(segment, error))?;
    let Some(first) = first else { return Ok(None) };
    let file = segment.file().map_err(Error::from)?;

    let mut scanner = Scanner::headers(&*file, first.position, size, segment.base_offset());
    let mut buffer = Vec::new();
    let mut passed = 0;
    while let Some(located) =
        scanner.next_header().map_err(|bad| corrupt(scanner.position(), &bad))?
    {
        // If the newest timestamp of the batch is not wanted, no record of it is.
        let stand_in = PartialRecord {
            offset: Offset::MAX,
            timestamp: located.header.max_timestamp,
            key_size: -1,
            value_size: -1,
        };
        let is_wanted = wanted(&stand_in);
        // A serving thread must not work for long either. Within `cached_only`, `may_wait` ends the search.
        let is_large = is_wanted && located.header.size_in_bytes() > SHORT_BYTES_MAX;
        if is_large || passed > SHORT_BATCHES_MAX {
            page_cache::may_wait().map_err(Error::from)?;
        }
        passed += 1;
        if !is_wanted {
            continue;
        }

        let batch = scanner.batch(&located).map_err(|bad| corrupt(located.position, &bad))?;
        batch.check_crc().map_err(|bad| corrupt(located.position, &bad.into()))?;
        let batch = segment.place().plain(batch, &mut buffer)?;
        let leader_epoch = located.header.partition_leader_epoch;
        // A diskless topic's log has only a reference to a batch in object storage. The caller must
        // fetch that batch to find the exact record.
        if is_reference(batch.header()) {
            let timestamp = located.header.max_timestamp;
            let offset = located.header.base_offset;
            return Ok(Some(TimedOffset { timestamp, offset, leader_epoch }));
        }
        if let Some(record) = first_record(&batch, &wanted)? {
            return Ok(Some(TimedOffset {
                timestamp: record.timestamp,
                offset: record.offset,
                leader_epoch,
            }));
        }
    }
    Ok(None)
}

/// Returns the first record of `batch` for which `wanted` is true, without reading keys or values.
pub(super) fn first_record(
    batch: &Batch<'_>,
    wanted: impl Fn(&PartialRecord) -> bool,
) -> Result<Option<PartialRecord>, Error> {
    let bytes_max = if page_cache::is_cached_only() { SHORT_BYTES_MAX } else { UNPACKED_MAX };
    let mut records = batch.stream(bytes_max)?;
    while let Some(record) = records.next_partial()? {
        if wanted(&record) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
