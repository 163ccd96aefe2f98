//! Describes the producers of partitions, and aborts their transactions.

use super::only;
use crate::{ClientError, Connection};
use vltava_protocol::types::{TopicPartition, by_topic};
use vltava_protocol::wire::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

/// The request to a broker for the producers in its logs of `partitions`.
pub fn producers_request(partitions: &[TopicPartition]) -> DescribeProducersRequest {
    let topics = by_topic(partitions.iter().map(|place| (place, place.partition))).into_iter();
    let topics = topics.map(|(name, partition_indexes)| TopicRequest {
        name: name.to_owned(),
        partition_indexes,
        ..Default::default()
    });
    DescribeProducersRequest { topics: topics.collect(), ..Default::default() }
}

/// The marker that aborts a producer's transaction. A producer that has had no marker yet has a negative coordinator
/// epoch.
pub fn marker(producer_id: i64, producer_epoch: i16, coordinator_epoch: i32) -> WritableTxnMarker {
    let coordinator_epoch = coordinator_epoch.max(0);
    WritableTxnMarker { producer_id, producer_epoch, coordinator_epoch, ..Default::default() }
}

/// Has the leader of a partition write a [`marker`].
pub async fn abort(
    leader: &Connection,
    partition: &TopicPartition,
    mut marker: WritableTxnMarker,
) -> Result<(), ClientError> {
    let (name, partition_indexes) = (partition.topic.clone(), vec![partition.partition]);
    marker.topics = vec![WritableTxnMarkerTopic { name, partition_indexes, ..Default::default() }];
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let topics = leader.ask(&request).await?.markers.into_iter().flat_map(|marker| marker.topics);
    let written = only(topics.flat_map(|topic| topic.partitions), "partition")?;
    ClientError::check(written.error_code, None)
}
