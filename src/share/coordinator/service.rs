//! Serves requests with the shards of this node. A request for a partition whose shard is elsewhere is refused.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::by_partition::ByPartition;
use super::machine::ShareMachine;
use super::request::{Refusal, ShareReply, ShareRequest};
use super::settings::ShareStateSettings;
use super::state::SharePartition;
use vltava_coordinator::SettingsNow;
use vltava_metrics::ShareStateMetrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{PartitionId, TopicId};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_replicas::coordinator_runtime::shards::Shards;

/// The share coordinator of this node. Cheap to clone.
#[derive(Clone)]
pub struct ShareCoordinator {
    /// The share coordinator shards of this node.
    pub shards: Shards<ShareMachine>,
    /// The share coordinator's current settings.
    pub settings: SettingsNow<ShareStateSettings>,
    /// The clock, for the metrics.
    pub clock: Clock,
    /// Counts the writes.
    pub metrics: Arc<ShareStateMetrics>,
}

type Sent = Result<oneshot::Receiver<ShareReply>, ErrorCode>;

impl ShareCoordinator {
    /// Answers any of the share coordinator's requests: passes each of its partitions to the shard that
    /// has its state, and collects the results until the write timeout. As in Kafka, a request without a
    /// group id gets no results.
    pub async fn serve<R: ByPartition>(&self, request: R) -> R::Response {
        let (group_id, topics) = request.into_parts();
        if group_id.is_empty() {
            return R::response(Vec::new());
        }

        let group_id = Arc::from(group_id);
        let started_at = self.clock.monotonic();
        let deadline = Instant::now() + (self.settings)().write_timeout;

        // Send the requests of all partitions to their shards before awaiting the first reply.
        let mut sent = Vec::with_capacity(topics.len());
        for (topic_id, partitions) in topics {
            let pending: Vec<_> = partitions
                .into_iter()
                .map(|data| (R::partition(&data), self.send::<R>(&group_id, topic_id, data)))
                .collect();
            sent.push((topic_id, pending));
        }

        let mut results = Vec::with_capacity(sent.len());
        for (topic_id, partitions) in sent {
            let mut topic_results = Vec::with_capacity(partitions.len());
            for (partition, sent) in partitions {
                let result = await_reply(sent, deadline).await.and_then(R::result);
                topic_results.push(result.unwrap_or_else(|why| R::refused(partition, why)));
            }
            results.push((topic_id, topic_results));
        }

        if R::KEY == ApiKey::WriteShareGroupState {
            let ended_at = self.clock.monotonic();
            self.metrics.wrote(ended_at, ended_at - started_at);
        }
        R::response(results)
    }

    fn send<R: ByPartition>(
        &self,
        group_id: &Arc<str>,
        topic_id: TopicId,
        data: R::Partition,
    ) -> Sent {
        let partition = R::partition(&data);
        let partition = SharePartition { topic_id, partition, group_id: group_id.clone() };
        let shard: Option<PartitionId> = self.shards.partition_for(&partition.to_string());
        let request = ShareRequest { partition, operation: R::operation(data) };
        self.shards.send(shard.ok_or(ErrorCode::NotCoordinator)?, request)
    }
}

async fn await_reply(sent: Sent, deadline: Instant) -> Result<ShareReply, Refusal> {
    match timeout_at(deadline, sent?).await {
        Ok(reply) => reply.map_err(|_| ErrorCode::NotCoordinator.into()),
        // The write may still be committed. The partition's leader retries it, which does no harm.
        Err(_) => Err(ErrorCode::CoordinatorNotAvailable.into()),
    }
}
