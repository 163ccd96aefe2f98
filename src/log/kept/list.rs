//! The list of the folders in which a node keeps records outside of its logs, so that they can be
//! recovered: records that were truncated or deleted, and *strays*. A stray is a whole log
//! directory that no replica uses, under another name. It can become its partition's log again.
//!
//! The list only mirrors the disks: strays are listed at the start, and a partition's folders when
//! its log is opened or cut.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::{Kept, Kind, remove_folder};
use crate::manager::LogManager;
use crate::names::{self, Directory};
use crate::view::{LogOffsets, PartitionView};
use crate::{epochs, partition_metadata, undo};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, TopicId, TopicPartition, Uuid};

/// The folders of each partition, under the name that a stray of it would have.
pub(crate) type KeptList = BTreeMap<String, Vec<Kept>>;

fn key(partition: &TopicPartition) -> String {
    names::stray(partition, Uuid::ZERO)
}

impl LogManager {
    /// All folders with kept records. Never waits for a disk.
    pub fn kept(&self) -> Vec<Kept> {
        self.kept.lock().values().flatten().cloned().collect()
    }

    /// Adds a folder to the list, in place of an earlier entry for its path.
    pub(crate) fn list_kept(&self, kept: Kept) {
        let mut list = self.kept.lock();
        let folders = list.entry(key(&kept.partition)).or_default();
        if kept.is_unreadable
            && !folders.iter().any(|listed| listed.is_unreadable && listed.path == kept.path)
        {
            tracing::warn!(folder = %kept.path.display(), "the file that describes a deletion for undo is damaged, or was written by a \
                 later release: the records in its folder are kept, but cannot be restored");
        }
        folders.retain(|listed| listed.path != kept.path);
        folders.push(kept);
    }

    /// Removes the folders of a partition for which `is_gone` is true from the list.
    pub(crate) fn unlist_kept(&self, partition: &TopicPartition, is_gone: impl Fn(&Kept) -> bool) {
        let mut list = self.kept.lock();
        let key = key(partition);
        if let Some(folders) = list.get_mut(&key) {
            folders.retain(|folder| !is_gone(folder));
            if folders.is_empty() {
                list.remove(&key);
            }
        }
    }

    /// Adds the folders in a partition's directory to the list.
    pub fn note_folders(&self, log_dir: usize, partition: &TopicPartition) {
        let Some(dir) = self.partition_path(log_dir, partition) else { return };
        for entry in
            self.files().list(&dir).unwrap_or_default().into_iter().filter(|entry| entry.is_dir)
        {
            let Some((kind, since)) = Kind::parse_folder(&entry.name) else { continue };
            let path = dir.join(entry.name);
            let bytes = self.size_of(&path, 0);
            let is_unreadable =
                kind == Kind::Undo && undo::read_note(&**self.files(), &path).is_err();
            self.list_kept(Kept {
                kind,
                log_dir,
                path,
                partition: partition.clone(),
                topic_id: None,
                since,
                bytes,
                whole: None,
                is_unreadable,
            });
        }
    }

    /// Adds a directory to the list if it is a stray.
    pub fn note_stray(&self, log_dir: usize, path: PathBuf) {
        let name = path.file_name().map(|name| names::directory(&name.to_string_lossy()));
        let Some(Directory::Stray(partition)) = name else { return };
        let topic_id = partition_metadata::read(&**self.files(), &path).ok().flatten();
        let bytes = self.size_of(&path, 1);
        self.list_kept(Kept {
            kind: Kind::Stray,
            log_dir,
            path,
            partition,
            topic_id,
            since: 0,
            bytes,
            whole: None,
            is_unreadable: false,
        });
    }

