//! The log directories of a node: locks, properties, partitions, checkpoints.
//!
//! Finding the partitions only reads names: no log is opened before it is used. The controller decides which partitions
//! should exist.
//!
//! # Lifecycle
//!
//! 1. [`LogManager::open`] takes the locks, and reads the journals, the checkpoints and the markers of a
//!    clean stop. [`LogManager::begin`] removes the markers durably, so that a later crash is noticed.
//! 2. [`LogManager::discover`] lists the partitions by the names of their directories.
//! 3. [`LogManager::open_log`] opens a log when its partition is first used. The clean shutdown marker only covers the
//!    last process: if an actor dies and its log is reopened, the log is checked. If a deleted log had the same name,
//!    the new one is created after the checkpoint files were written without the old one.
//! 4. [`LogManager::note`] is called now and then, [`LogManager::write_checkpoints`] every few seconds, and
//!    [`LogManager::truncated`] after each truncation.
//! 5. [`LogManager::closed`] is called for every log, then [`LogManager::clean_shutdown`]. It writes the checkpoints
//!    first, then the marker that declares them valid. A directory gets no marker if one of its logs was not closed, or
//!    was never checked after an earlier crash.
//!
//! A directory that fails is offline until the next start: its partitions answer `KAFKA_STORAGE_ERROR`, the others go
//! on (KIP-112). It fails with its device ([`crate::files::watched`]), and if it cannot be listed or a checkpoint
//! cannot be written. A full disk, or a lack of descriptors or memory, takes nothing offline. Any other error in
//! opening a log concerns its partition alone.

mod checkpoints;
mod opening;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::cache::{Cache, Limits};
use crate::encryption::MasterKeys;
use crate::files::watched::{Failures, WatchedFiles};
use crate::files::{Durability, Files, remove_if_there, replace};
use crate::kept::KeptList;
use crate::log_dir::{self, CLEAN_SHUTDOWN, LogDir};
use crate::names::{self, Directory};
use crate::view::LogOffsets;
use crate::{checkpoint, directory_ids, failed_sync, partition_metadata};
use vltava_protocol::error::{Error, is_shortage};
use vltava_protocol::types::{METADATA_TOPIC, Offset, TopicId, TopicPartition, Uuid};
use vltava_runtime::device::Device;

/// A subdirectory found in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovered {
    /// The index of the log directory that contains the subdirectory.
    pub log_dir: usize,
    /// The subdirectory's path.
    pub path: PathBuf,
    /// The kind of subdirectory, according to its name; never [`Directory::Other`].
    pub kind: Directory,
}

/// What can be known about a log without opening it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogAtRest {
    /// The bytes of its records.
    pub size: u64,
    /// Its end, if all its records are committed and that is certain.
    pub end: Option<Offset>,
}

impl LogAtRest {
    /// A log that has never had a record.
    pub const BLANK: Self = Self { size: 0, end: Some(0) };
}

/// The log directories of a node.
#[derive(Debug)]
pub struct LogManager {
    files: Arc<dyn Files>,
    cache: Arc<Cache>,
    master_keys: MasterKeys,
    dirs: Vec<LogDir>,
    failures: Arc<Failures>,
    /// The incarnation id of this process.
    incarnation: Uuid,
    /// The folders with records that are kept outside of the logs.
    pub(crate) kept: parking_lot::Mutex<KeptList>,
}

impl LogManager {
    /// Opens the log directories `paths`, and creates missing ones. A directory that fails with an
    /// I/O error is offline.
    ///
    /// # Errors
    /// `Config` if another process uses a directory, or if all have failed; `Corrupt` for invalid
    /// properties; `Io` for a full disk or a lack of file descriptors.
    pub fn open(files: Arc<dyn Files>, paths: &[PathBuf], limits: Limits) -> Result<Self, Error> {
        // From here on, each file operation that finds a broken device takes its directory offline.
        let failures = Failures::new(paths, &files);
        let files: Arc<dyn Files> = Arc::new(WatchedFiles::new(files, failures.clone()));

        let mut dirs = Vec::with_capacity(paths.len());
        for (index, path) in paths.iter().enumerate() {
            match log_dir::open(&files, path, index, &failures) {
                Ok(dir) => dirs.push(dir),
                // A resource shortage fails the start, rather than starting without the directory's partitions.
                Err(error) if error.is_shortage() => return Err(error),
                Err(Error::Io(error)) => {
                    failures.fail(index, &error);
                    dirs.push(log_dir::offline(path, index, &failures));
                }
                Err(error) => return Err(error),
            }
        }
        if dirs.iter().all(LogDir::is_offline) {
            return Err(Error::Config("none of the log directories (log.dirs) can be used".into()));
        }

        // The file layer needs the journals (write-ahead logs): before a segment is renamed or
        // removed, it voids the segment's entries there. The references are weak, as the journals
        // use that layer.
        failures.journals.get_or_init(|| {
            dirs.iter()
                .map(|dir| dir.journal.as_ref().map(Arc::downgrade).unwrap_or_default())
                .collect()
        });
        Ok(Self {
            files,
            cache: Cache::new(limits),
            master_keys: MasterKeys::default(),
            dirs,
            failures,
            incarnation: Uuid::random(),
            kept: Default::default(),
        })
    }

