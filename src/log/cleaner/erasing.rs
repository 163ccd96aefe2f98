//! Rewrites the segment in which a log starts, without the records before that start. The batches
//! keep their headers, so offsets, epochs and transactions stay as they are.
//!
//! `DeleteRecords` only moves the log start offset, so deleted records stay on the disk until their
//! whole segment goes. `vltava undo --purge` asks for them to be erased at once.

use std::sync::OnceLock;

use bytes::Bytes;

use super::output::{Output, Replacement};
use super::records::for_each_record;
use super::work::{Basis, for_each_batch, remove_leftovers};
use crate::names::LOG;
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
    let Basis { place, view, settings, .. } = basis;
    let segments = view.segments();
    let start = view.log_start_offset();
    let [first, next, ..] = segments.as_slice() else { return Ok(None) };

    // Remove the files that an interrupted compaction may have left.
    remove_leftovers(place)?;
    let interval = settings.index_interval_bytes.into();
    let master_key = place.master_for_copies(settings)?;
    let base = first.base_offset();
    let end = next.base_offset();
    let aborted = view.aborted_transactions(base, end)?;
    // The copy gets the same modification time, by which retention goes if there are no timestamps.
    let modified = place.files.modified(&first.path(LOG))?;

    let mut output = Output::create(place, base, interval, master_key.as_ref())?;
    let first_position = 0;
    let mut unthrottled = |_| true;
    let mut outcome =
        for_each_batch(first, first_position, &basis.damaged_at, &mut unthrottled, |batch| {
            let header = batch.header();
            // Transaction markers stay whole even before the log start. Other batches there keep
            // their header, and only those records that are not deleted.
            if header.base_offset >= start || header.is_control() {
                output.push(header, batch.bytes())?;
            } else {
                let bytes = without_records_before(batch, start)?;
                output.push(&BatchHeader::parse(&bytes)?.unwrap_or(*header), &bytes)?;
            }
            Ok(true)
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
    Ok(Some(output.replace(vec![first.clone()])))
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
