//! The rules for racks: which moves leave a partition as safe as it is. Pure.
//!
//! With `min.insync.replicas` above the number of replicas in the fullest rack, each acknowledged
//! record is in two racks. So that number never rises. If only some brokers have a rack, each of
//! the others may be in any of those racks.

use std::collections::{BTreeMap, BTreeSet};

use crate::layout::Layout;
use vltava_protocol::types::NodeId;

/// The index of a rack; none for the brokers without one.
pub(super) type Rack = Option<usize>;

/// The move of one replica to another broker.
#[derive(Clone, Copy, Debug)]
pub struct Shift<'a> {
    /// The partition's replicas before the move.
    pub replicas: &'a [NodeId],
    /// The partition's replicas that are not in sync.
    pub lagging: &'a [NodeId],
    /// The broker that loses the replica.
    pub from: NodeId,
    /// The broker that gets the replica.
    pub to: NodeId,
}

/// The racks of the registered brokers.
#[derive(Debug)]
pub struct Racks {
    brokers: BTreeMap<NodeId, Rack>,
    count: usize,
}

impl Racks {
    /// The racks of the brokers in `layout`.
    pub fn new(layout: &Layout) -> Self {
        let names: BTreeSet<_> =
            layout.brokers.values().filter_map(|broker| broker.rack.as_deref()).collect();
        let brokers = layout.brokers.iter().map(|(id, broker)| {
            (*id, names.iter().position(|name| Some(*name) == broker.rack.as_deref()))
        });
        Self { brokers: brokers.collect(), count: names.len() }
    }

    /// Whether no broker has a rack.
    pub(crate) const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The rack of a broker; none if it is not registered.
    pub(super) fn rack_index(&self, id: NodeId) -> Option<Rack> {
        self.brokers.get(&id).copied()
    }

    /// The number of `replicas` in `rack`, without the one on `from`.
    fn others_in(&self, replicas: &[NodeId], from: NodeId, rack: Rack) -> usize {
        replicas.iter().filter(|id| **id != from && self.rack_index(**id) == Some(rack)).count()
    }

    /// The number of `replicas` in the rack of broker `id`, without the one on `from`.
    pub(super) fn count_in_rack(&self, replicas: &[NodeId], from: NodeId, id: NodeId) -> usize {
        self.rack_index(id).map_or(0, |rack| self.others_in(replicas, from, rack))
    }

    /// Like [`Self::count_in_rack`] for broker `to`, but in the worst case: the replicas on brokers
    /// without a rack may be in its rack too.
    fn count_in_rack_at_worst(&self, replicas: &[NodeId], from: NodeId, to: NodeId) -> usize {
        let unknown = self.others_in(replicas, from, None);
        let Some(rack) = self.rack_index(to).flatten() else {
            // `to` has no rack, so it may be in the fullest rack other than that of `from`.
            let racks = replicas.iter().filter_map(|id| self.rack_index(*id).flatten());
            let others = racks.filter(|rack| self.rack_index(from) != Some(Some(*rack)));
            let most = others.map(|rack| self.others_in(replicas, from, Some(rack))).max();
            return most.unwrap_or(0) + unknown;
        };
        match self.others_in(replicas, from, Some(rack)) {
            0 => 0,
            known => known + unknown,
        }
    }

    /// The most replicas that one rack may have after a replica had to leave: as many as the fullest has now.
    pub(crate) fn limit(&self, replicas: &[NodeId]) -> usize {
        let most =
            replicas.iter().map(|&id| self.count_in_rack(replicas, id, id) + 1).max().unwrap_or(0);
        // An unregistered broker's rack is unknown, so assume the best case: evenly spread replicas.
        let is_known = replicas.iter().all(|id| self.brokers.contains_key(id));
        if is_known { most } else { most.max(replicas.len().div_ceil(self.count.max(1))) }
    }

