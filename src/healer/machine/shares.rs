//! Finds the brokers that have far fewer replicas than their share.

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

impl Shares {
    /// Returns the brokers that accept replicas and have less than half the average replica count,
    /// except those that were emptied on purpose. Remembers the counts for the next call.
    pub(super) fn far_below(&mut self, layout: &Layout) -> Vec<NodeId> {
        let mut held = BTreeMap::<NodeId, usize>::new();
        for id in layout.partitions.values().flat_map(|partition| &partition.replicas) {
            *held.entry(*id).or_default() += 1;
        }
        let total: usize = held.values().sum();
        let share = total / layout.brokers.len().max(1);
        let deleted = self.held.values().sum::<usize>().saturating_sub(total);
        let before = std::mem::replace(&mut self.held, held);

        let count =
            |held: &BTreeMap<NodeId, usize>, id: &NodeId| held.get(id).copied().unwrap_or(0);
        let mut low: Vec<_> = layout
            .brokers
            .keys()
            .copied()
            .filter(|id| layout.serves(*id) && !layout.cordoned.contains(id))
            .filter(|id| count(&self.held, id) * 2 < share.max(1))
            .collect();

        // A broker that has lost more replicas than deletions can explain was emptied on purpose.
        let has_given = |id: &&NodeId| count(&before, id) > count(&self.held, id) + deleted;
        self.emptied.retain(|id| low.contains(id));
        self.emptied.extend(low.iter().filter(has_given).filter(|id| !self.down.contains(id)));
        self.down = self.held.keys().copied().filter(|id| !layout.serves(*id)).collect();

        // With very few replicas a broker is empty by chance.
        low.retain(|id| share >= 2 && !self.emptied.contains(id));
        low
    }
}
