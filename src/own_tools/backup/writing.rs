//! Writes the records of a backup to their new partitions, file by file, and reads each back.
//!
//! The restored records get consecutive offsets from 0. A record's *fingerprint* is a checksum of its
//! content. A *masked* record is one in which the broker has hidden fields from this user.

use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;

use super::encrypted;
use super::limits::{self, Limits};
use super::manifest::{File, Partition, Topic};
use super::place::Place;
use super::reading::{FETCH_BYTES, Reader, fingerprint, is_out_of_range, offset};
use super::restore::Wanted;
use vltava_client::consumer::Chunk;
use vltava_client::idempotence::{self, Identity};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::extensions::header;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::records::BatchBuilder;
use vltava_tools::options::Exception;

/// The uncompressed size at which a batch is finished, in bytes.
const BATCH_BYTES: usize = 512 << 10;
pub(super) const TIMEOUT_MS: i32 = 30_000;

/// Restores the records of one topic.
pub(super) struct Writer<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) place: &'a Place,
    pub(super) topic: &'a Topic,
    pub(super) wanted: &'a Wanted,
    pub(super) limits: Limits<'a>,
}

impl Writer<'_> {
    /// Applies the topic setting changes that are needed before more records can be restored.
    pub(super) async fn apply_limits(&mut self) -> Result<(), Exception> {
        let due = self.limits.take_due();
        let name = &self.topic.name;
        limits::apply(self.cluster, self.topic, &due).await.map_err(|error| {
            Exception::plain(format!(
                "{name} needs {} for its records: {error}",
                limits::text(&due)
            ))
        })
    }

    /// Writes the records of `saved` to the empty `partition`, and reads each file's records back.
    /// Returns the mapping from their old offsets to the new ones.
    pub(super) async fn write(
        &mut self,
        partition: &TopicPartition,
        saved: &Partition,
    ) -> Result<Moved, Exception> {
        let mut moved = Moved::default();
        // Produce idempotently, so that a retried batch is written once.
        let producer = Identity::new(self.cluster).await?;
        // Leave ample room below the topic's `max.message.bytes`.
        let batch_bytes = self.limits.message_bytes().map_or(BATCH_BYTES, |limit| limit / 2);

        for file in &saved.files {
            let bytes = load(self.place, file, self.wanted).await?;
            // Start at the partition's saved log start offset: the first file may also have older
            // records, which were deleted before the backup.
            let chunk = Chunk::new(partition.clone(), saved.start, bytes);
            let first_offset = moved.next;
            let prepared = repack(&chunk, producer, batch_bytes.min(BATCH_BYTES), &mut moved)?;

            if prepared.has_keyless {
                self.limits.admit_keyless();
                self.apply_limits().await?;
            }
            // Relax the topic's retention and timestamp limits, if these records need that.
            if let Some(times) = &prepared.times {
                self.limits.admit(times, self.wanted.now);
                self.apply_limits().await?;
            }

            for (expected, batch) in &prepared.batches {
                let written = idempotence::write(self.cluster, partition, batch, TIMEOUT_MS).await;
                // A duplicate comes without its offset. `check_records` finds out if it is misplaced.
                if let Some(written) = written.map_err(|unwritten| unwritten.error)?
                    && written != *expected
                {
                    return Err(Exception::plain(format!(
                        "{partition}: a record was written at {written} instead of {expected}; does somebody else write to the topic?"
                    )));
                }
            }
            self.check_records(partition, first_offset, &prepared.fingerprints).await?;
        }
        Ok(moved)
    }

    /// Fails unless a consumer gets the records with these `fingerprints` from offset `first` on.
    ///
    /// No record may differ, but two kinds may be missing: those that the cleaner has removed from a
    /// compacted topic, and those that retention has deleted if the restore keeps the topic's retention.
    async fn check_records(
        &mut self,
        partition: &TopicPartition,
        first: Offset,
        fingerprints: &[u32],
    ) -> Result<(), Exception> {
        let mut reader = Reader::new(partition);
        let mut next = first;
        let end = first + fingerprints.len() as Offset;
        let mut accounted_for = 0;
        let mut different = 0;
        let mut is_masked = false;

        while next < end {
            let fetched = match reader.fetch(self.cluster, next, FETCH_BYTES).await {
                Ok(fetched) => fetched,
                Err(error) if is_out_of_range(&error) => {
                    let start = offset(self.cluster, partition, EARLIEST).await?;
                    if start <= next || !self.wanted.keeps_retention {
                        return Err(lost_records(partition));
                    }
                    // The user has asked to keep the retention, so what it has deleted counts as fine.
                    accounted_for += usize::try_from(start.min(end) - next).unwrap_or(0);
                    next = start;
                    reader = Reader::new(partition);
                    continue;
                }
                Err(error) => {
                    return Err(Exception::plain(format!(
                        "{partition} cannot be read back: {error}"
                    )));
                }
            };

            next = fetched.chunk.records(|_, record| {
                // A record without a fingerprint lies beyond those of this file.
                let index = usize::try_from(record.offset - first).ok();
                match index.and_then(|index| fingerprints.get(index)) {
                    Some(expected) if *expected == fingerprint(record) => accounted_for += 1,
                    Some(_) => {
                        different += 1;
                        is_masked |= header::is_masked(record);
                    }
                    None => return ControlFlow::Break(()),
                }
                ControlFlow::Continue(())
            })?;
        }

        let is_complete = accounted_for == fingerprints.len() || self.topic.is_compacted();
        if different == 0 && is_complete {
            return Ok(());
        }
        if is_masked {
            return Err(Exception::plain(format!(
                "{partition} cannot be checked: its records come back masked. Give this user Read on /tags/TAG/{}",
                partition.topic
            )));
        }
        Err(Exception::plain(format!(
            "{partition} does not have the records that were written at the offsets {first} to {}",
            end - 1
        )))
    }

    /// Fails unless a partition still has all offsets below `end`.
    pub(super) async fn check_offsets(
        &mut self,
        partition: &TopicPartition,
        end: Offset,
    ) -> Result<(), Exception> {
        let may_begin_later = self.wanted.keeps_retention || self.topic.is_compacted();
        let is_whole = offset(self.cluster, partition, LATEST).await? >= end
            && (may_begin_later || offset(self.cluster, partition, EARLIEST).await? == 0);
        if is_whole { Ok(()) } else { Err(lost_records(partition)) }
    }
}

