//! A model of a log: it makes random steps beside the log, and checks the log after a crash.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use super::*;
use crate::cache::Limits;
use crate::checkpoint;
use crate::manager::LogManager;
use crate::settings::TierSettings;
use crate::view::PartitionView;
use vltava_protocol::random::Random;

/// An appended batch: first and last offset, and the crc, which is unique.
pub(super) type Written = (Offset, Offset, u32);

/// The expected content of a log, and the changes that the current operation may make.
#[derive(Clone, Default)]
pub(super) struct Model {
    pub(super) batches: Vec<Written>,
    /// The batches that the current operation appends.
    pub(super) pending: Vec<Written>,
    /// The log's local start offset.
    pub(super) start: Offset,
    /// The highest offset that the log start was asked to move to.
    deleted: Offset,
    /// The records below this offset are in remote segments.
    copied: Offset,
    pub(super) end: Offset,
    /// All records below this are synced.
    pub(super) synced: Offset,
    /// The log start offset in the checkpoint file.
    pub(super) start_synced: Offset,
    /// The offset at which the current operation truncates the log.
    cutting: Option<Offset>,
    /// The highest offset to which the current operation may move the log start.
    starting: Offset,
    /// Whether a step has failed. It may have left a cut that is not durable.
    has_failed: bool,
    epoch: i32,
    sequence: [i32; 3],
    /// The next sequence numbers of the producers with transactions.
    in_transaction: [i32; 2],
    unique: u64,
}

/// All batches that were ever appended.
pub(super) type Ever = HashSet<Written>;

