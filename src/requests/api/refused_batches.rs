//! Keeps a producer's batch from overtaking an earlier one that was refused, in the case that the
//! log's own check of sequence numbers cannot see. Time is passed in.
//!
//! A log checks the sequence numbers of the producers that it knows. An unknown producer that does not begin at 0 has
//! either expired, or its earlier batches were refused: here, or by another node. If the log took the batch, the
//! producer would count those as delivered too.
//!
//! So the log refuses it, and the producer gets a retriable error. Producers retry in order. The batch is taken when it
//! comes again, unless this node has seen an earlier one meanwhile:
//!
//! ```text
//! expired:    7 refused, 8 refused ─▶ 7 taken, 8 taken
//! overtaking: 0 refused anywhere, 1 refused ─▶ 0 taken, 1 taken
//!                                           ╰▶ 0 refused again, 1 refused again ─▶ …
//! ```

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use super::context::Call;
use vltava_metadata::undo;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, PartitionId, TopicId};
use vltava_protocol::wire::messages::produce::{PartitionProduceData, ProduceRequest};
use vltava_protocol::wire::records::BatchHeader;

/// The most entries of one generation, and its longest time. Two generations are kept.
const GENERATION_MAX: usize = 65_536;
const GENERATION_MS: Millis = 300_000;
/// The size of [`RefusedBatches::counts`].
const COUNTS: usize = 16_384;
/// A refused batch that has not come again for so long holds no later one back: its producer has given it up.
const GIVEN_UP_MS: Millis = 30_000;

/// The position of a batch among the batches of its producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequence {
    producer_id: i64,
    epoch: i16,
    /// The sequence number of the batch's first record.
    first: i32,
    pub(super) is_transactional: bool,
}

impl Sequence {
    /// Returns `None` if the producer is not idempotent.
    pub(super) fn from_header(header: &BatchHeader) -> Option<Self> {
        header.has_producer_id().then_some(Self {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            first: header.base_sequence,
            is_transactional: header.is_transactional(),
        })
    }

    /// Reads the sequence from a batch that has not been validated.
    pub(super) fn in_request(data: &PartitionProduceData) -> Option<Self> {
        Self::from_header(&BatchHeader::parse(data.records.as_deref()?).ok()??)
    }

    /// Whether this batch begins after the sequence number `other`. Sequence numbers wrap around.
    const fn is_after(self, other: i32) -> bool {
        let distance = self.first.wrapping_sub(other) & i32::MAX;
        distance > 0 && distance < 1 << 30
    }
}

/// A topic's name and id, and a partition.
pub(super) type Place<'a> = (&'a str, TopicId, PartitionId);

/// A hash of the topic as the request names it, because this node may not know the topic yet, and the partition.
type HashedPartition = (u64, PartitionId);

fn hash(call: &Call, (name, id, partition): Place<'_>) -> HashedPartition {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    // From version 13 on, Produce names topics by id.
    if call.version >= 13 {
        return (hasher.hash_one(id), partition);
    }

    // If undo has replaced a topic of the same name, that topic may have taken the batches that
    // were refused here before. The id keeps the two apart.
    let image = call.context.image();
    let replacing_id = image
        .topics
        .id(name)
        .filter(|id| undo::source(&image, *id).is_some_and(|source| source.namesake.is_some()));
    (hasher.hash_one((name, replacing_id)), partition)
}

/// Records that a batch is in its log: the refusals up to it are settled. Usually it costs one atomic load.
pub(super) fn settle(call: &Call, place: Place<'_>, batch: Option<Sequence>) {
    let refused = &call.context.refused_batches;
    if let Some(batch) = batch
        && refused.may_have(place.2, batch)
    {
        let now = call.context.clock.monotonic();
        refused.update(hash(call, place), batch, now, |earliest| {
            earliest.filter(|earliest| earliest.follows(batch))
        });
    }
}

