//! Looks topics up, creates them, adds partitions to them, and deletes them.

use std::collections::BTreeSet;

use super::log_dirs;
use crate::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{NodeId, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use vltava_protocol::wire::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseTopic,
};

/// The names of all topics that the user may describe.
pub async fn names(cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
    Ok(cluster
        .metadata(None, false)
        .await?
        .topics
        .into_iter()
        .filter_map(|topic| topic.name)
        .collect())
}

/// Fetches the metadata of all topics, for a check that must not miss any.
///
/// Metadata normally leaves out the topics that the user may not describe. Here these *hidden* topics
/// are listed too, each with an authorization error ([`is_hidden`]), provided that the user may
/// describe the cluster.
pub async fn metadata_with_hidden(cluster: &mut Cluster) -> Result<MetadataResponse, ClientError> {
    let mut request =
        MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    // Vltava lists them if this tagged field is present, and confirms that with the same field.
    request.unknown_tags.push(tag::HIDDEN_TOPICS, &[]);
    let mut answer = cluster.ask_metadata(&request).await?;
    if answer.unknown_tags.get(tag::HIDDEN_TOPICS).is_some() {
        return Ok(answer);
    }

    // Kafka and earlier releases of Vltava reveal hidden topics only in the responses to
    // DescribeLogDirs. So ask all brokers for these, and take the topics that Metadata has left
    // out.
    let brokers = Vec::from_iter(answer.brokers.iter().map(|broker| broker.node_id));
    let listed = log_dirs::describe_each(cluster, &brokers).await;
    let dirs = listed.into_iter().filter_map(|(_, dirs)| dirs.ok()).flatten();
    let mut unlisted = BTreeSet::from_iter(dirs.flat_map(|dir| dir.topics).map(|topic| topic.name));
    for name in answer.topics.iter().filter_map(|topic| topic.name.as_ref()) {
        unlisted.remove(name);
    }

    if !unlisted.is_empty() {
        // Ask for them by name, and keep only those for which authorization fails. The others were
        // created or deleted in the meantime.
        let unlisted = cluster.metadata(Some(&Vec::from_iter(unlisted)), false).await?.topics;
        answer.topics.extend(unlisted.into_iter().filter(is_hidden));
    }
    Ok(answer)
}

/// Whether the user may not describe a topic.
pub fn is_hidden(topic: &MetadataResponseTopic) -> bool {
    topic.error_code == ErrorCode::TopicAuthorizationFailed.code()
}

/// Fresh metadata of the topics of `partitions`, after which the cluster knows their leaders.
pub async fn refresh(
    cluster: &mut Cluster,
    partitions: impl IntoIterator<Item = &TopicPartition>,
) -> Result<Vec<MetadataResponseTopic>, ClientError> {
    let names: BTreeSet<_> =
        partitions.into_iter().map(|partition| partition.topic.clone()).collect();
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
    let name = name.into();
    let configs = configs.collect();
    CreatableTopic { name, num_partitions, replication_factor, configs, ..Default::default() }
}

/// The replicas of the partitions of a new topic. The first replica is the preferred leader.
pub fn assignments(
    replicas: impl IntoIterator<Item = (PartitionId, Vec<NodeId>)>,
) -> Vec<CreatableReplicaAssignment> {
    replicas
        .into_iter()
        .map(|(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        })
        .collect()
}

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
    let topics = topics
        .into_iter()
        .map(|(name, replicas)| {
            let assignments =
                replicas.map(|replicas| replicas.into_iter().map(assignment).collect());
            CreatePartitionsTopic { name, count, assignments, ..Default::default() }
        })
        .collect();
    let request = CreatePartitionsRequest { topics, timeout_ms, ..Default::default() };
    cluster.call(&request).await.map(drop)
}

/// Deletes topics.
pub async fn delete(
    cluster: &mut Cluster,
    names: Vec<String>,
    timeout_ms: i32,
) -> Result<(), ClientError> {
    let topics = names
        .into_iter()
        .map(|name| DeleteTopicState { name: Some(name), ..Default::default() })
        .collect();
    cluster.call(&DeleteTopicsRequest { topics, timeout_ms, ..Default::default() }).await.map(drop)
}