    /// Saves the kept folders of a replica that is about to leave the log directory `log_dir`, by
    /// moving them into a new stray: no other replica has their records.
    ///
    /// Folders with records that were never committed (`Tail`) go with the log. Those with records
    /// that a user has deleted (`Undo`) stay apart, because they expire. `view` is that of the log,
    /// if it is open.
    pub fn spare_folders(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        view: Option<&PartitionView>,
    ) -> io::Result<()> {
        let files = self.files();
        let dir = self.path_of(log_dir, partition)?;
        let mut folders = match files.list(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        self.leave_undo_folders(log_dir, partition, view);

        folders.retain(|entry| {
            let goes_with_log = entry.name.starts_with(Kind::Tail.name())
                || entry.name.starts_with(Kind::Undo.name());
            entry.is_dir && !goes_with_log
        });
        if folders.is_empty() {
            return Ok(());
        }

        let stray = dir.with_file_name(names::stray(partition, Uuid::random()));
        files.create_dir(&stray)?;
        files.fsync_dir(self.dirs()[log_dir].path())?;
        for folder in folders {
            files.rename(&dir.join(&folder.name), &stray.join(&folder.name))?;
        }

        tracing::warn!(partition = %partition, path = %stray.display(), "records that were truncated from this replica are kept in this directory");
        self.note_stray(log_dir, stray.clone());
        files.fsync_dir(&stray)
    }

    /// Whether a folder still exists. One that an operator has removed or renamed leaves the list.
    pub fn confirm_kept(&self, kept: &Kept) -> bool {
        let is_gone = self
            .files()
            .list(&kept.path)
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if is_gone {
            self.unlist_kept(&kept.partition, |listed| listed.path == kept.path);
            self.note_folders(kept.log_dir, &kept.partition);
        }
        !is_gone
    }

    /// Removes a folder with its records.
    pub fn remove_kept(&self, kept: &Kept) -> io::Result<()> {
        match kept.kind {
            Kind::Undo => {
                undo::note_folder_missing(&**self.files(), &kept.path);
                self.erase(kept.log_dir, &kept.path)?;
            }
            _ => remove_folder(&**self.files(), &kept.path)?,
        }
        self.unlist_kept(&kept.partition, |listed| listed.path == kept.path);
        Ok(())
    }

    /// Finds the kept log of a deleted topic's partition, in a log directory that works.
    pub fn find_deleted_log(&self, partition: &TopicPartition, topic_id: TopicId) -> Option<Kept> {
        let list = self.kept.lock();
        list.get(&key(partition))?
            .iter()
            .filter(|folder| folder.whole.as_ref().is_some_and(|whole| whole.topic_id == topic_id))
            .find(|folder| self.is_working(folder.log_dir))
            .cloned()
    }

    /// The size of the segments in `dir`, and in its folders down to `depth`.
    pub(crate) fn size_of(&self, dir: &Path, depth: u8) -> u64 {
        let mut total = 0;
        for entry in self.files().list(dir).unwrap_or_default() {
            if entry.is_dir && depth > 0 {
                total += self.size_of(&dir.join(entry.name), depth - 1);
            } else if !entry.is_dir && entry.name.ends_with(names::LOG) {
                total += self.files().len(&dir.join(entry.name)).unwrap_or(0);
            }
        }
        total
    }

    /// The path of a partition in a log directory, whether it exists or not.
    pub fn path_of(&self, log_dir: usize, partition: &TopicPartition) -> io::Result<PathBuf> {
        self.partition_path(log_dir, partition).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The checkpointed offsets of a log.
    pub fn offsets_at_rest(&self, log_dir: usize, partition: &TopicPartition) -> LogOffsets {
        let checkpointed = self.dirs()[log_dir].checkpointed.lock().get(partition);
        LogOffsets {
            recovery_point: checkpointed.recovery_point,
            high_watermark: checkpointed.high_watermark,
            log_start_offset: Some(checkpointed.log_start_offset),
        }
    }

    /// Makes the next opening check a log as after a crash: the last clean stop says nothing about
    /// it.
    pub(crate) fn mark_unclean(&self, log_dir: usize, partition: &TopicPartition) {
        self.dirs()[log_dir].checkpointed.lock().opened(partition);
    }

    /// Makes a folder of a log directory the log of `partition`, durably. The checkpointed offsets
    /// of an earlier log of that name are removed first.
    pub(crate) fn install(
        &self,
        log_dir: usize,
        folder: &Path,
        partition: &TopicPartition,
    ) -> Result<(), Error> {
        let dir = &self.dirs()[log_dir];
        self.forget(log_dir, partition);
        self.purge_from_checkpoints(dir, partition)?;
        self.mark_unclean(log_dir, partition);
        self.files()
            .rename(folder, &self.path_of(log_dir, partition)?)
            .map_err(Error::io(folder.display()))?;
        Ok(self.files().fsync_dir(&dir.path)?)
    }

    /// The best stray of a partition, by last leader epoch and size. Uses the disk only if there is one.
    pub fn find_stray(&self, partition: &TopicPartition, topic_id: TopicId) -> Option<Kept> {
        // A deliberate bug, which the simulator must find: strays are overlooked.
        if vltava_runtime::faults::is_planted("disaster-stray-ignored") {
            return None;
        }

        let folders = self.kept.lock().get(&key(partition))?.clone();
        folders
            .into_iter()
            .filter(|stray| stray.topic_id == Some(topic_id))
            .filter(|stray| {
                self.is_working(stray.log_dir) && !self.devices()[stray.log_dir].is_stuck()
            })
            .filter(|stray| self.confirm_kept(stray))
            .max_by_key(|stray| (stray.bytes > 0, self.last_epoch_in(&stray.path), stray.bytes))
    }

    /// The last leader epoch that a log has stored, without opening it.
    pub fn stored_epoch(&self, log_dir: usize, partition: &TopicPartition) -> Option<LeaderEpoch> {
        self.last_epoch_in(&self.partition_path(log_dir, partition)?)
    }

    /// The last leader epoch that the log in `dir` has stored. It may have no records.
    pub fn last_epoch_in(&self, dir: &Path) -> Option<LeaderEpoch> {
        Some(epochs::read(&**self.files(), dir).ok()?.entries().last()?.epoch)
    }

    /// Makes `stray` the log of `partition` again, in place of an empty log of that name, if there
    /// is one. Returns `false`, and changes nothing, if that log has ever had a record.
    pub fn take_back(&self, stray: &Kept, partition: &TopicPartition) -> Result<bool, Error> {
        let dir = &self.dirs()[stray.log_dir];
        let path = dir.path.join(names::partition(partition));
        match self.files().list(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            entries => {
                // A folder or a segment above offset 0 shows that the log has had records.
                let has_history = entries?.iter().any(|entry| {
                    entry.is_dir
                        || names::offset(&entry.name, names::LOG).is_some_and(|base| base > 0)
                });
                if has_history || self.has_records(stray.log_dir, partition)? {
                    return Ok(false);
                }
                // Rename the empty log for deletion, to free its name.
                self.set_aside(stray.log_dir, partition, |partition| {
                    names::deleted(partition, Uuid::random())
                })?;
            }
        }

        self.install(stray.log_dir, &stray.path, partition)?;
        self.unlist_kept(partition, |listed| listed.path == stray.path);
        tracing::warn!(partition = %partition, path = %stray.path.display(), "the metadata assigns a stray to this node again: it is taken back");
        Ok(true)
    }

    /// Whether a log has no checkpointed high watermark although the last stop was clean, which
    /// means that somebody has put it there since.
    pub fn is_unlisted(&self, log_dir: usize, partition: &TopicPartition) -> bool {
        self.dirs().get(log_dir).is_some_and(|dir| dir.clean_shutdown)
            && self.high_watermark_at_rest(log_dir, partition).is_none()
    }
}
