//! The latest offsets of partitions that this node or others lead.

use std::collections::BTreeMap;

use super::context::Call;
use vltava_client::offsets::{self, LATEST};
use vltava_client::partition::Target;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition};
use vltava_replicas::partition::at_rest::prepare_views;

/// Returns the high watermark of each of `partitions`. Each other leader is asked once.
pub(super) async fn latest_offsets(
    call: &Call,
    partitions: &[TopicIdPartition],
) -> BTreeMap<TopicIdPartition, Result<Offset, ErrorCode>> {
    let image = call.context.image();
    let mut results = BTreeMap::new();
    let mut elsewhere: BTreeMap<NodeId, Vec<TopicIdPartition>> = BTreeMap::new();

    let replicas = partitions.iter().flat_map(|id| call.context.replica(id));
    prepare_views(call.context.logs.as_ref(), replicas.filter(|replica| replica.leads()).collect())
        .await;

    // Answer the partitions that this node leads, and sort the others by their leaders.
    for id in partitions {
        let registered = image.topics.partition_by_id(id.topic_id, id.partition);
        let result = match registered.map(|partition| partition.leader()) {
            None => Err(ErrorCode::UnknownTopicOrPartition),
            Some(None) => Err(ErrorCode::LeaderNotAvailable),
            Some(Some(node)) if node == call.context.node_id => {
                local_high_watermark(call, id).await
            }
            Some(Some(node)) => {
                elsewhere.entry(node).or_default().push(*id);
                continue;
            }
        };
        results.insert(*id, result);
    }

    for (node, partitions) in elsewhere {
        let request = offsets::request(partitions.iter().map(|id| {
            let name = image.topics.name(id.topic_id).map(|name| &**name).unwrap_or_default();
            (Target::new(name, id.partition), LATEST)
        }));
        let response = call.context.brokers.ask(node, &request).await;

        // Every partition starts with an error, which stays if the response leaves the partition
        // out.
        let code = response.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError);
        results.extend(partitions.iter().map(|id| (*id, Err(code))));
        for (target, offset) in response.into_iter().flat_map(offsets::listed) {
            let Some(topic_id) = image.topics.id(&target.topic) else { continue };
            let id = TopicIdPartition { topic_id, partition: target.partition };
            results.insert(id, offset.map_err(ErrorCode::from));
        }
    }
    results
}

async fn local_high_watermark(call: &Call, id: &TopicIdPartition) -> Result<Offset, ErrorCode> {
    let replica = call.context.replica(id)?;
    replica.check_leader(-1)?;
    Ok(replica.view_to_inspect().await?.high_watermark())
}
