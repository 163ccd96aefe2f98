//! The files of the metadata log: its segments, its snapshots, `quorum-state`. Decides nothing but which old snapshots
//! and segments may be deleted.
//!
//! ```text
//! __cluster_metadata-0/
//!   00000000000000000000.log, .index, …    the log, as any partition's
//!   00000000000000004711-0000000003.checkpoint   a snapshot: all below 4711, the last record of epoch 3
//!   quorum-state                           the election state
//!   quorum-history, quorum-committed       see `lineage::ledger`
//!   quorum-incomplete                      see `incomplete_mark`
//!   partition.metadata                     the fixed topic id
//! ```
//!
//! Formatting writes `00000000000000000000-0000000000.checkpoint`: the first records of a cluster, before it has a
//! leader. It covers no part of the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::batch::{self, Decoded};
use crate::control::{Control, voters_from_record};
use crate::events::CommittedBatch;
use crate::lineage::Lineage;
use crate::lineage::ledger::{Ledger, Stored};
use crate::machine::history::History;
use crate::machine::shape::{OffsetAndEpoch, Shape};
use crate::quorum_state::{self, ElectionState};
use vltava_log::cache::Cache;
use vltava_log::files::{Durability, File, Files, remove_if_there, replace};
use vltava_log::flush::FlushTask;
use vltava_log::settings::LogSettings;
use vltava_log::{Log, OpenOptions, names, partition_metadata};
use vltava_metadata::loader::Loader;
use vltava_metadata::snapshot::{self, SnapshotId};
use vltava_metadata::{Image, Provenance};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Millis, NONE, Offset, TopicPartition, Uuid};
use vltava_protocol::wire::records::split;

/// How much is read from the log at once.
const READ_BYTES: usize = 1 << 20;
/// How long a deleted segment's file stays (`internal.metadata.delete.delay.millis`).
const DELETE_DELAY_MS: Millis = 60_000;

/// The segment and retention settings of the metadata log.
#[derive(Clone, Debug)]
pub struct StoreSettings {
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u32,
    /// `metadata.log.segment.ms`.
    pub segment_ms: Millis,
    /// `metadata.max.retention.bytes`; negative for no bound.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`; negative for no bound.
    pub retention_ms: Millis,
}

/// The state read from the metadata log's files when they are opened.
#[derive(Clone, Debug)]
pub struct Opened {
    pub state: ElectionState,
    /// The log's start, end and epochs.
    pub shape: Shape,
    /// The voters, as the latest snapshot and the log since name them.
    pub history: History,
}

/// The files of the metadata log, owned by their only writer.
#[derive(Debug)]
pub struct Store {
    files: Arc<dyn Files>,
    dir: PathBuf,
    log: Log,
    settings: StoreSettings,
    /// The snapshots in the directory, oldest first.
    snapshots: Vec<SnapshotId>,
    ledger: Ledger,
}

const fn position(id: SnapshotId) -> OffsetAndEpoch {
    OffsetAndEpoch::new(id.offset, id.epoch)
}

/// The snapshot that a position names.
pub(crate) const fn snapshot_id(position: OffsetAndEpoch) -> SnapshotId {
    SnapshotId { offset: position.offset, epoch: position.epoch }
}

