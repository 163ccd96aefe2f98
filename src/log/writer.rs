//! The log of one partition, as its only writer uses it: state, leader epochs, snapshots, files.
//!
//! The partition's owner decides what is committed, and moves the high watermark. The log reads no clock, and waits for
//! nothing but the file system.
//!
//! Other methods of [`Log`]: opening is in `open` and `recovery`; appending in [`crate::append`], `follow`, `commit`
//! and `roll`; syncing and closing in [`crate::flush`]; removing records in [`crate::retention`], `truncate` and
//! `replace`, repairing them in `repair`. All changes end with `assert_invariants`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use crate::encrypting::Encryption;
use crate::epochs::{self, Epochs};
use crate::eviction::Growth;
use crate::flush::Unsynced;
use crate::journal::{Journal, Run};
use crate::open::{OpenOptions, find_unsynced};
use crate::producers::{ProducerEntry, Producers, snapshot};
use crate::recovery::Loaded;
use crate::repair::Repairs;
use crate::reserve::Reserve;
use crate::segment::{Newest, Place, Segment};
use crate::settings::LogSettings;
use crate::start_reasons::StartReasons;
use crate::view::{End, LogOffsets, PartitionView};
use crate::write_buffer::WriteBuffer;
use crate::{names, partition_metadata, removals};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, TopicId, TopicPartition};

/// The segment that is being appended to, and what the writer tracks about it.
#[derive(Debug)]
pub(super) struct Active {
    pub(super) segment: Arc<Segment>,
    /// The newest timestamp in the segment, and the last offset of its batch.
    pub(super) newest: Newest,
    /// The newest timestamp of the active segment's first batch.
    pub(super) first_timestamp: Option<Millis>,
    /// When the segment became active; after a restart, the time of that restart.
    pub(super) created: Millis,
    /// Bytes since the last index entry.
    pub(super) since_index: u64,
    /// The space preallocated for the active segment; none until preallocation was tried.
    pub(super) reserve: Option<Reserve>,
    /// How much earlier than `segment.ms` the active segment is rolled.
    pub(super) jitter_ms: Millis,
    /// How the active segment's batches are encrypted. Known once the log is written to.
    pub(super) encryption: Encryption,
}

impl Active {
    /// The state of a segment that becomes active at the time `now`. The caller sets `jitter_ms`.
    fn new(segment: Arc<Segment>, now: Millis) -> Self {
        Self {
            newest: Newest { timestamp: -1, offset: segment.base_offset() },
            segment,
            first_timestamp: None,
            created: now,
            since_index: 0,
            reserve: None,
            jitter_ms: 0,
            encryption: Encryption::Plain,
        }
    }
}

/// Files that were renamed to `.deleted`, and the time from which they may be removed.
#[derive(Debug)]
pub(super) struct Deletion {
    pub(super) due: Millis,
    pub(super) paths: Vec<PathBuf>,
}

/// The log of one partition.
#[derive(Debug)]
#[doc(alias("UnifiedLog", "LocalLog"))]
pub struct Log {
    // What every log has, as in Kafka.
    pub(super) topic_partition: TopicPartition,
    pub(super) place: Arc<Place>,
    pub(super) settings: Arc<LogSettings>,
    pub(super) view: Arc<PartitionView>,
    pub(super) active: Active,
    pub(super) producers: Producers,
    /// The newest epoch with records, or the one of a leader before its first record. Saves a lookup for each append.
    pub(super) latest_epoch: LeaderEpoch,
    /// Files that are renamed to `.deleted`, and not removed yet. If the process dies, the next one removes them when
    /// it opens the log.
    pub(super) deletions: Vec<Deletion>,
    /// The batches of the present write. Between two calls it is empty and has no memory.
    pub(super) buffer: WriteBuffer,
    /// The log's growth since its last page cache eviction, on a follower.
    pub(super) growth: Growth,
    /// The offsets with a producers' snapshot.
    pub(super) snapshots: BTreeSet<Offset>,
    /// The topic id in `partition.metadata`, once it was read.
    pub(super) topic_id: Option<TopicId>,
    /// Whether `leader-epoch-checkpoint` matches the epochs in memory.
    pub(super) epochs_stored: bool,
    /// Set after an error with an unknown effect on the disk: the log can then be read, but not written.
    failed: bool,
    /// Whether that error was a shortage of space, descriptors or memory, which says nothing against the log.
    has_run_short: bool,

