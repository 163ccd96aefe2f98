//! Writes the entries of a journal into one segment, after a crash.
//!
//! The journal is a write-ahead log that all partitions of a log directory share. Each entry is a
//! copy of bytes that were appended to a segment, with their position there. A crash may *tear* the
//! journal's last write; the entries after such a tear were never acknowledged to a producer.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::leftover::{Write, Writes};
use crate::files::{File, Files};
use crate::scan::{ScanError, Scanner};
use crate::segment::Segment;
use crate::verify::ValidEnd;
use crate::{Owner, names, partition_metadata};
use vltava_protocol::error::is_disk_full;
use vltava_protocol::types::{Offset, TopicId};
use vltava_protocol::wire::records::split;
use vltava_runtime::faults;

/// The most room that a replay leaves on a full disk, for the metadata and for the deletion of topics.
const SPARED_BYTES_MAX: u64 = 2 << 20;

/// Whether an entry for the topic `id` belongs to a log of the topic `owner`, as far as both are known.
fn belongs(id: TopicId, owner: Option<TopicId>) -> bool {
    id.is_zero() || owner.is_none_or(|owner| owner == id)
}

/// Writes the entries of an undamaged journal into the segment at `path`, over whatever a crash has
/// left there, and syncs the segment. `may_overwrite` is `false` if another program may have
/// changed the segment since. An entry is then written only if the segment has the same bytes
/// already.
///
/// Stops at the first entry that does not fit: one of another topic, or one that would leave a
/// hole. Returns `false` if the segment lacks an acknowledged entry afterwards.
pub(super) fn fill(
    files: &dyn Files,
    path: &Path,
    writes: &[Write],
    may_overwrite: bool,
) -> io::Result<bool> {
    let file = match files.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };

    let log_topic_id = path.parent().and_then(|dir| partition_metadata::read(files, dir).ok()?);
    let mut len = file.len()?;
    let mut is_complete = true;

    for Write { topic_id, position, bytes, is_after_tear } in writes {
        // The topic id must match, because a deleted topic of the same name had the same paths.
        let mut fits = *position <= len && belongs(*topic_id, log_topic_id);
        // Without `may_overwrite`, the entry fits only if the segment has the same bytes already.
        // A deliberate bug, which the simulator must find, compares with `may_overwrite` too, and
        // then overwrites nothing but zeros.
        if fits && (!may_overwrite || faults::is_planted("stale-bytes-beat-journal")) {
            let mut existing = vec![0; bytes.len()];
            let read = file.read_at(&mut existing, *position)?;
            let is_equal = existing[..read] == *bytes;
            fits = is_equal || (may_overwrite && differs_only_by_zeros(&existing, bytes));
        }
        if !fits {
            // An entry after a torn one was never acknowledged, so it is no loss.
            is_complete = *is_after_tear;
            break;
        }

        // Equal bytes are written too: after a failed sync only the page cache may have them.
        write(files, path, &*file, bytes, *position)?;
        len = len.max(position + bytes.len() as u64);
    }

    file.fdatasync()?;
    Ok(is_complete)
}

/// Whether `existing` is `wanted` with some of its bytes lost to zeros.
fn differs_only_by_zeros(existing: &[u8], wanted: &[u8]) -> bool {
    existing.iter().zip(wanted).all(|(existing, wanted)| existing == wanted || *existing == 0)
}

/// Writes `bytes` at `position` of the segment `file`, whose path is `path`.
///
/// A nearly full log directory refuses new records while the disk still has some room. These
/// records were acknowledged, so they may use that room, except for a small rest.
fn write(
    files: &dyn Files,
    path: &Path,
    file: &dyn File,
    bytes: &[u8],
    position: u64,
) -> io::Result<()> {
    match file.write_at(bytes, position) {
        Err(error) if is_disk_full(&error) => {
            let has_room = path.parent().and_then(|dir| files.volume(dir)).is_some_and(|volume| {
                // The rest is 1/128 of the disk, up to 2 MiB. It is left for the metadata log and
                // for the deletion of topics.
                let spared = (volume.total / 128).min(SPARED_BYTES_MAX);
                volume.free >= bytes.len() as u64 + spared
            });
            if !has_room {
                return Err(error);
            }

            // A full directory refuses only those writes that make a segment longer, so extend the
            // file first.
            file.truncate(file.len()?.max(position + bytes.len() as u64))?;
            file.write_at(bytes, position)
        }
        written => written,
    }
}

