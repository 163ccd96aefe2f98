//! Adjusts a partition's eligible leader replicas (KIP-966) when an administrator changes `min.insync.replicas`, or
//! turns the feature off.
//!
//! Only a leaderless partition needs adjusting: if it lost its eligible replicas, no replica could ever lead it again.

use crate::elections::unchanged;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::types::{NodeId, TopicIdPartition};
use vltava_protocol::wire::stored::metadata::PartitionChangeRecord;

/// The record that gives a leaderless partition its eligible replicas back, after a new
/// `min.insync.replicas` has cleared them. Nothing was written since the last leader has gone, so
/// they still have all committed records. `None` if the partition needs no such record.
pub(crate) fn restore(
    id: TopicIdPartition,
    partition: &PartitionRegistration,
    isr_min: usize,
) -> Option<PartitionChangeRecord> {
    if !partition.isr.is_empty() || has_no_eligible(partition) {
        return None;
    }
    // With a minimum of 1, the first eligible replica to lead commits records without the others.
    let elr = match isr_min {
        0 | 1 => best_eligible(partition).into_iter().collect(),
        _ => partition.elr.clone(),
    };
    Some(PartitionChangeRecord {
        eligible_leader_replicas: Some(elr),
        last_known_elr: Some(partition.last_known_elr.clone()),
        ..unchanged(id)
    })
}

/// The record that prepares a partition for turning eligible leader replicas off; none if it has no such replicas. The
/// last in-sync replica then stays in the in-sync set, which is the only record of which replica has the data.
pub(crate) fn remove_elr(
    id: TopicIdPartition,
    partition: &PartitionRegistration,
) -> Option<PartitionChangeRecord> {
    if has_no_eligible(partition) {
        return None;
    }
    let last = best_eligible(partition).or(partition.last_known_elr.first().copied());
    Some(PartitionChangeRecord {
        isr: if partition.isr.is_empty() { last.map(|last| vec![last]) } else { None },
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        ..unchanged(id)
    })
}

const fn has_no_eligible(partition: &PartitionRegistration) -> bool {
    partition.elr.is_empty() && partition.last_known_elr.is_empty()
}

/// The last leader, if it is eligible; else any replica that is.
fn best_eligible(partition: &PartitionRegistration) -> Option<NodeId> {
    let mut last = partition.last_known_elr.iter().filter(|last| partition.elr.contains(last));
    last.next().or(partition.elr.first()).copied()
}