impl Store {
    /// Opens the metadata log in `log_dir` (`metadata.log.dir`), or begins one there, and cleans up
    /// after a crash. Also returns the state that the files hold.
    ///
    /// Errors: `Io`; `Corrupt` for an election state that cannot be read, or a gap between the latest snapshot and the
    /// log.
    pub fn open(
        files: Arc<dyn Files>,
        log_dir: &Path,
        cache: Arc<Cache>,
        settings: StoreSettings,
        now: Millis,
    ) -> Result<(Self, Opened), Error> {
        let partition = TopicPartition::new(METADATA_TOPIC, 0);
        let dir = log_dir.join(names::partition(&partition));
        if files.list(&dir).is_err() {
            files.create_dir(&dir).map_err(Error::io(dir.display()))?;
        }

        // Create the file `quorum-committed`, which notes the committed offset. A failure is
        // ignored: on a full disk the first commit tries again.
        let _ = Ledger::create(&*files, &dir);
        // An earlier process may have died between renaming a file and syncing its directory. Sync
        // the directories now, or this node could act on a vote or a snapshot that a power failure
        // would still take back.
        for directory in [log_dir, &dir] {
            files.fsync_dir(directory).map_err(Error::io(directory.display()))?;
        }
        // The log has the secrets of cluster mirrors, and the credentials of users.
        if let Err(error) = files.make_private(&dir) {
            tracing::warn!(path = %dir.display(), %error, "other users of this machine may be able to read the metadata");
        }
        write_topic_id(&*files, &dir)?;

        let snapshots = snapshot::list(&*files, &dir)?;
        let latest = snapshots.last().copied();
        let log_settings = LogSettings {
            segment_bytes: settings.segment_bytes,
            segment_ms: settings.segment_ms,
            // Only records that a snapshot covers may be deleted, and the store decides that itself.
            retention_ms: -1,
            retention_bytes: -1,
            file_delete_delay_ms: DELETE_DELAY_MS,
            max_message_bytes: u32::MAX,
            ..LogSettings::default()
        };

        let options = OpenOptions {
            // The records that a snapshot covers were on the disk before it was written.
            recovery_point: latest.map_or(0, |id| id.offset),
            // `reopened` has the records after the recovery point written again. If a sync has
            // failed, even in an earlier process, the page cache may show records that never
            // reached the disk, and no later sync would write them.
            reopened: true,
            cache,
            now,
            ..OpenOptions::default()
        };
        let log = Log::open(files.clone(), &dir, partition, Arc::new(log_settings), &options)?;
        let mut store = Self { files, dir, log, settings, snapshots, ledger: Ledger::default() };

        // This process has locked the directory, so no snapshot is being written.
        store.remove_leftovers()?;
        // The process died after renaming a fetched snapshot, but before resetting the log.
        if let Some(latest) = latest.filter(|latest| latest.offset > store.log.log_end_offset()) {
            store.restart_at(position(latest), now)?;
        }
        store.check_no_gap()?;

        store.ledger = Ledger::read(&*store.files, &store.dir, latest.unwrap_or_default())?;
        let history = store.read_history()?;
        let opened = Opened { state: store.read_state()?, shape: store.shape(), history };
        Ok((store, opened))
    }

    /// The approximate number of bytes in the log after the end of the latest snapshot.
    pub(crate) fn uncovered_bytes(&self) -> u64 {
        let covered = self.snapshots.last().map_or(0, |latest| latest.offset);
        let segments = self.log.view().segments();
        let first =
            segments.partition_point(|segment| segment.base_offset() <= covered).saturating_sub(1);
        let first_batch =
            segments.get(first).and_then(|segment| segment.locate(covered, segment.size()).ok()?);
        let covered_bytes = first_batch.map_or(0, |batch| batch.position);
        segments
            .iter()
            .skip(first)
            .map(|segment| segment.size())
            .sum::<u64>()
            .saturating_sub(covered_bytes)
    }

    /// The log's writer.
    pub(crate) const fn log(&self) -> &Log {
        &self.log
    }

    pub(crate) const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Changes `quorum-history`.
    pub(crate) fn change_history(&mut self, change: impl FnOnce(&mut Stored)) {
        self.ledger.store(&*self.files, &self.dir, change);
    }

    /// The file of the committed offset, if it is time to sync it.
    pub(crate) fn committed_due(&mut self, now: Millis) -> Option<Arc<dyn File>> {
        self.ledger.take_due(now)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) const fn files(&self) -> &Arc<dyn Files> {
        &self.files
    }

    /// Removes snapshots that were incomplete when the process ended, here or under Kafka.
    fn remove_leftovers(&self) -> Result<(), Error> {
        for entry in self.files.list(&self.dir)? {
            let name = &entry.name;
            let is_partial =
                name.ends_with(".checkpoint.part") || name.ends_with(".checkpoint.tmp");
            if is_partial || name.ends_with(".checkpoint.deleted") {
                remove_if_there(&*self.files, &self.dir.join(name))?;
            }
        }
        Ok(())
    }

    /// Checks that no records are missing between the latest snapshot and the start of the log.
    fn check_no_gap(&self) -> Result<(), Error> {
        let start = self.log.log_start_offset();
        let covered = self.snapshots.last().map_or(0, |latest| latest.offset);
        if start > covered {
            let dir = self.dir.display();
            let text = format!(
                "{dir}: the log begins at {start}, and the latest snapshot ends at {covered}"
            );
            return Err(Error::Corrupt(text));
        }
        Ok(())
    }