/// Reads a file of the backup, checks it against the manifest, and returns its decrypted batches.
pub(super) async fn load(place: &Place, file: &File, wanted: &Wanted) -> Result<Bytes, Exception> {
    let bytes = place
        .get(&file.name)
        .await?
        .ok_or_else(|| Exception::plain(format!("{} is missing", file.name)))?;
    file.check(&bytes)?;
    Ok(encrypted::decrypt(file, bytes, wanted.keys.as_ref())?.into())
}

fn lost_records(partition: &TopicPartition) -> Exception {
    Exception::plain(format!(
        "{partition} has already lost restored records, by retention or an unclean election"
    ))
}

/// The records of a backup file, repacked into new batches for producing.
#[derive(Default)]
struct Prepared {
    /// The batches, each with the base offset that it will get.
    batches: Vec<(Offset, Bytes)>,
    fingerprints: Vec<u32>,
    /// The oldest and the newest timestamp, if any record has one.
    times: Option<RangeInclusive<Millis>>,
    /// Whether a record has no key.
    has_keyless: bool,
}

/// Repacks the records of `chunk` into batches of about `batch_bytes` for an idempotent producer.
/// Adds each record's old offset to `moved`, which assigns it the next new offset.
fn repack(
    chunk: &Chunk,
    producer: Identity,
    batch_bytes: usize,
    moved: &mut Moved,
) -> Result<Prepared, ClientError> {
    let mut prepared = Prepared::default();
    // The batch that is being filled, with the offset that its first record will get.
    let mut current: Option<(Offset, BatchBuilder)> = None;
    chunk.records(|header, record| {
        let needs_new_batch = current.as_ref().is_none_or(|(_, builder)| {
            builder.uncompressed_size() + record.size_in_bytes > batch_bytes
        });
        if needs_new_batch {
            // The producer has written all earlier records of the partition, which begins at offset 0.
            let builder = BatchBuilder::new().compression(header.codec().unwrap_or_default());
            let builder = producer.stamp(builder, moved.next.cast_unsigned());
            if let Some((first, full)) = current.replace((moved.next, builder)) {
                prepared.batches.push((first, full.build()));
            }
        }
        if let Some((_, builder)) = &mut current {
            builder.append_renumbered(record);
        }

        moved.add(record.offset);
        prepared.fingerprints.push(fingerprint(record));
        prepared.has_keyless |= record.key.is_none();
        // Track the range of timestamps, which the topic's retention and timestamp limits must allow.
        // A record without a timestamp has -1.
        if record.timestamp >= 0 {
            let time = record.timestamp;
            let times = prepared.times.take().unwrap_or(time..=time);
            prepared.times = Some(time.min(*times.start())..=time.max(*times.end()));
        }
        ControlFlow::Continue(())
    })?;

    if let Some((first, last_batch)) = current {
        prepared.batches.push((first, last_batch.build()));
    }
    Ok(prepared)
}