/// Records a refusal. It must be called before the producer gets the error.
pub(super) fn note(call: &Call, place: Place<'_>, batch: Option<Sequence>, code: ErrorCode) {
    if let Some(batch) = batch {
        let now = call.context.clock.monotonic();
        call.context.refused_batches.note(hash(call, place), batch, code, now);
    }
}

/// Whether this node has refused an earlier batch of the producer, which is expected to come again.
pub(super) fn awaits_earlier(call: &Call, place: Place<'_>, batch: Sequence) -> bool {
    let now = call.context.clock.monotonic();
    let entry = call.context.refused_batches.update(hash(call, place), batch, now, |entry| entry);
    entry.is_some_and(|earliest| earliest.holds_back(batch, now))
}

/// Records the refusal of a whole request.
pub(super) fn note_all(call: &Call, request: &ProduceRequest, code: ErrorCode) {
    for topic in &request.topic_data {
        for data in &topic.partition_data {
            let place = (topic.name.as_str(), topic.topic_id, data.index);
            note(call, place, Sequence::in_request(data), code);
        }
    }
}

/// Whether a log that does not know the producer must refuse this batch. Usually it costs one atomic load.
pub(super) fn may_overtake(call: &Call, place: Place<'_>, batch: Sequence) -> bool {
    let refused = &call.context.refused_batches;
    !refused.may_have(place.2, batch)
        || !refused.is_earliest(hash(call, place), batch, call.context.clock.monotonic())
}

/// The earliest batch of a producer in a partition that may come again.
#[derive(Clone, Copy, Debug)]
struct Earliest {
    /// The sequence number of the batch's first record.
    sequence: i32,
    seen_at: Millis,
    /// Whether the log has refused this batch because it does not know the producer.
    is_unknown: bool,
}

impl Earliest {
    /// Whether `batch` is the retry of this batch, which the log may take now.
    const fn admits(self, batch: Sequence) -> bool {
        self.is_unknown && self.sequence == batch.first
    }

    /// Whether this batch comes before `batch`, and is still expected.
    const fn holds_back(self, batch: Sequence, now: Millis) -> bool {
        batch.is_after(self.sequence) && now - self.seen_at < GIVEN_UP_MS
    }

    /// Whether this batch comes after `batch`.
    const fn follows(self, batch: Sequence) -> bool {
        self.sequence != batch.first && !batch.is_after(self.sequence)
    }
}

/// A partition, a producer's id and its epoch.
type Key = (HashedPartition, i64, i16);

/// The entries in two generations. When the young one is full or old enough, the old one is
/// dropped.
#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Key, Earliest>,
    old: HashMap<Key, Earliest>,
    /// When the young generation began.
    since: Millis,
}

/// The batches of idempotent producers that this node has lately refused.
#[derive(Debug)]
pub struct RefusedBatches {
    generations: Mutex<Generations>,
    /// The number of entries, by a hash of producer and partition. Batches without one do not take the lock.
    counts: Box<[AtomicU32]>,
}

impl Default for RefusedBatches {
    fn default() -> Self {
        Self { generations: Mutex::default(), counts: (0..COUNTS).map(|_| 0.into()).collect() }
    }
}

impl RefusedBatches {
    fn count(&self, partition: PartitionId, producer_id: i64) -> &AtomicU32 {
        &self.counts
            [producer_id.wrapping_mul(7_919).wrapping_add(partition.into()) as usize % COUNTS]
    }

    /// Whether the producer of `batch` may have an entry. `false` is certain, and takes no lock.
    fn may_have(&self, partition: PartitionId, batch: Sequence) -> bool {
        self.count(partition, batch.producer_id).load(Ordering::Acquire) > 0
    }