    /// Sets the master keys for encrypted topics.
    pub fn with_master_keys(self, master_keys: MasterKeys) -> Self {
        Self { master_keys, ..self }
    }

    /// Gives each log directory a journal of up to `bytes_max` bytes, unless that is 0.
    pub fn with_journals(self, bytes_max: u64) -> Self {
        for journal in self.dirs.iter().filter_map(LogDir::journal) {
            journal.allow(bytes_max);
        }
        self
    }

    /// Gives an id to each log directory that has none, as Kafka 3.6 and older have formatted them (KIP-858). Those
    /// from ZooKeeper's time get one too, and keep their version, as in Kafka.
    pub fn assign_directory_ids(&mut self) -> Result<(), Error> {
        for dir in self.dirs.iter_mut().filter(|dir| !dir.is_offline()) {
            let LogDir { path, properties: Some(properties), .. } = dir else { continue };
            if properties.directory_id.is_none() {
                properties.directory_id = Some(Uuid::random());
                properties.write(&*self.files, path)?;
            }
        }
        Ok(())
    }

    /// Removes the markers of the last clean stop, and stores the ids of the directories. The caller has checked
    /// everything that could keep the node from starting.
    pub fn begin(&self) {
        self.store_directory_ids();
        for dir in self.dirs.iter().filter(|dir| dir.clean_shutdown && !dir.is_offline()) {
            let removed = failed_sync::clear(&*self.files, &dir.path)
                .and_then(|()| remove_if_there(&*self.files, &dir.path.join(CLEAN_SHUTDOWN)))
                .and_then(|()| self.files.fsync_dir(&dir.path));
            if let Err(error) = removed {
                dir.set_offline(&error);
            }
        }
    }

    /// Writes the ids of all log directories into each of them, if the node has several.
    fn store_directory_ids(&self) {
        let Some(ids) = self.present_ids().filter(|ids| ids.len() > 1) else { return };
        for dir in self.dirs.iter().filter(|dir| dir.earlier_ids != ids && !dir.is_offline()) {
            // Not fatal: without `.directory-ids`, a later start merely mistakes a returning disk for a new one.
            if let Err(error) = directory_ids::write(&*self.files, &dir.path, &ids) {
                tracing::warn!(path = %dir.path.display(), %error, "cannot store the ids of the log directories");
            }
        }
    }

    /// The log directories, in the order they were given.
    pub fn dirs(&self) -> &[LogDir] {
        &self.dirs
    }

    /// The disks of the log directories, in the same order.
    pub fn devices(&self) -> &Arc<[Arc<Device>]> {
        self.failures.devices()
    }

    /// Whether the log directory with this index exists, and has not failed.
    pub fn is_working(&self, log_dir: usize) -> bool {
        self.dirs.get(log_dir).is_some_and(|dir| !dir.is_offline())
    }

    /// The log directory with this index, unless it has failed.
    fn working_dir(&self, log_dir: usize) -> Option<&LogDir> {
        self.dirs.get(log_dir).filter(|dir| !dir.is_offline())
    }

    /// Whether the log directory with this index takes no records for lack of room. Never waits for the disk.
    pub fn is_full(&self, log_dir: usize) -> bool {
        self.dirs.get(log_dir).is_some_and(|dir| !dir.is_offline() && dir.room().was_full())
    }

    /// Registers the `callback` for a failed log directory. It runs on the thread that notices.
    pub fn on_failure(&self, callback: impl Fn() + Send + Sync + 'static) {
        self.failures.on_failure(callback);
    }

