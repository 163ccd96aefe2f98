//! Removes the deleted records that are kept for `vltava undo` when a disk needs room: the oldest
//! segments first, and no more than it needs. Also erases them for a purge.
//!
//! The records are in folders, each with a *note* that describes their deletion. The note stays,
//! and says from which offset on records are still kept. So `vltava undo` can name what is missing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{
    Folder, base_offsets, folder_paths, folders, note_folder_missing, read_note, remove, write_note,
};
use crate::Log;
use crate::files::remove_if_there;
use crate::kept::{Kept, Kind, Share};
use crate::manager::LogManager;
use crate::names::{self, DELETED, LOG, SEGMENT_SUFFIXES, SNAPSHOT};
use crate::retention::Retained;
use crate::settings::LogSettings;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::undo::UndoManifest;

/// Chooses among `folders` the oldest deleted records that free `lacking_bytes`. Pure.
pub(crate) fn oldest_for_room(
    mut folders: Vec<&Kept>,
    mut lacking_bytes: u64,
    is_full: bool,
) -> Vec<(&Kept, Share)> {
    folders.retain(|folder| folder.kind == Kind::Undo && folder.bytes > 0);
    // A folder whose note is unreadable can only go as a whole, so it goes last, and only if the
    // disk is full.
    folders.retain(|folder| !folder.is_unreadable || is_full);
    folders.sort_by_key(|folder| (folder.is_unreadable, folder.since));
    let shares = folders.into_iter().map_while(|oldest| {
        let bytes = oldest.bytes.min(lacking_bytes);
        lacking_bytes -= bytes;
        (bytes > 0).then_some((oldest, Share::Oldest(bytes)))
    });
    shares.collect()
}

impl Log {
    /// Removes all deleted records from the disk that can go at once: the segments below the log
    /// start offset, whatever the policy, and all files that wait for their removal. Nothing is
    /// kept for an undo. Blocks on the disk.
    ///
    /// If the active segment has deleted records, it is closed, so that it can be rewritten.
    pub fn erase_deleted(&mut self, now: Millis) -> Result<(), Error> {
        self.check_usable()?;
        let start = self.log_start_offset();
        if self.active.segment.base_offset() < start && self.active.segment.size() > 0 {
            self.roll(None, now)?;
            self.flush(self.log_end_offset(), now)?;
        }

        if !self.replacing {
            let settings = self.settings.clone();
            self.settings = Arc::new(LogSettings { undo: None, ..(*settings).clone() });
            let deleted = self.delete_front(now, &mut Retained::default(), |_, next| {
                Ok(next.is_some_and(|next| next.base_offset() <= start))
            });
            self.settings = settings;
            deleted?;
        }

        self.remove_due(Millis::MAX)?;
        Ok(())
    }

    /// Notes in all folders that the deleted records of the segment at `base` are gone, before that
    /// segment is rewritten without them. An undo would otherwise count on it.
    pub(crate) fn give_up_for_undo(&self, base: Offset) -> io::Result<()> {
        let files = &*self.place.files;
        for Folder { path, note, .. } in folders(files, &self.dir())? {
            let note = note.ok_or(io::ErrorKind::InvalidData)?;
            let kept_from = note.kept_from.max(Some(base + 1));
            write_note(files, &path, &UndoManifest { kept_from, ..note })?;
        }
        Ok(())
    }
}

impl LogManager {
    /// Removes a folder that may have a note, unless it is being restored.
    pub fn erase(&self, log_dir: usize, folder: &Path) -> io::Result<()> {
        let _undoing = self.dirs()[log_dir].undoing.lock();
        remove(&**self.files(), folder)
    }

    /// The bytes that a partition is about to free: those of segments that wait for `file.delete.delay.ms`, and that no
    /// folder keeps. Waits for the disk.
    pub fn bytes_leaving(&self, log_dir: usize, partition: &TopicPartition) -> u64 {
        let files = &**self.files();
        let Ok(dir) = self.path_of(log_dir, partition) else { return 0 };
        let entries = files.list(&dir).unwrap_or_default();
        // The `….log.deleted` files, each with the name that it had before.
        let deleted: Vec<_> = entries
            .iter()
            .filter_map(|entry| Some((entry, entry.name.strip_suffix(DELETED)?)))
            .filter(|(_, name)| name.ends_with(LOG))
            .collect();
        if deleted.is_empty() {
            return 0;
        }

        // A segment that a folder has linked keeps its room.
        let folders = folder_paths(files, &dir).unwrap_or_default();
        let mut bytes = 0;
        for (entry, name) in deleted {
            let is_kept = folders.iter().any(|folder| files.len(&folder.join(name)).is_ok());
            if !is_kept {
                bytes += files.len(&dir.join(&entry.name)).unwrap_or(0);
            }
        }
        bytes
    }

    /// Removes the oldest segments of the undo folder `kept`, until they add up to `bytes`. The log
    /// of a deleted topic is removed altogether if no segment would be left. Waits for the disk.
    pub fn give_up_oldest(&self, kept: &Kept, bytes: u64) -> io::Result<()> {
        // Wait until the folder is not being restored.
        let _undoing = self.dirs()[kept.log_dir].undoing.lock();
        let files = &**self.files();
        let note = read_note(files, &kept.path)?.ok_or(io::ErrorKind::NotFound)?;

        // The log of a deleted topic may contain folders of earlier deletions, which go first.
        let earlier = folder_paths(files, &kept.path)?;
        let mut freed = 0;
        for folder in earlier {
            let subfolder_depth = 0;
            freed += self.size_of(&folder, subfolder_depth);
            note_folder_missing(files, &folder);
            remove(files, &folder)?;
        }

        // Delete the oldest segments first, and no more of them than the disk needs.
        let mut to_delete = Vec::new();
        let mut first_kept = None;
        for base in base_offsets(files, &kept.path)? {
            let size = files.len(&kept.path.join(names::file(base, LOG))).unwrap_or(0);
            if freed >= bytes {
                first_kept = Some(base);
                break;
            }
            freed += size;
            to_delete.push(base);
        }
        let is_deleted_topic = kept.whole.is_some();
        if is_deleted_topic && first_kept.is_none() {
            remove(files, &kept.path)?;
            self.unlist_kept(&kept.partition, |listed| listed.path == kept.path);
            return Ok(());
        }

        // The note is changed before the segments go, so that it never promises too much.
        if let Some(last) = to_delete.last() {
            // If no segment is left, any offset above the last base offset excludes them all.
            let kept_from = first_kept.or(Some(last + 1)).max(note.kept_from);
            let written = write_note(files, &kept.path, &UndoManifest { kept_from, ..note });
            // A full disk may not take the note. That is an error only for a deleted topic: for
            // records that were deleted from a live log, the segments themselves show what is left.
            if is_deleted_topic {
                written?;
            }
        }
        for base in to_delete {
            for suffix in SEGMENT_SUFFIXES.into_iter().chain([SNAPSHOT]) {
                remove_if_there(files, &kept.path.join(names::file(base, suffix)))?;
            }
        }
        // Update the folder's size in the node's list of kept folders.
        let subfolder_depth = 1;
        self.list_kept(Kept { bytes: self.size_of(&kept.path, subfolder_depth), ..kept.clone() });
        Ok(())
    }
}
