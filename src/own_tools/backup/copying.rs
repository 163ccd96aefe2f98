//! Copies the records of one partition into the files of a backup.
//!
//! Backups are incremental: each reuses the files of the previous one, and adds files with the new
//! records. `Place` is the directory or bucket that has them. A *masked* record is one in which the
//! broker has hidden fields that this user may not read, so a backup of it would lack them.
//!
//! A backup file's offset range covers only batches that were fetched, so a later backup fetches all other offsets.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::encrypted;
use super::manifest::{File, Partition};
use super::place::Place;
use super::progress::Progress;
use super::reading::{FETCH_BYTES, Fetched, Reader, fingerprint, is_out_of_range, offset};
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_log::encryption::MasterKeys;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::header;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicPartition};
use vltava_protocol::wire::records::{BatchBuilder, checksum};
use vltava_runtime::faults;
use vltava_tools::options::Exception;

/// A file is finished when it has this size, in bytes.
const FILE_BYTES: usize = 16 << 20;

/// Copies one partition into a backup.
pub(super) struct PartitionBackup<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) place: &'a Place,
    pub(super) partition: &'a TopicPartition,
    /// The folder for the partition's files.
    pub(super) folder: &'a str,
    pub(super) backup_name: &'a str,
    /// The progress file; none if no later backup may reuse this partition's files.
    pub(super) progress: Option<&'a mut Progress>,
    pub(super) is_compacted: bool,
    /// Whether to fail at a record whose header says that its fields are masked.
    pub(super) refuses_masked: bool,
    /// The master keys, and the name of the key for this partition's files.
    pub(super) master_key: Option<(&'a MasterKeys, &'a str)>,
    pub(super) tell: &'a mut dyn FnMut(String),
}

impl<'a> PartitionBackup<'a> {
    /// Copies the committed records that the `files` of earlier backups lack. Returns the partition's
    /// entry for the manifest, with both the reused files and the new ones.
    ///
    /// `saved_end` is the offset up to which the previous backup has read.
    pub(super) async fn copy(
        mut self,
        mut files: Vec<File>,
        saved_end: Option<Offset>,
    ) -> Result<Partition, Exception> {
        let start = offset(self.cluster, self.partition, EARLIEST).await?;
        let end = offset(self.cluster, self.partition, LATEST).await?;
        // Retention may have deleted records that the previous backup had not reached.
        if let Some(saved_end) = saved_end.max(files.last().map(|last| last.until)) {
            self.report_if_deleted(saved_end, start);
        }

        // Drop the files whose records the partition has deleted. Reuse the others only if they still
        // match the partition, and otherwise copy everything again.
        files.retain(|file| file.until > start);
        let mut reader = Reader::new(self.partition);
        if !self.can_reuse(&mut reader, &files, start..end).await? {
            files = Vec::new();
            // A reader checks each fetch against the batch before it, which must be forgotten.
            reader = Reader::new(self.partition);
        }

        let resume_at = files.last().map_or(start, |last| last.until);
        let end = self.copy_range(reader, resume_at..end, &mut files).await?;
        Ok(Partition { start, end, files })
    }

    /// Copies the committed records at `offsets` into new files, and adds these to `files`. Returns
    /// the end of the copied range, which in a compacted topic may lie beyond `offsets`.
    async fn copy_range(
        &mut self,
        mut reader: Reader<'a>,
        offsets: Range<Offset>,
        files: &mut Vec<File>,
    ) -> Result<Offset, Exception> {
        let Range { start: mut next, mut end } = offsets;
        let mut next_file = Pending::starting_at(next);
        while next < end {
            match reader.fetch(self.cluster, next, FETCH_BYTES).await {
                Ok(fetched) => {
                    // Gaps in the offsets mean that compaction has run. It may have removed a key's
                    // value in favour of a newer one beyond `end`. Read on to the partition's
                    // present end, or the backup would have no value for that key.
                    if self.is_compacted && fetched.has_holes {
                        end = end.max(fetched.last_stable_offset);
                    }
                    next = next_file.add_records(&fetched.chunk, end)?;
                    if next_file.is_masked && self.refuses_masked {
                        return Err(masked_refusal(&self.partition.topic).into());
                    }
                    next_file.extend_range(&fetched, next.min(end));
                }
                Err(error) if is_out_of_range(&error) => {
                    // Retention may have overtaken the backup. If so, go on at the new log start,
                    // with a reader that does not expect to continue the last batch.
                    let log_start = offset(self.cluster, self.partition, EARLIEST).await?;
                    let resume_at = next_after_gap(self.partition, next, log_start)?;
                    self.report_if_deleted(next, resume_at.min(end));
                    next = resume_at;
                    reader = Reader::new(self.partition);
                }
                Err(error) => return Err(error.into()),
            }

            let is_full = next_file.bytes.len() >= FILE_BYTES;
            let has_last_batch = next >= end && !next_file.bytes.is_empty();
            if is_full || has_last_batch {
                let finished = std::mem::replace(&mut next_file, Pending::starting_at(next));
                files.push(self.store(finished).await?);
                // Record the file, so that the next backup can reuse it if this one is interrupted.
                if let Some(progress) = &mut self.progress {
                    progress.add(self.place, self.folder, files).await;
                }
            }
        }
        Ok(end)
    }

