//! Finishes or undoes the work that a crash has interrupted in a log's directory.
//!
//! `.deleted` files are removed. `.cleaned` files belong to an unfinished compaction or repair, and are removed with
//! every `.swap` file that is not below the first of them. The other `.swap` files are finished segments: the old
//! segments are removed, and the new ones get their names.
//!
//! If this crash cleanup is itself interrupted, the next run finds fewer such files, and has the same result.
//!
//! The reason for removing `.swap` files after a `.cleaned` one: the cleaner writes one group of segments at a time, so
//! both kinds at once mean that the files of one replacement were being renamed. Its old segments still exist.

use std::collections::BTreeSet;
use std::io;

use crate::files::remove_if_there;
use crate::kept::{UNFINISHED, remove_folder};
use crate::names::{
    self, CLEANED, DELETED, ENCRYPTION_KEYS, INDEX, LEADER_EPOCHS, LOG, SEGMENT_SUFFIXES, SNAPSHOT,
    SWAP, TIME_INDEX, leading_offset,
};
use crate::scan::{ScanError, Scanner};
use crate::segment::Place;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

/// The files found in a log's directory after crash cleanup.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// The segments, by their first offsets.
    pub(super) logs: BTreeSet<Offset>,
    /// The segments without an index file.
    pub(super) unindexed: BTreeSet<Offset>,
    /// The producers' snapshots that are still useful.
    pub(super) snapshots: BTreeSet<Offset>,
    /// Whether there is a file of leader epochs.
    pub(super) has_epochs: bool,
}