    /// Whether the moved replica shares its rack with no more replicas on `to` than it did on
    /// `from`.
    fn is_even(&self, replicas: &[NodeId], from: NodeId, to: NodeId) -> bool {
        let mates_before = self.count_in_rack(replicas, from, from);
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if vltava_runtime::faults::is_planted("healer-counts-racks") {
            return mates_before > 0 || self.count_in_rack(replicas, from, to) == 0;
        }
        self.rack_index(from) == self.rack_index(to)
            || self.count_in_rack_at_worst(replicas, from, to) <= mates_before
    }

    /// Whether the in-sync replicas stay spread over the racks too: only they have the latest records.
    fn is_even_in_sync(&self, shift: Shift<'_>) -> bool {
        let Shift { replicas, lagging, from, to } = shift;
        if lagging.is_empty() || lagging.contains(&from) {
            return true;
        }
        let in_sync: Vec<_> = replicas.iter().copied().filter(|id| !lagging.contains(id)).collect();
        self.is_even(&in_sync, from, to)
    }

    /// Whether `shift` leaves the replicas as evenly spread over racks: the rule for moves that only balance load.
    pub(super) fn keeps_spread(&self, shift: Shift<'_>) -> bool {
        self.is_empty()
            || (self.is_even(shift.replicas, shift.from, shift.to) && self.is_even_in_sync(shift))
    }

    /// Whether no rack has more than `limit` replicas afterwards: the rule for a replica that is lost, or must leave.
    pub(super) fn keeps_limit(&self, shift: Shift<'_>, limit: usize) -> bool {
        let Shift { replicas, from, to, .. } = shift;
        if self.is_empty() {
            return true;
        }
        let is_within_limit = self.is_even(replicas, from, to)
            || self.count_in_rack_at_worst(replicas, from, to) < limit;
        is_within_limit && self.is_even_in_sync(shift)
    }

    /// Whether the rack rules allow a move in progress to complete.
    pub fn allows(&self, shift: Shift<'_>) -> bool {
        if shift.lagging.contains(&shift.from) {
            self.keeps_limit(shift, self.limit(shift.replicas))
        } else {
            self.keeps_spread(shift)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers 1, 2 and 6 are in site a, 3 to 5 in b, 7 and 8 in c. Broker 9 has no rack, and 10 is not registered.
    fn racks() -> Racks {
        Racks::new(&Layout::for_tests(&["a", "a", "b", "b", "b", "a", "c", "c", ""], &[]))
    }

    fn targets(replicas: &[NodeId], lagging: &[NodeId], from: NodeId) -> Vec<NodeId> {
        let allows = |to: &NodeId| racks().allows(Shift { replicas, lagging, from, to: *to });
        (1..=9).filter(|to| !replicas.contains(to)).filter(allows).collect()
    }

    #[test]
    fn no_rack_gets_more_replicas_than_the_fullest_has() {
        assert_eq!(targets(&[1, 2, 3, 4], &[], 1), [6, 7, 8]);
        assert_eq!(targets(&[1, 2, 3, 4], &[1], 1), [6, 7, 8]);
        assert_eq!(targets(&[1, 3, 7], &[], 7), [8]);
        assert_eq!(targets(&[1, 2, 3], &[], 1), [4, 5, 6, 7, 8, 9]);
    }

    #[test]
    fn only_a_repair_may_use_fewer_racks() {
        assert_eq!(targets(&[1, 3, 4, 7], &[], 1), [2, 6]);
        assert_eq!(targets(&[1, 3, 4, 7], &[1], 1), [2, 6, 8]);
    }

    #[test]
    fn an_unknown_rack_may_be_the_fullest() {
        assert_eq!(targets(&[10, 2, 3, 4], &[10], 10), [1, 6, 7, 8]);
        assert_eq!(targets(&[1, 2, 3, 9], &[], 1), [6, 7, 8]);
    }

    #[test]
    fn the_replicas_in_sync_stay_in_different_racks() {
        assert_eq!(targets(&[1, 2, 3], &[2], 1), [6, 7, 8]);
    }
}
