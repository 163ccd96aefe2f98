//! Leaves the signs by which `vltava undo` knows that an act has deleted more than is kept.
//!
//! An *act* is one destructive change, such as a DeleteRecords request. The segments that it
//! deletes are kept in a folder beside the log, whose *note* says which offsets were deleted.
//!
//! The time of the file `partition.metadata` says from when on a directory has all its notes. At first that is the
//! time at which any release has made the directory. Moving it forwards needs no room on the disk.
//! For a new partition it is set back, because nothing was deleted there before.

use std::io;
use std::path::Path;

use super::{folder_paths, read_note, time_of};
use crate::Log;
use crate::files::Files;
use crate::names::PARTITION_METADATA;
use vltava_protocol::types::Millis;

/// Returns the time from which every act that has deleted records in the partition's directory
/// `dir` has a readable note there.
pub fn noted_from(files: &dyn Files, dir: &Path) -> io::Result<Millis> {
    let mut without_note = folder_paths(files, dir)?;
    without_note.retain(|folder| !matches!(read_note(files, folder), Ok(Some(_))));
    let marked = files.modified(&dir.join(PARTITION_METADATA))?;
    Ok(without_note
        .iter()
        .filter_map(|folder| Some(time_of(folder)?.saturating_add(1)))
        .fold(marked, Millis::max))
}

/// Records that a partition's directory lacks the note of an act at this time.
pub(super) fn note_missing(files: &dyn Files, dir: &Path, time: Millis) {
    let path = dir.join(PARTITION_METADATA);
    if files.modified(&path).is_ok_and(|marked| marked <= time)
        && let Err(error) = files.set_modified(&path, time.saturating_add(1))
    {
        tracing::warn!(path = %path.display(), %error, "cannot record that a note for undo is missing");
    }
}

/// Records that the note of a folder `undo.TIME` is missing. Call this before the folder is
/// removed, because other folders of its act may stay longer.
pub(crate) fn note_folder_missing(files: &dyn Files, folder: &Path) {
    if let Some(dir) = folder.parent()
        && let Some(time) = time_of(folder)
    {
        note_missing(files, dir, time);
    }
}

impl Log {
    /// Records that this directory lacks no note from `time` on, although it was made later. After
    /// a failure, `vltava undo` only warns without need.
    pub fn note_complete_from(&self, time: Millis) {
        let path = self.dir().join(PARTITION_METADATA);
        if let Err(error) = self.place.files.set_modified(&path, time) {
            tracing::debug!(path = %path.display(), %error, "cannot record that no note for undo is missing");
        }
    }

    /// Records that notes are missing up to `now`, if a limit has changed. Call this before the log
    /// restarts at a later offset: the change may have deleted the records that it skips.
    pub(crate) fn skip_for_undo(&self, now: Millis) {
        if let Some((_, time)) = self.settings.undo.as_ref().and_then(|undo| undo.limits.as_ref()) {
            note_missing(&*self.place.files, &self.dir(), now.max(*time));
        }
    }
}
