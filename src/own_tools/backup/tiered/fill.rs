//! Rebuilds a partition's log from its remote segments, and replaces the partition's empty log with it.
//!
//! This restores a topic from tiered storage alone, on the disk of a stopped broker. A [`Survey`] has
//! the partition's remote segments, and a plan that says which [`Part`] of which segment to take.
//!
//! The batches stay as they are, except for two fields. The leader epoch becomes 0: the new topic counts its epochs
//! from 0 again, and a client that has seen a higher epoch would treat the cluster's metadata as stale. And the
//! producer id becomes a [`restored_producer_id`].

use std::io;
use std::ops::{ControlFlow, Range};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use super::failed;
use super::plan::{Part, missing};
use super::proof::scan;
use super::survey::{Survey, batches, is_damage, name, without_deleted};
use crate::command::Failure;
use vltava_log::encryption::MasterKeys;
use vltava_log::files::Files as _;
use vltava_log::files::disk::Disk;
use vltava_log::settings::LogSettings;
use vltava_log::{Log, OpenOptions, Owner, names, partition_metadata};
use vltava_objects::archive::{Archive, Error, SegmentKey};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, NONE, Offset, TopicId, TopicPartition};
use vltava_protocol::wire::records::{
    BatchBuilder, BatchHeader, BatchMut, ControlType, EndTxnMarker, NO_SEQUENCE, split,
};

/// The lowest producer id of a restored batch. No cluster hands out ids that are nearly as high.
const RESTORED_PRODUCER_IDS: i64 = 1 << 62;

/// The producer id that a batch gets in the restored log. Its own id may belong to another producer
/// in the new cluster. Each replica that reads the batch would then take that producer's batches for
/// retries, and drop them.
pub(super) const fn restored_producer_id(header: &BatchHeader) -> i64 {
    if header.has_producer_id() {
        header.producer_id | RESTORED_PRODUCER_IDS
    } else {
        header.producer_id
    }
}

type Tell<'a> = &'a dyn Fn(String);

/// An empty partition of a stopped node.
pub(super) struct Target<'a> {
    dir: &'a Path,
    at: &'a TopicPartition,
    id: TopicId,
    /// The name of the master key for the restored records, and the set of keys that holds it.
    pub(super) master: Option<(Arc<str>, MasterKeys)>,
}

/// Returns a function that turns an I/O error into a failure that names `path`.
fn io_failure(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(format!("{}: {error}", path.display()))
}

/// The user id of a file's owner, or `None` if it cannot be read.
fn owner(path: &Path) -> Option<u32> {
    std::fs::metadata(path).map(|metadata| metadata.uid()).ok()
}

impl<'a> Target<'a> {
    /// Checks that the partition in `dir` may get the records of the topic `source`. The inner error
    /// says why it must be left alone.
    pub(super) fn check(
        dir: &'a Path,
        at: &'a TopicPartition,
        source: TopicId,
    ) -> Result<Result<Self, &'static str>, Failure> {
        for entry in Disk.list(dir).map_err(io_failure(dir))? {
            let Some(base) = names::offset(&entry.name, names::LOG) else { continue };
            if base > 0 || Disk.len(&dir.join(&entry.name)).map_err(io_failure(dir))? > 0 {
                return Ok(Err("it is not empty"));
            }
        }

