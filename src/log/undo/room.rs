//! Gives up kept records when a disk needs room: the oldest segments first, and no more than it needs.
//!
//! The note stays, and says from where on records are kept. So `vltava undo` can name what is missing.

use std::io;

use super::{bases, folder_paths, miss_folder, read_note, remove, write_note};
use crate::files::remove_if_there;
use crate::kept::Kept;
use crate::manager::LogManager;
use crate::names::{self, DELETED, LOG, SEGMENT_SUFFIXES, SNAPSHOT};
use vltava_protocol::types::TopicPartition;
use vltava_protocol::undo::Note;

impl LogManager {
    /// The bytes that a partition is about to free: those of segments that wait for `file.delete.delay.ms`, and that no
    /// folder keeps. Waits for the disk.
    pub fn bytes_leaving(&self, log_dir: usize, at: &TopicPartition) -> u64 {
        let (files, Ok(dir)) = (&**self.files(), self.path_of(log_dir, at)) else { return 0 };
        let entries = files.list(&dir).unwrap_or_default();
        let deleted =
            entries.iter().filter_map(|entry| Some((entry, entry.name.strip_suffix(DELETED)?)));
        let deleted = Vec::from_iter(deleted.filter(|(_, name)| name.ends_with(LOG)));
        if deleted.is_empty() {
            return 0;
        }
        let folders = folder_paths(files, &dir).unwrap_or_default();
        let is_kept =
            |name: &str| folders.iter().any(|folder| files.len(&folder.join(name)).is_ok());
        let leaving = deleted.iter().filter(|(_, name)| !is_kept(name));
        leaving.filter_map(|(entry, _)| files.len(&dir.join(&entry.name)).ok()).sum()
    }

    /// Removes the oldest segments of a folder with deleted records, until they add up to `bytes`. Waits for the disk.
    pub fn give_up_oldest(&self, kept: &Kept, bytes: u64) -> io::Result<()> {
        let (_alone, files) = (self.dirs()[kept.log_dir].undoing.lock(), &**self.files());
        let note = read_note(files, &kept.path)?.ok_or(io::ErrorKind::NotFound)?;
        // The log of a deleted topic may have folders of earlier acts.
        let earlier = folder_paths(files, &kept.path)?;
        let mut freed = 0;
        for folder in earlier {
            freed += self.size_of(&folder, 0);
            miss_folder(files, &folder);
            remove(files, &folder)?;
        }
        let mut gone = bases(files, &kept.path)?;
        let is_enough = |base: &i64| {
            let before = freed;
            freed += files.len(&kept.path.join(names::file(*base, LOG))).unwrap_or(0);
            before >= bytes
        };
        let first_kept = gone.iter().position(is_enough).map(|at| gone.split_off(at)[0]);
        if kept.whole.is_some() && first_kept.is_none() {
            remove(files, &kept.path)?;
            self.unlist_kept(&kept.partition, |one| one.path == kept.path);
            return Ok(());
        }
        if let Some(last) = gone.last() {
            let kept_from = first_kept.or(Some(last + 1));
            let written = write_note(files, &kept.path, &Note { kept_from, ..note });
            // A full disk may not take the note. At the front of a log, the segments themselves show what is left.
            if kept.whole.is_some() {
                written?;
            }
        }
        for base in gone {
            for suffix in SEGMENT_SUFFIXES.into_iter().chain([SNAPSHOT]) {
                remove_if_there(files, &kept.path.join(names::file(base, suffix)))?;
            }
        }
        self.list_kept(Kept { bytes: self.size_of(&kept.path, 1), ..kept.clone() });
        Ok(())
    }
}