    // Syncs.
    /// Records since the last sync. The time for [`Log::is_flush_due`] counts from the first of them.
    pub(super) unflushed: i64,
    /// When the last sync ended, or the first record after it was appended.
    pub(super) last_flush: Millis,
    /// The unsynced files beside the records.
    pub(super) unsynced: Unsynced,
    /// Counts truncations: a sync that was prepared before one does not cover the records after it.
    pub(super) truncations: u64,
    /// The count of failed syncs when the unsynced files were last written again.
    pub(super) rewritten_failures: u64,
    /// The journal of the log directory, while the log's directory has its partition's name.
    pub(super) journal: Option<Arc<Journal>>,
    /// The last run of entries that the log has added to the journal.
    pub(super) run: Option<Arc<Run>>,

    // Compaction and repair, which replace segments.
    /// Whether compacted or repaired segments are about to replace others.
    pub(super) replacing: bool,
    /// Whether a compaction has begun since the log was opened, and may still be writing; or recovery has found the
    /// skipped offsets of an earlier one.
    pub(super) was_compacted: bool,
    /// The truncation count when the current compaction began. After another truncation, its segments have records that
    /// are gone.
    pub(super) truncations_before_cleaning: u64,
    /// The damaged segments that are being repaired.
    pub(super) repairs: Repairs,

    // What tells lost records from deleted ones, and which leader they agree with.
    /// Whether the log has the mark of [`crate::abandoned`].
    pub(super) is_abandoned: bool,
    /// See [`Log::gap`].
    pub(super) gap: Option<Offset>,
    /// See [`Log::followed_epoch`].
    pub(super) followed_epoch: LeaderEpoch,
    /// The offset from which the batches have come from the leader of `followed_epoch`.
    pub(super) followed_from: Offset,
    /// The leader epoch of the last [`Log::ask_for_start`], and whether its answer is still due.
    pub(super) start_question: (LeaderEpoch, bool),
    /// The content of [`names::REMOVALS`], if the log has that file.
    pub(super) stored_removals: Option<removals::Stored>,
    /// The content of [`names::START_REASONS`]; zeros if the log has no such file.
    pub(super) stored_start_reasons: StartReasons,
    /// The last epoch that [`Log::note_match`] has dealt with.
    pub(super) noted_match: LeaderEpoch,
    /// See [`Log::first_copy`].
    pub(super) first_copy: Option<(LeaderEpoch, Millis)>,

    // Encryption.
    /// Whether appends are refused because the topic's master key is missing.
    pub(super) is_locked: bool,
    /// The master key that the log keeps using while the topic's setting is missing.
    pub(super) kept_master: Option<Arc<str>>,
}