        Ok(match partition_metadata::read(&Disk, dir).map_err(failed)? {
            None => Err("it has no topic id"),
            // Refuse the original topic: its other replicas may have the same offsets, with the real epochs and
            // markers.
            Some(id) if id == source => {
                Err("it belongs to the topic that uploaded these remote segments")
            }
            Some(id) => Ok(Self { dir, at, id, master: None }),
        })
    }

    /// Restores the partition from its remote segments, and prints its progress through `tell`.
    /// Returns `false` if offsets are, or may be, missing.
    pub(super) async fn fill(
        &self,
        archive: &Archive,
        survey: Survey,
        tell: Tell<'_>,
    ) -> Result<bool, Failure> {
        for note in &survey.notes {
            tell(note.clone());
        }
        let bytes = survey.plan.bytes();
        if let Some(volume) = Disk.volume(self.dir).filter(|volume| volume.free < bytes) {
            return Err(Failure::new(format!(
                "{} needs {bytes} bytes, but its disk has {} free. Use --newest-bytes to restore less",
                self.at, volume.free
            )));
        }

        // Build the log in a directory named like a deleted partition's, which the node removes after a crash.
        let work_dir = self.dir.with_file_name(names::deleted(self.at, self.id));
        // An interrupted run may have left the directory behind. Usually it does not exist.
        let _ = Disk.remove_dir(&work_dir);
        Disk.create_dir(&work_dir).map_err(io_failure(&work_dir))?;
        let outcome = self.build_and_swap(&work_dir, archive, survey, tell).await;
        // If this fails, the node removes the directory later.
        let _ = Disk.remove_dir(&work_dir);
        outcome
    }

    /// Creates the new log in `dir`.
    fn open(&self, dir: &Path, log_start_offset: Offset, now: Millis) -> Result<Log, Failure> {
        let owner = Owner { topic_id: Some(self.id), ..Owner::default() };
        let (encryption_key, keys) = self.master.clone().unzip();
        let master_keys = keys.unwrap_or_default();
        let options =
            OpenOptions { log_start_offset, owner, master_keys, now, ..OpenOptions::default() };
        let settings =
            LogSettings { segment_ms: Millis::MAX, encryption_key, ..LogSettings::default() };
        Log::open(Arc::new(Disk), dir, self.at.clone(), Arc::new(settings), &options)
            .map_err(failed)
    }

    /// Builds the log inside the directory `work_dir`, and then swaps it with the empty partition.
    /// Returns `false` if offsets are, or may be, missing.
    ///
    /// Copies one part after another, in the order of their offsets. A gap between them is reported
    /// and skipped. If a remote segment turns out to be damaged, the plan goes on without it.
    async fn build_and_swap(
        &self,
        work_dir: &Path,
        archive: &Archive,
        survey: Survey,
        tell: Tell<'_>,
    ) -> Result<bool, Failure> {
        // The node could not write files that another user has created.
        if owner(work_dir) != owner(self.dir) {
            return Err(Failure::new(format!(
                "{} belongs to another user: run this as the node's user",
                self.dir.display()
            )));
        }

        let Survey { keys, mut plan, has_damage, .. } = survey;
        let new_dir = work_dir.join(names::partition(self.at));
        let now = Clock::System.now();
        let log = self.open(&new_dir, plan.start, now)?;
        let mut writer = Writer { log, start: plan.start, next: plan.start, batches: 0, now };
        let mut is_whole = !has_damage;
        // Note the end now: the loop may exclude the last segment, whose offsets are then missing.
        let end = plan.ends.iter().copied().max().unwrap_or(0);

        while let Some(part) = plan.part_at(writer.next) {
            // No remote segment has the next offsets.
            if part.offsets.start > writer.next {
                tell(missing(&(writer.next..part.offsets.start)));
                // The markers of the open transactions may be lost in the gap, so abort them.
                writer.abort_transactions(part.offsets.start, tell)?;
                is_whole = false;
            }

            let key = &keys[part.segment_index];
            if let Some(following) = plan.part_at(part.offsets.end) {
                archive.prefetch(&keys[following.segment_index]);
            }
            let segment_end = plan.copies[part.segment_index].offsets.end;
            if let Err(damage) = writer.append_part(archive, key, &part, segment_end).await? {
                tell(format!(
                    "the remote segment {} is left out from offset {} on: {damage}",
                    name(key),
                    writer.next
                ));
                // Another remote segment may have the remaining offsets of this one.
                plan.exclude(part.segment_index);
            }
        }

        if writer.next < end {
            tell(missing(&(writer.next..end)));
            is_whole = false;
        }
        if writer.log.size() == 0 {
            tell(
                "stays empty: no intact remote segment has a record that was not deleted"
                    .to_owned(),
            );
            return Ok(is_whole);
        }

        let last = writer.log.log_end_offset() - 1;
        writer.finish(&new_dir, tell)?;
        let log_dir = work_dir.parent().unwrap_or(work_dir);
        // Move the empty partition into the work directory, and the new log into its place.
        Disk.rename(self.dir, &work_dir.join("empty")).map_err(io_failure(self.dir))?;
        Disk.rename(&new_dir, self.dir).map_err(io_failure(self.dir))?;
        Disk.fsync_dir(log_dir).map_err(io_failure(self.dir))?;
        tell(format!("offsets {} to {last} are restored", plan.start));
        Ok(is_whole)
    }
}

/// The rest of a remote segment that is being read.
struct Unread {
    /// The byte position of the next batch.
    position: u64,
    /// The offsets that the remaining batches may have.
    offsets: Range<Offset>,
}

/// Appends batches to the new log.
struct Writer {
    log: Log,
    /// The first offset to restore.
    start: Offset,
    /// The next offset to restore.
    next: Offset,
    /// The number of batches in the log.
    batches: u64,
    now: Millis,
}

impl Writer {
    /// Appends the offsets of `part` from the remote segment `key` as a new local segment.
    /// `segment_end` is the offset after the last one of that remote segment.
    ///
    /// Stops at the first damage in the remote segment, which is the inner error, and keeps what
    /// was appended before it. The outer error ends the command.
    async fn append_part(
        &mut self,
        archive: &Archive,
        key: &SegmentKey,
        part: &Part,
        segment_end: Offset,
    ) -> Result<Result<(), Error>, Failure> {
        self.next = part.offsets.start;
        // The remote segment is read from its start, even if the part begins later.
        let mut unread = Unread { position: 0, offsets: key.start_offset..segment_end };
        let mut is_first_append = true;
        while self.next < part.offsets.end {
            let bytes = match batches(archive, key, unread.position, unread.offsets.clone()).await {
                Ok(Some(bytes)) => bytes,
                // The segment ends early: compaction before the topic was tiered may have removed its last records.
                Ok(None) => {
                    self.next = part.offsets.end;
                    break;
                }
                Err(error) if is_damage(&error) => return Ok(Err(error)),
                Err(error) => return Err(error.into()),
            };

            let mut to_append = Vec::new();
            let selection = self.select_batches(&bytes, part, &mut unread, &mut to_append);
            if !to_append.is_empty() {
                // Roll a new segment, unless the log is empty: its first segment always begins at the log start.
                if is_first_append && self.log.size() > 0 {
                    self.log.roll(Some(part.offsets.start), self.now).map_err(failed)?;
                }
                is_first_append = false;
                let no_epoch_limit = NONE;
                self.log
                    .append_as_follower(&to_append.into(), no_epoch_limit, self.now)
                    .map_err(failed)?;
            }
            if let Err(damage) = selection {
                return Ok(Err(damage));
            }
        }
        Ok(Ok(()))
    }

