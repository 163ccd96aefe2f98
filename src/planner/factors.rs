//! Gives partitions more replicas.

use crate::layout::{Assignment, Layout};
use vltava_protocol::types::NodeId;

/// The partitions with fewer replicas than `factor` of their topic, with further ones in the emptiest racks and
/// `brokers`. The error names a partition that cannot have them.
pub fn raised(
    layout: &Layout,
    brokers: impl Iterator<Item = NodeId>,
    factor: impl Fn(&str) -> Option<usize>,
) -> Result<Assignment, String> {
    let open = brokers.filter(|id| layout.serves(*id) && !layout.cordoned.contains(id));
    let room = |id| layout.room.get(&id).copied().unwrap_or(u64::MAX);
    let mut open: Vec<_> = open.map(|id| (id, layout.hosted(id).count(), room(id))).collect();
    let mut targets = Assignment::new();
    for (place, partition) in &layout.partitions {
        let Some(factor) = factor(&place.topic) else { continue };
        let mut replicas = partition.replicas.clone();
        while replicas.len() < factor {
            let fitting = open
                .iter_mut()
                .filter(|(id, _, room)| !replicas.contains(id) && *room / 2 > partition.bytes);
            let best =
                fitting.min_by_key(|(id, count, _)| (in_rack(layout, &replicas, *id), *count));
            let lacking = || format!("{place} needs a leader, and {factor} brokers with room");
            let (id, count, room) =
                best.filter(|_| partition.leader.is_some()).ok_or_else(lacking)?;
            *count = *count + 1;
            *room = *room - partition.bytes;
            replicas.push(*id);
            targets.insert(place.clone(), replicas.clone());
        }
    }
    Ok(targets)
}

/// The number of replicas in the rack of a broker.
pub fn in_rack(layout: &Layout, replicas: &[NodeId], id: NodeId) -> usize {
    let rack = |id: &NodeId| layout.brokers.get(id).map(|broker| &broker.rack);
    replicas.iter().filter(|other| rack(other) == rack(&id)).count()
}
