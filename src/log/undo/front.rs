//! Finds the segments with the records that a log has lost at its front. It never joins two that were not neighbours.
//!
//! Each kept segment has an empty file `BASE.next.OFFSET`, which names the segment that followed it. So a hole shows,
//! whatever has made it: a failed link, a replica that began again at its leader's start, or a time without undo.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{Folder, bases, is_needed};
use crate::files::Files;
use crate::names;
use vltava_protocol::types::Offset;

const NEXT: &str = ".next.";

pub(super) fn successor_file(base: Offset, next: Offset) -> String {
    format!("{}{next}", names::file(base, NEXT))
}

/// The base offsets of the segments that followed those of a folder.
fn successors(files: &dyn Files, folder: &Path) -> io::Result<BTreeMap<Offset, Offset>> {
    let pair = |name: &str| {
        let (base, next) = name.split_once(NEXT)?;
        base.parse().ok().zip(next.parse().ok())
    };
    Ok(files.list(folder)?.iter().filter_map(|entry| pair(&entry.name)).collect())
}

/// Whether a release up to 0.3.0 has kept the last segment of a folder, so that a hole behind it would not show.
pub(super) fn hides_holes(files: &dyn Files, folder: &Path) -> bool {
    let last = bases(files, folder).ok().and_then(|mut all| all.pop());
    last.is_some_and(|last| successors(files, folder).is_ok_and(|all| !all.contains_key(&last)))
}

/// The records that a log has lost at its front by one act.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Front {
    /// The offsets of those that can return.
    pub offsets: Range<Offset>,
    /// The offset after the last of all.
    pub taken_to: Offset,
    /// The directory of each segment that their return needs, by base offset.
    pub(super) segments: BTreeMap<Offset, PathBuf>,
}

impl Front {
    /// The records of the first of `folders`, which are the latest ones of the log in `dir` that begins at `start`.
    pub fn of(
        files: &dyn Files,
        dir: &Path,
        folders: &[Folder],
        start: Offset,
    ) -> io::Result<Self> {
        let own = bases(files, dir)?;
        let Some(note) = folders.first().and_then(|first| first.note.as_ref()) else {
            return Ok(Self::default());
        };
        let kept_from = folders.iter().filter_map(Folder::kept_from).max();
        let mut segments = BTreeMap::new();
        let mut followed_by = BTreeMap::new();
        for Folder { path, .. } in folders {
            // A later folder may have what compaction has made of an earlier one's segments.
            let last = segments.keys().next_back().copied();
            let later = bases(files, path)?.into_iter().filter(|base| Some(*base) > last);
            segments.extend(later.map(|base| (base, path.clone())));
            let pairs = successors(files, path)?.into_iter();
            followed_by.extend(pairs.filter(|(base, _)| segments.get(base) == Some(path)));
        }
        segments.retain(|base, _| Some(*base) >= kept_from);
        let last = segments.keys().next_back().copied().or(kept_from.map(|from| from - 1));
        let mut own = own.into_iter().filter(|base| Some(*base) > last).peekable();
        let reached = last.and(own.peek().copied()).map_or(start, |next| next.max(start));
        let taken_to = note.end.min(reached);
        segments.extend(own.map(|base| (base, dir.to_owned())));
        let neighbours = segments.keys().zip(segments.keys().skip(1));
        let holes =
            neighbours.filter_map(|(base, next)| followed_by.get(base).filter(|it| *it < next));
        let (before, within): (Vec<Offset>, Vec<_>) = holes.partition(|hole| **hole <= note.start);
        let hole = within.first().map_or(Offset::MAX, |first| *first);
        segments.retain(|base, _| Some(base) >= before.last() && *base < hole);
        let end = taken_to.min(hole);
        let needed = |(base, dir): &(Offset, PathBuf)| is_needed(files, dir, *base, end);
        let segments: BTreeMap<_, _> = segments.into_iter().take_while(needed).collect();
        let first = segments.keys().next().map_or(end, |base| note.start.max(*base).min(end));
        Ok(Self { offsets: first..end, taken_to, segments })
    }
}
