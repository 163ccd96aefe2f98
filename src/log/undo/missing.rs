//! Leaves the signs by which `vltava undo` knows that an act has deleted more than is kept.
//!
//! An *act* is one destructive change, such as a DeleteRecords request. The segments that it
//! deletes are kept in a folder beside the log, whose *note* says which offsets were deleted.
//!
//! * A replica that leaves a disk leaves its notes behind, without their segments.
//! * The time of the file `partition.metadata` says from when on a directory has all its notes. At first that is the
//!   time at which any release has made the directory. Moving it forwards needs no room on the disk.
//!   For a new partition it is set back, because nothing was deleted there before.

use std::io;
use std::path::Path;

use super::{
    DeletedPrefix, Folder, NOTE, base_offsets, folder_paths, folders, read_note, time_of,
    write_note,
};
use crate::files::Files;
use crate::manager::LogManager;
use crate::names::{self, PARTITION_METADATA};
use crate::{Log, partition_metadata};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset, TopicPartition, Uuid, is_internal_topic};
use vltava_protocol::undo::UndoManifest;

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

impl LogManager {
    /// Moves the notes out of a partition's directory before the replica leaves that disk. Waits for the disk.
    pub(crate) fn leave_notes(&self, log_dir: usize, partition: &TopicPartition) {
        if let Err(error) = self.move_notes(log_dir, partition) {
            tracing::warn!(partition = %partition, %error, "cannot keep the descriptions of earlier deletions while a replica leaves this \
                 disk: vltava undo will not know what it had deleted");
        }
    }

    /// Moves each undo folder of a partition out of its directory, as a `-delete` directory of its
    /// own. The segments are removed, and the note is changed to say that no deleted record is
    /// kept.
    ///
    /// A folder whose note is unreadable, or of an internal topic, moves as it is.
    fn move_notes(&self, log_dir: usize, partition: &TopicPartition) -> Result<(), Error> {
        let files = &**self.files();
        let dir = self.path_of(log_dir, partition)?;
        let folders = folders(files, &dir)?;
        if folders.is_empty() {
            return Ok(());
        }

        // The log starts at its checkpointed start offset, or at its first segment if that is
        // higher.
        let start = self
            .offsets_at_rest(log_dir, partition)
            .log_start_offset
            .max(base_offsets(files, &dir)?.first().copied())
            .unwrap_or(0);

        for (index, Folder { path, note, .. }) in folders.iter().enumerate() {
            if let Some(note) = note.as_ref()
                && !is_internal_topic(&partition.topic)
            {
                // A changed retention has no end offset: it has deleted everything up to now.
                let end = match note.end {
                    Offset::MAX => {
                        DeletedPrefix::find(files, &dir, &folders[index..], start)?.taken_to
                    }
                    end => end,
                };

                tracing::warn!(partition = %partition, start = note.start, end, "removing deleted records for good: their replica leaves this disk");
                // With `kept_from` at the end of the deleted range, no record counts as kept.
                write_note(
                    files,
                    path,
                    &UndoManifest { end, kept_from: Some(end), ..note.clone() },
                )?;
                for entry in files.list(path)?.iter().filter(|entry| entry.name != NOTE) {
                    files.remove(&path.join(&entry.name))?;
                }
                // The note must not pass for one of a later topic with the same name.
                if let Some(topic_id) = partition_metadata::read(files, &dir)? {
                    partition_metadata::write(files, path, topic_id)?;
                    files.fsync_dir(path)?;
                }
            }

            let target = dir.with_file_name(names::deleted(partition, Uuid::random()));
            files.rename(path, &target)?;
            // List the new directory among the node's kept folders.
            self.note_deleted(log_dir, target);
        }
        Ok(files.fsync_dir(self.dirs()[log_dir].path())?)
    }
}
