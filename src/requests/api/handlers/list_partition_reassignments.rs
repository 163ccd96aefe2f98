//! ListPartitionReassignments (46), version 0: lists the partitions that are being moved, from this node's metadata
//! (KIP-455).
//!
//! People retire a broker once the list is empty, so it must have each move that was begun before
//! the request. Kafka forwards the request for that. Here the node catches up with the controller
//! first, so that its later Metadata responses agree with the list too. REQUEST_TIMED_OUT: it could not.

use crate::api::context::Call;
use crate::api::{dedup, forward, permissions};
use vltava_metadata::Image;
use vltava_metadata::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::error::ApiError;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    ListPartitionReassignmentsTopics as Wanted, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};

pub(crate) async fn handle(
    call: Call,
    request: ListPartitionReassignmentsRequest,
) -> Result<ListPartitionReassignmentsResponse, ApiError> {
    call.check_cluster_with_message(&permissions::LIST_REASSIGNMENTS).await?;
    if request.unknown_tags.get(tag::OWN_REPORT).is_none() {
        forward::catch_up(&call, request.timeout_ms).await?;
    }
    let topics = answer(&call.context.image(), request.topics);
    Ok(ListPartitionReassignmentsResponse { topics, error_message: None, ..Default::default() })
}

/// The moves of the requested partitions, or of all.
fn answer(image: &Image, wanted: Option<Vec<Wanted>>) -> Vec<OngoingTopicReassignment> {
    let Some(mut wanted) = wanted else {
        return image
            .topics
            .iter()
            .filter_map(|topic| ongoing(topic, topic.partitions.iter()))
            .collect();
    };
    dedup::keep_first_partitions(&mut wanted, |topic| {
        (topic.name.clone(), &mut topic.partition_indexes)
    });
    wanted
        .iter()
        .filter_map(|wanted| {
            let topic = image.topics.by_name(&wanted.name)?;
            let partitions = wanted.partition_indexes.iter();
            ongoing(topic, partitions.filter_map(|id| Some((*id, topic.partition(*id)?))))
        })
        .collect()
}

/// The moves among the `partitions` of `topic`; none if there are none.
fn ongoing<'a>(
    topic: &TopicImage,
    partitions: impl Iterator<Item = (PartitionId, &'a PartitionRegistration)>,
) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = partitions
        .filter(|(_, partition)| partition.is_reassigning())
        .map(|(partition_index, partition)| OngoingPartitionReassignment {
            partition_index,
            replicas: partition.replicas.clone(),
            adding_replicas: partition.adding_replicas.clone(),
            removing_replicas: partition.removing_replicas.clone(),
            ..Default::default()
        })
        .collect();
    if partitions.is_empty() {
        return None;
    }
    Some(OngoingTopicReassignment {
        name: topic.name.to_string(),
        partitions,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    #[test]
    fn a_partition_named_many_times_is_listed_once() {
        let mut topic = TopicImage::new("t", Uuid::from_bytes([1; 16]));
        for index in 0..1_000 {
            let adding_replicas = if index == 7 { vec![] } else { vec![2] };
            let moving = PartitionRegistration { adding_replicas, ..Default::default() };
            topic.partitions.insert(index, moving);
        }
        let mut image = Image::default();
        image.topics.insert(topic);
        let partition_indexes = (0..100_000).map(|asked| asked % 1_001).collect();
        let wanted = Wanted { name: "t".to_owned(), partition_indexes, ..Default::default() };
        let one = Wanted { partition_indexes: vec![5], ..wanted.clone() };
        for wanted in [None, Some(vec![wanted; 3])] {
            let told = answer(&image, wanted);
            assert_eq!((told.len(), told[0].partitions.len()), (1, 999));
        }
        let told = answer(&image, Some(vec![one.clone(), one]));
        assert_eq!((told.len(), told[0].partitions[0].partition_index), (1, 5));
    }
}
