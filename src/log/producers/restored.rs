//! Keeps the producers of another cluster from passing for producers of this one.
//!
//! Up to release 0.5.0, `vltava restore --from-tiered` kept the producer ids in the batches, which
//! the new cluster hands out again. A replica that is added later learns those producers from the
//! batches. As a leader it would take a new producer's batches for retries, and drop them.
//!
//! Nothing marks such a log. But a restored batch has the leader epoch 0, and is older than the
//! replica. Only such a batch is compared more closely with one that claims to repeat it.

use super::{AppendedBatch, Producers};
use crate::Log;
use crate::names::PARTITION_METADATA;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchHeader, TimestampType};

/// With `LogAppendTime`, a retry gets a new timestamp. So a batch must be older than the replica by
/// this much to count as restored: the default of a producer's `delivery.timeout.ms`.
const RETRIES_MAX_MS: Millis = 120_000;

impl Log {
    /// Forgets the restored batches of the producer of `header`, if `header` shows that its id now
    /// belongs to another producer. Returns whether it has. Reads the disk.
    pub(crate) fn forget_restored_producer(&mut self, header: &BatchHeader) -> bool {
        let epochs = self.view.epochs();
        let later_epoch = epochs.entries().iter().find(|entry| entry.epoch > 0);
        let Some(end) = later_epoch.map(|entry| entry.start_offset) else { return false };
        if !self.producers.conflicts_before(header, end) {
            return false;
        }

        let path = self.place.dir().join(PARTITION_METADATA);
        let Ok(mut created) = self.place.files.modified(&path) else { return false };
        if header.timestamp_type() == TimestampType::LogAppendTime {
            created -= RETRIES_MAX_MS;
        }
        self.producers
            .forget_batches(header, |batch| batch.last_offset < end && batch.timestamp < created)
    }
}

impl Producers {
    /// Whether the producer of `header` has batches before `end`, and `header` is neither a retry of
    /// one of its batches nor part of its open transaction.
    fn conflicts_before(&self, header: &BatchHeader, end: Offset) -> bool {
        let id = header.producer_id;
        let Some(entry) = self.staged.get(&id).or_else(|| self.entries.get(&id)) else {
            return false;
        };
        let is_retry = entry.batches().iter().any(|batch| {
            batch.first_sequence() == header.base_sequence
                && batch.timestamp == header.max_timestamp
        });
        let has_early_batch = entry.batches().first().is_some_and(|first| first.last_offset < end);
        has_early_batch && !is_retry && entry.txn_first_offset.is_none()
    }

    /// Forgets the batches of the producer of `header` that `is_restored`, if `header` has the
    /// sequence numbers of one of them, or is a later first batch. Returns whether it has.
    fn forget_batches(
        &mut self,
        header: &BatchHeader,
        is_restored: impl Fn(&AppendedBatch) -> bool,
    ) -> bool {
        let id = header.producer_id;
        let entries =
            if self.staged.contains_key(&id) { &mut self.staged } else { &mut self.entries };
        let Some(entry) = entries.get_mut(&id) else { return false };
        let last_restored = entry.batches().iter().rfind(|batch| is_restored(batch)).copied();
        let Some(last_restored) = last_restored else { return false };

        let is_another_producer = match entry.duplicate(header) {
            Some(earlier) => is_restored(&earlier),
            None => {
                header.base_sequence == 0
                    && header.max_timestamp > entry.last_timestamp
                    && entry.last_offset() == Some(last_restored.last_offset)
            }
        };
        if is_another_producer && !entry.keep_from(last_restored.last_offset + 1) {
            self.staged.remove(&id);
            self.entries.remove(&id);
        }
        is_another_producer
    }
}