    /// Copies the batches of `bytes` that belong to `part` into `selected`, and advances `unread` and
    /// the next offset to restore. `bytes` has just been read at `unread`, and checked.
    ///
    /// Fails at a batch that straddles the next offset, unless that is the log start.
    fn select_batches(
        &mut self,
        bytes: &[u8],
        part: &Part,
        unread: &mut Unread,
        selected: &mut Vec<u8>,
    ) -> Result<(), Error> {
        unread.position += bytes.len() as u64;
        for batch in split(bytes).flatten() {
            let first = batch.header().base_offset;
            let last = batch.header().last_offset();
            let is_straddling = first < self.next && self.next <= last;
            if is_straddling && self.next != self.start {
                return Err(Error::Damaged(
                    "the offsets of its batches are out of order".to_owned(),
                ));
            }
            let batch_end = last + 1;
            unread.offsets.start = batch_end;

            let is_in_part = last >= self.next && last < part.offsets.end;
            if is_in_part {
                let start = selected.len();
                if is_straddling {
                    selected.extend_from_slice(&without_deleted(&batch, self.start)?);
                } else {
                    selected.extend_from_slice(batch.bytes());
                }
                let mut copy = BatchMut::parse(&mut selected[start..])
                    .ok()
                    .flatten()
                    .expect("it is the copy of a whole batch");
                copy.set_partition_leader_epoch(0);
                copy.set_producer_id(restored_producer_id(batch.header()));
                self.batches += 1;
            }
            if batch_end > self.next {
                self.next = batch_end.min(part.offsets.end);
            }
        }
        Ok(())
    }

    /// Aborts the open transactions by appending an abort marker for each. Their real markers may be
    /// among the missing records, and without any, read_committed consumers would wait forever or
    /// get aborted records.
    ///
    /// Each marker takes up one offset of the gap that follows. `limit` is the offset at which the
    /// records go on, and the function fails if the markers do not fit below it.
    fn abort_transactions(&mut self, limit: Offset, tell: Tell<'_>) -> Result<(), Failure> {
        // Abort the oldest transaction first.
        let mut open: Vec<_> = self
            .log
            .active_producers()
            .filter_map(|(producer_id, entry)| {
                Some((entry.txn_first_offset?, producer_id, entry.epoch, entry.last_timestamp))
            })
            .collect();
        open.sort_unstable();

        for (first, producer_id, epoch, time) in open {
            let offset = self.log.log_end_offset();
            if offset >= limit {
                let why = "the gap of missing offsets has too little room for the abort markers of the open transactions";
                return Err(Failure::new(format!(
                    "{why}. Use --newest-bytes to begin after the gap"
                )));
            }

            let mut builder = BatchBuilder::new()
                .base_offset(offset)
                .partition_leader_epoch(0)
                .producer(producer_id, epoch, NO_SEQUENCE)
                .transactional(true)
                .control(true);
            let marker = EndTxnMarker { coordinator_epoch: 0 }.encode();
            builder.append(time, Some(&ControlType::Abort.key()), Some(&marker));
            self.log.append_as_follower(&builder.build(), NONE, self.now).map_err(failed)?;
            self.batches += 1;
            tell(format!(
                "the transaction from offset {first} on is aborted at {offset}: its outcome is not known"
            ));
        }
        Ok(())
    }

    /// Completes the log in `dir`: aborts the transactions that are still open, closes the log, and
    /// reads it back to check that no batch is missing.
    fn finish(mut self, dir: &Path, tell: Tell<'_>) -> Result<(), Failure> {
        // No producer will ever end a transaction that is still open, so abort it. No record
        // follows, so the markers may take any offsets.
        self.abort_transactions(Offset::MAX, tell)?;
        self.log.roll(None, self.now).and_then(|()| self.log.close(self.now)).map_err(failed)?;
        drop(self.log);

        let mut read_back = 0;
        scan(dir, 0, |_| {
            read_back += 1;
            ControlFlow::Continue(())
        })?;
        if read_back != self.batches {
            let dir = dir.display();
            let written = self.batches;
            return Err(Failure::new(format!(
                "{dir} has {read_back} of the {written} batches written"
            )));
        }
        Ok(())
    }
}
