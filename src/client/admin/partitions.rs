//! Reassigns partitions, elects their leaders, and reads and advances their offsets.

use std::collections::{BTreeMap, BTreeSet};

use crate::offsets::list_offsets;
use crate::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicPartition, by_topic};
use vltava_protocol::wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use vltava_protocol::wire::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use vltava_protocol::wire::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use vltava_protocol::wire::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

/// The partitions that were refused, and their errors.
pub type Refused = Vec<(TopicPartition, ClientError)>;

/// The reassignment of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moving {
    /// The old and the new replicas.
    pub replicas: Vec<NodeId>,
    /// The replicas that the reassignment adds.
    pub adding: Vec<NodeId>,
    /// The replicas that the reassignment removes when it completes.
    pub removing: Vec<NodeId>,
}

impl Moving {
    /// The replicas from before the reassignment, to which a cancellation leads back.
    pub fn former(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }

    /// The replicas once the reassignment has ended.
    pub fn target(&self) -> Vec<NodeId> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }
}

/// The kinds of elections, with their numbers in the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Election {
    /// Elects the first replica, if it is in sync.
    #[default]
    Preferred = 0,
    /// Elects any live replica of a partition without a leader.
    Unclean = 1,
}

/// The reassignments in progress.
pub async fn reassignments(
    cluster: &mut Cluster,
    timeout_ms: i32,
) -> Result<Vec<(TopicPartition, Moving)>, ClientError> {
    let request = ListPartitionReassignmentsRequest { timeout_ms, ..Default::default() };
    list_reassignments(cluster, &request).await
}

/// The reassignments that a broker knows of, to explain its description of topics. A broker of
/// Vltava answers that without a controller too.
pub async fn known_reassignments(
    cluster: &mut Cluster,
) -> Result<Vec<(TopicPartition, Moving)>, ClientError> {
    let mut request =
        ListPartitionReassignmentsRequest { timeout_ms: super::TIMEOUT_MS, ..Default::default() };
    request.unknown_tags.push(tag::OWN_REPORT, &[]);
    list_reassignments(cluster, &request).await
}

async fn list_reassignments(
    cluster: &mut Cluster,
    request: &ListPartitionReassignmentsRequest,
) -> Result<Vec<(TopicPartition, Moving)>, ClientError> {
    let mut ongoing = Vec::new();
    for topic in cluster.call(request).await?.topics {
        ongoing.extend(topic.partitions.into_iter().map(|partition| {
            let adding = partition.adding_replicas;
            let removing = partition.removing_replicas;
            let key = TopicPartition::new(&topic.name, partition.partition_index);
            (key, Moving { replicas: partition.replicas, adding, removing })
        }));
    }
    Ok(ongoing)
}

/// The reassignments in progress, if a partition of `topics` lacks replicas in sync, as one that moves
/// does. For a user who may not list them there are none.
pub async fn reassignments_in(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> BTreeMap<TopicPartition, Moving> {
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.all(|partition| partition.isr_nodes.len() == partition.replica_nodes.len()) {
        return BTreeMap::new();
    }
    known_reassignments(cluster).await.unwrap_or_default().into_iter().collect_map()
}

/// The lowest replication factor among the partitions of `topic`. One that is `moving` counts with its
/// target, since it has further replicas only for a while.
pub fn replication_factor(
    topic: &MetadataResponseTopic,
    moving: &BTreeMap<TopicPartition, Moving>,
) -> Option<usize> {
    let name = topic.name.as_deref().unwrap_or_default();
    let factors = topic.partitions.iter().map(|partition| {
        match moving.get(&TopicPartition::new(name, partition.partition_index)) {
            Some(moving) => moving.target().len(),
            None => partition.replica_nodes.len(),
        }
    });
    factors.min()
}

/// Requests new replicas for partitions; `None` cancels a partition's reassignment. Returns the
/// partitions that were refused.
pub async fn reassign(
    cluster: &mut Cluster,
    targets: Vec<(&TopicPartition, Option<Vec<NodeId>>)>,
    allow_replication_factor_change: bool,
    timeout_ms: i32,
) -> Result<Refused, ClientError> {
    let partitions = targets.into_iter().map(|(key, replicas)| {
        let partition_index = key.partition;
        (key, ReassignablePartition { partition_index, replicas, ..Default::default() })
    });
    let topics = by_topic(partitions).into_iter().map(|(name, partitions)| ReassignableTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    });
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms,
        allow_replication_factor_change,
        topics: topics.collect(),
        ..Default::default()
    };

    let mut refused = Refused::new();
    for topic in cluster.call(&request).await?.responses {
        refused.extend(topic.partitions.into_iter().filter_map(|result| {
            let error = ClientError::check(result.error_code, result.error_message).err()?;
            Some((TopicPartition::new(&topic.name, result.partition_index), error))
        }));
    }
    Ok(refused)
}

/// Holds leader elections in `partitions`, or in all partitions for `None`. Returns the outcome for
/// each partition.
pub async fn elect(
    cluster: &mut Cluster,
    kind: Election,
    partitions: Option<&BTreeSet<TopicPartition>>,
    timeout_ms: i32,
) -> Result<Vec<(TopicPartition, Result<(), ClientError>)>, ClientError> {
    let topic_partitions = partitions.map(|partitions| {
        by_topic(partitions.iter().map(|partition| (partition, partition.partition)))
            .into_iter()
            .map(|(topic, partitions)| TopicPartitions {
                topic: topic.to_owned(),
                partitions,
                ..Default::default()
            })
            .collect()
    });
    let election_type = kind as i8;
    let request =
        ElectLeadersRequest { election_type, topic_partitions, timeout_ms, ..Default::default() };

    let response = cluster.ask(&request).await?;
    ClientError::check(response.error_code, None)?;
    let mut outcomes = Vec::new();
    for topic in response.replica_election_results {
        outcomes.extend(topic.partition_result.into_iter().map(|result| {
            let outcome = ClientError::check(result.error_code, result.error_message);
            (TopicPartition::new(&topic.topic, result.partition_id), outcome)
        }));
    }
    Ok(outcomes)
}

/// The offsets of partitions at one timestamp, as [`list_offsets`] finds them. Unreadable partitions are left out.
pub async fn known_offsets(
    cluster: &mut Cluster,
    partitions: impl IntoIterator<Item = TopicPartition>,
    time: Millis,
    isolation_level: i8,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let times = partitions.into_iter().map(|partition| (partition, time)).collect_map();
    let offsets = list_offsets(cluster, &times, isolation_level).await?;
    Ok(offsets
        .into_iter()
        .filter_map(|(partition, offset)| Some((partition, offset.ok()?)))
        .collect_map())
}

/// The request to a leader that deletes the records before `offsets`.
pub fn delete_records_request<'a>(
    offsets: impl IntoIterator<Item = (&'a TopicPartition, Offset)>,
    timeout_ms: i32,
) -> DeleteRecordsRequest {
    let partitions = offsets.into_iter().map(|(partition, offset)| {
        let partition_index = partition.partition;
        (partition, DeleteRecordsPartition { partition_index, offset, ..Default::default() })
    });
    let topics = by_topic(partitions).into_iter().map(|(name, partitions)| DeleteRecordsTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    });
    DeleteRecordsRequest { topics: topics.collect(), timeout_ms, ..Default::default() }
}
