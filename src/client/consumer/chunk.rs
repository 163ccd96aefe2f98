//! Iterates over the records in fetched bytes, from a position on, skipping aborted transactions. Records are borrowed,
//! never copied.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::ClientError;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::AbortedTransaction;
use vltava_protocol::wire::records::{BatchHeader, ControlType, Record, RecordsError, split};

/// The largest decompressed size of a batch, in bytes, unless the caller has its own limit.
const UNPACKED_BYTES_MAX: usize = 1 << 30;

/// The part of a fetch response that belongs to one partition.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub partition: TopicPartition,
    /// The fetch offset. The broker may send earlier records of the same batch.
    pub position: Offset,
    pub(super) bytes: Bytes,
    /// The aborted transactions whose records are left out.
    pub(super) aborted: Option<Vec<AbortedTransaction>>,
}

impl Chunk {
    /// The records in `bytes` from `position` on.
    pub fn new(place: TopicPartition, position: Offset, bytes: Bytes) -> Self {
        Self { partition: place, position, bytes, aborted: None }
    }

    /// Skips the records of these aborted transactions.
    pub fn without(self, aborted: Option<Vec<AbortedTransaction>>) -> Self {
        Self { aborted, ..self }
    }

    /// The fetched batches, with those of aborted transactions. The last may be cut off.
    pub const fn batches(&self) -> &Bytes {
        &self.bytes
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The offset after the last record.
    pub fn end(&self) -> Result<Offset, ClientError> {
        let mut end = self.position;
        for batch in split(&self.bytes) {
            end = end.max(batch.map_err(invalid_records)?.header().next_offset());
        }
        Ok(end)
    }

    /// The leader epoch of the last batch that begins before `offset`; −1 without one.
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        let headers = split(&self.bytes).map_while(Result::ok).map(|batch| *batch.header());
        let last = headers.take_while(|header| header.base_offset < offset).last();
        last.map_or(-1, |header| header.partition_leader_epoch)
    }

    /// The ranges of offsets that have records, in order, as first and last offset. Control records do
    /// not count. Only batches with gaps, as compaction leaves them, are decompressed.
    pub fn filled(&self) -> Result<Vec<(Offset, Offset)>, ClientError> {
        let mut ranges = Vec::new();
        for batch in split(&self.bytes) {
            let batch = batch.map_err(invalid_records)?;
            let header = batch.header();
            if header.is_control() {
                continue;
            }
            if i64::from(header.records_count) == i64::from(header.last_offset_delta) + 1 {
                add_range(&mut ranges, header.base_offset, header.last_offset());
                continue;
            }
            for record in batch.payload(UNPACKED_BYTES_MAX).map_err(invalid_records)?.records() {
                let offset = record.map_err(invalid_records)?.offset;
                add_range(&mut ranges, offset, offset);
            }
        }
        Ok(ranges)
    }

    /// Calls `visit` with each record from the chunk's position on, and with its batch header,
    /// until it breaks. Control records and aborted transactions are skipped. Returns the offset at
    /// which to continue, which is after the record at which `visit` broke.
    pub fn records(
        &self,
        visit: impl FnMut(&BatchHeader, &Record<'_>) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        self.records_within(UNPACKED_BYTES_MAX, visit)
    }

    /// Calls `visit` with each record from the chunk's position on, and with its batch header, until it
    /// breaks. Control records and aborted transactions are skipped. Returns the offset at which to
    /// continue. A batch that decompresses to more than `bytes_max` is an error.
    pub fn records_within(
        &self,
        bytes_max: usize,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        self.walk(bytes_max, false, |header, record, _| visit(header, record))
    }

    /// As [`Self::records_within`], but also visits the records of aborted transactions. The second
    /// argument of `visit` says whether a record is one of those.
    pub fn records_with_aborted(
        &self,
        bytes_max: usize,
        mut visit: impl FnMut(&Record<'_>, bool) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        self.walk(bytes_max, true, |_, record, is_aborted| visit(record, is_aborted))
    }

    fn walk(
        &self,
        bytes_max: usize,
        visits_aborted: bool,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>, bool) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        let mut aborts = Aborts::new(self.aborted.as_deref());
        let mut next = self.position;

        for batch in split(&self.bytes) {
            let batch = batch.map_err(invalid_records)?;
            let header = *batch.header();
            let is_aborted = aborts.covers(&header);

            // Brokers send whole stored batches: the first ones may lie before the fetch offset. A
            // control batch among these is still needed, since it may end an aborted transaction.
            if header.next_offset() <= self.position && !header.is_control() {
                continue;
            }

            if visits_aborted || !is_aborted {
                batch.check_crc().map_err(invalid_records)?;
                let payload = batch.payload(bytes_max).map_err(invalid_records)?;
                for record in payload.records() {
                    let record = record.map_err(invalid_records)?;
                    if header.is_control() {
                        let marker = ControlType::parse(record.key).map_err(invalid_records)?;
                        if marker == ControlType::Abort {
                            aborts.end(header.producer_id);
                        }
                        continue;
                    }
                    if record.offset < self.position {
                        continue;
                    }
                    next = record.offset + 1;
                    if visit(&header, &record, is_aborted).is_break() {
                        return Ok(next);
                    }
                }
            }

            // Compaction may have removed the batch's last records: resuming after the last remaining one would fetch
            // the same batch forever.
            next = next.max(header.next_offset());
        }
        Ok(next)
    }
}

/// Follows the aborted transactions of a fetch response through its batches.
pub struct Aborts {
    /// The first offset and the producer of each transaction that has not begun. The earliest is last.
    upcoming: Vec<(Offset, i64)>,
    /// The producers whose current transaction is aborted.
    aborting: BTreeSet<i64>,
}

impl Aborts {
    /// Begins before the first batch of a response that lists these `aborted` transactions.
    pub fn new(aborted: Option<&[AbortedTransaction]>) -> Self {
        let listed = aborted.into_iter().flatten();
        let mut upcoming = Vec::from_iter(listed.map(|it| (it.first_offset, it.producer_id)));
        upcoming.sort_by_key(|(first_offset, _)| std::cmp::Reverse(*first_offset));
        Self { upcoming, aborting: BTreeSet::new() }
    }

