//! Rewrites the segment in which a log starts, without the records before that start. Only `vltava undo --purge` asks
//! for that. The batches keep their headers, so offsets, epochs and transactions stay as they are.

use std::sync::OnceLock;

use super::output::{Output, Replacement};
use super::records::each;
use super::work::{Basis, remove_leftovers, walk};
use crate::names::LOG;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::wire::compression::Compression;
use vltava_protocol::wire::records::{BatchBuilder, BatchHeader, empty_batch};

/// Whether a log's segments have a record before its start. Reads the disk.
pub fn has_deleted(view: &PartitionView) -> Result<bool, Error> {
    let start = view.log_start_offset();
    let mut found = false;
    for segment in view.segments().iter().take_while(|segment| segment.base_offset() < start) {
        walk(segment, 0, &OnceLock::new(), &mut |_| true, |batch| {
            each(batch, |first| {
                found |= first.offset < start && !batch.header().is_control();
                false
            })?;
            Ok(!found && batch.header().next_offset() < start)
        })?;
    }
    Ok(found)
}

/// The first segment without its deleted records; none while it is the active one. Reads and writes the disk.
pub fn erase_deleted(basis: &Basis) -> Result<Option<Replacement>, Error> {
    let Basis { place, view, settings, .. } = basis;
    let segments = view.segments();
    let start = view.log_start_offset();
    let [first, next, ..] = segments.as_slice() else { return Ok(None) };
    remove_leftovers(place)?;
    let interval = settings.index_interval_bytes.into();
    let master = place.master_for_copies(settings)?;
    let base = first.base_offset();
    let end = next.base_offset();
    let aborted = view.aborted_transactions(base, end)?;
    let modified = place.files.modified(&first.path(LOG))?;
    let mut output = Output::create(place, base, interval, master.as_ref())?;
    let mut written = walk(first, 0, &basis.damaged_at, &mut |_| true, |batch| {
        let header = batch.header();
        if header.base_offset >= start || header.is_control() {
            output.push(header, batch.bytes())?;
            return Ok(true);
        }
        let rest = BatchBuilder::like(header, Compression::from(header.codec()?));
        let mut rest =
            rest.delete_horizon(header.delete_horizon_ms()).last_offset(header.last_offset());
        let mut is_empty = true;
        each(batch, |record| {
            if record.offset >= start {
                rest.append_record(record);
                is_empty = false;
            }
            true
        })?;
        let bytes = if is_empty { empty_batch(header) } else { rest.build() };
        output.push(&BatchHeader::parse(&bytes)?.unwrap_or(*header), &bytes)?;
        Ok(true)
    });
    for ended in aborted.into_iter().filter(|one| one.last_offset < end) {
        written = written.and_then(|()| Ok(output.aborted(ended)?));
    }
    if let Err(error) = written.and_then(|()| output.finish(modified)) {
        output.discard();
        return Err(error);
    }
    Ok(Some(output.replace(vec![first.clone()])))
}