thread_local! {
    /// Whether the logs of this thread's test are tiered.
    pub(super) static IS_TIERED: Cell<bool> = const { Cell::new(false) };
    /// Whether they have `flush.messages=1`, and so use the journal.
    pub(super) static IS_JOURNALED: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn settings() -> LogSettings {
    let tier = TierSettings {
        keeps_last_batch: false,
        is_copying: true,
        local_retention_ms: 50_000_000,
        local_retention_bytes: 1_500,
    };
    LogSettings {
        tier: IS_TIERED.get().then_some(tier),
        segment_bytes: if IS_JOURNALED.get() { 6_000 } else { 1_200 },
        flush_messages: if IS_JOURNALED.get() { 1 } else { i64::MAX },
        index_interval_bytes: 150,
        retention_ms: 50_000_000,
        retention_bytes: 9_000,
        file_delete_delay_ms: 0,
        encryption_key: encryption_key(),
        ..LogSettings::default()
    }
}

/// A process with a log directory and an open log.
pub(super) struct Process {
    pub(super) manager: LogManager,
    pub(super) log: Log,
}

fn at() -> TopicPartition {
    TopicPartition::new("t", 0)
}

impl Process {
    pub(super) fn start(files: &MemoryFiles) -> Result<Self, Error> {
        let paths = [PathBuf::from("/logs")];
        let manager = LogManager::open(Arc::new(files.clone()), &paths, Limits::default())?
            .with_master_keys(MasterKeys::new(master_keys()))
            .with_journals(8_000);
        manager.begin();
        let log = open_log(&manager)?;
        Ok(Self { manager, log })
    }

    /// Writes the checkpoints, and gives the log start offset in the file. If the disk is full, that may be an older
    /// one, which is no error.
    pub(super) fn checkpoint(&self, files: &MemoryFiles) -> Result<Offset, Error> {
        self.manager.note(0, &at(), || self.log.offsets());
        self.manager.write_checkpoints();
        if self.manager.dirs()[0].is_offline() {
            return Err(Error::Io(std::io::Error::other("the checkpoint failed")));
        }
        let path = Path::new("/logs").join(checkpoint::LOG_START_OFFSETS);
        // Read from a copy of the file system, so as not to use up the failures planned for the test.
        let starts = checkpoint::read(&files.after_kill(), &path)?;
        let start = starts.get(&at()).copied().unwrap_or(0);
        let capacity = files.set_capacity(None);
        files.set_capacity(capacity);
        let is_written = start == self.log.log_start_offset();
        assert!(
            is_written || capacity.is_some(),
            "a checkpoint was not written, and there was room"
        );
        Ok(start)
    }
}

fn open_log(manager: &LogManager) -> Result<Log, Error> {
    let view = PartitionView::new(at());
    let mut log = manager.open_log(0, view, Arc::new(settings()), Owner::default(), NOW)?;
    log.set_high_watermark(log.log_end_offset());
    Ok(log)
}

/// The first producer id with transactions.
const TRANSACTIONAL: i64 = 5;

impl Model {
    /// Builds the next batch of a transaction, or its marker.
    fn next_of_transaction(&mut self, random: &mut Random) -> (Bytes, Origin) {
        let timestamp = NOW + self.unique as i64;
        let at = random.below(2);
        let id = TRANSACTIONAL + at as i64;
        if random.below(3) == 0 {
            let kind = if random.below(2) == 0 { ControlType::Abort } else { ControlType::Commit };
            let mut marker =
                BatchBuilder::new().producer(id, 0, -1).transactional(true).control(true);
            let value = EndTxnMarker { coordinator_epoch: 0 }.encode();
            marker.append(timestamp, Some(&kind.key()), Some(&value));
            return (marker.build(), Origin::Coordinator);
        }
        let sequence = &mut self.in_transaction[at];
        let mut builder = BatchBuilder::new().producer(id, 0, *sequence).transactional(true);
        *sequence += 1;
        builder.append(timestamp, None, Some(self.unique.to_string().as_bytes()));
        (builder.build(), Origin::Client)
    }

    fn next_batch(&mut self, random: &mut Random) -> (Bytes, Origin) {
        self.unique += 1;
        if random.below(3) == 0 {
            return self.next_of_transaction(random);
        }
        let producer = random.below(4);
        let count = 1 + random.below(3) as i32;
        let mut builder = BatchBuilder::new();
        if let Some(sequence) = self.sequence.get_mut(producer) {
            builder = builder.producer(producer as i64, 0, *sequence);
            *sequence += count;
        }
        for _ in 0..count {
            let value = format!("{:0width$}", self.unique, width = random.below(200));
            builder.append(NOW + random.below(1_000) as i64, None, Some(value.as_bytes()));
        }
        (builder.build(), Origin::Client)
    }

    fn append(&mut self, log: &mut Log, random: &mut Random, ever: &mut Ever) -> Result<(), Error> {
        let records: Vec<_> = (0..1 + random.below(4)).map(|_| self.next_batch(random)).collect();
        let mut next = self.end;
        for header in
            records.iter().map(|(records, _)| *split(records).next().unwrap().unwrap().header())
        {
            let last = next + i64::from(header.last_offset_delta);
            self.pending.push((next, last, header.crc));
            next = last + 1;
        }
        ever.extend(&self.pending);
        let mut appends: Vec<_> = records
            .into_iter()
            .map(|(records, origin)| PendingAppend::new(records, origin))
            .collect();
        log.append_as_leader(&mut appends, self.epoch, NOW)?;
        assert!(appends.iter().all(|append| append.result.as_ref().unwrap().is_ok()));
        self.batches.append(&mut self.pending);
        self.end = next;
        log.set_high_watermark(next);
        Ok(())
    }

    fn truncate(&mut self, process: &mut Process, random: &mut Random) -> Result<(), Error> {
        // With the journal nearly all is synced, and a cut must void its entries.
        let synced = self.synced - if IS_JOURNALED.get() { 8 } else { 0 };
        let lowest = self.start.max(synced).max(self.copied);
        let bases = self.batches.iter().map(|batch| batch.0);
        let candidates: Vec<_> = bases.filter(|base| *base >= lowest).collect();
        if candidates.is_empty() {
            return Ok(());
        }
        let at = candidates[random.below(candidates.len())];
        self.cutting = Some(at);
        process.log.truncate_to(at, NOW)?;
        process.manager.truncated(0, &self::at(), process.log.offsets())?;
        self.batches.retain(|batch| batch.0 < at);
        self.end = at;
        self.epoch += 1;
        self.synced = self.synced.min(at);
        self.take_sequences(&process.log);
        Ok(())
    }

    /// Takes the sequence numbers from the log, which may have lost the producers' last batches.
    fn take_sequences(&mut self, log: &Log) {
        let next = |id| log.producers().get(id).map_or(-1, |entry| entry.last_sequence()) + 1;
        self.sequence = [0, 1, 2].map(next);
        self.in_transaction = [TRANSACTIONAL, TRANSACTIONAL + 1].map(next);
    }

    fn delete(&mut self, log: &mut Log, random: &mut Random) -> Result<(), Error> {
        let to = self.start + random.below((self.end - self.start) as usize / 4 + 1) as i64;
        self.starting = self.end;
        self.deleted = self.deleted.max(to);
        log.delete_records(to)?;
        self.start = log.local_start_offset();
        Ok(())
    }

    /// Deletes by size, and now and then everything by time.
    fn retain(&mut self, log: &mut Log, random: &mut Random) -> Result<(), Error> {
        self.starting = self.end;
        if IS_TIERED.get() {
            // The remote segments were uploaded by a leader whose segments may end anywhere.
            let stable = log.view().last_stable_offset();
            self.copied = self.copied.max(stable - random.below(8) as Offset).min(self.end);
            log.set_highest_remote_offset(self.copied - 1);
        }
        let much_later = i64::from(random.below(8) == 0);
        log.retention(NOW + much_later * 100_000_000)?;
        self.start = log.local_start_offset();
        Ok(())
    }

    fn flush(&mut self, log: &mut Log, sealed: bool) -> Result<(), Error> {
        let task = if sealed {
            log.prepare_flush_sealed()?
        } else {
            log.prepare_flush(log.log_end_offset())?
        };
        if let Some(task) = task {
            let run = task.run();
            if run.is_err() {
                log.fail();
            }
            run?;
            log.flushed(&task, NOW);
        }
        self.synced = self.synced.max(log.recovery_point());
        Ok(())
    }

    /// Makes all records durable as an actor does: by the journal if that works.
    fn journal(&mut self, log: &mut Log) -> Result<(), Error> {
        if !journal::commit(log) {
            log.flush(log.log_end_offset(), NOW)?;
        }
        self.synced = self.synced.max(log.durable_end());
        Ok(())
    }

    /// Stops cleanly, and starts again.
    fn restart(&mut self, process: &mut Process, files: &MemoryFiles) -> Result<(), Error> {
        process.log.close(NOW)?;
        self.synced = self.end;
        self.start_synced = process.checkpoint(files)?;
        let log_start = process.log.log_start_offset();
        if self.start_synced < log_start {
            return Err(Error::Io(std::io::ErrorKind::StorageFull.into()));
        }
        process.manager.closed(0, &at(), process.log.offsets());
        process.manager.clean_shutdown(1);
        *process = Process::start(files)?;
        assert_eq!(process.log.log_end_offset(), self.end);
        assert_eq!(process.log.log_start_offset(), log_start);
        assert_eq!(process.log.local_start_offset(), self.start);
        self.take_sequences(&process.log);
        Ok(())
    }

    /// Runs one random operation. Its possible changes stay in the model until [`Model::settle`].
    pub(super) fn step(
        &mut self,
        process: &mut Process,
        files: &MemoryFiles,
        random: &mut Random,
        ever: &mut Ever,
    ) -> Result<(), Error> {
        let log = &mut process.log;
        match random.below(40) {
            0..20 if IS_JOURNALED.get() => {
                self.append(log, random, ever).and_then(|()| self.journal(log))
            }
            0..22 => self.append(log, random, ever),
            22..26 => self.flush(log, false),
            26..29 => self.flush(log, true),
            29..31 => log.roll(None, NOW),
            31..33 => self.truncate(process, random),
            33 => self.delete(log, random),
            34 | 35 => self.retain(log, random),
            39 if IS_TIERED.get() => self.retain(log, random),
            36 | 37 => {
                self.start_synced = process.checkpoint(files)?;
                Ok(())
            }
            38 if random.below(3) == 0 => self.restart(process, files),
            _ => {
                self.epoch += 1;
                Ok(())
            }
        }
    }

    /// Applies the pending changes of a successful operation to the model.
    pub(super) fn settle(&mut self) {
        self.pending.clear();
        // Deleted batches are not needed, and a long script has many.
        self.batches.retain(|batch| batch.1 >= self.start);
        self.cutting = None;
        self.starting = self.start;
    }

    /// This model from before an operation, plus the changes that the operation may have made.
    pub(super) fn with_intentions_of(&self, step: &Self, appended: &[Written]) -> Self {
        Self {
            pending: appended.to_vec(),
            cutting: step.cutting,
            starting: step.starting,
            deleted: step.deleted,
            copied: step.copied,
            ..self.clone()
        }
    }

    /// Continues with the batches that were found after a crash.
    pub(super) fn adopt(&mut self, log: &Log, found: &[Written], synced: Offset) {
        self.batches = found.to_vec();
        self.start = log.local_start_offset();
        self.end = log.log_end_offset();
        self.synced = synced.min(self.end);
        self.start_synced = self.start_synced.min(self.start);
        self.epoch += 1;
        self.has_failed = true;
        self.settle();
        self.take_sequences(log);
    }

    /// Checks a log that a new process has opened, and gives its batches.
    pub(super) fn check(
        &self,
        log: &Log,
        ever: &Ever,
        power_lost: bool,
        what: &str,
    ) -> Vec<Written> {
        let found = read_all(log, what);
        assert!(found.iter().all(|batch| ever.contains(batch)), "{what}: unknown batches");
        assert!(found.windows(2).all(|pair| pair[0].1 < pair[1].0), "{what}: out of order");
        let start = log.local_start_offset();
        if IS_TIERED.get() {
            assert!(log.log_start_offset() <= self.deleted, "{what}: copies are given up");
            assert!(
                start <= self.copied.max(self.deleted),
                "{what}: records without a copy are gone"
            );
            assert!(start <= log.view().high_watermark(), "{what}");
        }
        assert!(
            start >= self.start_synced && start <= self.starting.max(self.start),
            "{what}: starts at {start}, not from {} to {}",
            self.start_synced,
            self.starting.max(self.start)
        );
        let promised = if power_lost { self.synced } else { self.end };
        let must_end = promised.min(self.cutting.unwrap_or(i64::MAX));
        let from = start.max(self.start);
        let expected = self.batches.iter().filter(|batch| batch.0 >= from && batch.1 < must_end);
        for batch in expected {
            assert!(found.contains(batch), "{what}: {batch:?} of {must_end} is lost: {found:?}");
        }
        // The test leaves no offset gaps, so a power loss must have made them. The log must report the first.
        let ends = [start].into_iter().chain(found.iter().map(|batch| batch.1 + 1));
        let gap = ends.zip(&found).find(|(end, next)| next.0 > *end).map(|(end, _)| end);
        assert!(
            gap.is_none_or(|gap| log.gap() == Some(gap)),
            "{what}: a gap at {gap:?}, and the log, synced up to {}, knows of {:?}: {found:?}",
            log.recovery_point(),
            log.gap()
        );
        if !power_lost || (IS_JOURNALED.get() && !self.has_failed) {
            let known = |batch: &Written| {
                batch.1 < self.start || self.batches.contains(batch) || self.pending.contains(batch)
            };
            assert!(found.iter().all(known), "{what}: batches from before a cut");
        }
        check_producers(log, what);
        committed::check(log, what);
        found
    }
}

/// All batches that can be read.
pub(super) fn read_all(log: &Log, what: &str) -> Vec<Written> {
    let (written, error) = read_until(log);
    assert!(error.is_none(), "{what}: {error:?}");
    written
}

/// All batches that can be read before an error.
pub(super) fn read_until(log: &Log) -> (Vec<Written>, Option<Error>) {
    let mut written = Vec::new();
    let mut next = log.local_start_offset();
    while next < log.log_end_offset() {
        let data = match log.view().read(next, 500, true, Offset::MAX) {
            Ok(data) => data,
            Err(error) => return (written, Some(error)),
        };
        // A damaged key of an encrypted segment is noticed here.
        let bytes = match data.to_vec() {
            Ok(bytes) => bytes,
            Err(error) => return (written, Some(error.into())),
        };
        for batch in split(&bytes) {
            let batch = batch.unwrap();
            batch.check_crc().unwrap();
            let header = batch.header();
            written.push((header.base_offset, header.last_offset(), header.crc));
        }
        assert!(data.next_offset > next);
        next = data.next_offset;
    }
    (written, None)
}

/// Checks that the producers match the batches. Producers without batches may be known too.
fn check_producers(log: &Log, what: &str) {
    let mut next = log.local_start_offset();
    let mut last = HashMap::new();
    while next < log.log_end_offset() {
        let data = log.view().read(next, usize::MAX, true, Offset::MAX).unwrap();
        let bytes = data.to_vec().unwrap();
        let headers = split(&bytes).map(|batch| *batch.unwrap().header());
        for header in headers.filter(|header| header.has_producer_id() && !header.is_control()) {
            last.insert(header.producer_id, header.last_sequence());
        }
        next = data.next_offset;
    }
    for (id, sequence) in last {
        let known = log.producers().get(id).map(|entry| entry.last_sequence());
        assert_eq!(known, Some(sequence), "{what}: producer {id}");
    }
}