/// The entries that a damaged journal has for one log.
///
/// The damage may have taken a release, so an entry may be older than the segment's bytes. Therefore the entries are
/// written only behind the last valid batch, which the log's recovery finds.
#[derive(Clone, Debug, Default)]
pub struct Mending {
    /// The entries, by the base offset of their segment.
    pub(super) segments: BTreeMap<Offset, Writes>,
    /// The size of the damage. No hole that it has caused is larger.
    pub(super) damaged_bytes: u64,
}

impl Mending {
    /// The offset after the last acknowledged records that are known to be damaged.
    pub(crate) fn damaged_end(&self, owner: Option<TopicId>) -> Option<Offset> {
        self.segments
            .values()
            .filter_map(|writes| writes.damaged_end)
            .filter(|(id, _)| belongs(*id, owner))
            .map(|(_, end)| end)
            .max()
    }

    /// Restores what a damaged journal still has of `segment`: writes those of the journal's
    /// batches that lie behind the segment's valid ones, and syncs the segment. The caller vouches
    /// for the segment up to the byte `position`, where the batch with the offset `offset` begins;
    /// the segment is checked from there on.
    ///
    /// Damage in the journal leaves a hole in the segment. In a partition's only replica, later
    /// batches move up to close it, unless there are transactions, where a lost marker could commit
    /// aborted records. Otherwise the hole stays, so that recovery ends the log there and moves the
    /// rest out of the log: other replicas have all of it.
    pub(crate) fn mend(
        &self,
        segment: &Segment,
        position: u64,
        offset: Offset,
        owner: &Owner,
    ) -> io::Result<()> {
        let Some(writes) = self.segments.get(&segment.base_offset()) else { return Ok(()) };
        let files = &*segment.place().files;
        let path = segment.path(names::LOG);
        let file = files.open(&path)?;

        // Split the journal's entries into batches, each with its position in the segment.
        let mut batches = Vec::new();
        for write in writes.intact.iter().filter(|write| belongs(write.topic_id, owner.topic_id)) {
            let mut position = write.position;
            for batch in split(&write.bytes).flatten() {
                let len = batch.bytes().len() as u64;
                batches.push((position, batch, write.is_after_tear));
                position += len;
            }
        }

        // `is_alone` means that this is the partition's only replica.
        let may_close_holes = owner.is_alone
            && batches.iter().all(|(_, batch, _)| !batch.header().is_transactional());
        // `valid` is where the segment's valid batches end so far, as a position and as an offset.
        let trusted = ValidEnd { end: position, next_offset: offset };
        let mut valid = skip_valid_batches(&*file, trusted, file.len()?)?;
        let mut has_moved = false;

        for (position, batch, is_after_tear) in batches {
            // The segment itself may have valid batches up to this one.
            if position > valid.end {
                valid = skip_valid_batches(&*file, valid, position.min(file.len()?))?;
            }
            // The segment has valid records there, which may be newer than the entry.
            if position < valid.end || batch.header().base_offset < valid.next_offset {
                continue;
            }
            // The batch was never acknowledged, and records before it are missing.
            if is_after_tear && batch.header().base_offset > valid.next_offset {
                break;
            }

            // Only a hole that the journal's damage is large enough to have caused is closed.
            let hole_bytes = position - valid.end;
            let is_moved_up = may_close_holes && (1..=self.damaged_bytes).contains(&hole_bytes);
            let target = if is_moved_up { valid.end } else { position };
            write(files, &path, &*file, batch.bytes(), target)?;
            valid = ValidEnd {
                end: target + batch.bytes().len() as u64,
                next_offset: batch.header().next_offset(),
            };
            has_moved |= is_moved_up;
        }

        // Cut off what is left of the moved batches at their old positions.
        if has_moved {
            file.truncate(valid.end)?;
        }
        file.fdatasync()?;
        segment.set_size(file.len()?);
        Ok(())
    }
}

/// Returns the end of the valid batches that follow `from` and end before the position `limit`.
fn skip_valid_batches(file: &dyn File, from: ValidEnd, limit: u64) -> io::Result<ValidEnd> {
    let mut scanner = Scanner::batches(file, from.end, limit, from.next_offset);
    let mut valid = from;
    loop {
        match check_next_batch(&mut scanner) {
            Ok(Some(later)) => valid = later,
            Err(ScanError::Io(error)) => return Err(error),
            Ok(None) | Err(_) => return Ok(valid),
        }
    }
}

/// Checks the crc of the scanner's next batch, and returns its end; `None` if there is no batch.
fn check_next_batch(scanner: &mut Scanner<'_>) -> Result<Option<ValidEnd>, ScanError> {
    let Some(located) = scanner.next_header()? else { return Ok(None) };
    scanner.batch(&located)?.check_crc()?;
    Ok(Some(ValidEnd { end: located.end(), next_offset: located.header.next_offset() }))
}