impl Log {
    /// Builds a log from the state that recovery has loaded, and publishes its segments, epochs and
    /// offsets to `view`.
    ///
    /// All other fields begin as in a log in which nothing is under way. `Log` describes them.
    pub(super) fn assemble(
        view: Arc<PartitionView>,
        place: Arc<Place>,
        settings: Arc<LogSettings>,
        options: &OpenOptions,
        loaded: Loaded,
    ) -> Self {
        let segment = loaded.segments.last().expect("loading leaves a segment").clone();
        let end = End {
            offset: loaded.log_end_offset,
            segment: segment.base_offset(),
            position: segment.size(),
        };
        let latest_epoch = loaded.epochs.latest().map_or(NONE, |entry| entry.epoch);
        let unsynced = find_unsynced(&loaded, options);

        view.change_epochs(|epochs| *epochs = loaded.epochs);
        view.set_highest_remote_offset(None);
        view.set_log_start_offset(loaded.log_start_offset);
        view.set_tiered(settings.tier.is_some());
        view.begin(loaded.segments, end);
        view.set_recovery_point(loaded.recovery_point);

        let mut log = Self {
            topic_partition: view.topic_partition().clone(),
            place,
            settings,
            view,
            active: Active::new(segment, options.now),
            producers: loaded.producers,
            truncations: 0,
            gap: loaded.gap,
            latest_epoch,
            followed_epoch: NONE,
            followed_from: 0,
            start_question: (NONE, false),
            stored_removals: None,
            stored_start_reasons: StartReasons::default(),
            noted_match: 0,
            first_copy: None,
            deletions: Vec::new(),
            is_abandoned: false,
            buffer: WriteBuffer::default(),
            unflushed: 0,
            growth: Growth::default(),
            last_flush: options.now,
            snapshots: loaded.snapshots,
            unsynced,
            journal: None,
            run: None,
            topic_id: loaded.topic_id,
            epochs_stored: loaded.epochs_stored,
            replacing: false,
            was_compacted: loaded.was_compacted,
            repairs: Repairs::default(),
            truncations_before_cleaning: 0,
            rewritten_failures: 0,
            is_locked: false,
            kept_master: None,
            failed: false,
            has_run_short: false,
        };
        // By this much earlier than `segment.ms` the active segment is rolled.
        log.active.jitter_ms = log.jitter();
        log
    }

    /// Publishes the producers' state and the high watermark, after the log was opened or cut.
    pub(super) fn publish_all(&mut self, high_watermark: Offset) {
        self.publish_unstable();
        self.set_high_watermark(high_watermark);
    }

    /// The view that the log shares with its readers.
    pub const fn view(&self) -> &Arc<PartitionView> {
        &self.view
    }

    pub const fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    /// The present path of the directory.
    pub fn dir(&self) -> Arc<PathBuf> {
        self.place.dir()
    }

    /// The offset after the last record.
    pub fn log_end_offset(&self) -> Offset {
        self.view.log_end_offset()
    }

    /// The first offset that may be read.
    pub fn log_start_offset(&self) -> Offset {
        self.view.log_start_offset()
    }

    /// Bytes of records on the disk.
    pub fn size(&self) -> u64 {
        self.view.size()
    }

    /// All records below this offset are synced.
    pub fn recovery_point(&self) -> Offset {
        self.view.recovery_point()
    }

    /// The offsets for the checkpoint files.
    pub fn offsets(&self) -> LogOffsets {
        self.view.offsets()
    }

    /// The number of truncations so far.
    pub const fn truncations(&self) -> u64 {
        self.truncations
    }

    /// The offset from which records may be missing since a crash, although later ones exist. After a power loss a file
    /// may have its name and only some of its bytes. Compaction can end a segment early too, so the log keeps the later
    /// records. A follower fetches everything from there again; a leader has no source for them. See also
    /// [`Log::lost_tail`].
    pub const fn gap(&self) -> Option<Offset> {
        self.gap
    }

    /// Accepts the log with its gap: there is no replica to fetch from, or the records after the gap are gone.
    pub fn accept_gap(&mut self) {
        self.gap = None;
        self.end_copying();
    }

    /// Makes a follower fetch everything from `offset` on again, as if records were missing there.
    pub fn recopy_from(&mut self, offset: Offset) {
        let offset = self.gap.map_or(offset, |gap| gap.min(offset)).max(self.local_start_offset());
        self.gap = (offset < self.log_end_offset()).then_some(offset);
    }

    /// Continues the truncation count of the log that this one replaces.
    pub const fn resume_truncations(&mut self, truncations: u64) {
        self.truncations = truncations;
    }

    /// The present settings.
    pub const fn settings(&self) -> &Arc<LogSettings> {
        &self.settings
    }

