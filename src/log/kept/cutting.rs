//! Keeps the records that are cut from a log. Segments that are removed whole are hard-linked, which takes neither time
//! nor space. On a file system without hard links they are copied.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Kind, folder};
use crate::files::{File, Files, read_exact_at};
use crate::room::check_room_for_copy;
use crate::segment::Segment;
use crate::{Log, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};

/// The bytes that are copied at a time.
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
    /// Finds the batches of `segment` that cover `offsets`. The segment ends at the offset `next`.
    fn find(segment: &Arc<Segment>, next: Offset, offsets: &Range<Offset>) -> Result<Self, Error> {
        let mut first_offset = segment.base_offset();
        let size = segment.size();
        let mut bytes = 0..size;
        if offsets.start > first_offset {
            let located = segment.locate(offsets.start, size)?;
            bytes.start = located.map_or(size, |located| located.position);
            first_offset = located.map_or(first_offset, |located| located.header.base_offset);
        }
        if offsets.end < next
            && let Some(located) = segment.locate(offsets.end, size)?
        {
            let is_split = located.header.base_offset < offsets.end;
            bytes.end = if is_split { located.end() } else { located.position };
        }
        Ok(Self { segment: segment.clone(), first_offset, bytes, may_link: false })
    }

    /// Links or copies the batches into a file in `folder`, and returns that file for its sync.
    fn store(&self, files: &dyn Files, folder: &Path) -> io::Result<Arc<dyn File>> {
        let path = folder.join(names::file(self.first_offset, names::LOG));
        if self.may_link && files.link(&self.segment.path(names::LOG), &path).is_ok() {
            return self.segment.file();
        }

        let size = self.bytes.end - self.bytes.start;
        check_room_for_copy(files, folder, size)?;

        let from = self.segment.file()?;
        let to = files.create(&path)?;
        let mut buffer = Vec::new();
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
    /// folder; none if there are no such records. The log does not change. Waits for the disk.
    pub fn keep_outside(
        &self,
        head: Offset,
        tail: Offset,
        kind: Kind,
        now: Millis,
    ) -> Result<Option<PathBuf>, Error> {
        self.check_usable()?;
        let pieces = self.pieces(head, tail, kind)?;
        if pieces.is_empty() {
            return Ok(None);
        }

        let path = folder::make(&self.place, kind, now, |folder, sync| {
            for piece in &pieces {
                let file = piece.store(&*self.place.files, folder)?;
                sync(&*file)?;
            }
            Ok(())
        })
        .map_err(Error::io(self.dir().display()))?;
        Ok(Some(path))
    }

    /// Removes a folder of [`Log::keep_outside`], because the cut has not happened.
    pub fn drop_folder(&self, folder: &Path) -> io::Result<()> {
        folder::remove_folder(&*self.place.files, folder)
    }

    /// Finds the batches to keep when the log is about to lose its records before the offset `head`
    /// and those from the offset `tail` on. `kind` is the reason for that cut.
    ///
    /// Returns one piece for each segment and range. Each piece says whether its segment may be
    /// hard-linked instead of copied.
    fn pieces(&self, head: Offset, tail: Offset, kind: Kind) -> Result<Vec<Piece>, Error> {
        let start = self.log_start_offset();
        let end = self.log_end_offset();
        // If head and tail meet, the whole log is kept, and the second range is empty.
        let ranges =
            if head >= tail { [start..end, 0..0] } else { [start..head, tail.max(start)..end] };
        // A file may be linked only if the log will delete it: shortening it would shorten the link
        // too. The log deletes all its files when it begins anew. It does so if a mirror loses all
        // its records, and if the caller gives up the whole log with a `head` of `Offset::MAX`.
        let begins_anew = (kind == Kind::Mirror && tail <= start) || head == Offset::MAX;

        let segments = self.view.segments();
        let mut pieces = Vec::new();
        for (index, segment) in segments.iter().enumerate() {
            let base = segment.base_offset();
            let next_base = segments.get(index + 1).map(|next| next.base_offset());
            // A segment that begins exactly at the tail is emptied in place, hence the strict test.
            let is_within_tail = base > tail.max(start);
            let is_within_head = next_base.is_some_and(|next_base| next_base <= head);
            let will_be_deleted = begins_anew || is_within_tail || is_within_head;
            let next = next_base.unwrap_or(end);

            let overlapping =
                ranges.iter().filter(|range| range.start.max(base) < range.end.min(next));
            for offsets in overlapping {
                let piece = match Piece::find(segment, next, offsets) {
                    // Damage hides the position, so the whole segment is kept.
                    Err(Error::Corrupt(_)) => Piece::find(segment, next, &(base..next))?,
                    piece => piece?,
                };
                let may_link = will_be_deleted && piece.bytes == (0..segment.size());
                if !piece.bytes.is_empty() {
                    pieces.push(Piece { may_link, ..piece });
                }
            }
        }
        Ok(pieces)
    }
}
