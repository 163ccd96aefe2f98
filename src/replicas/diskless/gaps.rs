//! Tracks the producers of diskless topics that have lost a batch before it reached its log, to a
//! failed upload or a full buffer. That leaves a *gap* in their sequence numbers. Time is passed
//! in.
//!
//! Their later batches fail with the same retriable error, until the lost one is retried. The log would answer them
//! with a sequence error, which some producers take as fatal.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use vltava_protocol::types::{LeaderEpoch, TopicIdPartition};
use vltava_protocol::wire::records::BatchHeader;

/// The most sequence gaps (lost batches of producers) that are remembered. The oldest is forgotten first.
const GAPS_MAX: usize = 65_536;
/// How long a lost batch blocks its producer's later ones. It may be a late retry that is never sent again.
const GAP_MAX: Duration = Duration::from_secs(30);

/// A partition, with the leader epoch in which this node took over the leadership from another node. A gap outlasts a
/// new epoch of the same leader, but not a change of leader: the other one may have accepted the lost batch.
pub(super) type LedPartition = (TopicIdPartition, LeaderEpoch);
/// A partition, a producer id and a producer epoch.
type Key = (LedPartition, i64, i16);

#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The first lost sequence number of each producer, when it was last lost, and its place in `order`.
    lost: BTreeMap<Key, (i32, Instant, u64)>,
    /// The keys of `lost` in the order of their insertion, so that the oldest can be forgotten.
    order: BTreeMap<u64, Key>,
}

/// Whether a sequence number comes after another. They wrap around.
const fn is_after(sequence: i32, other: i32) -> bool {
    let distance = sequence.wrapping_sub(other) & i32::MAX;
    distance > 0 && distance < 1 << 30
}

impl Gaps {
    /// Records that a batch has not reached its log, so that its producer's later batches are held
    /// off. A batch without a producer id has no sequence number, and needs no entry.
    pub(super) fn lose(&mut self, partition: LedPartition, header: &BatchHeader, now: Instant) {
        if !header.has_producer_id() {
            return;
        }
        let key = (partition, header.producer_id, header.producer_epoch);
        let sequence = header.base_sequence;
        if let Some((first_lost, since, _)) = self.lost.get_mut(&key) {
            // Keep the earliest lost sequence number, unless that gap has expired.
            if !is_after(sequence, *first_lost) || now >= *since + GAP_MAX {
                *first_lost = sequence;
                *since = now;
            }
            return;
        }

        let insertion_number = self.order.last_key_value().map_or(0, |(last, _)| last + 1);
        self.lost.insert(key, (sequence, now, insertion_number));
        self.order.insert(insertion_number, key);
        if self.order.len() > GAPS_MAX
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.lost.remove(&oldest);
        }
    }

    /// Whether a batch may go to its log. Once one has, the log knows the producer, and checks the sequence itself.
    pub(super) fn admit(
        &mut self,
        partition: LedPartition,
        header: &BatchHeader,
        now: Instant,
    ) -> bool {
        let key = (partition, header.producer_id, header.producer_epoch);
        let Some((first, since, place)) = self.lost.get(&key).copied() else { return true };
        if is_after(header.base_sequence, first) && now < since + GAP_MAX {
            return false;
        }
        self.lost.remove(&key);
        self.order.remove(&place);
        true
    }
}