    /// Reports that the offsets `from..until` were deleted before they were copied, if there are any.
    fn report_if_deleted(&mut self, from: Offset, until: Offset) {
        if from < until {
            let partition = self.partition;
            let last = until - 1;
            (self.tell)(format!(
                "{partition}: offsets {from} to {last} were deleted before they could be backed up"
            ));
        }
    }

    /// Whether the files of earlier backups can be reused: all exist, and their records match the partition's.
    async fn can_reuse(
        &mut self,
        reader: &mut Reader<'_>,
        files: &[File],
        log_range: Range<Offset>,
    ) -> Result<bool, Exception> {
        let Some(last) = files.last() else { return Ok(true) };
        if last.last < log_range.start {
            return Ok(false);
        }

        let problem = if last.until > log_range.end || !self.has_last_record(reader, last).await? {
            "it no longer has records that earlier backups have, as after an unclean election"
        } else if self.place.lacks(files).await? {
            "files of earlier backups are missing"
        } else {
            return Ok(true);
        };
        (self.tell)(format!("{} is copied again as a whole: {problem}", self.partition));
        Ok(false)
    }

    /// Whether the partition still has the last record of `file`. A cluster that has started from old disks uses the
    /// same leader epochs again, so the content counts too.
    async fn has_last_record(
        &mut self,
        reader: &mut Reader<'_>,
        file: &File,
    ) -> Result<bool, ClientError> {
        let fetched = match reader.fetch(self.cluster, file.last, 1).await {
            Err(error) if is_out_of_range(&error) => return Ok(false),
            fetched => fetched?,
        };

        let mut is_there = false;
        fetched.chunk.records(|header, record| {
            is_there = record.offset == file.last
                && header.partition_leader_epoch == file.epoch
                && file.last_crc.is_none_or(|crc| crc == fingerprint(record));
            ControlFlow::Break(())
        })?;
        Ok(is_there)
    }

    /// Writes the pending batches as a file, encrypted if there is a master key, and returns its
    /// entry for the manifest.
    async fn store(&self, pending: Pending) -> Result<File, Exception> {
        let Pending { bytes, from, until, last, epoch, is_masked } = pending;
        let name = format!("records/{}/{from:020}.{}.log", self.folder, self.backup_name);
        let mut bytes = Bytes::from(bytes);

        // The checksum of the last record lets the next backup check that the partition still has
        // it. A chunk that is positioned at the offset `last` yields that record first.
        let mut last_crc = None;
        Chunk::new(self.partition.clone(), last, bytes.clone()).records(|_, record| {
            last_crc = Some(fingerprint(record));
            ControlFlow::Break(())
        })?;

        // The manifest gets the key of the file, wrapped by the master key.
        let mut key = None;
        if let Some((keys, key_name)) = self.master_key {
            let (stored, wrapped) = encrypted::encrypt(keys, key_name, &name, &bytes)?;
            bytes = stored.into();
            key = Some(wrapped);
        }

        self.place.put(&name, &bytes).await?;
        let crc = checksum(&bytes);
        Ok(File {
            name,
            until,
            last,
            epoch,
            last_crc,
            bytes: bytes.len() as u64,
            crc,
            key,
            is_masked,
        })
    }
}

pub(super) fn masked_refusal(topic: &str) -> ClientError {
    let why = format!(
        "the records of {topic} come with masked fields. Give this user Read on /tags/TAG/{topic}, or add \
         --allow-masked"
    );
    ClientError::Api(ApiError::new(ErrorCode::PolicyViolation, why))
}

