//! Finds the segments with the records that were deleted at the start of a log. It never joins two
//! segments that were not neighbours.
//!
//! For `vltava undo`, a log hard-links the segments that it deletes into folders beside it. There
//! is one folder for each *act*: a destructive change, such as a DeleteRecords request. The
//! folder's *note* has the offsets that the act has deleted.
//!
//! Each kept segment has an empty file `BASE.next.OFFSET`, which names the segment that followed it. So a hole shows,
//! whatever has made it: a failed link, a replica that began again at its leader's start, or a time without undo.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{Folder, base_offsets, is_needed};
use crate::files::Files;
use crate::names;
use vltava_protocol::types::Offset;

const NEXT: &str = ".next.";

/// The name of the empty file which says that the segment at `next` followed the one at `base`.
pub(super) fn successor_file(base: Offset, next: Offset) -> String {
    format!("{}{next}", names::file(base, NEXT))
}

/// For each segment of a folder, the base offset of the segment that followed it in the log.
fn successors(files: &dyn Files, folder: &Path) -> io::Result<BTreeMap<Offset, Offset>> {
    let entries = files.list(folder)?;
    Ok(entries.iter().filter_map(|entry| parse_successor_file(&entry.name)).collect())
}

fn parse_successor_file(name: &str) -> Option<(Offset, Offset)> {
    let (base, next) = name.split_once(NEXT)?;
    Some((base.parse().ok()?, next.parse().ok()?))
}

/// Whether a release up to 0.3.0 has kept the last segment of a folder, so that a hole behind it would not show.
pub(super) fn hides_holes(files: &dyn Files, folder: &Path) -> bool {
    let Some(last) =
        base_offsets(files, folder).ok().and_then(|mut base_offsets| base_offsets.pop())
    else {
        return false;
    };
    successors(files, folder).is_ok_and(|successors| !successors.contains_key(&last))
}

/// The records that one act has deleted at the start of a log.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeletedPrefix {
    /// The offsets of the records that can be restored.
    pub offsets: Range<Offset>,
    /// The offset after the last deleted record, whether it can be restored or not.
    pub taken_to: Offset,
    /// The directory of each segment that the restore needs, by base offset.
    pub(super) segments: BTreeMap<Offset, PathBuf>,
}

impl DeletedPrefix {
    /// Finds the records that one act has deleted from the log in `dir`, and the segments that
    /// still have them. Those may be in the act's own folder, in later folders, and in the log
    /// itself.
    ///
    /// `folders` are the act's folder and all later ones, and `start` is the log start offset.
    pub fn find(
        files: &dyn Files,
        dir: &Path,
        folders: &[Folder],
        start: Offset,
    ) -> io::Result<Self> {
        let log_bases = base_offsets(files, dir)?;
        let Some(note) = folders.first().and_then(|first| first.note.as_ref()) else {
            return Ok(Self::default());
        };

        // Collect the kept segments of all folders, each with the segment that followed it in the
        // log. Those below `kept_from` were given up because the disk needed room.
        let kept_from = folders.iter().filter_map(Folder::kept_from).max();
        let mut segments = BTreeMap::new();
        let mut followed_by = BTreeMap::new();
        for Folder { path, .. } in folders {
            // A later folder may have the compacted version of an earlier folder's segments. Prefer
            // the originals, and take only the segments that follow them.
            let last = segments.keys().next_back().copied();
            let later = base_offsets(files, path)?.into_iter().filter(|base| Some(*base) > last);
            for base in later {
                segments.insert(base, path.clone());
            }
            for (base, next) in successors(files, path)? {
                if segments.get(&base) == Some(path) {
                    followed_by.insert(base, next);
                }
            }
        }
        segments.retain(|base, _| Some(*base) >= kept_from);

        // The log's own segments continue the kept ones. If all kept segments were given up, the
        // offset before `kept_from` stands in for the last of them.
        let last_kept = segments.keys().next_back().copied().or(kept_from.map(|from| from - 1));
        let mut in_log = log_bases.into_iter().filter(|base| Some(*base) > last_kept).peekable();
        // Deletions have reached the log start. If segments were kept, they have also reached the
        // first segment that is still in the log.
        let deletion_reached = match in_log.peek() {
            Some(&next) if last_kept.is_some() => next.max(start),
            _ => start,
        };
        // The end of the records that this act has deleted, whether they are still kept or not.
        let taken_to = note.end.min(deletion_reached);
        segments.extend(in_log.map(|base| (base, dir.to_owned())));

        // A restored log must have no gap. Keep only the unbroken run of segments in which the
        // deleted range starts.
        let holes = find_holes(&segments, &followed_by);
        let hole_before = holes.iter().copied().rfind(|&hole| hole <= note.start);
        let hole_after = holes.iter().copied().find(|&hole| hole > note.start);
        let unbroken = hole_before.unwrap_or(Offset::MIN)..hole_after.unwrap_or(Offset::MAX);
        segments.retain(|base, _| unbroken.contains(base));
        let end = taken_to.min(unbroken.end);

        // Later segments are needed only for the markers of transactions that began in the range.
        let segments: BTreeMap<_, _> = segments
            .into_iter()
            .take_while(|(base, dir)| is_needed(files, dir, *base, end))
            .collect();
        // The records that can be restored begin where the act began, or in the first segment that
        // is left.
        let first = segments.keys().next().map_or(end, |base| note.start.max(*base).min(end));
        Ok(Self { offsets: first..end, taken_to, segments })
    }
}

/// Returns the offset at which each gap between `segments` starts. `followed_by` has the base
/// offset of the segment that originally came after each one.
fn find_holes(
    segments: &BTreeMap<Offset, PathBuf>,
    followed_by: &BTreeMap<Offset, Offset>,
) -> Vec<Offset> {
    let mut holes = Vec::new();
    for (base, actual_next) in segments.keys().zip(segments.keys().skip(1)) {
        if let Some(expected_next) = followed_by.get(base)
            && expected_next < actual_next
        {
            holes.push(*expected_next);
        }
    }
    holes
}
