//! Looks topics up, creates them, adds partitions to them, and deletes them.

use std::collections::BTreeSet;

use crate::{ClientError, Cluster};
use vltava_protocol::types::{NodeId, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use vltava_protocol::wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

/// The names of all topics that the user may describe.
pub async fn names(cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
    Ok(cluster.metadata(None, false).await?.topics.into_iter().filter_map(|it| it.name).collect())
}

/// Fresh metadata of the topics of `partitions`, after which the cluster knows their leaders.
pub async fn refresh(
    cluster: &mut Cluster,
    partitions: impl IntoIterator<Item = &TopicPartition>,
) -> Result<Vec<MetadataResponseTopic>, ClientError> {
    let names: BTreeSet<_> = partitions.into_iter().map(|place| place.topic.clone()).collect();
    Ok(cluster.metadata(Some(&Vec::from_iter(names)), false).await?.topics)
}

/// A topic in fresh metadata. The error for one that does not exist is UNKNOWN_TOPIC_OR_PARTITION.
pub async fn find(cluster: &mut Cluster, name: &str) -> Result<MetadataResponseTopic, ClientError> {
    let topic =
        super::only(cluster.metadata(Some(&[name.to_owned()]), false).await?.topics, "topic")?;
    ClientError::check(topic.error_code, None).map(|()| topic)
}

/// A topic to create. −1 as partition count or replication factor means the cluster's default.
pub fn new(
    name: impl Into<String>,
    num_partitions: i32,
    replication_factor: i16,
    settings: impl IntoIterator<Item = (impl Into<String>, impl Into<Option<String>>)>,
) -> CreatableTopic {
    let configs = settings.into_iter().map(|(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: value.into(),
        ..Default::default()
    });
    let (name, configs) = (name.into(), configs.collect());
    CreatableTopic { name, num_partitions, replication_factor, configs, ..Default::default() }
}

/// The replicas of the partitions of a new topic. The first replica is the preferred leader.
pub fn assignments(
    replicas: impl IntoIterator<Item = (PartitionId, Vec<NodeId>)>,
) -> Vec<CreatableReplicaAssignment> {
    let each = replicas.into_iter().map(|(partition_index, broker_ids)| {
        CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
    });
    each.collect()
}

/// The request that creates topics.
pub fn create_request(topics: Vec<CreatableTopic>, timeout_ms: i32) -> CreateTopicsRequest {
    CreateTopicsRequest { topics, timeout_ms, ..Default::default() }
}

/// Raises the number of partitions of topics to `count`. A topic may come with the replicas of its new partitions.
pub async fn add_partitions(
    cluster: &mut Cluster,
    topics: impl IntoIterator<Item = (String, Option<Vec<Vec<NodeId>>>)>,
    count: i32,
    timeout_ms: i32,
) -> Result<(), ClientError> {
    let assignment = |broker_ids| CreatePartitionsAssignment { broker_ids, ..Default::default() };
    let topics = topics.into_iter().map(|(name, replicas)| {
        let assignments = replicas.map(|all| all.into_iter().map(assignment).collect());
        CreatePartitionsTopic { name, count, assignments, ..Default::default() }
    });
    let topics = topics.collect();
    let request = CreatePartitionsRequest { topics, timeout_ms, ..Default::default() };
    cluster.call(&request).await.map(drop)
}

/// Deletes topics.
pub async fn delete(
    cluster: &mut Cluster,
    names: Vec<String>,
    timeout_ms: i32,
) -> Result<(), ClientError> {
    let topic = |name| DeleteTopicState { name: Some(name), ..Default::default() };
    let topics = names.into_iter().map(topic).collect();
    cluster.call(&DeleteTopicsRequest { topics, timeout_ms, ..Default::default() }).await.map(drop)
}
