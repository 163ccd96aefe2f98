//! The list of the folders in which a node keeps records outside of its logs, and the way back for a stray.
//!
//! The disks are the truth: strays are listed at the start, and a partition's folders when its log is opened or cut.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::{Kept, Kind, remove_folder};
use crate::files::Files;
use crate::manager::LogManager;
use crate::names::{self, Directory};
use crate::view::LogOffsets;
use crate::{epochs, partition_metadata, undo};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, TopicId, TopicPartition, Uuid};

/// The folders of each partition, under the name that a stray of it would have.
pub(crate) type KeptList = BTreeMap<String, Vec<Kept>>;

fn key(at: &TopicPartition) -> String {
    names::stray(at, Uuid::ZERO)
}

/// The size of the segments in `dir`, and with `depth` 1 in its folders too.
fn size(files: &dyn Files, dir: &Path, depth: u8) -> u64 {
    let each = files.list(dir).unwrap_or_default().into_iter().map(|entry| match entry.is_dir {
        true if depth > 0 => size(files, &dir.join(entry.name), depth - 1),
        false if entry.name.ends_with(names::LOG) => files.len(&dir.join(entry.name)).unwrap_or(0),
        _ => 0,
    });
    each.sum()
}

impl LogManager {
    /// All folders with kept records. Never waits for a disk.
    pub fn kept(&self) -> Vec<Kept> {
        self.kept.lock().values().flatten().cloned().collect()
    }

    pub(crate) fn list_kept(&self, kept: Kept) {
        let mut list = self.kept.lock();
        let known = list.entry(key(&kept.partition)).or_default();
        let is_reported = |one: &Kept| one.is_unreadable && one.path == kept.path;
        if kept.is_unreadable && !known.iter().any(is_reported) {
            tracing::warn!(folder = %kept.path.display(), "a note for undo is damaged or of a later release: its folder is kept, but cannot be restored");
        }
        known.retain(|one| one.path != kept.path);
        known.push(kept);
    }

    pub(crate) fn unlist_kept(&self, at: &TopicPartition, is_gone: impl Fn(&Kept) -> bool) {
        let (mut list, key) = (self.kept.lock(), key(at));
        if let Some(known) = list.get_mut(&key) {
            known.retain(|one| !is_gone(one));
            if known.is_empty() {
                list.remove(&key);
            }
        }
    }