/// Cleans up after a crash in the directory of `place`, removes the index files and snapshots that
/// belong to no segment, and lists what is left. Returns `None` if there is no such directory.
pub(super) fn tidy(place: &Place) -> Result<Option<Listing>, Error> {
    let mut names = match list(place) {
        Err(Error::Io(error)) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let has_interrupted_work = names
        .iter()
        .any(|name| name.ends_with(DELETED) || name.ends_with(CLEANED) || name.ends_with(SWAP));
    if has_interrupted_work {
        finish_interrupted(place, &names)?;
        names = list(place)?;
    }

    // Remove the temporary files that an interrupted rewrite of a transaction index or a snapshot
    // has left. They would not be removed together with their segment.
    for name in &names {
        if name.ends_with(".txnindex.tmp") || name.ends_with(".snapshot.tmp") {
            remove(place, name)?;
        }
    }

    // A file of keys shows that the log may have encrypted batches.
    if names.contains(ENCRYPTION_KEYS) {
        place.data_keys.mark_in_use();
    }

    // Remove the index files whose `.log` file is gone.
    let logs = offsets_with_suffix(&names, LOG);
    for suffix in SEGMENT_SUFFIXES.iter().filter(|suffix| **suffix != LOG) {
        for orphan in offsets_with_suffix(&names, suffix).difference(&logs) {
            remove(place, &names::file(*orphan, suffix))?;
        }
    }

    let offset_indexes = offsets_with_suffix(&names, INDEX);
    let time_indexes = offsets_with_suffix(&names, TIME_INDEX);
    let unindexed = logs
        .iter()
        .filter(|log| !offset_indexes.contains(log) || !time_indexes.contains(log))
        .copied()
        .collect();
    let snapshots = remove_stray_snapshots(place, offsets_with_suffix(&names, SNAPSHOT), &logs)?;
    Ok(Some(Listing { logs, unindexed, snapshots, has_epochs: names.contains(LEADER_EPOCHS) }))
}

/// The offsets in those of `names` that are an offset followed by `suffix`.
fn offsets_with_suffix(names: &BTreeSet<String>, suffix: &str) -> BTreeSet<Offset> {
    names.iter().filter_map(|name| names::offset(name, suffix)).collect()
}

/// Lists the files of the log's directory, and removes an unfinished folder of kept records.
/// [`names::REMOVED_BY_KAFKA`] are left out, because they must stay in spite of their suffix.
fn list(place: &Place) -> Result<BTreeSet<String>, Error> {
    let dir = place.dir();
    let entries = place.files.list(&dir).map_err(Error::io(dir.display()))?;
    if entries.iter().any(|entry| entry.name == UNFINISHED) {
        remove_folder(&*place.files, &dir.join(UNFINISHED)).map_err(Error::io(dir.display()))?;
    }
    let names = entries.into_iter().filter(|entry| !entry.is_dir).map(|entry| entry.name);
    Ok(names.filter(|name| !names::REMOVED_BY_KAFKA.contains(&name.as_str())).collect())
}

fn remove(place: &Place, name: &str) -> Result<(), Error> {
    let path = place.dir().join(name);
    remove_if_there(&*place.files, &path).map_err(Error::io(path.display()))
}

/// Finishes what a crash has interrupted, given the `names` of the files in the log's directory.
///
/// Removes the `.deleted` files, and the `.cleaned` files of an unfinished compaction. A complete
/// `.swap` segment replaces the old segments that it covers, and an incomplete one is removed.
fn finish_interrupted(place: &Place, names: &BTreeSet<String>) -> Result<(), Error> {
    // Remove `.deleted` files: their readers died with the last process. Snapshots of the metadata quorum have the same
    // suffix, and are removed by the quorum.
    for name in names
        .iter()
        .filter(|name| name.ends_with(DELETED) && !name.ends_with(".checkpoint.deleted"))
    {
        remove(place, name)?;
    }

    // A `.swap` file is complete only if no `.cleaned` file begins at or before it.
    let cleaned: Vec<_> = names.iter().filter(|name| name.ends_with(CLEANED)).collect();
    let first_cleaned =
        cleaned.iter().filter_map(|name| leading_offset(name)).min().unwrap_or(Offset::MAX);
    let (finished, unfinished): (Vec<_>, Vec<_>) = names
        .iter()
        .filter(|name| name.ends_with(SWAP))
        .partition(|name| leading_offset(name).is_some_and(|offset| offset < first_cleaned));
    for name in unfinished.into_iter().chain(cleaned) {
        remove(place, name)?;
    }

    // The offsets that the finished segments replace. All old files in that range are removed, including those that
    // were renamed already.
    let mut replaced: Option<(Offset, Offset)> = None;
    for name in &finished {
        if let Some(base) = name.strip_suffix(SWAP).and_then(|name| names::offset(name, LOG)) {
            let end = read_end_offset(place, name, base)?;
            let (from, to) = replaced.unwrap_or((base, end));
            replaced = Some((from.min(base), to.max(end)));
        }
    }
    if let Some((from, to)) = replaced {
        for suffix in SEGMENT_SUFFIXES {
            for offset in names
                .iter()
                .filter_map(|name| names::offset(name, suffix))
                .filter(|offset| (from..to).contains(offset))
            {
                remove(place, &names::file(offset, suffix))?;
            }
        }
    }

    let dir = place.dir();
    // Rename the `.swap` files last, when the old files are gone, so that another crash just repeats the cleanup.
    for name in finished {
        if let Some(target) = name.strip_suffix(SWAP) {
            place
                .files
                .rename(&dir.join(name.as_str()), &dir.join(target))
                .map_err(Error::io(name))?;
        }
    }
    Ok(())
}

/// Returns the offset after the last valid batch of the file `name`, or `base` if it has none.
fn read_end_offset(place: &Place, name: &str, base: Offset) -> Result<Offset, Error> {
    let path = place.dir().join(name);
    let file = place.files.open(&path).map_err(Error::io(path.display()))?;
    let mut scanner = Scanner::headers(&*file, 0, file.len()?, base);
    let mut end = base;
    loop {
        match scanner.next_header() {
            Ok(Some(located)) => end = located.header.next_offset(),
            // Fail on an I/O error: with too low an end offset, old segments would stay beside the new one.
            Err(ScanError::Io(error)) => return Err(Error::io(path.display())(error)),
            Ok(None) | Err(_) => return Ok(end),
        }
    }
}

/// Keeps the producers' snapshots at the beginning of a segment, and the newest one if it is not below the last
/// segment. Removes the others.
fn remove_stray_snapshots(
    place: &Place,
    mut snapshots: BTreeSet<Offset>,
    logs: &BTreeSet<Offset>,
) -> Result<BTreeSet<Offset>, Error> {
    let newest =
        snapshots.last().copied().filter(|newest| logs.last().is_none_or(|last| newest >= last));
    let stray: Vec<_> = snapshots
        .iter()
        .filter(|offset| !logs.contains(offset) && Some(**offset) != newest)
        .copied()
        .collect();
    for offset in stray {
        remove(place, &names::file(offset, SNAPSHOT))?;
        snapshots.remove(&offset);
    }
    Ok(snapshots)
}