    /// Changes the settings.
    pub fn update_config(&mut self, settings: Arc<LogSettings>) {
        self.settings = settings;
        self.apply_tier();
        self.active.jitter_ms = self.jitter();
        if self.settings.only_compacts() {
            // From now on, the topic's policy no longer accounts for the log's start.
            self.store_start_reasons();
        }
    }

    /// The id of the topic that the directory belongs to; none if the directory has no id.
    pub(crate) fn topic_id(&mut self) -> Result<Option<TopicId>, Error> {
        if self.topic_id.is_none() {
            self.topic_id = partition_metadata::read(&*self.place.files, &self.dir())?;
        }
        Ok(self.topic_id)
    }

    /// Writes the topic id into the directory. Error: `INCONSISTENT_TOPIC_ID` if the directory has another one.
    pub(crate) fn assign_topic_id(&mut self, id: TopicId) -> Result<(), Error> {
        match self.topic_id()? {
            Some(stored) if stored == id => Ok(()),
            Some(stored) => {
                let text =
                    format!("{} belongs to topic id {stored}, not {id}", self.dir().display());
                Err(ApiError::new(ErrorCode::InconsistentTopicId, text).into())
            }
            None => {
                partition_metadata::write(&*self.place.files, &self.dir(), id)?;
                self.topic_id = Some(id);
                self.unsynced.names_changed();
                Ok(())
            }
        }
    }

    /// The known producers, for DescribeProducers.
    pub fn active_producers(&self) -> impl ExactSizeIterator<Item = (i64, &ProducerEntry)> {
        self.producers.active()
    }

    /// Makes the leader of `leader_epoch` forget the producers of the mirrored records before `offset`.
    pub fn forget_producers_before(&mut self, offset: Offset, leader_epoch: LeaderEpoch) {
        self.producers.forget_before(offset, leader_epoch);
    }

    /// The state of the producers.
    pub const fn producers(&self) -> &Producers {
        &self.producers
    }

    /// Moves the high watermark, at most to the log end offset, and the last stable offset with it.
    pub fn set_high_watermark(&mut self, offset: Offset) {
        // The offset of a checkpoint may be below the local start, or above the log's end after a crash.
        let offset = offset.clamp(self.local_start_offset(), self.log_end_offset());
        self.producers.high_watermark_moved(offset);
        // Set the high watermark before the first unstable offset, so the last stable offset changes only once.
        self.view.set_high_watermark(offset);
        self.publish_unstable();
    }

    /// Moves the high watermark, and calls `answer_producers` before it wakes the waiters: a
    /// producer should not wait until all consumers have been woken.
    pub fn advance(&mut self, offset: Offset, answer_producers: impl FnOnce()) {
        let view = self.view.clone();
        view.waking_last(|| {
            self.set_high_watermark(offset);
            answer_producers();
        });
    }

    /// Publishes the number of producers, and the first offset and the time of an open transaction.
    pub(super) fn publish_unstable(&self) {
        self.view.set_producers(self.producers.len());
        self.view.set_oldest_transaction(self.producers.oldest_transaction());
        let start = self.log_start_offset();
        self.view.set_first_unstable_offset(
            self.producers.first_unstable_offset().map(|offset| offset.max(start)),
        );
    }

    /// Fails with `KAFKA_STORAGE_ERROR` once the log has failed.
    pub(super) fn check_usable(&self) -> Result<(), Error> {
        if self.failed {
            let text = format!("the log of {} has failed", self.topic_partition);
            return Err(ApiError::new(ErrorCode::KafkaStorageError, text).into());
        }
        Ok(())
    }

    /// Whether an error has made the log unusable. Opening it again recovers it.
    pub const fn is_failed(&self) -> bool {
        self.failed
    }

    /// Whether the log has failed only for a shortage of space, descriptors or memory.
    pub const fn has_run_short(&self) -> bool {
        self.has_run_short
    }

    /// Makes the log unusable after `error` has left a change half done.
    pub(super) fn fail_after(&mut self, error: &Error) {
        tracing::warn!(partition = %self.topic_partition, %error, "a change of the log is half done: opening it again");
        self.has_run_short = error.is_shortage();
        self.fail();
    }

