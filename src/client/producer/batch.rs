//! The batches of each partition, from the first record to the response. Sends nothing itself.
//!
//! Records are numbered by partition, and the sequences of an idempotent producer follow these numbers. When a batch
//! fails permanently, the broker refuses the following batches as out of order. The first of them begins a new epoch,
//! whose sequences start at 0.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Record;
use super::settings::Settings;
use crate::idempotence::Identity;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::records::{self, BatchBuilder, RecordHeader};

/// The largest ratio of a batch's uncompressed to its compressed size.
const COMPRESSION_FACTOR_MAX: usize = 32;
const BUILT_HERE: &str = "the batch was built here";

/// A producer's id and epoch, and how many records of that epoch precede a batch in its partition.
type Sequence = (Identity, u64);

/// Records that are sent together, with the caller's tags.
pub(super) struct Batch<T> {
    pub(super) partition: PartitionId,
    pub(super) tags: Vec<T>,
    /// When the first record was added. `linger.ms` and `delivery.timeout.ms` count from then.
    pub(super) opened: Instant,
    /// The number of attempts to send the batch so far.
    pub(super) attempts: u64,
    /// The space that the batch takes in the producer's buffer, in bytes.
    pub(super) weight: usize,
    /// The size of the largest record, in bytes.
    pub(super) record_bytes_max: usize,
    /// The ratio of the compressed to the plain size.
    pub(super) compression_ratio: f64,
    /// Whether the broker has refused the batch because earlier records are missing.
    pub(super) out_of_order: bool,
    /// The size that counts against `batch.size`, in bytes.
    counted_bytes: usize,
    /// The number of records in the partition's earlier batches.
    number: u64,
    /// The sequence that is encoded in the sealed batch.
    sequence: Option<Sequence>,
    contents: Contents,
}

/// A batch's records: still in a builder, or encoded for sending.
enum Contents {
    Open(Box<BatchBuilder>),
    Sealed(Bytes),
}

impl<T> Batch<T> {
    fn new(partition: PartitionId, number: u64, settings: &Settings) -> Self {
        let builder = BatchBuilder::new().compression(settings.compression);
        Self {
            partition,
            tags: Vec::new(),
            opened: Instant::now(),
            attempts: 0,
            weight: 0,
            record_bytes_max: 0,
            compression_ratio: 1.0,
            out_of_order: false,
            counted_bytes: 0,
            number,
            sequence: None,
            contents: Contents::Open(Box::new(builder)),
        }
    }

    /// Appends a record. Returns the size of the batch, in bytes.
    fn push(&mut self, record: &Record<'_>, tag: T) -> usize {
        let Contents::Open(builder) = &mut self.contents else { return usize::MAX };
        let headers = record.headers.iter().map(|&(key, value)| RecordHeader { key, value });
        builder.append_with_headers(record.timestamp, record.key, record.value, headers);
        self.tags.push(tag);
        // A codec buffers its output, so the uncompressed size counts too. Otherwise a batch could decompress to more
        // than a request holds.
        builder.size_so_far().max(builder.uncompressed_size() / COMPRESSION_FACTOR_MAX)
    }

    /// The approximate size, in bytes.
    pub(super) fn size(&self) -> usize {
        match &self.contents {
            Contents::Open(builder) => builder.size_so_far(),
            Contents::Sealed(bytes) => bytes.len(),
        }
    }

    /// Encodes the batch for sending, with the producer id, epoch and first sequence in `sequence` if the
    /// producer is idempotent. A retry reuses the bytes, unless the sequence has changed.
    fn seal(&mut self, sequence: Option<Sequence>, transactional: bool) -> Bytes {
        if let Contents::Sealed(bytes) = &self.contents
            && self.sequence != sequence
        {
            // The sequence is part of the encoded batch, so its records must be encoded again. The
            // range takes them all, as the batch has one of the caller's tags for each record.
            self.contents = reopen(bytes, 0..self.tags.len());
        }
        self.sequence = sequence;

        if let Contents::Open(builder) = &mut self.contents {
            let mut builder = std::mem::take(&mut **builder);
            if let Some((identity, records_before)) = sequence {
                builder = identity.stamp(builder, records_before).transactional(transactional);
            }
            let size = builder.uncompressed_size();
            let bytes = builder.build();
            self.compression_ratio = (bytes.len() as f64 / size.max(1) as f64).min(1.0);
            self.contents = Contents::Sealed(bytes);
        }

        match &self.contents {
            Contents::Sealed(bytes) => bytes.clone(),
            // Cannot happen: the batch was sealed above.
            Contents::Open(_) => Bytes::new(),
        }
    }

    /// Splits a batch that the broker found too large into two halves, which count as not yet sent.
    pub(super) fn split(mut self) -> [Self; 2] {
        let bytes = self.seal(self.sequence, false);
        let half = self.tags.len() / 2;
        let tags = self.tags.split_off(half);
        let second = Self {
            weight: self.weight / 2,
            number: self.number + half as u64,
            contents: reopen(&bytes, half..half + tags.len()),
            tags,
            attempts: 0,
            ..self
        };

        self.weight -= second.weight;
        self.contents = reopen(&bytes, 0..half);
        self.attempts = 0;
        [self, second]
    }
}