    fn shape(&self) -> Shape {
        let start = self.log.log_start_offset();
        let end = self.log.log_end_offset();
        let epochs = self.log.view().epochs();
        // An empty log continues from its snapshot. After a crash the epoch file may still describe
        // the previous log.
        let epochs = if start < end {
            epochs.entries().iter().map(|entry| (entry.epoch, entry.start_offset)).collect()
        } else {
            Vec::new()
        };
        // A log that was reset to a snapshot does not continue the older snapshots.
        let oldest = self.snapshots.iter().find(|id| id.offset >= start);
        let ends = oldest.zip(self.snapshots.last());
        Shape {
            start,
            end,
            synced: self.log.recovery_point().min(end),
            epochs,
            snapshots: ends.map(|(oldest, latest)| (position(*oldest), position(*latest))),
        }
    }

    /// Rebuilds the voter history from the latest snapshot, and the control records after it.
    fn read_history(&self) -> Result<History, Error> {
        let mut history = History::default();
        let mut from = self.log.log_start_offset();
        let end = self.log.log_end_offset();
        if let Some(&latest) = self.snapshots.last() {
            let contents = match self.snapshot_contents(latest) {
                // A corrupt bootstrap snapshot is harmless: the first leader has copied its voters to the log.
                Err(Error::Corrupt(_)) if latest == SnapshotId::BOOTSTRAP && end > 0 => {
                    snapshot::Contents::default()
                }
                contents => contents?,
            };
            history.restart_at(latest.offset, &control_records(contents));
            from = from.max(latest.offset);
        }

        while from < end {
            let at_least_one_batch = true;
            let data = self.log.view().read(from, READ_BYTES, at_least_one_batch, end)?;
            for (offset, control) in batch::control(&data.to_vec()?)? {
                // The first batch may begin before `from`.
                if offset >= from {
                    history.add(offset, &control);
                }
            }
            // Stop if the read has made no progress.
            if data.next_offset <= from {
                break;
            }
            from = data.next_offset;
        }
        Ok(history)
    }

    /// A snapshot's contents other than its metadata records.
    fn snapshot_contents(&self, id: SnapshotId) -> Result<snapshot::Contents, Error> {
        let bytes = snapshot::read(&*self.files, &self.dir, id)?;
        snapshot::decode(&bytes, |_| Ok(()))
    }

    fn read_state(&self) -> Result<ElectionState, Error> {
        let path = self.dir.join(quorum_state::FILE);
        match self.files.read(&path) {
            Ok(text) => ElectionState::parse(&text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(ElectionState::default())
            }
            Err(error) => Err(Error::io(path.display())(error)),
        }
    }

    /// Makes the election state durable.
    pub(crate) fn write_state(&self, state: ElectionState, history: &History) -> Result<(), Error> {
        let path = self.dir.join(quorum_state::FILE);
        let text = state.to_text(history.kraft_version(), history.voters());
        replace(&*self.files, &path, text.as_bytes(), Durability::All)
            .map_err(Error::io(path.display()))
    }

    /// Appends whole batches that have their offsets and epochs.
    pub(crate) fn append(&mut self, batches: &Bytes, now: Millis) -> Result<(), Error> {
        let outcome = self.log.append_as_follower(batches, NONE, now).map(drop);

        // Even after an error, the first batches may be in the log.
        let end = self.log.log_end_offset();
        for batch in split(batches).map_while(Result::ok) {
            if batch.header().base_offset < end {
                self.ledger.append(&batch);
            }
        }
        outcome
    }

    /// Returns the task that syncs the whole log; `None` if nothing needs a sync. If an earlier
    /// sync failed on a full disk, the unsynced files are written again first.
    pub(crate) fn prepare_flush(&mut self) -> Result<Option<FlushTask>, Error> {
        self.log.rewrite_unsynced()?;
        self.log.prepare_flush(self.log.log_end_offset())
    }

    /// Records that a flush task has completed.
    pub(crate) fn flushed(&mut self, task: &FlushTask, now: Millis) {
        self.log.flushed(task, now);
    }

    /// Syncs the whole log on the calling thread.
    pub(crate) fn flush(&mut self, now: Millis) -> Result<Offset, Error> {
        self.log.flush(self.log.log_end_offset(), now)?;
        Ok(self.log.log_end_offset())
    }