    /// Makes the log unusable. Also for the caller of a [`crate::flush::FlushTask`] that has failed.
    pub fn fail(&mut self) {
        self.failed = true;
        // Drop the preallocation handle: the segment's file may soon have another writer.
        self.active.reserve = None;
    }

    /// Adds the epoch of a leader that begins at `offset`.
    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, offset: Offset) -> Result<(), Error> {
        if self.latest_epoch == epoch {
            return Ok(());
        }
        let before = self.view.epochs();
        if !self.change_epochs(|epochs| epochs.assign(epoch, offset)) {
            return Ok(());
        }
        let stored = self.store_epochs();
        if stored.is_err() {
            // Undo the change so that a retry writes the file again: it must not lack an epoch that has batches.
            self.change_epochs(|epochs| *epochs = before);
        }
        stored
    }

    /// Changes the epochs in memory; see [`Log::store_epochs`].
    pub(super) fn change_epochs<R>(&mut self, change: impl FnOnce(&mut Epochs) -> R) -> R {
        // Cache the latest stored epoch, not `view.latest_epoch()`, which may have no records and be in no file.
        let (changed, latest) = self.view.change_epochs(|epochs| (change(epochs), epochs.latest()));
        self.latest_epoch = latest.map_or(NONE, |entry| entry.epoch);
        changed
    }

    /// Removes the epochs of batches that were not appended after all. The file may keep them until it is written
    /// again; the next start would remove them as well.
    pub(super) fn drop_unwritten_epochs(&mut self) {
        let end = self.log_end_offset();
        if self.change_epochs(|epochs| epochs.truncate_from_end(end)) {
            self.epochs_stored = false;
        }
    }

    /// Writes the file of leader epochs, without a sync.
    pub(super) fn store_epochs(&mut self) -> Result<(), Error> {
        self.store_missing()?;
        epochs::write(&*self.place.files, &self.dir(), &self.view.epochs())?;
        self.epochs_stored = true;
        self.unsynced.epochs_changed();
        self.unsynced.names_changed();
        Ok(())
    }

    /// Makes `segment` the one that is appended to.
    pub(super) fn begin_active(&mut self, segment: Arc<Segment>, now: Millis) {
        self.unsynced.names_changed();
        // This process writes the segment's end, so no reader need look for a hole after it.
        segment.findings.set_records_end(Offset::MAX);
        self.active = Active::new(segment, now);
        self.active.jitter_ms = self.jitter();
    }

    /// Panics if the log's offsets, segments or epochs contradict each other. Must hold between any
    /// two calls. A release build checks only that the log does not start beyond its end.
    pub(super) fn assert_invariants(&self) {
        let start = self.local_start_offset();
        let end = self.log_end_offset();
        assert!(
            start <= end,
            "{}: the local start offset {start} is beyond the end offset {end}",
            self.topic_partition
        );

        // A log that has failed may have stopped in the middle of a change.
        if cfg!(debug_assertions) && !self.failed {
            let view = &self.view;
            let committed = view.high_watermark();
            let stable = view.last_stable_offset();
            assert!(stable <= committed && committed <= end, "{stable} <= {committed} <= {end}");
            assert!(self.log_start_offset() <= start, "the local start is before the log start");
            assert!(
                !view.is_tiered() || start <= committed,
                "uncommitted records were deleted locally"
            );
            assert!(
                self.recovery_point() <= end,
                "the recovery point is beyond the log end offset"
            );

            let segments = view.segments();
            let in_order =
                segments.windows(2).all(|pair| pair[0].base_offset() < pair[1].base_offset());
            assert!(in_order, "{}: segments are out of order", self.topic_partition);
            let last = segments.last().map(|segment| segment.base_offset());
            assert_eq!(
                last,
                Some(self.active.segment.base_offset()),
                "the active segment is not the last one"
            );
            let latest = view.epochs().latest();
            assert!(
                latest.is_none_or(|entry| entry.start_offset <= end),
                "a leader epoch begins beyond the log end offset"
            );
        }
    }

    /// Tells readers that the log ends at `offset`, which is the end of the active segment.
    pub(super) fn publish_end(&self, offset: Offset) {
        let segment = &self.active.segment;
        let end = End { offset, segment: segment.base_offset(), position: segment.size() };
        self.view.set_end(end);
    }

    /// Completes the active segment's files, as for a closed segment.
    pub(super) fn seal(&mut self) -> Result<(), Error> {
        let segment = &self.active.segment;
        if self.active.reserve.take().is_some() {
            segment.cut(segment.size(), self.recovery_point() >= self.log_end_offset())?;
        }
        segment.forget_recent();
        segment.store_indexes()?;
        if segment.has_written_indexes() {
            self.unsynced.indexes_stored(segment);
        }
        Ok(())
    }

    /// Writes the producers' snapshot for `offset`, unless it exists.
    pub(super) fn take_snapshot(&mut self, offset: Offset) -> Result<(), Error> {
        if self.snapshots.last().is_some_and(|last| *last >= offset) {
            return Ok(());
        }
        let bytes = snapshot::encode(self.producers.active());
        let path = self.dir().join(names::file(offset, names::SNAPSHOT));
        self.place.files.create(&path)?.write_at(&bytes, 0)?;
        self.snapshots.insert(offset);
        self.unsynced.snapshot_taken(offset);
        self.unsynced.names_changed();
        Ok(())
    }

    /// Closes all files without writing anything, as if the process were killed.
    pub fn abandon(self) {
        for segment in self.view.segments().iter() {
            segment.close_file();
        }
    }

    /// Renames the directory so that it will be removed, and gives the new path. It is not opened as a log again.
    #[cfg(test)]
    pub(crate) fn rename_for_delete(
        &mut self,
        unique: vltava_protocol::types::Uuid,
    ) -> Result<PathBuf, Error> {
        self.rename_dir(&names::deleted(&self.topic_partition, unique))
    }

    /// Renames the directory within its log directory.
    pub fn rename_dir(&mut self, name: &str) -> Result<PathBuf, Error> {
        let dir = self.dir();
        let target = dir.with_file_name(name);
        self.place.files.rename(&dir, &target).map_err(Error::io(dir.display()))?;

        // Segments use the new path from now on. Files that wait for their removal have moved with the directory.
        self.place.set_dir(target.clone());
        self.journal = None;
        for path in self.deletions.iter_mut().flat_map(|deletion| &mut deletion.paths) {
            if let Some(name) = path.file_name() {
                *path = target.join(name);
            }
        }
        Ok(target)
    }

    /// Deletes segments that have left the log, with the producers' snapshots at their beginnings.
    /// The files are renamed now, and removed after `file.delete.delay.ms`.
    pub(super) fn delete_segments(
        &mut self,
        segments: &[Arc<Segment>],
        now: Millis,
    ) -> Result<(), Error> {
        let mut paths = Vec::new();
        let dir = self.dir();
        for segment in segments {
            paths.extend(segment.mark_deleted()?);
            // Forget the log's entries in the journal (the write-ahead log) if they are of this
            // segment.
            self.run.take_if(|run| Arc::ptr_eq(&run.segment, segment));
            // Drop the segment from the unsynced set, or its open file would hold disk space until the next sync.
            self.unsynced.indexes.retain(|_, (_, unsynced)| !Arc::ptr_eq(unsynced, segment));
            if self.snapshots.remove(&segment.base_offset()) {
                let name = names::file(segment.base_offset(), names::SNAPSHOT);
                let target = dir.join(format!("{name}{}", names::DELETED));
                self.place.files.rename(&dir.join(name), &target)?;
                paths.push(target);
            }
        }

        if !paths.is_empty() {
            self.deletions.push(Deletion {
                due: now.saturating_add(self.settings.file_delete_delay_ms),
                paths,
            });
        }
        Ok(())
    }
}