    /// The file system, which takes a log directory offline if its device breaks.
    pub const fn files(&self) -> &Arc<dyn Files> {
        &self.files
    }

    /// The limits for open files and loaded indexes.
    pub const fn cache(&self) -> &Arc<Cache> {
        &self.cache
    }

    pub(crate) const fn incarnation(&self) -> Uuid {
        self.incarnation
    }

    /// The master keys for encrypted topics.
    pub const fn master_keys(&self) -> &MasterKeys {
        &self.master_keys
    }

    /// The directories in all log directories that are not offline. Opens no file. Leaves out the logs that this
    /// process is creating: they have the names of deleted ones until they are complete.
    pub fn discover(&self) -> Result<Vec<Discovered>, Error> {
        let mut discovered = Vec::new();
        for log_dir in 0..self.dirs.len() {
            discovered.extend(self.discover_in(log_dir)?);
        }
        Ok(discovered)
    }

    /// Like [`LogManager::discover`], for one log directory. If that cannot be listed, it goes
    /// offline.
    pub fn discover_in(&self, log_dir: usize) -> Result<Vec<Discovered>, Error> {
        let Some(dir) = self.working_dir(log_dir) else { return Ok(Vec::new()) };
        let entries = match self.files.list(&dir.path) {
            Ok(entries) => entries,
            Err(error) if is_shortage(&error) => return Err(error.into()),
            Err(error) => {
                dir.set_offline(&error);
                return Ok(Vec::new());
            }
        };

        let mut discovered = Vec::new();
        for entry in entries.into_iter().filter(|entry| entry.is_dir) {
            let kind = names::directory(&entry.name);
            let is_being_made = matches!(&kind, Directory::Deleted(partition)
                if entry.name == names::deleted(partition, self.incarnation));
            if kind != Directory::Other && !is_being_made {
                discovered.push(Discovered { log_dir, path: dir.path.join(entry.name), kind });
            }
        }
        Ok(discovered)
    }

    /// Picks the log directory for a new partition: the working, uncordoned one with the fewest
    /// partitions, and one whose disk hangs only as the last choice. `partitions` has the count for
    /// each directory.
    ///
    /// If all directories are cordoned, picks the first working one, because the partition was
    /// assigned to this node.
    pub fn pick_dir(
        &self,
        partitions: &[usize],
        is_cordoned: impl Fn(&Path) -> bool,
    ) -> Option<usize> {
        let mut working = (0..self.dirs.len()).filter(|&index| !self.dirs[index].is_offline());
        let emptiest = working
            .clone()
            .filter(|&index| !is_cordoned(&self.dirs[index].path))
            .min_by_key(|&index| {
                let count = partitions.get(index).copied().unwrap_or(0);
                (self.dirs[index].device().is_stuck(), count)
            });
        emptiest.or_else(|| working.next())
    }

    /// The path of a partition in a log directory, whether it exists or not.
    pub(crate) fn partition_path(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
    ) -> Option<PathBuf> {
        Some(self.dirs.get(log_dir)?.path.join(names::partition(partition)))
    }

    /// The index of the log directory that is configured as `path`.
    pub fn find_dir(&self, path: &Path) -> Option<usize> {
        self.dirs.iter().position(|dir| dir.path() == path)
    }

    pub fn directory_id(&self, log_dir: usize) -> Option<Uuid> {
        self.dirs.get(log_dir)?.properties()?.directory_id
    }

    /// The ids of all log directories, including unopened ones whose ids the working directories have recorded.
    pub fn directory_ids(&self) -> Option<BTreeSet<Uuid>> {
        self.present_ids().or_else(|| {
            self.dirs.iter().map(|dir| &dir.earlier_ids).find(|ids| self.matches_dirs(ids)).cloned()
        })
    }

    /// Whether a disk that the previous process used has been replaced or taken out of `log.dirs`.
    pub fn has_lost_disk(&self) -> bool {
        let Some(ids) = self.present_ids() else { return false };
        self.dirs.iter().any(|dir| !dir.earlier_ids.is_subset(&ids))
    }

    /// Whether `ids` has one id for each log directory, among them all ids that could be read.
    fn matches_dirs(&self, ids: &BTreeSet<Uuid>) -> bool {
        let mut present = (0..self.dirs.len()).filter_map(|index| self.directory_id(index));
        ids.len() == self.dirs.len() && present.all(|id| ids.contains(&id))
    }