    /// Truncates the log at `to`. Snapshots that reach further contain records that were lost for
    /// good. They are deleted first, or the next start would continue from them. Returns `true` if
    /// there were such snapshots.
    pub(crate) fn truncate(&mut self, to: Offset, now: Millis) -> Result<bool, Error> {
        let kept = self.snapshots.partition_point(|id| id.offset <= to);
        let covered = self.snapshots[..kept].last().map_or(0, |latest| latest.offset);
        if self.log.log_start_offset() > covered {
            // No remaining snapshot reaches the log's start. The log is dropped before the snapshots are deleted,
            // because it cannot be opened without them.
            self.log.truncate_fully_and_start_at(0, now)?;
        }

        let beyond = self.snapshots.split_off(kept);
        for id in &beyond {
            snapshot::remove(&*self.files, &self.dir, *id)?;
        }
        if !beyond.is_empty() {
            self.files.fsync_dir(&self.dir)?;
        }

        self.log.truncate_to(to, now)?;
        self.ledger.truncate(self.log.log_end_offset());
        Ok(!beyond.is_empty())
    }

    /// Drops the log, and restarts it at the end of a snapshot.
    pub(crate) fn restart_at(
        &mut self,
        snapshot: OffsetAndEpoch,
        now: Millis,
    ) -> Result<(), Error> {
        self.log.truncate_fully_and_start_at(snapshot.offset, now)?;
        self.snapshots = snapshot::list(&*self.files, &self.dir)?;
        Ok(())
    }

    /// Moves the high watermark that readers see.
    pub(crate) fn set_high_watermark(&mut self, offset: Offset) {
        self.ledger.commit(&*self.files, &self.dir, offset);
        self.log.set_high_watermark(offset);
    }

    /// Reads about [`READ_BYTES`] of batches between the offsets `from` and `up_to`. The result is
    /// empty at the end.
    ///
    /// Errors: `Io`, `Corrupt`.
    pub(crate) fn read(&self, from: Offset, up_to: Offset) -> Result<Vec<Decoded>, Error> {
        let data = self.log.view().read(from, READ_BYTES, true, up_to)?;
        let bytes = data.to_vec()?;
        let mut batches = Vec::new();
        for decoded in batch::decode(&bytes) {
            let decoded = decoded?;
            if decoded.batch.last >= from {
                batches.push(decoded);
            }
        }
        Ok(batches)
    }

    /// Builds the image of the metadata that is committed up to `high_watermark`, from the latest
    /// snapshot before it and the log since. If a metadata transaction is open at that offset, the
    /// image has the state before the transaction.
    ///
    /// Errors: `Io`, `Corrupt`.
    pub(crate) fn load(&self, high_watermark: Offset) -> Result<Image, Error> {
        let usable = self.snapshots.iter().rfind(|id| id.offset <= high_watermark);
        let mut loader = Loader::default();
        let mut from = 0;
        if let Some(&id) = usable.filter(|id| **id != SnapshotId::BOOTSTRAP) {
            let bytes = snapshot::read(&*self.files, &self.dir, id)?;
            let (image, _) = snapshot::image(&bytes, id)?;
            loader = Loader::new(image);
            from = id.offset;
        }

        let mut end = None;
        while from < high_watermark {
            let batches = self.read(from, high_watermark)?;
            let Some(last) = batches.last().map(|last| last.batch.last) else { break };
            for decoded in &batches {
                replay(&mut loader, &decoded.batch)?;
                end = Some(provenance(&decoded.batch));
            }
            from = last + 1;
        }

        // `take` publishes the image as of the last replayed batch. It gives nothing while a
        // transaction is open; the loader's image is then the one from before the transaction.
        match end.and_then(|end| loader.take(end)) {
            Some((image, _)) => Ok(image),
            None => Ok(loader.image().clone()),
        }
    }

    /// Takes note of a snapshot that was written into the directory.
    pub(crate) fn add_snapshot(&mut self, id: SnapshotId) {
        if let Err(index) = self.snapshots.binary_search(&id) {
            self.snapshots.insert(index, id);
        }
        if self.snapshots.last() == Some(&id) {
            self.ledger.cover(&*self.files, &self.dir, id);
        }
    }

    /// The snapshots, oldest first.
    pub(crate) fn snapshots(&self) -> &[SnapshotId] {
        &self.snapshots
    }

    /// Applies retention: while the files are too large or the oldest snapshot is too old, deletes
    /// that snapshot and the part of the log that the next snapshot covers. Snapshots that end
    /// before the log begins are deleted in any case, because the log does not continue them. The
    /// latest snapshot stays.
    ///
    /// Returns the log's new start and the oldest remaining snapshot, if anything was deleted.
    ///
    /// Errors: `Io`.
    pub(crate) fn clean(&mut self, now: Millis) -> Result<Option<(Offset, OffsetAndEpoch)>, Error> {
        let mut changed = None;
        while let [oldest, next, ..] = self.snapshots[..] {
            if oldest.offset >= self.log.log_start_offset()
                && !self.exceeds_retention(oldest, now)?
            {
                break;
            }
            // First the log, then the snapshot: a crash in between leaves only a harmless extra snapshot.
            self.log.delete_records(next.offset)?;
            snapshot::remove(&*self.files, &self.dir, oldest)?;
            self.snapshots.remove(0);
            changed = Some((self.log.log_start_offset(), position(next)));
        }
        self.log.retention(now)?;
        Ok(changed)
    }