/// Maps old record offsets to new ones, in runs: a run begins where the difference between the two changes.
#[derive(Debug, Default)]
pub(super) struct Moved {
    /// The first old and new offset of each run.
    runs: Vec<(Offset, Offset)>,
    /// The new offset that the next restored record gets.
    pub(super) next: Offset,
}

impl Moved {
    /// Maps the record with the offset `old` to the next new offset.
    fn add(&mut self, old: Offset) {
        if self
            .runs
            .last()
            .is_none_or(|&(first_old, first_new)| old - first_old != self.next - first_new)
        {
            self.runs.push((old, self.next));
        }
        self.next += 1;
    }

    /// The new offset of the first record at or after `old`.
    pub(super) fn find(&self, old: Offset) -> Offset {
        let after = self.runs.partition_point(|&(first_old, _)| first_old <= old);
        let end = self.runs.get(after).map_or(self.next, |&(_, first_new)| first_new);
        match after.checked_sub(1).and_then(|index| self.runs.get(index)) {
            Some(&(first_old, first_new)) => (first_new + old - first_old).min(end),
            None => end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_move_with_their_records() {
        let mut moved = Moved::default();
        assert_eq!(moved.find(7), 0, "an empty partition");
        for old in [5, 6, 7, 10, 11, 20] {
            moved.add(old);
        }
        let found: Vec<_> =
            [0, 5, 7, 8, 9, 10, 11, 12, 20, 21, 99].map(|old| moved.find(old)).into();
        assert_eq!(found, [0, 0, 2, 3, 3, 3, 4, 5, 5, 6, 6]);
    }

    #[test]
    fn batches_are_numbered_from_zero_on() {
        let mut builder = BatchBuilder::new().base_offset(40);
        for value in ["a", "b", "c"] {
            builder.append(1, None, Some(value.as_bytes()));
        }
        let chunk = Chunk::new(TopicPartition::new("t", 0), 41, builder.build());
        let mut moved = Moved::default();
        let Prepared { batches, .. } =
            repack(&chunk, Identity { id: 3, epoch: 0 }, 1, &mut moved).expect("they are records");
        assert_eq!(batches.iter().map(|(first, _)| *first).collect::<Vec<_>>(), [0, 1]);
        assert_eq!((moved.next, moved.find(42)), (2, 1));
    }
}
