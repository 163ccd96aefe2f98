//! Keeps the intact records after a damaged batch, when recovery truncates a log.
//!
//! A torn end has no records after it. A flipped bit may have days of records after it, and this log may be their only
//! copy. They go into a folder of the partition's directory ([`crate::kept`]).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::aside::copy_keys;
use crate::files::{Durability, File};
use crate::kept::Kind;
use crate::names;
use crate::salvage::intact_batches;
use crate::segment::{Place, Segment};
use vltava_protocol::types::{Millis, Offset};

/// A batch size above this in a header is treated as damage.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 20;

/// Copies the valid batches of `damaged` from `offset` on, and moves the `later` segments' records. Returns their
/// folder when it is durable; none if there are no such records.
pub(super) fn rescue(
    place: &Place,
    damaged: &Arc<Segment>,
    offset: Offset,
    later: &[Arc<Segment>],
    kind: Kind,
    now: Millis,
) -> io::Result<Option<PathBuf>> {
    let (files, dir) = (&*place.files, place.dir());
    let folder = kind.free_folder(files, &dir, now);
    let mut copy: Option<(Arc<dyn File>, u64)> = None;
    let mut add = |base_offset: Offset, bytes: &[u8]| -> io::Result<()> {
        let (file, len) = match &mut copy {
            Some(copy) => copy,
            None => {
                files.create_dir(&folder)?;
                copy.insert((files.create(&folder.join(names::file(base_offset, names::LOG)))?, 0))
            }
        };
        file.write_at(bytes, *len)?;
        *len += bytes.len() as u64;
        Ok(())
    };
    let mut added = Ok(());
    intact_batches(&*files.open(&damaged.path(names::LOG))?, BATCH_BYTES_MAX, |batch| {
        if added.is_ok() && batch.header().base_offset >= offset {
            added = add(batch.header().base_offset, batch.bytes());
        }
    })?;
    if let Err(error) = added.and_then(|()| copy.as_ref().map_or(Ok(()), |it| it.0.fdatasync())) {
        // Remove the partial copy: the log still has all the records, and partial copies would fill the disk.
        let _ = files.remove_dir(&folder);
        return Err(error);
    }
    let later: Vec<_> = later.iter().filter(|segment| segment.size() > 0).collect();
    if copy.is_none() && later.is_empty() {
        return Ok(None);
    }
    files.create_dir(&folder)?;
    files.fsync_dir(&dir)?;
    if place.data_keys.in_use() {
        copy_keys(files, &dir, &folder, Durability::All)?;
    }
    for segment in later {
        segment.close_file();
        let name = names::file(segment.base_offset(), names::LOG);
        files.rename(&dir.join(&name), &folder.join(&name))?;
    }
    files.fsync_dir(&folder)?;
    Ok(Some(folder))
}
