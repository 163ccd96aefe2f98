//! Finds offsets by time, for ListOffsets. Any thread may call this; the writer is not involved.
//!
//! Producers set the timestamps, which need not grow, so there is no binary search. Each segment knows its newest
//! timestamp. The first segment that is new enough is searched batch by batch, from the last time index entry below the
//! wanted time on. Only a batch that is new enough is decompressed. For a diskless reference the result is its first
//! offset and newest timestamp, and the caller searches the real batch.

use std::sync::Arc;

use crate::index::floor_timestamp;
use crate::reference::is_reference;
use crate::scan::{ScanError, Scanner};
use crate::segment::Segment;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::records::{Batch, NO_TIMESTAMP, PartialRecord};

/// The size limit for a decompressed batch.
const UNPACKED_MAX: usize = i32::MAX as usize;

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

    /// Finds the first record that has the largest timestamp in the log.
    pub fn offset_for_max_timestamp(&self) -> Result<Option<TimedOffset>, SearchError> {
        let mut best: Option<(Millis, Offset, Arc<Segment>)> = None;
        for segment in self.segments().iter() {
            let newest = segment.newest()?;
            if newest.timestamp > best.as_ref().map_or(NO_TIMESTAMP, |best| best.0) {
                best = Some((newest.timestamp, newest.offset, segment.clone()));
            }
        }
        let Some((timestamp, offset, segment)) = best else { return Ok(None) };
        find(&segment, offset, |record| record.timestamp == timestamp)
    }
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
        if !wanted(&stand_in) {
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
    let mut records = batch.stream(UNPACKED_MAX)?;
    while let Some(record) = records.next_partial()? {
        if wanted(&record) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