/// Returns the offset to go on from, after a fetch at `next` was out of range and the partition was
/// found to begin at `first`.
fn next_after_gap(
    partition: &TopicPartition,
    next: Offset,
    first: Offset,
) -> Result<Offset, Exception> {
    // Either retention has overtaken the backup, or an unclean election has truncated the log.
    if first > next {
        Ok(first)
    } else {
        Err(Exception::plain(format!(
            "{partition} has lost records during the backup: run it again"
        )))
    }
}

/// The batches collected for the next backup file.
#[derive(Default)]
struct Pending {
    bytes: Vec<u8>,
    /// The start of the offset range that the backup file covers.
    from: Offset,
    until: Offset,
    /// The offset of the last record, and the epoch of its leader.
    last: Offset,
    epoch: LeaderEpoch,
    is_masked: bool,
}

impl Pending {
    fn starting_at(from: Offset) -> Self {
        Self { from, ..Self::default() }
    }

    /// Extends the file's offset range to `until`, unless `fetched` only reports a gap. The range
    /// covers only fetched batches, so that a later backup asks for all other offsets again.
    fn extend_range(&mut self, fetched: &Fetched, until: Offset) {
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if fetched.first_header.is_some() || faults::is_planted("backup-skips-empty-answer") {
            self.until = until;
        }
    }

    /// Adds the committed records of `chunk` before `end` to the next backup file. They are put
    /// into batches with the same boundaries and compression as their originals, but without
    /// producer ids and sequence numbers. Returns the offset to continue from.
    fn add_records(&mut self, chunk: &Chunk, end: Offset) -> Result<Offset, ClientError> {
        // The batch that is being rebuilt, with the base offset of its original.
        let mut current: Option<(Offset, BatchBuilder)> = None;
        let next = chunk.records(|header, record| {
            if record.offset >= end {
                return ControlFlow::Break(());
            }

            // The first record of another original batch finishes the batch before it.
            if current.as_ref().is_none_or(|(base, _)| *base != header.base_offset) {
                let codec = header.codec().unwrap_or_default();
                let builder = BatchBuilder::new().base_offset(record.offset).compression(codec);
                if let Some((_, finished)) = current.replace((header.base_offset, builder)) {
                    self.bytes.extend_from_slice(&finished.build());
                }
            }
            if let Some((_, builder)) = &mut current {
                builder.append_record(record);
            }

            self.is_masked |= header::is_masked(record);
            self.last = record.offset;
            self.epoch = header.partition_leader_epoch;
            ControlFlow::Continue(())
        })?;
        if let Some((_, last)) = current {
            self.bytes.extend_from_slice(&last.build());
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::fetch::AbortedTransaction;
    use vltava_protocol::wire::records::split;

    #[test]
    fn missing_records_mean_retention_or_truncation() {
        let at = TopicPartition::new("t", 0);
        assert_eq!(next_after_gap(&at, 5, 9), Ok(9));
        let lost = next_after_gap(&at, 5, 0).expect_err("there was a record at 5");
        assert!(lost.message.contains("has lost records"), "{lost:?}");
    }

    #[test]
    fn records_keep_their_offsets_and_lose_their_producers() {
        let batch = |offset, producer, values: &[&str]| {
            let mut builder = BatchBuilder::new().base_offset(offset).producer(producer, 0, 0);
            builder = builder.transactional(true);
            for value in values {
                builder.append(7, None, Some(value.as_bytes()));
            }
            builder.build()
        };
        let bytes = [batch(0, 1, &["aborted"]), batch(1, 2, &["a", "b"]), batch(3, 2, &["c"])];
        let aborted = AbortedTransaction { producer_id: 1, first_offset: 0, ..Default::default() };
        let chunk = Chunk::new(TopicPartition::new("t", 0), 0, bytes.concat().into());
        let chunk = chunk.without(Some(vec![aborted]));
        let mut pending = Pending::default();
        assert_eq!(pending.add_records(&chunk, 3).ok(), Some(4));
        let batches: Vec<_> =
            split(&pending.bytes).map(|batch| *batch.expect("it is valid").header()).collect();
        assert_eq!(batches.len(), 1, "the last one lies behind the end");
        assert_eq!((batches[0].base_offset, batches[0].records_count), (1, 2));
        assert_eq!(pending.last, 2);
        assert!(!batches[0].has_producer_id() && !batches[0].is_transactional());
    }
}
