//! The consumer protocol within the classic protocol: decodes and encodes the members' metadata and assignments.
//!
//! The bytes are `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`, each after an i16 with its version.
//! They come from clients, and invalid ones never cause a panic. Only groups with members of both protocols need to
//! look into them.

use bytes::Bytes;

use super::member::Owned;
use crate::modern::assign::Target;
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::wire::codec::{DecodeError, Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::consumer_group_heartbeat::TopicPartitions;
use vltava_protocol::wire::stored::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};

/// The newest known version. Later versions are read like this one.
const NEWEST_VERSION: i16 = 3;

fn read_version(reader: &mut Reader) -> Result<i16, DecodeError> {
    Ok(reader.i16()?.clamp(0, NEWEST_VERSION))
}

/// Decodes the subscription in a classic member's metadata.
pub(super) fn subscription(metadata: &Bytes) -> Result<ConsumerProtocolSubscription, DecodeError> {
    let mut reader = Reader::new(metadata.clone());
    let version = read_version(&mut reader)?;
    ConsumerProtocolSubscription::decode(&mut reader, version)
}

/// Decodes a classic member's assignment; empty if it has never fetched one.
pub(super) fn assignment(bytes: &Bytes) -> Result<ConsumerProtocolAssignment, DecodeError> {
    if bytes.is_empty() {
        return Ok(ConsumerProtocolAssignment::default());
    }
    let mut reader = Reader::new(bytes.clone());
    let version = read_version(&mut reader)?;
    ConsumerProtocolAssignment::decode(&mut reader, version)
}

/// Converts an assignment to partitions by topic id, each owned since `epoch`. Deleted topics are
/// left out.
pub(super) fn assigned(assignment: ConsumerProtocolAssignment, epoch: i32, image: &Image) -> Owned {
    let mut owned = Owned::new();
    for topic in assignment.assigned_partitions {
        if let Some(id) = image.topics.id(&topic.topic) {
            owned.insert(id, topic.partitions.into_iter().map(|id| (id, epoch)).collect_map());
        }
    }
    owned
}

/// A member's partitions, as it would report them in a heartbeat.
pub(super) fn owned(
    subscription: &ConsumerProtocolSubscription,
    image: &Image,
) -> Vec<TopicPartitions> {
    subscription
        .owned_partitions
        .iter()
        .filter_map(|topic| {
            Some(TopicPartitions {
                topic_id: image.topics.id(&topic.topic)?,
                partitions: topic.partitions.clone(),
                ..TopicPartitions::default()
            })
        })
        .collect()
}

/// Encodes an assignment, in the version of the member's metadata.
pub(super) fn write_assignment(target: &Target, metadata: &Bytes, image: &Image) -> Bytes {
    let version = read_version(&mut Reader::new(metadata.clone())).unwrap_or(0);
    let topics = target.iter().filter_map(|(id, partitions)| {
        let name = image.topics.name(*id)?;
        Some(TopicPartition {
            topic: name.as_ref().into(),
            partitions: partitions.iter().copied().collect(),
            ..TopicPartition::default()
        })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        ..ConsumerProtocolAssignment::default()
    };

    let mut writer = Writer::new();
    writer.i16(version);
    assignment.encode(&mut writer, version).expect("topic names are short enough to encode");
    writer.freeze()
}

/// The partitions without their epochs.
pub(super) fn without_epochs(owned: &Owned) -> Target {
    owned.iter().map(|(topic, ids)| (*topic, ids.keys().copied().collect())).collect_map()
}