/// Copies a range of records from a sealed batch into an open one.
fn reopen(bytes: &[u8], range: Range<usize>) -> Contents {
    let batch = records::Batch::parse(bytes).ok().flatten().expect(BUILT_HERE);
    let payload = batch.payload(usize::MAX).expect(BUILT_HERE);
    let mut builder = BatchBuilder::new().compression(batch.header().codec().expect(BUILT_HERE));
    for record in payload.records().skip(range.start).take(range.len()) {
        builder.append_renumbered(&record.expect(BUILT_HERE));
    }
    Contents::Open(Box::new(builder))
}

/// The effect of a record on its batch.
pub(super) struct Pushed {
    /// The growth of the batch, in bytes.
    pub(super) bytes: usize,
    /// Whether the batch is ready to send.
    pub(super) is_full: bool,
}

/// The batches of one partition.
pub(super) struct Queue<T> {
    partition: PartitionId,
    /// The batch that takes new records.
    open: Option<Batch<T>>,
    /// The closed batches, in the order in which they are to be sent.
    ready: VecDeque<Batch<T>>,
    /// Batches to send again as soon as no other is in flight.
    returned: Vec<Batch<T>>,
    /// The number of batches that were sent and have no outcome yet.
    in_flight: usize,
    /// The number of records in all closed batches so far, which is the next batch's `number`.
    next_number: u64,
    /// The index, among all records of the partition, of the record that has sequence 0 in the current epoch.
    epoch_start: u64,
    /// The number of producer epoch bumps made for this partition alone.
    epoch_bumps: i32,
    /// The error of the latest attempt to send a batch, until an attempt succeeds. It explains why
    /// batches expire, also those that wait behind the refused one.
    pub(super) last_refusal: Option<String>,
}

impl<T> Queue<T> {
    pub(super) fn new(partition: PartitionId) -> Self {
        Self {
            partition,
            open: None,
            ready: VecDeque::new(),
            returned: Vec::new(),
            in_flight: 0,
            next_number: 0,
            epoch_start: 0,
            epoch_bumps: 0,
            last_refusal: None,
        }
    }

    /// Appends a record to the open batch, and closes the batch if it is full. `weight` is the
    /// space that the record takes in the producer's buffer. `tag` is the caller's value that comes
    /// back with the record's outcome. Returns by how many bytes the batch has grown, and whether
    /// it is full.
    pub(super) fn push(
        &mut self,
        record: &Record<'_>,
        weight: usize,
        tag: T,
        settings: &Settings,
    ) -> Pushed {
        // The broker refuses a batch as a whole. So a record that would take the open batch beyond
        // `max.request.size` begins a new one, and does not make the other records fail with it.
        if self.open.as_ref().is_some_and(|open| open.size() + weight > settings.request_bytes_max)
        {
            self.close();
        }

        // The number of records in the closed batches, which a new batch takes as its own number.
        let number = self.next_number;
        let batch = self.open.get_or_insert_with(|| Batch::new(self.partition, number, settings));
        let size = batch.push(record, tag);
        let growth = size.saturating_sub(batch.counted_bytes);
        batch.counted_bytes = size;
        batch.weight += weight;
        batch.record_bytes_max = batch.record_bytes_max.max(weight);

        let is_full = size >= settings.batch_bytes || settings.send_now;
        if is_full {
            self.close();
        }
        Pushed { bytes: growth, is_full }
    }

    /// Whether there is an open batch that accepts more records.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Makes the open batch ready to send.
    pub(super) fn close(&mut self) {
        if let Some(batch) = self.open.take() {
            self.next_number += batch.tags.len() as u64;
            self.ready.push_back(batch);
        }
    }

    /// Closes the open batch if it is as old as `linger`, or returns the time when it will be.
    pub(super) fn close_due(&mut self, now: Instant, linger: Duration) -> Option<Instant> {
        let due = self.open.as_ref()?.opened + linger;
        if due > now {
            return Some(due);
        }
        self.close();
        None
    }

    /// Whether a batch may be sent.
    pub(super) fn is_ready(&self) -> bool {
        self.returned.is_empty() && !self.ready.is_empty()
    }

    /// The size of the next batch, in bytes.
    pub(super) fn next_size(&self) -> usize {
        self.ready.front().map_or(0, Batch::size)
    }

    /// Takes the next batch with its bytes, stamped with `producer`'s id and epoch if there is one.
    pub(super) fn take(
        &mut self,
        producer: Option<Identity>,
        transactional: bool,
    ) -> Option<(Batch<T>, Bytes)> {
        let mut batch = self.ready.pop_front()?;

        // Bump the epoch to skip the sequences of a failed batch. In a transaction only the
        // coordinator may do that.
        let was_out_of_order = std::mem::take(&mut batch.out_of_order);
        if was_out_of_order && self.in_flight == 0 && !transactional {
            self.epoch_bumps += 1;
            self.epoch_start = batch.number;
        }

        let bytes = batch.seal(self.sequence_for(producer, batch.number), transactional);
        batch.attempts += 1;
        self.in_flight += 1;
        Some((batch, bytes))
    }

