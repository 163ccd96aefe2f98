//! Divides a plan into stages, in each of which a partition gets one new replica. Pure.
//!
//! A reassignment ends when all new replicas are in sync. Until then the first of them stand beside the old ones, and
//! one rack could have enough replicas in sync to acknowledge records alone.

use crate::layout::{Assignment, Layout};
use crate::racks::Racks;
use vltava_protocol::types::NodeId;

/// The assignments that lead to `targets`, one after the other. Without racks there is only one.
pub fn stages(layout: &Layout, targets: &Assignment) -> Vec<Assignment> {
    let racks = Racks::new(layout);
    let mut stages = Vec::new();
    for (name, target) in targets {
        let current = layout.partitions.get(name).map_or(target, |partition| &partition.replicas);
        let steps = steps(&racks, current.clone(), target);
        stages.resize_with(stages.len().max(steps.len()), Assignment::new);
        for (stage, step) in stages.iter_mut().zip(steps) {
            stage.insert(name.clone(), step);
        }
    }
    stages
}

/// The replica lists through which one partition goes from `current` to `target`, ending with
/// `target`.
fn steps(racks: &Racks, mut current: Vec<NodeId>, target: &[NodeId]) -> Vec<Vec<NodeId>> {
    let mut steps = Vec::new();
    while let Some((from, to)) = next_move(racks, &current, target) {
        for id in &mut current {
            if *id == from {
                *id = to;
            }
        }
        // The controller refuses an assignment with a broker that is not registered.
        let is_valid = current.iter().all(|id| racks.rack_index(*id).is_some());
        if is_valid && target.iter().any(|id| !current.contains(id)) {
            steps.push(current.clone());
        }
    }
    steps.push(target.to_vec());
    steps
}

/// The move towards `target`, as source and destination, that spreads the replicas best over the
/// racks. Replicas on unregistered brokers move first. `None` without racks, where one stage is
/// enough.
fn next_move(racks: &Racks, current: &[NodeId], target: &[NodeId]) -> Option<(NodeId, NodeId)> {
    if racks.is_empty() {
        return None;
    }
    let coming = || target.iter().filter(|id| !current.contains(id));
    let leaving = current.iter().filter(|id| !target.contains(id));
    let moves = leaving.flat_map(|from| coming().map(move |to| (*from, *to)));
    moves.min_by_key(|(from, to)| {
        let crowding = current.len() + racks.count_in_rack(current, *from, *to)
            - racks.count_in_rack(current, *from, *from);
        (racks.rack_index(*from).is_some(), crowding)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::TopicPartition;

    fn way(layout: &Layout, target: &[NodeId]) -> Vec<Vec<NodeId>> {
        let targets = [(TopicPartition::new("t", 0), target.to_vec())].into();
        stages(layout, &targets).into_iter().flat_map(Assignment::into_values).collect()
    }

    #[test]
    fn a_partition_gets_one_new_replica_at_a_time() {
        let mut layout = Layout::for_tests(&["a", "a", "b", "b", "b", "a"], &[&[1, 2, 3, 4]]);
        assert_eq!(way(&layout, &[5, 2, 6, 4]), [[6, 2, 3, 4], [5, 2, 6, 4]]);
        assert_eq!(way(&layout, &[2, 1, 3, 4]), [[2, 1, 3, 4]]);
        layout.brokers.retain(|id, _| ![1, 3].contains(id));
        assert_eq!(way(&layout, &[5, 2, 6, 4]), [[5, 2, 6, 4]]);
        assert_eq!(way(&Layout::for_tests(&[""; 4], &[&[1, 2]]), &[3, 4]), [[3, 4]]);
    }
}
