//! Decides which log is compacted next, and when a failed compaction is repeated. Pure.
//!
//! The cleaner's state outlives its actor. So a restarted actor does not touch a log that an old thread still compacts,
//! and knows the partitions that could not be compacted.

use std::collections::{HashMap, HashSet};

use vltava_log::cleaner::Candidate;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::{Millis, TopicIdPartition};

/// The backoff before a failed compaction is retried.
const BACKOFF: Backoff = Backoff::new(60_000, 60 * 60_000);

/// A partition that could not be compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Uncleanable {
    pub(super) log_dir: usize,
    /// The bytes that should have been compacted.
    pub(super) bytes: u64,
    /// The number of failures in a row.
    failures: u32,
    /// The time of the next attempt.
    retry_at: Millis,
}

/// The partitions that are being compacted, and those that could not be.
#[derive(Debug, Default)]
pub(super) struct Registry {
    /// The partitions that are being compacted. Each belongs to one thread, whose drop guard removes it.
    running: HashSet<TopicIdPartition>,
    /// The partitions whose compaction failed. Kafka ignores them until the next start; here they are retried with a
    /// growing backoff.
    uncleanable: HashMap<TopicIdPartition, Uncleanable>,
}

impl Registry {
    /// Whether a partition may be compacted now.
    pub(super) fn is_free(&self, id: &TopicIdPartition, now: Millis) -> bool {
        !self.running.contains(id)
            && self.uncleanable.get(id).is_none_or(|failed| failed.retry_at <= now)
    }

    /// The number of partitions that are being compacted, among those for which `counts` is true.
    pub(super) fn running_if(&self, counts: impl Fn(&TopicIdPartition) -> bool) -> usize {
        self.running.iter().filter(|id| counts(id)).count()
    }

    /// Marks a partition as being compacted. False if it is already.
    pub(super) fn begin(&mut self, id: TopicIdPartition) -> bool {
        self.running.insert(id)
    }

    /// Marks a partition as not being compacted any more: undoes [`Registry::begin`].
    pub(super) fn end(&mut self, id: &TopicIdPartition) {
        self.running.remove(id);
    }

    /// Removes a partition's failures after a success.
    pub(super) fn succeeded(&mut self, id: &TopicIdPartition) {
        self.uncleanable.remove(id);
    }

    /// Adds a failure, and gives the time in ms before the next attempt.
    pub(super) fn failed(
        &mut self,
        id: TopicIdPartition,
        log_dir: usize,
        bytes: u64,
        now: Millis,
    ) -> Millis {
        let failures = self.uncleanable.get(&id).map_or(0, |before| before.failures + 1);
        let wait_ms = BACKOFF.after(failures).delay_ms();
        let retry_at = now.saturating_add(wait_ms);
        self.uncleanable.insert(id, Uncleanable { log_dir, bytes, failures, retry_at });
        wait_ms
    }

    /// Removes deleted partitions, and gives those that could not be compacted.
    pub(super) fn uncleanable(
        &mut self,
        is_here: impl Fn(&TopicIdPartition) -> bool,
    ) -> impl Iterator<Item = &Uncleanable> {
        self.uncleanable.retain(|id, _| is_here(id));
        self.uncleanable.values()
    }
}

/// Sorts the logs that should be compacted, the dirtiest first.
pub(super) fn dirtiest_first<T>(mut candidates: Vec<(T, Candidate)>) -> Vec<(T, Candidate)> {
    candidates.sort_by(|(_, a), (_, b)| b.ratio().total_cmp(&a.ratio()));
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    #[test]
    fn failed_compactions_are_retried_with_a_growing_backoff() {
        let mut registry = Registry::default();
        let id = TopicIdPartition { topic_id: Uuid::ONE, partition: 0 };
        assert!(registry.begin(id) && !registry.begin(id) && !registry.is_free(&id, 0));
        registry.end(&id);
        assert!(registry.is_free(&id, 0));
        let waits: Vec<_> = (0..8).map(|_| registry.failed(id, 0, 5, 0)).collect();
        assert_eq!(waits[..3], [60_000, 120_000, 240_000]);
        assert_eq!(waits[7], 3_600_000);
        assert!(!registry.is_free(&id, 3_599_999) && registry.is_free(&id, 3_600_000));
        assert_eq!(registry.uncleanable(|_| true).count(), 1);
        assert_eq!(registry.uncleanable(|_| false).count(), 0);
        assert!(registry.is_free(&id, 0));
    }
}
