//! Keeps the records that are cut from a log, as segments that `dump-log` can read. [`crate::kept`] has the kinds.
//!
//! ```text
//! orders-0/
//!   cut.1767225600000/               the kind and the time of the cut
//!     00000000000000004711.log       batches as they were stored, so encrypted ones stay encrypted
//!     encryption-keys
//! ```
//!
//! Neither Kafka nor Vltava looks into subfolders of a partition's directory at startup, and they are deleted with it.
//! A folder gets its final name when its content is complete. Segments that are removed whole are hard-linked into it,
//! which takes neither time nor space.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::files::{Durability, File, Files, read_exact_at, write_new};
use crate::kept::Kind;
use crate::manager::LogManager;
use crate::segment::Segment;
use crate::{Log, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset, TopicPartition};

/// How long the records of a mirror's cut, or of an ordinary one, are kept.
pub const KEPT_MS: Millis = 24 * 60 * 60 * 1_000;
const UNFINISHED: &str = "cut.tmp";
const CHUNK: u64 = 1 << 20;

/// A run of whole batches within one segment.
struct Piece {
    segment: Arc<Segment>,
    first_offset: Offset,
    bytes: Range<u64>,
    /// Whether these batches fill a whole file that the log never writes to again, so it can be hard-linked.
    may_link: bool,
}

impl Piece {
    /// The piece of `segment` that covers `offsets`. The segment ends at `next`.
    fn of(segment: &Arc<Segment>, next: Offset, offsets: &Range<Offset>) -> Result<Self, Error> {
        let (mut first_offset, size) = (segment.base_offset(), segment.size());
        let mut bytes = 0..size;
        if offsets.start > first_offset {
            let found = segment.locate(offsets.start, size)?;
            bytes.start = found.map_or(size, |found| found.position);
            first_offset = found.map_or(first_offset, |found| found.header.base_offset);
        }
        if offsets.end < next
            && let Some(found) = segment.locate(offsets.end, size)?
        {
            let is_split = found.header.base_offset < offsets.end;
            bytes.end = if is_split { found.end() } else { found.position };
        }
        Ok(Self { segment: segment.clone(), first_offset, bytes, may_link: false })
    }

    fn store(&self, files: &dyn Files, folder: &Path) -> io::Result<Arc<dyn File>> {
        let path = folder.join(names::file(self.first_offset, names::LOG));
        if self.may_link && files.link(&self.segment.path(names::LOG), &path).is_ok() {
            return self.segment.file();
        }
        let size = self.bytes.end - self.bytes.start;
        // Check free space before copying: a failed copy would fill the disk for all other partitions.
        if files.volume(folder).is_some_and(|volume| volume.free < size + size / 4) {
            let text = format!("the disk has no room for {size} bytes");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let (from, to, mut buffer) = (self.segment.file()?, files.create(&path)?, Vec::new());
        for done in (0..size).step_by(CHUNK as usize) {
            buffer.resize((size - done).min(CHUNK) as usize, 0);
            read_exact_at(&*from, &mut buffer, self.bytes.start + done)?;
            to.write_at(&buffer, done)?;
        }
        Ok(to)
    }
}

impl Log {
    /// Keeps the records before `head` and those from `tail` on, which the caller is about to remove. Returns their
    /// folder when it is durable; none if there are no such records. The log does not change. Waits for the disk.
    pub fn keep_aside(
        &self,
        head: Offset,
        tail: Offset,
        now: Millis,
    ) -> Result<Option<PathBuf>, Error> {
        self.check_usable()?;
        self.store_pieces(&self.pieces(head, tail)?, Kind::Mirror, now)
    }

    /// Like [`Log::keep_aside`], for the records from `offset` on, before the log is cut there or earlier. A
    /// [`Kind::Tail`] is not synced: no producer was promised that, and a failover would wait for it.
    pub fn keep_from(
        &self,
        offset: Offset,
        kind: Kind,
        now: Millis,
    ) -> Result<Option<PathBuf>, Error> {
        self.check_usable()?;
        let offsets = offset.max(self.log_start_offset())..self.log_end_offset();
        let (segments, mut pieces) = (self.view.segments(), Vec::new());
        let first = segments.partition_point(|one| one.base_offset() <= offsets.start);
        for segment in segments.iter().skip(first.saturating_sub(1)).filter(|_| !offsets.is_empty())
        {
            let piece = match Piece::of(segment, offsets.end, &offsets) {
                // Damage hides the position, so the whole segment is kept.
                Err(Error::Corrupt(_)) => Piece::of(segment, offsets.end, &(0..offsets.end))?,
                piece => piece?,
            };
            let may_link = segment.base_offset() > offsets.start;
            pieces.extend((!piece.bytes.is_empty()).then_some(Piece { may_link, ..piece }));
        }
        self.store_pieces(&pieces, kind, now)
    }