    /// Replaces the entry for the batch's producer in `partition` by the result of `change`, and
    /// returns the new entry. An entry names the producer's earliest refused batch that may come
    /// again; `None` means no entry.
    fn update(
        &self,
        partition: HashedPartition,
        batch: Sequence,
        now: Millis,
        change: impl FnOnce(Option<Earliest>) -> Option<Earliest>,
    ) -> Option<Earliest> {
        let mut generations = self.generations.lock();
        self.expire_old_entries(&mut generations, now);

        // An entry that is used moves to the young generation.
        let key = (partition, batch.producer_id, batch.epoch);
        let before = generations.young.remove(&key).or_else(|| generations.old.remove(&key));
        let after = change(before);

        // Beside the entries there are counters of them, which need no lock. A batch whose counter
        // is 0 skips the lock. So the counter is raised first, and is never too low.
        let (_, index) = partition;
        let counter = self.count(index, batch.producer_id);
        counter.fetch_add(u32::from(after.is_some()), Ordering::AcqRel);
        counter.fetch_sub(u32::from(before.is_some()), Ordering::AcqRel);
        if let Some(earliest) = after {
            generations.young.insert(key, earliest);
        }
        after
    }

    /// When the young generation is full or old enough, it replaces the old one, whose entries are
    /// dropped and taken off their counters.
    fn expire_old_entries(&self, generations: &mut Generations, now: Millis) {
        if generations.young.len() >= GENERATION_MAX || now - generations.since >= GENERATION_MS {
            for ((_, partition), producer_id, _) in generations.old.keys() {
                self.count(*partition, *producer_id).fetch_sub(1, Ordering::AcqRel);
            }
            generations.old = std::mem::take(&mut generations.young);
            generations.since = now;
        }
    }

    /// Records that `batch` was refused with `code`.
    fn note(&self, place: HashedPartition, batch: Sequence, code: ErrorCode, now: Millis) {
        let is_unknown = code == ErrorCode::UnknownProducerId;
        self.update(place, batch, now, |entry| match entry {
            Some(earliest) if earliest.holds_back(batch, now) => entry,
            _ if is_unknown || code.is_retriable() => {
                let is_unknown = is_unknown || entry.is_some_and(|earliest| earliest.admits(batch));
                Some(Earliest { sequence: batch.first, seen_at: now, is_unknown })
            }
            // After a final error the batch does not come again.
            _ => None,
        });
    }

    /// Whether the batch was refused as an unknown producer's, and no earlier one has been seen.
    fn is_earliest(&self, place: HashedPartition, batch: Sequence, now: Millis) -> bool {
        // An earlier batch is recorded on arrival: the next may be here before the partition has refused this one.
        let arrived = Earliest { sequence: batch.first, seen_at: now, is_unknown: false };
        let entry = self.update(place, batch, now, |entry| {
            entry.map(|earliest| if earliest.follows(batch) { arrived } else { earliest })
        });
        entry.is_some_and(|earliest| earliest.admits(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: ErrorCode = ErrorCode::UnknownProducerId;

    const fn batch(first: i32) -> Sequence {
        Sequence { producer_id: 7, epoch: 0, first, is_transactional: false }
    }

    #[test]
    fn an_earlier_batch_holds_the_next_back_from_its_arrival_until_it_is_given_up() {
        let refused = RefusedBatches::default();
        refused.note((0, 0), batch(1), UNKNOWN, 0);
        assert!(
            refused.is_earliest((0, 0), batch(1), 0) && !refused.is_earliest((1, 0), batch(1), 0)
        );
        assert!(!refused.is_earliest((0, 0), batch(i32::MAX), 0));
        for now in [0, GIVEN_UP_MS - 1, GIVEN_UP_MS] {
            assert!(!refused.is_earliest((0, 0), batch(1), now));
            refused.note((0, 0), batch(1), UNKNOWN, now);
        }
        assert!(refused.is_earliest((0, 0), batch(1), GENERATION_MS));
    }

    #[test]
    fn refusals_are_bounded_and_forgotten() {
        let refused = RefusedBatches::default();
        (0..=2 * GENERATION_MAX as u64).for_each(|at| refused.note((at, 0), batch(1), UNKNOWN, 0));
        assert!(!refused.is_earliest((0, 0), batch(1), 0));
        for round in 1..=2 {
            refused.is_earliest((0, 0), batch(1), round * GENERATION_MS);
        }
        assert!(!refused.may_have(0, batch(1)));
    }
}