    /// The ids of all log directories, if each one's own id could be read.
    fn present_ids(&self) -> Option<BTreeSet<Uuid>> {
        (0..self.dirs.len()).map(|index| self.directory_id(index)).collect()
    }

    /// Sets a log's offsets for the next checkpoint. `offsets` is called under the lock, so that stale values cannot
    /// overwrite those of a concurrent truncation.
    pub fn note(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        offsets: impl FnOnce() -> LogOffsets,
    ) {
        if let Some(dir) = self.dirs.get(log_dir) {
            let mut checkpointed = dir.checkpointed.lock();
            checkpointed.note(partition, offsets());
        }
    }

    /// Sets a log's offsets, and writes the checkpoint of log start offsets at once.
    pub fn note_start(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        offsets: LogOffsets,
    ) -> Result<(), Error> {
        let Some(dir) = self.dirs.get(log_dir) else { return Ok(()) };
        dir.checkpointed.lock().note(partition, offsets);
        self.write_checkpoint_of(dir, checkpoint::LOG_START_OFFSETS)
    }

    /// Lowers a log's checkpointed offsets after a truncation, and at once rewrites each checkpoint
    /// file whose offset may now be too high.
    ///
    /// With too high a recovery point, the next start would trust new, unsynced records. With too
    /// high a log start offset, new records below it would count as deleted. After an error the
    /// caller must retry before the next append.
    pub fn truncated(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        offsets: LogOffsets,
    ) -> Result<(), Error> {
        let Some(dir) = self.dirs.get(log_dir) else { return Ok(()) };
        let mut checkpointed = dir.checkpointed.lock();
        let before = checkpointed.get(partition);
        let start = offsets.log_start_offset.unwrap_or(0);
        // Only offsets that have fallen are urgent. Others are noted by the periodic checkpoint.
        if offsets.recovery_point < before.recovery_point || start < before.log_start_offset {
            checkpointed.note(partition, offsets);
        }

        // Lower the cleaner's checkpoint to the recovery point, since only synced records are
        // compacted. Records that are appended after the truncation must count as not compacted.
        // Otherwise a tombstone among them would expire before the older values of its key are
        // removed, and those would reappear.
        checkpointed.limit_cleaned(partition, offsets.recovery_point);

        // A file may also be too high from an earlier truncation whose write has failed.
        let files = [
            checkpoint::RECOVERY_POINTS,
            checkpoint::CLEANER_OFFSETS,
            checkpoint::LOG_START_OFFSETS,
        ]
        .map(|name| (name, checkpointed.overstates(name, partition)));
        drop(checkpointed);

        for (name, is_too_high) in files {
            if is_too_high && let Err(error) = self.write_checkpoint_of(dir, name) {
                if !error.is_shortage() {
                    dir.set_offline(&error);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Like [`LogManager::truncated`], for a truncation that may have removed committed records. The next start must
    /// not treat the records that replace them as committed.
    pub fn cut(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        offsets: LogOffsets,
    ) -> Result<(), Error> {
        self.truncated(log_dir, partition, offsets)?;
        let Some(dir) = self.dirs.get(log_dir) else { return Ok(()) };
        let mut checkpointed = dir.checkpointed.lock();
        if offsets.high_watermark < checkpointed.get(partition).high_watermark {
            checkpointed.note(partition, offsets);
        }
        let is_lowered = checkpointed.overstates(checkpoint::HIGH_WATERMARKS, partition);
        drop(checkpointed);
        if is_lowered { self.write_checkpoint_of(dir, checkpoint::HIGH_WATERMARKS) } else { Ok(()) }
    }

    /// Sets a log's offsets, and marks it as closed.
    pub fn closed(&self, log_dir: usize, partition: &TopicPartition, offsets: LogOffsets) {
        if let Some(dir) = self.dirs.get(log_dir) {
            let mut checkpointed = dir.checkpointed.lock();
            checkpointed.note(partition, offsets);
            checkpointed.closed(partition);
        }
    }

    /// Removes the checkpoint entries of a log that has left the log directory.
    pub fn forget(&self, log_dir: usize, partition: &TopicPartition) {
        if let Some(dir) = self.dirs.get(log_dir) {
            dir.checkpointed.lock().forget(partition);
            let path = dir.path.join(names::partition(partition));
            self.unlist_kept(partition, |kept| kept.path.starts_with(&path));
        }
    }

    /// All records below this offset are compacted, as far as is known.
    pub fn cleaned(&self, log_dir: usize, partition: &TopicPartition) -> Option<Offset> {
        self.dirs.get(log_dir)?.checkpointed.lock().cleaned(partition)
    }

    /// The high watermark of a log that is not open: exact after a clean stop, otherwise that of the last checkpoint.
    pub fn high_watermark_at_rest(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
    ) -> Option<Offset> {
        self.dirs.get(log_dir)?.checkpointed.lock().high_watermark(partition)
    }

    /// Whether the previous process's checkpoints show records of a partition whose directory is missing.
    pub fn has_vanished(&self, partition: &TopicPartition) -> bool {
        self.dirs.iter().any(|dir| dir.checkpointed.lock().vanished.contains(partition))
    }

    /// The size and the end of a topic's log that is not open. Reads names, lengths and one small file.
    pub fn read_at_rest(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        id: TopicId,
    ) -> io::Result<LogAtRest> {
        let dir = self.working_dir(log_dir).ok_or(io::ErrorKind::NotFound)?;
        let stored_id =
            partition_metadata::read(&*self.files, &dir.path.join(names::partition(partition)));
        let is_own = match stored_id {
            // The directory belongs to a deleted topic of the same name.
            Ok(Some(stored_id)) if stored_id != id => return Ok(LogAtRest { size: 0, end: None }),
            Ok(Some(_)) => true,
            Err(Error::Io(error)) if is_shortage(&error) => return Err(error),
            Ok(None) | Err(_) => false,
        };

        let size = self.size_at_rest(log_dir, partition)?;
        let end = dir.checkpointed.lock().end_without_opening(partition, dir.clean_shutdown);
        // A stray takes the place of an empty log when that is opened.
        let is_doubtful = end == Some(0) && (size > 0 || self.find_stray(partition, id).is_some());
        Ok(LogAtRest { size, end: if is_own && !is_doubtful { end } else { None } })
    }

    /// Whether a partition's directory belongs to another topic than `id`, of the same name. Reads one small file,
    /// unless the log directory has failed.
    pub fn belongs_to_other_topic(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        id: TopicId,
    ) -> bool {
        let Some(dir) = self.working_dir(log_dir) else { return false };
        let stored_id =
            partition_metadata::read(&*self.files, &dir.path.join(names::partition(partition)));
        matches!(stored_id, Ok(Some(stored_id)) if stored_id != id)
    }

    /// Records for the next checkpoint that the log is compacted below `offset`.
    pub fn note_cleaned(&self, log_dir: usize, partition: &TopicPartition, offset: Offset) {
        if let Some(dir) = self.dirs.get(log_dir) {
            dir.checkpointed.lock().note_cleaned(partition, offset);
        }
    }

    /// Whether a log that is not open has closed segments that are not compacted. Only reads names.
    pub fn may_be_dirty(&self, log_dir: usize, partition: &TopicPartition) -> bool {
        let Some(path) = self.partition_path(log_dir, partition) else { return false };
        let Ok(entries) = self.files.list(&path) else { return false };
        let bases: BTreeSet<_> =
            entries.iter().filter_map(|entry| names::offset(&entry.name, names::LOG)).collect();
        let active = bases.last().copied().unwrap_or(0);
        bases.len() > 1 && self.cleaned(log_dir, partition).is_none_or(|end| end < active)
    }

    /// Whether a partition's directory has records, or files that wait for their removal. Opens no file.
    pub fn has_records(&self, log_dir: usize, partition: &TopicPartition) -> io::Result<bool> {
        let Some(path) = self.partition_path(log_dir, partition) else { return Ok(false) };
        if self.awaits_replay(log_dir, partition) {
            return Ok(true);
        }

        for entry in self.files.list(&path)? {
            let awaits_removal = entry.name.ends_with(names::DELETED)
                && !names::REMOVED_BY_KAFKA.contains(&entry.name.as_str());
            if awaits_removal {
                return Ok(true);
            }
            if entry.name.ends_with(names::LOG) && self.files.len(&path.join(&entry.name))? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The length of a log that is not open, in bytes of records. Opens no file.
    pub fn size_at_rest(&self, log_dir: usize, partition: &TopicPartition) -> io::Result<u64> {
        let Some(path) = self.partition_path(log_dir, partition) else { return Ok(0) };
        let entries = match self.files.list(&path) {
            // The partition is new, and its directory does not exist yet.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            entries => entries?,
        };

        let mut total = 0;
        for entry in entries.iter().filter(|entry| entry.name.ends_with(names::LOG)) {
            match self.files.len(&path.join(&entry.name)) {
                Ok(size) => total += size,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(total)
    }

    /// Removes files from the disk. One that cannot be removed stays until its log is opened again.
    pub fn remove_files(&self, paths: &[PathBuf]) {
        for path in paths {
            if let Err(error) = remove_if_there(&*self.files, path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove a deleted log file");
            }
        }
    }

    /// Durably renames the directory of a partition whose log is not open, to the name that
    /// `new_name` makes. Returns the new path.
    pub fn set_aside(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        new_name: impl FnOnce(&TopicPartition) -> String,
    ) -> Result<PathBuf, Error> {
        let path = self
            .partition_path(log_dir, partition)
            .ok_or_else(|| Error::Io(io::ErrorKind::NotFound.into()))?;
        self.check_own_name(log_dir, partition)?;

        let target = path.with_file_name(new_name(partition));
        self.files.rename(&path, &target).map_err(Error::io(path.display()))?;
        if let Some(parent) = target.parent() {
            self.files.fsync_dir(parent).map_err(Error::io(path.display()))?;
        }
        self.note_stray(log_dir, target.clone());
        Ok(target)
    }

    /// Writes the marker of a clean stop into each log directory that the next start need not
    /// check. No log can be opened after this.
    ///
    /// A directory qualifies if all its opened logs were closed, no log is left unchecked after an
    /// earlier crash, and its checkpoints are written: the next process finds the ends of the logs
    /// by them.
    pub fn clean_shutdown(&self, broker_epoch: i64) {
        let mut clean = Vec::new();
        for (index, dir) in self.dirs.iter().enumerate() {
            if dir.is_offline() {
                continue;
            }
            let is_clean = self.close_dir(index, dir);
            if is_clean {
                clean.push(dir);
            }
        }
        self.write_checkpoints();

        for dir in clean {
            // Writing the checkpoints may have failed.
            if dir.is_offline() || !dir.checkpointed.lock().is_written() {
                continue;
            }

            let text = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
            if let Err(error) = replace(
                &*self.files,
                &dir.path.join(CLEAN_SHUTDOWN),
                text.as_bytes(),
                Durability::All,
            ) {
                tracing::error!(path = %dir.path.display(), %error, "cannot write the clean shutdown marker; the next start will recover the logs");
            }
        }
    }

    /// Stops the opening of logs in a directory, and empties its journal (its write-ahead log).
    /// Returns whether the stop is clean, so that the next start need not check any of its logs.
    fn close_dir(&self, log_dir: usize, dir: &LogDir) -> bool {
        let path = dir.path.display();
        dir.checkpointed.lock().is_stopping = true;
        if let Some(journal) = dir.journal()
            && let Err(error) = journal.close()
        {
            tracing::warn!(%path, %error, "cannot empty the journal: the next start replays it");
            return false;
        }

        let opened_logs = {
            let checkpointed = dir.checkpointed.lock();
            if let Some((logs, first)) = checkpointed.unclosed() {
                tracing::warn!(%path, logs, %first, "logs were not closed: the next start checks this directory");
                return false;
            }
            checkpointed.used()
        };

        // Logs that were not opened are as the last process has left them. If that process has
        // stopped cleanly, they are clean. If it has crashed, each such log with records is still
        // unchecked.
        if dir.clean_shutdown {
            return true;
        }

        let Ok(entries) = self.files.list(&dir.path) else { return false };
        let unchecked = entries.iter().find(|entry| match names::directory(&entry.name) {
            // The metadata log does not count here, because it is checked at every start.
            Directory::Partition(partition)
                if partition.topic != METADATA_TOPIC && !opened_logs.contains(&partition) =>
            {
                self.has_records(log_dir, &partition).unwrap_or(true)
            }
            _ => false,
        });
        if let Some(first) = unchecked {
            tracing::info!(%path, first = first.name, "some logs were not opened since the last crash: the next start checks this directory");
        }
        unchecked.is_none()
    }

    /// Removes a directory, which was renamed before, with its content.
    pub fn remove_dir(&self, path: &Path) -> Result<(), Error> {
        self.files.remove_dir(path).map_err(Error::io(path.display()))
    }
}
