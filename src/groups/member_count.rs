//! The number of consumer group members on a node, over all shards. The heartbeat interval depends on it, because one
//! node has to answer them all.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use vltava_protocol::types::Millis;

/// The longest time between two counts, in milliseconds.
const RECOUNT_MS: Millis = 1_000;

/// One shard's contribution to the node-wide member count.
#[derive(Debug, Default)]
pub struct MemberCount {
    /// The sum over all shards of the node.
    node_total: Arc<AtomicUsize>,
    /// What this shard has added to `node_total`.
    shard_count: usize,
    counted_at: Option<Millis>,
}

impl MemberCount {
    /// Creates the counter of another shard on the same node, starting with no members.
    pub fn for_another_shard(&self) -> Self {
        Self { node_total: self.node_total.clone(), ..Self::default() }
    }

    /// The number of members on the node. This shard's own are counted by `count`, at most once a second.
    pub(super) fn total(&mut self, now: Millis, count: impl FnOnce() -> usize) -> usize {
        let is_due = self.counted_at.is_none_or(|last| !(last..last + RECOUNT_MS).contains(&now));
        if is_due {
            self.counted_at = Some(now);
            let shard_count = count();
            self.node_total.fetch_add(shard_count, Ordering::Relaxed);
            self.node_total.fetch_sub(self.shard_count, Ordering::Relaxed);
            self.shard_count = shard_count;
        }
        self.node_total.load(Ordering::Relaxed)
    }
}

impl Drop for MemberCount {
    fn drop(&mut self) {
        self.node_total.fetch_sub(self.shard_count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_counted_together_and_leave_nothing_behind() {
        let mut one = MemberCount::default();
        let mut other = one.for_another_shard();
        assert_eq!(one.total(0, || 3), 3);
        assert_eq!(other.total(0, || 4), 7);
        assert_eq!(one.total(999, || panic!("it is too early")), 7);
        assert_eq!(one.total(1_000, || 1), 5);
        drop(other);
        assert_eq!(one.total(1_001, || panic!("it is too early")), 1);
        assert_eq!(one.total(5, || 2), 2, "a clock that was set back");
    }
}