    /// Removes a folder of [`Log::keep_from`], because the cut has not happened.
    pub fn drop_folder(&self, folder: &Path) -> io::Result<()> {
        remove_folder(&*self.place.files, folder)
    }

    fn store_pieces(
        &self,
        pieces: &[Piece],
        kind: Kind,
        now: Millis,
    ) -> Result<Option<PathBuf>, Error> {
        if pieces.is_empty() {
            return Ok(None);
        }
        let (files, dir, syncs) = (&*self.place.files, self.dir(), kind != Kind::Tail);
        let (unfinished, folder) = (dir.join(UNFINISHED), kind.free_folder(files, &dir, now));
        let sync_dir = |dir: &Path| if syncs { files.fsync_dir(dir) } else { Ok(()) };
        let store = || -> io::Result<()> {
            remove_folder(files, &unfinished)?;
            files.create_dir(&unfinished)?;
            for piece in pieces {
                let file = piece.store(files, &unfinished)?;
                if syncs {
                    file.fdatasync()?;
                }
            }
            if self.place.data_keys.in_use() {
                let durability = if syncs { Durability::All } else { Durability::None };
                copy_keys(files, &dir, &unfinished, durability)?;
            }
            sync_dir(&unfinished)?;
            files.rename(&unfinished, &folder)?;
            sync_dir(&dir)?;
            dir.parent().map_or(Ok(()), sync_dir)
        };
        store().map_err(|error| {
            // If this cleanup fails too, the folder is removed by the next attempt or when it expires.
            let _ = remove_folder(files, &unfinished);
            Error::io(folder.display())(error)
        })?;
        Ok(Some(folder))
    }

    fn pieces(&self, head: Offset, tail: Offset) -> Result<Vec<Piece>, Error> {
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        let parts =
            if head >= tail { [start..end, 0..0] } else { [start..head, tail.max(start)..end] };
        let (segments, mut pieces) = (self.view.segments(), Vec::new());
        for (at, segment) in segments.iter().enumerate() {
            let (base, next) =
                (segment.base_offset(), segments.get(at + 1).map(|it| it.base_offset()));
            // A segment that begins at `tail` is emptied in place, unless the whole log is truncated.
            let leaves = base > tail || tail <= start || next.is_some_and(|next| next <= head);
            let next = next.unwrap_or(end);
            for offsets in parts.iter().filter(|it| it.start.max(base) < it.end.min(next)) {
                let piece = Piece::of(segment, next, offsets)?;
                let may_link = leaves && piece.bytes == (0..segment.size());
                pieces.extend((!piece.bytes.is_empty()).then_some(Piece { may_link, ..piece }));
            }
        }
        Ok(pieces)
    }
}

/// Copies the data keys of the partition's directory `dir` into `folder`, unless their file is lost.
pub(super) fn copy_keys(
    files: &dyn Files,
    dir: &Path,
    folder: &Path,
    durability: Durability,
) -> io::Result<()> {
    match files.read(&dir.join(names::ENCRYPTION_KEYS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        keys => write_new(files, &folder.join(names::ENCRYPTION_KEYS), &keys?, durability),
    }
}

pub(super) fn remove_folder(files: &dyn Files, path: &Path) -> io::Result<()> {
    match files.remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes a mirror's folders of the partition's directory `dir` that are older than [`KEPT_MS`].
pub(super) fn remove_expired(files: &dyn Files, dir: &Path, now: Millis) -> io::Result<()> {
    let entries = match files.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries.into_iter().filter(|entry| entry.is_dir) {
        let path = dir.join(&entry.name);
        let time = match entry.name == UNFINISHED {
            true => files.modified(&path).ok(),
            false => Kind::of_folder(&entry.name).filter(|it| it.0 == Kind::Mirror).map(|it| it.1),
        };
        if time.is_some_and(|time| now.saturating_sub(time) > KEPT_MS) {
            remove_folder(files, &path)?;
        }
    }
    Ok(())
}

impl LogManager {
    /// Removes the records that were cut from a partition more than [`KEPT_MS`] ago. Opens no log.
    pub fn remove_expired_cuts(
        &self,
        log_dir: usize,
        at: &TopicPartition,
        now: Millis,
    ) -> io::Result<()> {
        let dir = self.partition_path(log_dir, at);
        dir.map_or(Ok(()), |dir| remove_expired(&**self.files(), &dir, now))
    }
}