    /// Returns the sequence of record `number`. `None` if the producer is not idempotent, or if its
    /// epoch would overflow.
    fn sequence_for(&self, producer: Option<Identity>, number: u64) -> Option<Sequence> {
        let Identity { id, epoch } = producer?;
        let epoch = i16::try_from(i32::from(epoch) + self.epoch_bumps).ok()?;
        Some((Identity { id, epoch }, number.saturating_sub(self.epoch_start)))
    }

    /// Counts a batch that succeeded or failed as no longer in flight.
    pub(super) fn completed(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.requeue();
    }

    /// Requeues an in-flight batch for a retry in its original order; `parts` has several if it was split.
    pub(super) fn return_batch(&mut self, parts: impl IntoIterator<Item = Batch<T>>) {
        self.returned.extend(parts);
        self.in_flight = self.in_flight.saturating_sub(1);
        self.requeue();
    }

    /// Puts the returned batches back at the front of the queue, in their original order, once no
    /// other batch is in flight.
    fn requeue(&mut self) {
        if self.in_flight > 0 || self.returned.is_empty() {
            return;
        }
        self.returned.sort_by_key(|batch| std::cmp::Reverse(batch.number));
        for batch in self.returned.drain(..) {
            self.ready.push_front(batch);
        }
    }

    /// Removes the batches that were opened at `time` or earlier.
    pub(super) fn expire(&mut self, time: Instant) -> impl Iterator<Item = Batch<T>> {
        std::iter::from_fn(move || {
            let oldest = self.ready.front()?;
            if oldest.opened <= time { self.ready.pop_front() } else { None }
        })
    }

    /// The time at which the oldest ready batch was opened.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        self.ready.front().map(|batch| batch.opened)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_none()
            && self.ready.is_empty()
            && self.returned.is_empty()
            && self.in_flight == 0
    }

    /// Starts sequences at 0 again, for a new epoch of the producer. No batch may be in flight.
    pub(super) fn restart(&mut self) {
        self.epoch_start = self.next_number;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue with one batch for each of `counts`. Each record's value is its number.
    fn queue(counts: &[u8]) -> Queue<u8> {
        let mut queue = Queue::new(0);
        let mut numbers = 0..;
        for count in counts {
            for number in numbers.by_ref().take(usize::from(*count)) {
                let record = Record { value: Some(&[number]), ..Record::default() };
                queue.push(&record, record.size(), number, &Settings::for_tests());
            }
            queue.close();
        }
        queue
    }

    /// The epoch, sequence and values of a sent batch. In these tests its tags equal its values.
    fn sent((batch, bytes): &(Batch<u8>, Bytes)) -> (i16, i32, Vec<u8>) {
        let parsed = records::Batch::parse(bytes).expect("sound").expect("whole");
        parsed.check_crc().expect("sound");
        let payload = parsed.payload(usize::MAX).expect("unpacked");
        let value = |record: records::Record<'_>| record.value.expect("a value")[0];
        let values: Vec<_> =
            payload.records().map(|record| value(record.expect("sound"))).collect();
        assert_eq!(values, batch.tags);
        (parsed.header().producer_epoch, parsed.header().base_sequence, values)
    }

    fn take(queue: &mut Queue<u8>) -> (Batch<u8>, Bytes) {
        assert!(queue.is_ready());
        queue.take(Some(Identity { id: 7, epoch: 0 }), false).expect("a batch")
    }

    #[test]
    fn a_large_record_gets_a_batch_of_its_own() {
        let mut queue = queue(&[]);
        let large = vec![0; 1_040_000];
        for value in [&large[..10_000], &large] {
            let record = Record { value: Some(value), ..Record::default() };
            queue.push(&record, record.size(), 0, &Settings::for_tests());
        }
        assert_eq!(take(&mut queue).0.tags.len(), 1);
        assert_eq!(take(&mut queue).0.tags.len(), 1);
    }

    #[test]
    fn a_split_batch_stays_before_the_next_one() {
        let mut queue = queue(&[3, 2]);
        let [(large, _), (mut next, _)] = [take(&mut queue), take(&mut queue)];
        next.out_of_order = true;
        queue.return_batch([next]);
        assert!(!queue.is_ready());
        queue.return_batch(large.split());
        let again = [(); 3].map(|()| sent(&take(&mut queue)));
        assert_eq!(again, [(0, 0, vec![0]), (0, 1, vec![1, 2]), (0, 3, vec![3, 4])]);
    }

    #[test]
    fn sequences_start_again_after_lost_records() {
        let mut queue = queue(&[3, 2, 1]);
        take(&mut queue);
        let (mut next, _) = take(&mut queue);
        next.out_of_order = true;
        queue.completed();
        queue.return_batch([next]);
        assert_eq!(sent(&take(&mut queue)), (1, 0, vec![3, 4]));
        assert_eq!(sent(&take(&mut queue)), (1, 2, vec![5]));
    }
}
