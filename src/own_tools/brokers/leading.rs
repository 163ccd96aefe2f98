//! Plans that move only leaderships, by reordering replicas. They move no data. Pure.

use std::collections::BTreeSet;

use vltava_planner::layout::{Assignment, Layout};
use vltava_protocol::types::{NodeId, TopicPartition};

/// New orders of replicas, and the partitions whose preferred leader is then to be elected.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Handover {
    pub(crate) targets: Assignment,
    pub(crate) elections: BTreeSet<TopicPartition>,
}

/// Plans to move the current and preferred leaderships of broker `id` to other replicas, those with
/// the fewest leaderships first. Partitions without another in-sync replica stay as they are.
///
/// The result has the new order of replicas for each partition that needs one (`targets`), and the
/// partitions whose preferred leader is then to be elected (`elections`).
pub(crate) fn take_from(layout: &Layout, id: NodeId) -> Handover {
    // How many partitions prefer each broker as their leader.
    let mut counts = layout.preferred();
    let mut handover = Handover::default();
    for (name, partition) in layout.hosted(id) {
        let is_preferred = partition.replicas.first() == Some(&id);
        if !is_preferred && partition.leader != Some(id) {
            continue;
        }

        // Avoid cordoned brokers, which are to get no new partitions. Then favour the preferred leader,
        // which needs no reordering, and then the broker with the fewest leaderships.
        let preferred_leader = partition.replicas.first().copied();
        let successor = layout.others_in_sync(partition, id).min_by_key(|other| {
            let is_cordoned = layout.cordoned.contains(other);
            let needs_reordering = preferred_leader != Some(*other);
            (is_cordoned, needs_reordering, counts.get(other).copied().unwrap_or(0), *other)
        });
        let Some(successor) = successor else { continue };
        handover.elections.insert(name.clone());
        if preferred_leader == Some(successor) {
            continue;
        }

        // Put the successor first, and broker `id` last.
        *counts.entry(successor).or_default() += 1;
        let rest = partition
            .replicas
            .iter()
            .copied()
            .filter(|replica| *replica != successor && *replica != id);
        let order = [successor].into_iter().chain(rest).chain([id]).collect();
        handover.targets.insert(name.clone(), order);
    }
    handover
}

/// Plans to give broker `id` its share of leaderships among the partitions where it is in sync,
/// taken from the brokers with the most.
///
/// The result has the new order of replicas for each partition that needs one (`targets`), and the
/// partitions whose preferred leader is then to be elected (`elections`).
pub(crate) fn give_to(layout: &Layout, id: NodeId) -> Handover {
    // How many partitions prefer each broker as their leader.
    let mut counts = layout.preferred();
    let mut handover = Handover::default();
    let mut candidates: Vec<_> =
        layout.hosted(id).filter(|(_, partition)| partition.in_sync.contains(&id)).collect();

    // Where the broker is the preferred leader already, an election is enough.
    for (name, partition) in &candidates {
        if partition.replicas.first() == Some(&id) && partition.leader != Some(id) {
            handover.elections.insert((*name).clone());
        }
    }
    candidates.retain(|(_, partition)| partition.replicas.first() != Some(&id));

    // Take over partitions from the broker that is preferred most often, while that narrows the gap.
    loop {
        let count = |id: NodeId| counts.get(&id).copied().unwrap_or(0);
        // `max_by_key` returns the last of equal elements, so search backwards to get the first.
        let busiest = candidates
            .iter()
            .enumerate()
            .rev()
            .filter_map(|(index, (_, partition))| Some((index, *partition.replicas.first()?)))
            .max_by_key(|&(_, preferred)| count(preferred));
        let Some((index, from)) = busiest else { break };
        // If the counts differ by only one, a move would just swap them, and balance nothing.
        if count(from) < count(id) + 2 {
            break;
        }

        let (name, partition) = candidates.swap_remove(index);
        let rest = partition.replicas.iter().copied().filter(|replica| *replica != id);
        handover.targets.insert(name.clone(), [id].into_iter().chain(rest).collect());
        handover.elections.insert(name.clone());
        *counts.entry(from).or_default() -= 1;
        *counts.entry(id).or_default() += 1;
    }
    handover
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders(handover: &Handover) -> Vec<String> {
        handover.targets.iter().map(|(place, order)| format!("{place} {order:?}")).collect()
    }

    /// The layout after a handover, with its preferred leaders elected.
    fn after(mut layout: Layout, handover: &Handover) -> Layout {
        for (place, order) in &handover.targets {
            layout.partitions.get_mut(place).expect("known").replicas.clone_from(order);
        }
        for place in &handover.elections {
            let partition = layout.partitions.get_mut(place).expect("known");
            partition.leader = partition.replicas.first().copied();
        }
        layout
    }

    #[test]
    fn leaderships_go_to_replicas_in_sync_and_come_back() {
        let replicas: [&[NodeId]; 6] =
            [&[3, 1, 2], &[3, 2, 1], &[1, 3, 2], &[2, 3, 1], &[3, 1], &[3]];
        let mut layout = Layout::for_tests(&["", "", ""], &replicas);
        layout.partitions.get_mut(&TopicPartition::new("t", 4)).expect("known").in_sync = vec![3];
        let taken = take_from(&layout, 3);
        assert_eq!(orders(&taken), ["t-0 [1, 2, 3]", "t-1 [2, 1, 3]"]);
        let drained = after(layout, &taken);
        // Two partitions have no other replica in sync.
        assert_eq!([1, 2, 3].map(|id| drained.led(id)), [2, 2, 2]);
        assert!(take_from(&drained, 3).targets.is_empty());

        let mut well = drained;
        well.partitions.retain(|place, _| place.partition < 4);
        let given = give_to(&well, 3);
        assert_eq!(given.targets.len(), 1, "{given:?}");
        assert_eq!(
            [1, 2, 3].map(|id| after(well.clone(), &given).led(id)).iter().sum::<usize>(),
            4
        );
        assert_eq!(after(well, &given).led(3), 1);
    }

    #[test]
    fn a_leader_that_is_not_preferred_only_needs_an_election() {
        let mut layout = Layout::for_tests(&["", ""], &[&[1, 2]]);
        layout.partitions.values_mut().for_each(|partition| partition.leader = Some(2));
        let handover = take_from(&layout, 2);
        assert!(handover.targets.is_empty() && handover.elections.len() == 1);
        let back = give_to(&layout, 1);
        assert!(back.targets.is_empty() && back.elections.len() == 1);
    }
}
