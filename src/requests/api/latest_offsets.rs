//! The latest offsets of partitions that this node or others lead.

use std::collections::BTreeMap;

use super::context::Call;
use vltava_client::offsets::{self, LATEST};
use vltava_client::partition::Target;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition};

/// The end of the records that consumers can read, for each of `partitions`. Each leader is asked once.
pub(super) async fn latest_offsets(
    call: &Call,
    partitions: &[TopicIdPartition],
) -> BTreeMap<TopicIdPartition, Result<Offset, ErrorCode>> {
    let image = call.context.image();
    let mut found = BTreeMap::new();
    let mut elsewhere: BTreeMap<NodeId, Vec<TopicIdPartition>> = BTreeMap::new();
    for id in partitions {
        let registered = image.topics.partition_by_id(id.topic_id, id.partition);
        match registered.map(|partition| partition.leader()) {
            None => drop(found.insert(*id, Err(ErrorCode::UnknownTopicOrPartition))),
            Some(None) => drop(found.insert(*id, Err(ErrorCode::LeaderNotAvailable))),
            Some(Some(node)) if node == call.context.node_id => {
                found.insert(*id, own(call, id).await);
            }
            Some(Some(node)) => elsewhere.entry(node).or_default().push(*id),
        }
    }
    for (node, partitions) in elsewhere {
        let request = offsets::request(partitions.iter().map(|id| {
            let name = image.topics.name(id.topic_id).map(|name| &**name).unwrap_or_default();
            (Target::new(name, id.partition), LATEST)
        }));
        let response = call.context.brokers.ask(node, &request).await;
        let code = response.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError);
        found.extend(partitions.iter().map(|id| (*id, Err(code))));
        for (place, offset) in response.into_iter().flat_map(offsets::listed) {
            let Some(topic_id) = image.topics.id(&place.topic) else { continue };
            let id = TopicIdPartition { topic_id, partition: place.partition };
            found.insert(id, offset.map_err(ErrorCode::from));
        }
    }
    found
}

async fn own(call: &Call, id: &TopicIdPartition) -> Result<Offset, ErrorCode> {
    let replica = call.context.replica(id)?;
    replica.check_leader(-1)?;
    Ok(replica.view().await?.high_watermark())
}
