//! The last moments of a broker that stops gracefully. Other brokers lead its partitions and groups by then, and it
//! only redirects clients: NOT_LEADER_OR_FOLLOWER and NOT_COORDINATOR send a client to them at once. A refused
//! connection tells a client less, and some clients retry the broker that they know several times before they look for
//! another.
//!
//! If a partition has no leader without the broker, or if no other broker serves, it stops at once: clients can only
//! wait for its restart, which redirecting would delay.

use std::time::Duration;

use tokio::time::Instant;

use crate::parts::NodeParts;
use vltava_metadata::Image;
use vltava_network::transport::Admission;
use vltava_protocol::types::{NONE, NodeId};

/// How long a stopping broker goes on answering, to redirect clients to other brokers.
pub(super) const REDIRECTION: Duration = Duration::from_millis(300);
/// The interval between checks whether other brokers still lead all partitions of the stopping broker.
const CHECK: Duration = Duration::from_millis(20);

/// Lets the listeners answer a little longer, if others lead all partitions of this broker.
pub(super) async fn redirect_clients(parts: &NodeParts) {
    let node_id = parts.config.node_id();
    let end = Instant::now() + REDIRECTION;
    let has_served = *parts.admission.borrow() == Admission::Serve;
    if !has_served || !has_others(&parts.image.load(), node_id) {
        return;
    }

    // The controller has moved the leaderships away. Until the metadata here shows that, this broker may still answer
    // as a leader.
    let mut shown = parts.context.shown.subscribe();
    let fenced = shown.wait_for(|_| !parts.image.load().cluster.is_alive(node_id));
    if tokio::time::timeout_at(end, fenced).await.is_err() {
        return;
    }
    while Instant::now() < end && is_replaced(&parts.image.load(), node_id) {
        tokio::time::sleep(CHECK).await;
    }
}

/// Whether brokers serve besides `node_id`.
fn has_others(image: &Image, node_id: NodeId) -> bool {
    image.cluster.brokers.values().any(|broker| broker.id != node_id && broker.is_active())
}

/// Whether others lead all partitions that the broker `node_id` has a replica of.
fn is_replaced(image: &Image, node_id: NodeId) -> bool {
    has_others(image, node_id)
        && !image
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter())
            .any(|(_, partition)| partition.leader == NONE && partition.is_replica(node_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::Delta;
    use vltava_protocol::types::Uuid;
    use vltava_protocol::wire::stored::metadata::{
        MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };

    /// An image with two brokers, of which the first is stopping, and a partition replicated on both.
    fn image(is_other_fenced: bool, leader: NodeId) -> Image {
        let broker = |broker_id, fenced| {
            let record = RegisterBrokerRecord { broker_id, fenced, ..Default::default() };
            MetadataRecord::RegisterBroker(record)
        };
        let topic_id = Uuid::from_bytes([7; 16]);
        let topic = TopicRecord { name: "t".to_owned(), topic_id, ..Default::default() };
        let replicas = vec![1, 2];
        let partition =
            PartitionRecord { topic_id, partition_id: 0, replicas, leader, ..Default::default() };
        let mut delta = Delta::new(&Image::default());
        for record in [
            broker(1, true),
            broker(2, is_other_fenced),
            MetadataRecord::Topic(topic),
            MetadataRecord::Partition(partition),
        ] {
            delta.replay(&record).expect("a record that fits");
        }
        delta.image().clone()
    }

    #[test]
    fn a_broker_redirects_clients_only_if_others_have_replaced_it() {
        assert!(is_replaced(&image(false, 2), 1));
        assert!(!is_replaced(&image(false, NONE), 1), "the partition has no leader");
        assert!(!is_replaced(&image(true, 2), 1), "the other one does not serve");
    }
}
