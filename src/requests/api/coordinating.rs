//! Lets a coordinator confirm that it still leads its partition, before it sends a response that would be wrong if it
//! had been replaced.
//!
//! Fetches from the in-sync replicas confirm the leadership. But an eligible leader replica (KIP-966) may be elected
//! too, and need not fetch from here: it was down when this node last heard of it. So while such a replica exists, the
//! controller is asked as well, by proposing the unchanged in-sync set. The controller accepts that only from the
//! leader, and writes nothing.

use std::time::Duration;

use super::context::Context;
use vltava_broker::in_sync_actor::{partition_result, request};
use vltava_protocol::types::{PartitionId, TopicIdPartition};
use vltava_replicas::partition::machine::Proposal;

/// The timeout for the controller's response. After it the client is refused, and looks up the coordinator again.
const ANSWER_MAX: Duration = Duration::from_secs(3);

impl Context {
    /// Whether this node still leads `partition` of the coordinators' `topic`. Returns `false` also
    /// if that cannot be found out. `partition` is `None` while the topic does not exist.
    pub(crate) async fn still_coordinates(
        &self,
        topic: &str,
        partition: Option<PartitionId>,
    ) -> bool {
        let topic_id = self.image().topics.id(topic);
        let Some((topic_id, partition)) = topic_id.zip(partition) else { return false };
        let id = TopicIdPartition { topic_id, partition };
        let Some(replica) = self.partitions.get(&id) else { return false };
        replica.still_leads().await && self.is_confirmed(&id).await
    }

    /// Whether the controller confirms this node as the leader of the partition `id`.
    ///
    /// The controller is asked only if the partition has eligible leader replicas (`elr`), which
    /// could be elected from outside the in-sync set. Otherwise the result is `true`.
    async fn is_confirmed(&self, id: &TopicIdPartition) -> bool {
        let image = self.image();
        // A partition that the metadata lacks has no eligible leader replicas either.
        let Some(partition) = image.topics.partition_by_id(id.topic_id, id.partition) else {
            return true;
        };
        if partition.elr.is_empty() {
            return true;
        }

        // Send an AlterPartition request that changes nothing. The controller accepts it only from
        // the current leader, so its success is the confirmation.
        let broker_epoch = |node| image.cluster.broker(node).map_or(-1, |broker| broker.epoch);
        let unchanged = Proposal {
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.iter().map(|node| (*node, broker_epoch(*node))).collect(),
            inherited: None,
            ordered_start: None,
        };
        let proposals = std::iter::once((*id, &unchanged));
        let request = request(self.node_id, broker_epoch(self.node_id), proposals);

        match tokio::time::timeout(ANSWER_MAX, self.controller.send(request)).await {
            Ok(Ok(response)) => response.error_code == 0 && partition_result(id, &response).is_ok(),
            _ => false,
        }
    }
}