    /// Moves on to the next batch, and returns whether it has the records of an aborted transaction.
    pub fn covers(&mut self, header: &BatchHeader) -> bool {
        // Everything that the producer wrote from the transaction's first record to its marker is aborted.
        while let Some((_, producer_id)) =
            self.upcoming.pop_if(|(first_offset, _)| *first_offset <= header.last_offset())
        {
            self.aborting.insert(producer_id);
        }
        header.is_transactional()
            && !header.is_control()
            && self.aborting.contains(&header.producer_id)
    }

    /// Notes that the present batch is the marker that ends this producer's transaction.
    pub fn end(&mut self, producer_id: i64) {
        self.aborting.remove(&producer_id);
    }
}

/// Appends the offsets from `first` to `last` to `ranges`, and joins them with an adjacent range.
fn add_range(ranges: &mut Vec<(Offset, Offset)>, first: Offset, last: Offset) {
    match ranges.last_mut() {
        Some((_, previous_last)) if previous_last.checked_add(1) == Some(first) => {
            *previous_last = last
        }
        _ => ranges.push((first, last)),
    }
}

fn invalid_records(error: RecordsError) -> ClientError {
    ClientError::Protocol(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchBuilder;

    fn chunk(bytes: Bytes, position: Offset, aborted: Option<Vec<AbortedTransaction>>) -> Chunk {
        Chunk { aborted, ..Chunk::new(TopicPartition::new("t", 0), position, bytes) }
    }

    fn offsets(chunk: &Chunk, most: usize) -> (Vec<Offset>, Offset) {
        let mut offsets = Vec::new();
        let next = chunk.records(|_, record| {
            offsets.push(record.offset);
            if offsets.len() == most { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        (offsets, next.expect("they are records"))
    }

    #[test]
    fn records_from_a_position_on() {
        let mut builder = BatchBuilder::new().base_offset(5);
        for value in ["a", "b", "c"] {
            builder.append(1, None, Some(value.as_bytes()));
        }
        let chunk = chunk(builder.build(), 6, None);
        assert_eq!(offsets(&chunk, 9), (vec![6, 7], 8));
        assert_eq!(offsets(&chunk, 1), (vec![6], 7));
        assert_eq!(chunk.end().ok(), Some(8));
    }

    #[test]
    fn a_marker_before_the_position_still_ends_its_transaction() {
        let batch = |offset, key: Option<&[u8]>| {
            let builder = BatchBuilder::new().base_offset(offset).producer(1, 0, 0);
            let mut builder = builder.transactional(true).control(key.is_some());
            builder.append(1, key, Some(&[0; 6]));
            builder.build()
        };
        let abort = Some(&[0_u8; 4][..]);
        let bytes = [batch(0, None), batch(1, abort), batch(2, None), batch(3, None)].concat();
        let aborted = AbortedTransaction { producer_id: 1, first_offset: 0, ..Default::default() };
        assert_eq!(offsets(&chunk(bytes.into(), 3, Some(vec![aborted])), 9), (vec![3], 4));
    }

    #[test]
    fn aborted_records_are_left_out() {
        let batch = |offset, producer| {
            let mut builder = BatchBuilder::new()
                .base_offset(offset)
                .producer(producer, 0, 0)
                .transactional(true);
            builder.append(1, None, Some(b"v"));
            builder.build()
        };
        let bytes = Bytes::from([batch(0, 1), batch(1, 2)].concat());
        let aborted = AbortedTransaction { producer_id: 1, first_offset: 0, ..Default::default() };
        assert_eq!(offsets(&chunk(bytes.clone(), 0, Some(vec![aborted])), 9), (vec![1], 2));
        assert_eq!(offsets(&chunk(bytes, 0, None), 9), (vec![0, 1], 2));
    }
}
