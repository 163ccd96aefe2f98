//! The signs by which `vltava undo` knows that an act has taken more than is kept.
//!
//! * A replica that leaves a disk leaves its notes behind, without their segments.
//! * The time of the file `partition.metadata` says from when on a directory has all its notes. At first that is the
//!   time at which any release has made the directory. Moving it forwards needs no room on the disk.

use std::io;
use std::path::Path;

use super::{Folder, Front, NOTE, bases, folder_paths, folders, read_note, time_of, write_note};
use crate::files::Files;
use crate::manager::LogManager;
use crate::names::{self, PARTITION_METADATA};
use crate::{Log, partition_metadata};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset, TopicPartition, Uuid, is_internal_topic};
use vltava_protocol::undo::Note;

/// The time from which on each act has a readable note in a partition's directory, if it has taken anything there.
pub fn noted_from(files: &dyn Files, dir: &Path) -> io::Result<Millis> {
    let mut lacking = folder_paths(files, dir)?;
    lacking.retain(|folder| !matches!(read_note(files, folder), Ok(Some(_))));
    let after = lacking.iter().filter_map(|folder| Some(time_of(folder)?.saturating_add(1)));
    Ok(after.fold(files.modified(&dir.join(PARTITION_METADATA))?, Millis::max))
}

/// Records that a partition's directory lacks the note of an act at this time.
pub(super) fn miss(files: &dyn Files, dir: &Path, time: Millis) {
    let path = dir.join(PARTITION_METADATA);
    if files.modified(&path).is_ok_and(|known| known <= time)
        && let Err(error) = files.set_modified(&path, time.saturating_add(1))
    {
        tracing::warn!(path = %path.display(), %error, "cannot record that a note for undo is missing");
    }
}

/// Call this before a folder `undo.TIME` is removed. Other folders of its act may stay longer.
pub(crate) fn miss_folder(files: &dyn Files, folder: &Path) {
    if let Some((dir, time)) = folder.parent().zip(time_of(folder)) {
        miss(files, dir, time);
    }
}

impl Log {
    /// Call this before the log begins again: a changed limit may have taken the records that it skips.
    pub(crate) fn skip_for_undo(&self, now: Millis) {
        if let Some((_, time)) = self.settings.undo.as_ref().and_then(|undo| undo.limits.as_ref()) {
            miss(&*self.place.files, &self.dir(), now.max(*time));
        }
    }
}

impl LogManager {
    /// Moves the notes out of a partition's directory before the replica leaves that disk. Waits for the disk.
    pub(crate) fn leave_notes(&self, log_dir: usize, at: &TopicPartition) {
        if let Err(error) = self.move_notes(log_dir, at) {
            tracing::warn!(partition = %at, %error, "the notes for undo go with a replica that moves");
        }
    }

    fn move_notes(&self, log_dir: usize, at: &TopicPartition) -> Result<(), Error> {
        let files = &**self.files();
        let dir = self.path_of(log_dir, at)?;
        let all = folders(files, &dir)?;
        if all.is_empty() {
            return Ok(());
        }
        let start = self
            .offsets_at_rest(log_dir, at)
            .log_start_offset
            .max(bases(files, &dir)?.first().copied())
            .unwrap_or(0);
        for (number, Folder { path, note, .. }) in all.iter().enumerate() {
            if let Some(note) = note.as_ref()
                && !is_internal_topic(&at.topic)
            {
                let end = match note.end {
                    Offset::MAX => Front::of(files, &dir, &all[number..], start)?.taken_to,
                    end => end,
                };
                tracing::warn!(partition = %at, start = note.start, end, "removing deleted records for good: their replica leaves this disk");
                write_note(files, path, &Note { end, kept_from: Some(end), ..note.clone() })?;
                for entry in files.list(path)?.iter().filter(|entry| entry.name != NOTE) {
                    files.remove(&path.join(&entry.name))?;
                }
                // The note must not pass for one of a later topic with the same name.
                if let Some(id) = partition_metadata::read(files, &dir)? {
                    partition_metadata::write(files, path, id)?;
                    files.fsync_dir(path)?;
                }
            }
            let left = dir.with_file_name(names::deleted(at, Uuid::random()));
            files.rename(path, &left)?;
            self.note_deleted(log_dir, left);
        }
        Ok(files.fsync_dir(self.dirs()[log_dir].path())?)
    }
}
