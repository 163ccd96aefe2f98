//! The latest offsets of partitions that this node or others lead.

use std::collections::BTreeMap;

use super::context::Call;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, PartitionId, TopicIdPartition};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

/// The timestamp that stands for the latest offset, and the replica id of a consumer.
const LATEST: i64 = -1;
const CONSUMER: i32 = -1;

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
        let mut topics: BTreeMap<&str, Vec<PartitionId>> = BTreeMap::new();
        for id in &partitions {
            let name = image.topics.name(id.topic_id).map(|name| &**name).unwrap_or_default();
            topics.entry(name).or_default().push(id.partition);
        }
        let response = call.context.brokers.ask(node, &ask_for(&topics)).await;
        let code = response.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError);
        found.extend(partitions.iter().map(|id| (*id, Err(code))));
        for topic in response.into_iter().flat_map(|response| response.topics) {
            let Some(topic_id) = image.topics.id(&topic.name) else { continue };
            for partition in topic.partitions {
                let id = TopicIdPartition { topic_id, partition: partition.partition_index };
                let offset = match ErrorCode::from_code(partition.error_code) {
                    Some(ErrorCode::None) => Ok(partition.offset),
                    code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
                };
                found.insert(id, offset);
            }
        }
    }
    found
}

async fn own(call: &Call, id: &TopicIdPartition) -> Result<Offset, ErrorCode> {
    let replica = call.context.replica(id)?;
    replica.check_leader(-1)?;
    Ok(replica.view().await?.high_watermark())
}

fn ask_for(topics: &BTreeMap<&str, Vec<PartitionId>>) -> ListOffsetsRequest {
    let partition = |partition: &PartitionId| ListOffsetsPartition {
        partition_index: *partition,
        timestamp: LATEST,
        ..ListOffsetsPartition::default()
    };
    let topic = |(name, partitions): (&&str, &Vec<PartitionId>)| ListOffsetsTopic {
        name: (*name).into(),
        partitions: partitions.iter().map(partition).collect(),
        ..ListOffsetsTopic::default()
    };
    ListOffsetsRequest {
        replica_id: CONSUMER,
        topics: topics.iter().map(topic).collect(),
        ..ListOffsetsRequest::default()
    }
}
