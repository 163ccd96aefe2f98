//! Lets a coordinator make sure that it still leads its partition, before it gives an answer that would be wrong from a
//! former one.
//!
//! The replicas in sync show that by their fetches. An eligible replica (KIP-966) may be elected too, and need not
//! fetch from here: it was down when this node last heard of it. So while there is one, the controller is asked as
//! well, by a proposal of the in-sync set that there is. It accepts that from the leader alone, and writes nothing.

use std::time::Duration;

use super::context::Context;
use crate::broker::in_sync_actor::{request, result_of};
use vltava_protocol::types::{PartitionId, TopicIdPartition};
use vltava_replicas::partition::machine::Proposal;

/// How long the controller may take. A client that is refused then looks for the coordinator again.
const ANSWER_MAX: Duration = Duration::from_secs(3);

impl Context {
    /// Whether this node still leads a partition of a coordinators' topic. False also if that cannot be found out.
    /// `partition` is none while the topic does not exist.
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

    /// Whether the controller agrees, if another replica than those in sync may be elected.
    async fn is_confirmed(&self, id: &TopicIdPartition) -> bool {
        let image = self.image();
        let known = image.topics.partition_by_id(id.topic_id, id.partition);
        let Some(known) = known.filter(|known| !known.elr.is_empty()) else { return true };
        let epoch_of = |node| image.cluster.broker(node).map_or(-1, |broker| broker.epoch);
        let unchanged = Proposal {
            leader_epoch: known.leader_epoch,
            partition_epoch: known.partition_epoch,
            isr: known.isr.iter().map(|node| (*node, epoch_of(*node))).collect(),
        };
        let proposals = std::iter::once((*id, &unchanged));
        let request = request(self.node_id, epoch_of(self.node_id), proposals);
        let answer = tokio::time::timeout(ANSWER_MAX, self.controller.send(request)).await;
        answer.is_ok_and(|answer| {
            answer.is_ok_and(|told| told.error_code == 0 && result_of(id, &told).is_ok())
        })
    }
}
