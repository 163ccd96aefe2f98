//! Chooses the partition of each record: by its key, round-robin, or sticky for a batch's worth of bytes (KIP-794).

use super::settings::Partitioning;
use super::{Producer, Record};
use crate::partitioner::partition_of;

impl<T: Send + 'static> Producer<T> {
    /// The index of the partition for `record`.
    pub(super) fn choose_partition(&mut self, record: &Record<'_>) -> usize {
        if let Some(key) = self.deciding_key(record) {
            return partition_of(key, u32::try_from(self.partitions).unwrap_or(1)) as usize;
        }
        if self.settings.partitioning == Partitioning::RoundRobin || self.is_sticky_partition_full()
        {
            self.switch_partition();
        }
        self.sticky
    }

    /// Counts the bytes that a record has added to a batch, unless its key has chosen the partition.
    pub(super) fn count_unkeyed(&mut self, record: &Record<'_>, bytes: usize) {
        if self.deciding_key(record).is_none() {
            self.sticky_bytes += bytes;
        }
    }

    /// Returns the record's key if it chooses the partition.
    fn deciding_key<'a>(&self, record: &Record<'a>) -> Option<&'a [u8]> {
        if self.settings.partitioning == Partitioning::ByKey { record.key } else { None }
    }

    /// Whether the sticky partition has had `batch.size` bytes, in however many batches. While a
    /// batch is open the limit is twice that, so that the batch is filled first.
    fn is_sticky_partition_full(&self) -> bool {
        let is_open = self.queues.get(self.sticky).is_some_and(|queue| queue.is_open());
        self.sticky_bytes >= self.settings.batch_bytes.saturating_mul(if is_open { 2 } else { 1 })
    }

    /// Chooses the next partition for records without a key, if possible one whose leader can be reached.
    pub(super) fn switch_partition(&mut self) {
        let count = self.partitions.max(1);
        let reachable = (1..=count)
            .map(|step| (self.sticky + step) % count)
            .find(|index| self.reachable_leader(*index).is_some());
        self.sticky = reachable.unwrap_or(self.sticky % count);
        self.sticky_bytes = 0;
    }
}