    /// Whether the log and its snapshots together are too large, or the snapshot `oldest` is too
    /// old.
    fn exceeds_retention(&self, oldest: SnapshotId, now: Millis) -> Result<bool, Error> {
        if let Ok(max_bytes) = u64::try_from(self.settings.retention_bytes) {
            let mut size = self.log.size();
            for id in &self.snapshots {
                size += self.files.len(&self.dir.join(id.file_name()))?;
            }
            if size > max_bytes {
                return Ok(true);
            }
        }

        if self.settings.retention_ms < 0 {
            return Ok(false);
        }
        match self.snapshot_contents(oldest) {
            Ok(contents) => {
                Ok(now - contents.last_contained_log_timestamp > self.settings.retention_ms)
            }
            // A damaged snapshot counts as expired, since there is a later one.
            Err(Error::Corrupt(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Creates the file into which the snapshot `id` is downloaded.
    pub(crate) fn begin_snapshot(&self, id: SnapshotId) -> Result<Arc<dyn File>, Error> {
        // Delete the partial files of abandoned snapshot fetches: the node may run for years without a restart.
        for entry in self.files.list(&self.dir)? {
            if entry.name.ends_with(".checkpoint.part") {
                remove_if_there(&*self.files, &self.dir.join(&entry.name))?;
            }
        }
        let path = self.part_path(id);
        self.files.create(&path).map_err(Error::io(path.display()))
    }

    fn part_path(&self, id: SnapshotId) -> PathBuf {
        self.dir.join(format!("{}.part", id.file_name()))
    }

    /// Installs a downloaded snapshot: checks and syncs it, gives it its final name, and restarts
    /// the log at its end. `offered` is the leader's lineage. Returns the snapshot's control
    /// records.
    ///
    /// Errors: `Corrupt` if it is not whole, `Io`.
    pub(crate) fn finish_snapshot(
        &mut self,
        id: SnapshotId,
        offered: Lineage,
        now: Millis,
    ) -> Result<Vec<Control>, Error> {
        let part = self.part_path(id);
        let bytes = self.files.read(&part).map_err(Error::io(part.display()))?;
        let contents = snapshot::decode(&bytes, |_| Ok(()))?;
        self.files.open(&part)?.fdatasync()?;

        self.ledger.restart_at(id, offered);
        self.ledger.cover(&*self.files, &self.dir, id);
        self.files.rename(&part, &self.dir.join(id.file_name()))?;
        self.files.fsync_dir(&self.dir)?;
        self.restart_at(position(id), now)?;
        Ok(control_records(contents))
    }

    /// Closes the log, so that the next start need not recover it.
    pub fn close(&mut self, now: Millis) -> Result<(), Error> {
        self.log.close(now)
    }
}

pub(super) fn control_records(contents: snapshot::Contents) -> Vec<Control> {
    let version = Control::KraftVersion(contents.kraft_version);
    let voters = contents.voters.map(|record| Control::Voters(voters_from_record(record)));
    [version].into_iter().chain(voters).collect()
}

/// Writes `partition.metadata` if it is missing or damaged. The topic id is a constant, so nothing is lost with it.
fn write_topic_id(files: &dyn Files, dir: &Path) -> Result<(), Error> {
    if partition_metadata::read(files, dir).is_ok_and(|id| id == Some(Uuid::ONE)) {
        return Ok(());
    }
    remove_if_there(files, &dir.join(names::PARTITION_METADATA))
        .map_err(Error::io(dir.display()))?;
    partition_metadata::write(files, dir, Uuid::ONE)
}

/// The log position of an image whose last batch is `batch`.
pub(crate) const fn provenance(batch: &CommittedBatch) -> Provenance {
    Provenance { offset: batch.last, epoch: batch.epoch, timestamp: batch.timestamp }
}

/// Replays a batch's records.
///
/// Errors: `Corrupt` for a record that contradicts the image.
pub(crate) fn replay(loader: &mut Loader, batch: &CommittedBatch) -> Result<(), Error> {
    batch.records.iter().try_for_each(|record| loader.replay(record))
}

#[cfg(test)]
mod tests;
