//! Writes the entries of a journal into one segment.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::leftover::{Write, Writes};
use crate::files::{File, Files};
use crate::scan::{Bad, Scanner};
use crate::segment::Segment;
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

/// Makes the entries of a whole journal durable in the segment `path`, over whatever a crash has left there. Without
/// `may_write` they are only compared. False if the segment lacks an acknowledged one afterwards.
pub(super) fn fill(
    files: &dyn Files,
    path: &Path,
    writes: &[Write],
    may_write: bool,
) -> io::Result<bool> {
    let file = match files.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    let owner = path.parent().and_then(|dir| partition_metadata::read(files, dir).ok()?);
    let mut len = file.len()?;
    let mut fits = true;
    for Write { topic_id, position, bytes, is_after_tear } in writes {
        let mut is_right = *position <= len && belongs(*topic_id, owner);
        if is_right && (!may_write || faults::is_planted("stale-bytes-beat-journal")) {
            let mut found = vec![0; bytes.len()];
            let read = file.read_at(&mut found, *position)?;
            let is_lost = || found.iter().zip(bytes).all(|(found, it)| found == it || *found == 0);
            is_right = found[..read] == *bytes || (may_write && is_lost());
        }
        if !is_right {
            fits = *is_after_tear;
            break;
        }
        // Equal bytes too: after a failed sync only the page cache may have them.
        write(files, (path, &*file), bytes, *position)?;
        len = len.max(position + bytes.len() as u64);
    }
    file.fdatasync().map(|()| fits)
}

/// Writes acknowledged records. Unlike new ones, they may use the reserve of a full disk.
fn write(
    files: &dyn Files,
    (path, file): (&Path, &dyn File),
    bytes: &[u8],
    position: u64,
) -> io::Result<()> {
    match file.write_at(bytes, position) {
        Err(error) if is_disk_full(&error) => {
            let volume = path.parent().and_then(|dir| files.volume(dir));
            let spared = |total: u64| (total / 128).min(SPARED_BYTES_MAX);
            if volume.is_none_or(|it| it.free < bytes.len() as u64 + spared(it.total)) {
                return Err(error);
            }
            // A full directory refuses only those writes that make a segment longer.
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
        let ends = self.segments.values().filter_map(|writes| writes.damaged_end);
        ends.filter(|(id, _)| belongs(*id, owner)).map(|(_, end)| end).max()
    }

    /// Adds the entries to a segment whose batch at `from`, a position and an offset, is trusted.
    ///
    /// In the only replica, later batches take the place of lost ones. Otherwise the hole stays, so recovery ends the
    /// log there and sets the rest aside: other replicas have all of it, or a lost marker could commit aborted records.
    pub(crate) fn mend(
        &self,
        segment: &Segment,
        from: (u64, Offset),
        owner: &Owner,
    ) -> io::Result<()> {
        let Some(writes) = self.segments.get(&segment.base_offset()) else { return Ok(()) };
        let files = &*segment.place().files;
        let path = segment.path(names::LOG);
        let file = files.open(&path)?;
        let mut batches = Vec::new();
        for one in writes.intact.iter().filter(|one| belongs(one.topic_id, owner.topic_id)) {
            let mut position = one.position;
            for batch in split(&one.bytes).flatten() {
                let len = batch.bytes().len() as u64;
                batches.push((position, batch, one.is_after_tear));
                position += len;
            }
        }
        let closes_holes =
            owner.is_alone && batches.iter().all(|(_, it, _)| !it.header().is_transactional());
        let (mut end, mut next) = valid_end(&*file, from, file.len()?)?;
        let mut has_moved = false;
        for (position, batch, is_after_tear) in batches {
            if position > end {
                (end, next) = valid_end(&*file, (end, next), position.min(file.len()?))?;
            }
            if position < end || batch.header().base_offset < next {
                continue;
            }
            if is_after_tear && batch.header().base_offset > next {
                break;
            }
            let moves = closes_holes && (1..=self.damaged_bytes).contains(&(position - end));
            let target = if moves { end } else { position };
            write(files, (&path, &*file), batch.bytes(), target)?;
            end = target + batch.bytes().len() as u64;
            next = batch.header().next_offset();
            has_moved |= moves;
        }
        if has_moved {
            file.truncate(end)?;
        }
        file.fdatasync()?;
        segment.set_size(file.len()?);
        Ok(())
    }
}

/// The position and the offset after the valid batches from `from` on that end before `limit`.
fn valid_end(file: &dyn File, from: (u64, Offset), limit: u64) -> io::Result<(u64, Offset)> {
    let mut scanner = Scanner::batches(file, from.0, limit, from.1);
    let mut end = from;
    let mut next = || -> Result<_, Bad> {
        let Some(found) = scanner.next_header()? else { return Ok(None) };
        scanner.batch(&found)?.check_crc()?;
        Ok(Some((found.end(), found.header.next_offset())))
    };
    loop {
        match next() {
            Ok(Some(later)) => end = later,
            Err(Bad::Io(error)) => return Err(error),
            Ok(None) | Err(_) => return Ok(end),
        }
    }
}
