//! Rewrites the segment in which a log starts, without the records before that start. The offsets,
//! epochs and transactions of the other records stay as they are.
//!
//! `DeleteRecords` only moves the log start offset, so deleted records stay on the disk until their
//! whole segment goes. `vltava undo --purge` asks for them to be erased at once, and a full disk
//! needs their room.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::Pace;
use super::output::{Output, Replacement};
use super::records::for_each_record;
use super::work::{Basis, Fault, for_each_batch, remove_leftovers};
use crate::names::LOG;
use crate::producers::BATCHES_MAX;
use crate::scan::{LocatedBatch, Scanner};
use crate::segment::Segment;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::compression::Compression;
use vltava_protocol::wire::records::{Batch, BatchBuilder, BatchHeader, RecordsError, empty_batch};

/// Whether a log's segments have a record before its start. Reads the disk.
pub fn has_deleted(view: &PartitionView) -> Result<bool, Error> {
    let start = view.log_start_offset();
    let mut has_deleted = false;
    for segment in view.segments().iter().take_while(|segment| segment.base_offset() < start) {
        for_each_batch(segment, 0, &OnceLock::new(), &mut |_| true, |batch| {
            for_each_record(batch, |first| {
                has_deleted |= first.offset < start && !batch.header().is_control();
                false
            })?;
            Ok(!has_deleted && batch.header().next_offset() < start)
        })?;
    }
    Ok(has_deleted)
}

/// Writes a copy of the log's first segment without the records before the log start. `basis` is a
/// snapshot of the log's state. The log itself is not changed: the result names the copy and the
/// segment that it is to replace.
///
/// Returns `None` while the first segment is the active one. Reads and writes the disk.
pub fn erase_deleted(basis: &Basis) -> Result<Option<Replacement>, Error> {
    let start = basis.view.log_start_offset();
    rewrite_first_segment(basis, |batch, output| {
        let header = batch.header();
        // Transaction markers stay whole even before the log start. Other batches there keep
        // their header, and only those records that are not deleted.
        if header.base_offset >= start || header.is_control() {
            return Ok(output.push(header, batch.bytes())?);
        }
        push_rebuilt(output, header, &without_records_before(batch, start)?)
    })
}

/// Like [`erase_deleted`], but makes the copy as small as it can be, for a full disk. Of the batches
/// before the log start, it keeps only the markers, and the headers that a rebuild of the producers'
/// state needs.
pub fn shrink_first_segment(basis: &Basis) -> Result<Option<Replacement>, Error> {
    let start = basis.view.removals().explained_start;
    let segments = basis.view.segments();
    let Some(first) = segments.first() else { return Ok(None) };
    let needed = needed_headers(first, start)?;

    let replacement = rewrite_first_segment(basis, |batch, output| {
        let header = batch.header();
        if header.next_offset() > start || header.is_control() {
            output.push(header, batch.bytes())?;
        } else if needed.contains(&header.base_offset) {
            push_rebuilt(output, header, &empty_batch(header))?;
        }
        Ok(())
    })?;

    // Retention may have removed the first segment meanwhile, and `needed` says nothing of the next.
    match replacement {
        Some(other) if !Arc::ptr_eq(&other.segments()[0], first) => {
            other.discard();
            Ok(None)
        }
        replacement => Ok(replacement),
    }
}

/// Returns the base offsets of those batches of `segment` before `start` that must keep their
/// headers: the last ones of each producer, and the very last, so that no gap follows the segment.
fn needed_headers(segment: &Arc<Segment>, start: Offset) -> Result<HashSet<Offset>, Error> {
    let file = segment.file()?;
    let mut scanner = Scanner::headers(&*file, 0, segment.size(), segment.base_offset());
    // Batches without a producer count as those of one.
    let mut by_producer: HashMap<i64, VecDeque<Offset>> = HashMap::new();
    while let Some(LocatedBatch { header, .. }) =
        scanner.next_header().map_err(|bad| segment.corrupt(scanner.position(), &bad))?
        && header.next_offset() <= start
    {
        if header.is_control() {
            continue;
        }
        let last = by_producer.entry(header.producer_id).or_default();
        if last.len() == BATCHES_MAX {
            last.pop_front();
        }
        last.push_back(header.base_offset);
    }
    Ok(by_producer.into_values().flatten().collect())
}

/// Writes a new first segment, with what `copy` makes of each batch of the present one. Returns
/// `None` while the first segment is the active one.
fn rewrite_first_segment(
    basis: &Basis,
    copy: impl FnMut(&Batch<'_>, &mut Output) -> Result<(), Fault>,
) -> Result<Option<Replacement>, Error> {
    let segments = basis.view.segments();
    let [first, next, ..] = segments.as_slice() else { return Ok(None) };
    let mut unthrottled = |_| true;
    rewrite_segment(basis, first, next.base_offset(), &mut unthrottled, copy).map(Some)
}

/// Writes a segment in place of the closed segment `old`, which ends at `end`, with what `copy`
/// makes of each batch.
pub(super) fn rewrite_segment(
    basis: &Basis,
    old: &Arc<Segment>,
    end: Offset,
    pace: Pace<'_>,
    mut copy: impl FnMut(&Batch<'_>, &mut Output) -> Result<(), Fault>,
) -> Result<Replacement, Error> {
    let Basis { place, view, settings, .. } = basis;

    // Remove the files that an interrupted compaction may have left.
    remove_leftovers(place)?;
    let interval = settings.index_interval_bytes.into();
    let master_key = place.master_for_copies(settings)?;
    let base = old.base_offset();
    let aborted = view.aborted_transactions(base, end)?;
    // The copy gets the same modification time, by which retention goes if there are no timestamps.
    let modified = place.files.modified(&old.path(LOG))?;

    let mut output = Output::create(place, base, interval, master_key.as_ref())?;
    let first_position = 0;
    let mut outcome = for_each_batch(old, first_position, &basis.damaged_at, pace, |batch| {
        copy(batch, &mut output).map(|()| true)
    });

    // The new segment's transaction index lists the aborted transactions whose markers it has.
    for txn in aborted.into_iter().filter(|txn| txn.last_offset < end) {
        outcome = outcome.and_then(|()| Ok(output.aborted(txn)?));
    }

    // No `?` above: after any error the partial files must be removed.
    if let Err(error) = outcome.and_then(|()| output.finish(modified)) {
        output.discard();
        return Err(error);
    }
    Ok(output.replace(vec![old.clone()]))
}

/// Appends `bytes`, which were made from the batch with `header`.
fn push_rebuilt(output: &mut Output, header: &BatchHeader, bytes: &[u8]) -> Result<(), Fault> {
    Ok(output.push(&BatchHeader::parse(bytes)?.unwrap_or(*header), bytes)?)
}

/// Rebuilds `batch` with only its records from the offset `start` on, which may be none.
fn without_records_before(batch: &Batch<'_>, start: Offset) -> Result<Bytes, RecordsError> {
    let header = batch.header();
    let compression = Compression::from(header.codec()?);
    let mut remaining = BatchBuilder::like(header, compression)
        .delete_horizon(header.delete_horizon_ms())
        .last_offset(header.last_offset());
    let mut is_empty = true;
    for_each_record(batch, |record| {
        if record.offset >= start {
            remaining.append_record(record);
            is_empty = false;
        }
        true
    })?;

    Ok(if is_empty { empty_batch(header) } else { remaining.build() })
}
