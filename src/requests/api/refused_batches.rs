//! Keeps a producer's batch from overtaking a refused one where the log cannot tell. Time is passed in.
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
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::context::Call;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, PartitionId, TopicId};
use vltava_protocol::wire::messages::produce::{PartitionProduceData, ProduceRequest};
use vltava_protocol::wire::records::BatchHeader;

/// The most entries of one generation, and its longest time. Two generations are kept.
const GENERATION_MAX: usize = 65_536;
const GENERATION_MS: Millis = 300_000;
/// A refused batch that has not come again for so long holds no later one back: its producer has given it up.
const GIVEN_UP_MS: Millis = 30_000;

/// The place of a batch among those of its producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequence {
    producer_id: i64,
    epoch: i16,
    first: i32,
}

impl Sequence {
    /// None if the producer is not idempotent.
    pub(super) fn of(header: &BatchHeader) -> Option<Self> {
        let (producer_id, epoch) = (header.producer_id, header.producer_epoch);
        header.has_producer_id().then_some(Self { producer_id, epoch, first: header.base_sequence })
    }

    /// The sequence of a batch that has not been checked.
    pub(super) fn in_request(data: &PartitionProduceData) -> Option<Self> {
        Self::of(&BatchHeader::parse(data.records.as_deref()?).ok()??)
    }

    /// Sequence numbers wrap around.
    const fn is_after(self, other: i32) -> bool {
        let distance = self.first.wrapping_sub(other) & i32::MAX;
        distance > 0 && distance < 1 << 30
    }

    const fn bit(self) -> u64 {
        1 << (self.producer_id & 63)
    }
}

/// A topic's name and id, and a partition.
pub(super) type Place<'a> = (&'a str, TopicId, PartitionId);

/// A partition as the request names it, because this node may not know the topic yet.
fn hash(call: &Call, (name, id, partition): Place<'_>) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    match call.version {
        13.. => hasher.hash_one((id, partition)),
        _ => hasher.hash_one((name, partition)),
    }
}

/// Records a refusal. It must be called before the producer gets the error.
pub(super) fn note(call: &Call, place: Place<'_>, batch: Option<Sequence>, code: ErrorCode) {
    if let Some(batch) = batch {
        let now = call.context.clock.monotonic();
        call.context.refused_batches.note(hash(call, place), batch, code, now);
    }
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
    refused.unknown.load(Ordering::Acquire) & batch.bit() == 0
        || !refused.is_earliest(hash(call, place), batch, call.context.clock.monotonic())
}

/// The earliest batch of a producer in a partition that may come again.
#[derive(Clone, Copy, Debug)]
struct Earliest {
    sequence: i32,
    seen_at: Millis,
    /// Whether the log has refused this batch because it does not know the producer.
    is_unknown: bool,
}

type Key = (u64, i64, i16);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Key, Earliest>,
    old: HashMap<Key, Earliest>,
    since: Millis,
    /// The young generation's part of [`RefusedBatches::unknown`].
    unknown: u64,
}

/// The batches of idempotent producers that this node has lately refused.
#[derive(Debug, Default)]
pub struct RefusedBatches {
    generations: Mutex<Generations>,
    /// A bit for each producer that a log has not known. The other producers do not take the lock.
    unknown: AtomicU64,
}

impl RefusedBatches {
    fn note(&self, partition: u64, batch: Sequence, code: ErrorCode, now: Millis) {
        let (mut all, key) = (self.generations.lock(), (partition, batch.producer_id, batch.epoch));
        self.age(&mut all, now);
        let known = all.young.remove(&key).or_else(|| all.old.remove(&key));
        let is_unknown = code == ErrorCode::UnknownProducerId;
        let earliest = match known {
            Some(one) if batch.is_after(one.sequence) && now - one.seen_at < GIVEN_UP_MS => one,
            _ if is_unknown || code.is_retriable() => {
                let was_unknown = |one: Earliest| one.is_unknown && one.sequence == batch.first;
                let is_unknown = is_unknown || known.is_some_and(was_unknown);
                Earliest { sequence: batch.first, seen_at: now, is_unknown }
            }
            _ => return,
        };
        all.young.insert(key, earliest);
        if earliest.is_unknown {
            all.unknown |= batch.bit();
            self.unknown.fetch_or(batch.bit(), Ordering::AcqRel);
        }
    }

    /// Whether the batch was refused as an unknown producer's, and no earlier one has been seen.
    fn is_earliest(&self, partition: u64, batch: Sequence, now: Millis) -> bool {
        let (mut all, key) = (self.generations.lock(), (partition, batch.producer_id, batch.epoch));
        self.age(&mut all, now);
        let Generations { young, old, .. } = &mut *all;
        let Some(known) = young.get_mut(&key).or_else(|| old.get_mut(&key)) else { return false };
        if known.sequence != batch.first && !batch.is_after(known.sequence) {
            // Recorded on arrival: the next batch may be here before the partition has refused this one.
            *known = Earliest { sequence: batch.first, seen_at: now, is_unknown: false };
        }
        known.is_unknown && known.sequence == batch.first
    }

    fn age(&self, all: &mut Generations, now: Millis) {
        if all.young.len() >= GENERATION_MAX || now - all.since >= GENERATION_MS {
            (all.old, all.since) = (std::mem::take(&mut all.young), now);
            self.unknown.store(std::mem::take(&mut all.unknown), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: ErrorCode = ErrorCode::UnknownProducerId;

    const fn batch(first: i32) -> Sequence {
        Sequence { producer_id: 7, epoch: 0, first }
    }

    #[test]
    fn an_earlier_batch_holds_the_next_back_from_its_arrival_until_it_is_given_up() {
        let refused = RefusedBatches::default();
        refused.note(0, batch(1), UNKNOWN, 0);
        assert!(refused.is_earliest(0, batch(1), 0) && !refused.is_earliest(1, batch(1), 0));
        assert!(!refused.is_earliest(0, batch(i32::MAX), 0));
        for now in [0, GIVEN_UP_MS - 1, GIVEN_UP_MS] {
            assert!(!refused.is_earliest(0, batch(1), now));
            refused.note(0, batch(1), UNKNOWN, now);
        }
        assert!(refused.is_earliest(0, batch(1), GENERATION_MS));
    }

    #[test]
    fn refusals_are_bounded_and_forgotten() {
        let refused = RefusedBatches::default();
        (0..=2 * GENERATION_MAX as u64).for_each(|at| refused.note(at, batch(1), UNKNOWN, 0));
        assert!(!refused.is_earliest(0, batch(1), 0));
        for round in 1..=2 {
            refused.is_earliest(0, batch(1), round * GENERATION_MS);
        }
        assert_eq!(refused.unknown.load(Ordering::Acquire), 0);
    }
}
