//! Counts the in-sync sets that have changed from one image to the next, and the elections that fell on eligible leader
//! replicas, for the metrics. Only a partition's leader counts in-sync sets, so that sums over all brokers are right.

use vltava_metadata::Image;
use vltava_metadata::changes::Changes;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::types::NodeId;

/// The counts of in-sync set changes and elections between two images.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// In-sync sets of this node's partitions that have lost a replica.
    pub(crate) shrinks: u64,
    /// In-sync sets of this node's partitions that have gained a replica.
    pub(crate) expansions: u64,
    /// Elections of eligible leader replicas (KIP-966), in all partitions.
    pub(crate) eligible: u64,
}

/// Counts the changes from one image to the next. This node is `node_id`.
pub(crate) fn count(before: &Image, after: &Image, changes: &Changes, node_id: NodeId) -> Counts {
    let mut counts = Counts::default();
    for (topic_id, partitions) in &changes.topics {
        let old = before.topics.by_id(*topic_id);
        let new = after.topics.by_id(*topic_id);
        let Some((old, new)) = old.zip(new) else { continue };
        for partition in partitions {
            let pair = old.partition(*partition).zip(new.partition(*partition));
            let Some((old, new)) = pair else { continue };
            counts.eligible += u64::from(old.elr.contains(&new.leader));
            if new.leader == node_id {
                counts.shrinks += u64::from(has_shrunk(old, new));
                counts.expansions += u64::from(new.isr.iter().any(|id| !old.isr.contains(id)));
            }
        }
    }
    counts
}

/// Whether a replica has dropped out of sync. A replica that a reassignment has removed does not count.
fn has_shrunk(old: &PartitionRegistration, new: &PartitionRegistration) -> bool {
    old.isr.iter().any(|id| new.replicas.contains(id) && !new.isr.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::topics::TopicImage;
    use vltava_protocol::types::{NONE, Uuid};

    #[test]
    fn a_removed_replica_is_not_counted_as_a_shrink() {
        let partition = |replicas: &[NodeId], isr: &[NodeId]| PartitionRegistration {
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            ..Default::default()
        };
        let whole = partition(&[1, 2, 3], &[1, 2, 3]);
        assert!(has_shrunk(&whole, &partition(&[1, 2, 3], &[1, 3])));
        assert!(!has_shrunk(&whole, &partition(&[1, 3], &[1, 3])));
        assert!(!has_shrunk(&partition(&[1, 2, 3], &[1]), &whole));
    }

    #[test]
    fn in_sync_changes_are_counted_on_the_leader_and_elections_everywhere() {
        let image = |isr: &[NodeId], elr: &[NodeId], leader| {
            let replicas = vec![1, 2];
            let isr = isr.to_vec();
            let elr = elr.to_vec();
            let partition =
                PartitionRegistration { replicas, isr, elr, leader, ..Default::default() };
            let mut image = Image::default();
            let mut topic = TopicImage::new("t", Uuid::ONE);
            topic.partitions.insert(0, partition);
            image.topics.insert(topic);
            image
        };
        let before = image(&[], &[1, 2], NONE);
        let after = image(&[2], &[1], 2);
        let changes = Changes::between(&before, &after);
        let counts = |node_id| count(&before, &after, &changes, node_id);
        assert_eq!(counts(1), Counts { eligible: 1, ..Counts::default() });
        assert_eq!(counts(2), Counts { shrinks: 0, expansions: 1, eligible: 1 });
    }
}