    /// Adds the folders in a partition's directory to the list.
    pub fn note_folders(&self, log_dir: usize, at: &TopicPartition) {
        let Some(dir) = self.partition_path(log_dir, at) else { return };
        for entry in self.files().list(&dir).unwrap_or_default().into_iter().filter(|it| it.is_dir)
        {
            let Some((kind, since)) = Kind::of_folder(&entry.name) else { continue };
            let path = dir.join(entry.name);
            let partition = at.clone();
            let bytes = size(&**self.files(), &path, 0);
            let is_unreadable =
                kind == Kind::Undo && undo::read_note(&**self.files(), &path).is_err();
            self.list_kept(Kept {
                kind,
                log_dir,
                path,
                partition,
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
        let kind = Kind::Stray;
        let bytes = size(&**self.files(), &path, 1);
        self.list_kept(Kept {
            kind,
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

    /// Moves the folders of a partition's directory into a stray before the replica leaves that disk: no other replica
    /// has their records. Those that were never committed, or were deleted, go with the log.
    pub fn spare_folders(&self, log_dir: usize, at: &TopicPartition) -> io::Result<()> {
        let files = self.files();
        let dir = self.path_of(log_dir, at)?;
        let mut folders = match files.list(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        self.leave_notes(log_dir, at);
        let goes =
            |name: &str| [Kind::Tail, Kind::Undo].iter().any(|kind| name.starts_with(kind.name()));
        folders.retain(|entry| entry.is_dir && !goes(&entry.name));
        if folders.is_empty() {
            return Ok(());
        }
        let stray = dir.with_file_name(names::stray(at, Uuid::random()));
        files.create_dir(&stray)?;
        files.fsync_dir(self.dirs()[log_dir].path())?;
        for folder in folders {
            files.rename(&dir.join(&folder.name), &stray.join(&folder.name))?;
        }
        tracing::warn!(partition = %at, path = %stray.display(), "records that were truncated from this replica are kept in this directory");
        self.note_stray(log_dir, stray.clone());
        files.fsync_dir(&stray)
    }

    /// Whether a folder still exists. One that an operator has removed or renamed leaves the list.
    pub fn confirm_kept(&self, kept: &Kept) -> bool {
        let is_gone =
            self.files().list(&kept.path).is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
        if is_gone {
            self.unlist_kept(&kept.partition, |one| one.path == kept.path);
            self.note_folders(kept.log_dir, &kept.partition);
        }
        !is_gone
    }

    /// Removes a folder with its records.
    pub fn remove_kept(&self, kept: &Kept) -> io::Result<()> {
        match kept.kind {
            Kind::Undo => {
                undo::miss_folder(&**self.files(), &kept.path);
                self.erase(kept.log_dir, &kept.path)?;
            }
            _ => remove_folder(&**self.files(), &kept.path)?,
        }
        self.unlist_kept(&kept.partition, |one| one.path == kept.path);
        Ok(())
    }

    /// Removes a folder that may have a note, unless it is being restored.
    pub fn erase(&self, log_dir: usize, folder: &Path) -> io::Result<()> {
        let _alone = self.dirs()[log_dir].undoing.lock();
        undo::remove(&**self.files(), folder)
    }

    /// The kept log of a deleted topic.
    pub fn whole_of(&self, at: &TopicPartition, topic_id: TopicId) -> Option<Kept> {
        let is_it = |one: &&Kept| one.whole.as_ref().is_some_and(|it| it.topic_id == topic_id);
        let list = self.kept.lock();
        list.get(&key(at))?.iter().filter(is_it).find(|one| self.is_working(one.log_dir)).cloned()
    }

    pub(crate) fn size_of(&self, dir: &Path, depth: u8) -> u64 {
        size(&**self.files(), dir, depth)
    }

    /// The path of a partition in a log directory, whether it exists or not.
    pub fn path_of(&self, log_dir: usize, at: &TopicPartition) -> io::Result<PathBuf> {
        self.partition_path(log_dir, at).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The checkpointed offsets of a log.
    pub fn offsets_at_rest(&self, log_dir: usize, at: &TopicPartition) -> LogOffsets {
        let known = self.dirs()[log_dir].checkpointed.lock().known(at);
        let recovery_point = known.recovery_point;
        let high_watermark = known.high_watermark;
        LogOffsets {
            recovery_point,
            high_watermark,
            log_start_offset: Some(known.log_start_offset),
        }
    }

    /// Has a log checked like one that was not closed: the last clean stop says nothing about it.
    pub(crate) fn doubt(&self, log_dir: usize, at: &TopicPartition) {
        self.dirs()[log_dir].checkpointed.lock().opened(at);
    }

    /// Gives a folder of a log directory the name of a partition.
    pub(crate) fn install(
        &self,
        log_dir: usize,
        folder: &Path,
        at: &TopicPartition,
    ) -> Result<(), Error> {
        let dir = &self.dirs()[log_dir];
        self.forget(log_dir, at);
        self.write_off(dir, at)?;
        self.doubt(log_dir, at);
        self.files()
            .rename(folder, &self.path_of(log_dir, at)?)
            .map_err(Error::io(folder.display()))?;
        Ok(self.files().fsync_dir(&dir.path)?)
    }

    /// The best stray of a partition, by last leader epoch and size. Uses the disk only if there is one.
    pub fn stray_of(&self, at: &TopicPartition, topic_id: TopicId) -> Option<Kept> {
        if vltava_runtime::faults::is_planted("disaster-stray-ignored") {
            return None;
        }
        let all = self.kept.lock().get(&key(at))?.clone();
        let is_usable = |at: usize| self.is_working(at) && !self.devices()[at].is_stuck();
        let own =
            all.into_iter().filter(|one| one.topic_id == Some(topic_id) && is_usable(one.log_dir));
        own.filter(|one| self.confirm_kept(one))
            .max_by_key(|one| (one.bytes > 0, self.last_epoch_in(&one.path), one.bytes))
    }

    /// The last leader epoch that a log has stored, without opening it.
    pub fn stored_epoch(&self, log_dir: usize, at: &TopicPartition) -> Option<LeaderEpoch> {
        self.last_epoch_in(&self.partition_path(log_dir, at)?)
    }

    fn last_epoch_in(&self, dir: &Path) -> Option<LeaderEpoch> {
        Some(epochs::read(&**self.files(), dir).ok()?.entries().last()?.epoch)
    }

    /// Makes a stray the log of its partition again. False if a log with that name has ever had a record.
    pub fn take_back(&self, stray: &Kept, at: &TopicPartition) -> Result<bool, Error> {
        let dir = &self.dirs()[stray.log_dir];
        let path = dir.path.join(names::partition(at));
        match self.files().list(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            entries => {
                let is_later =
                    |name: &str| names::offset(name, names::LOG).is_some_and(|it| it > 0);
                let has_more = entries?.iter().any(|entry| entry.is_dir || is_later(&entry.name));
                if has_more || self.has_records(stray.log_dir, at)? {
                    return Ok(false);
                }
                self.set_aside(stray.log_dir, at, |at| names::deleted(at, Uuid::random()))?;
            }
        }
        self.install(stray.log_dir, &stray.path, at)?;
        self.unlist_kept(at, |one| one.path == stray.path);
        tracing::warn!(partition = %at, path = %stray.path.display(), "the metadata assigns a stray to this node again: it is taken back");
        Ok(true)
    }

    /// Whether a log has no checkpointed high watermark, although no crash explains that: it was put there.
    pub fn is_unlisted(&self, log_dir: usize, at: &TopicPartition) -> bool {
        self.dirs().get(log_dir).is_some_and(|dir| dir.clean_shutdown)
            && self.high_watermark_at_rest(log_dir, at).is_none()
    }
}
