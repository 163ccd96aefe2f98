//! Finds the brokers that have far fewer replicas than their share, such as new ones, so that the
//! healer can move replicas to them.

use std::collections::{BTreeMap, BTreeSet};

use vltava_planner::layout::Layout;
use vltava_protocol::types::NodeId;

/// The brokers' replica counts at the previous healer run.
#[derive(Debug, Default)]
pub(super) struct Shares {
    held: BTreeMap<NodeId, usize>,
    /// The brokers that were down at that run. The replicas that they have lost since were replaced, not given away.
    down: BTreeSet<NodeId>,
    /// The brokers with too few replicas because these were deliberately moved away. The healer moves none to them
    /// until they restart.
    emptied: BTreeSet<NodeId>,
}

/// The number of replicas that the broker `id` has in `counts`.
fn count(counts: &BTreeMap<NodeId, usize>, id: &NodeId) -> usize {
    counts.get(id).copied().unwrap_or(0)
}

impl Shares {
    /// Returns the brokers that accept replicas and have less than half the average replica count,
    /// except those that were emptied on purpose. Remembers the counts for the next call.
    pub(super) fn far_below(&mut self, layout: &Layout) -> Vec<NodeId> {
        // The number of replicas on each broker.
        let mut held = BTreeMap::<NodeId, usize>::new();
        for id in layout.partitions.values().flat_map(|partition| &partition.replicas) {
            *held.entry(*id).or_default() += 1;
        }
        let total: usize = held.values().sum();
        let share = total / layout.brokers.len().max(1);
        // The replicas that have left the cluster since the last call, as with deleted topics.
        let deleted = self.held.values().sum::<usize>().saturating_sub(total);
        let before = std::mem::replace(&mut self.held, held);

        let mut low: Vec<_> = layout
            .brokers
            .keys()
            .copied()
            .filter(|id| layout.serves(*id) && !layout.cordoned.contains(id))
            .filter(|id| count(&self.held, id) * 2 < share.max(1))
            .collect();

        // A broker that has lost more replicas than deletions can explain was emptied on purpose,
        // unless it was down and its replicas were replaced.
        self.emptied.retain(|id| low.contains(id));
        for id in &low {
            let has_given_away = count(&before, id) > count(&self.held, id) + deleted;
            if has_given_away && !self.down.contains(id) {
                self.emptied.insert(*id);
            }
        }
        // Updated only now, because the loop above needs the brokers that were down at the last
        // call.
        self.down = self.held.keys().copied().filter(|id| !layout.serves(*id)).collect();

        // With very few replicas a broker is empty by chance.
        low.retain(|id| share >= 2 && !self.emptied.contains(id));
        low
    }
}
