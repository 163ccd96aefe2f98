//! Keeps the intact records after a damaged batch, when recovery truncates a log.
//!
//! A torn end has no records after it. A flipped bit may have days of records after it, and this log may be their only
//! copy. They go into a folder of the partition's directory.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{BATCH_BYTES_MAX, Kind, folder};
use crate::names;
use crate::salvage::intact_batches;
use crate::segment::{Place, Segment};
use vltava_protocol::types::{Millis, Offset};

/// Saves the records that recovery is about to cut, in a new folder of this `kind` in the log's
/// directory `place`. The valid batches of the `damaged` segment from `offset` on are copied, and
/// the files of the `later` segments are moved.
///
/// Returns the folder when it is durable, or `None` if there are no such records.
pub(crate) fn rescue(
    place: &Place,
    damaged: &Arc<Segment>,
    offset: Offset,
    later: &[Arc<Segment>],
    kind: Kind,
    now: Millis,
) -> io::Result<Option<PathBuf>> {
    let files = &*place.files;
    let dir = place.dir();
    let source = files.open(&damaged.path(names::LOG))?;

    // The first pass finds the offset after which the copy is named, and the second one copies.
    let mut first_offset = None;
    intact_batches(&*source, BATCH_BYTES_MAX, |batch| {
        let base_offset = batch.header().base_offset;
        if first_offset.is_none() && base_offset >= offset {
            first_offset = Some(base_offset);
        }
    })?;
    let later: Vec<_> = later.iter().filter(|segment| segment.size() > 0).collect();
    if first_offset.is_none() && later.is_empty() {
        return Ok(None);
    }

    let folder = folder::make(place, kind, now, |folder, sync| {
        // If the damaged segment has nothing to save, the folder is only for the later segments.
        let Some(first_offset) = first_offset else { return Ok(()) };
        let copy = files.create(&folder.join(names::file(first_offset, names::LOG)))?;
        // The callback cannot fail, so it stores the first error and skips the remaining batches.
        let mut written = Ok(());
        let mut len = 0;
        intact_batches(&*source, BATCH_BYTES_MAX, |batch| {
            if written.is_ok() && batch.header().base_offset >= offset {
                written = copy.write_at(batch.bytes(), len);
                len += batch.bytes().len() as u64;
            }
        })?;
        written.and_then(|()| sync(&*copy))
    })?;

    // The later segments move only once the folder has its name, because an unfinished folder is
    // removed with its content.
    for segment in later {
        segment.close_file();
        let name = names::file(segment.base_offset(), names::LOG);
        files.rename(&dir.join(&name), &folder.join(&name))?;
    }
    files.fsync_dir(&folder)?;
    Ok(Some(folder))
}
