//! Topics: the list, one of them, and changes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::lacks::Lacks;
use vltava_client::Cluster;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_operations::topic_usage;
use vltava_protocol::topic_usage::Question;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicPartition};
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

/// How long a change may take, in ms.
pub(super) const CHANGE_MS: i32 = 10_000;
/// The isolation level read_uncommitted: records of open transactions count too.
const UNCOMMITTED: i8 = 0;

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) topic: String,
}

/// The topic that a user has seen. Another topic may have got its name since.
#[derive(Deserialize)]
pub(super) struct Seen {
    topic: String,
    id: String,
}

#[derive(Deserialize)]
pub(super) struct Extended {
    topic: String,
    id: Option<String>,
    partitions: i32,
}

#[derive(Deserialize)]
pub(super) struct Created {
    topic: String,
    /// The number of partitions; −1 for the cluster's default, as for `replicas`.
    partitions: i32,
    replicas: i16,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

pub(super) async fn list(cluster: &mut Cluster) -> Result<Value, Fault> {
    let topics = cluster.metadata(None, false).await?.topics;
    Ok(json!({"topics": topics.iter().map(summary).collect::<Vec<_>>()}))
}

fn summary(topic: &MetadataResponseTopic) -> Value {
    let count = |predicate: fn(&MetadataResponsePartition) -> bool| {
        topic.partitions.iter().filter(|partition| predicate(partition)).count()
    };
    json!({
        "name": topic.name,
        "internal": topic.is_internal,
        "partitions": topic.partitions.len(),
        "replicas": topic.partitions.iter().map(|partition| partition.replica_nodes.len()).max(),
        "lagging": count(|partition| partition.isr_nodes.len() < partition.replica_nodes.len()),
        "leaderless": count(|partition| partition.leader_id < 0),
    })
}

/// Lists the topics' sizes, last uses and groups, as `vltava topic-usage --json` does.
pub(super) async fn usage(
    cluster: &mut Cluster,
    asked: &Question,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let usage = topic_usage::list(cluster, asked).await?;
    for sentence in &usage.missing {
        lacks.add(sentence.clone());
    }
    Ok(json!(usage))
}

/// Looks a topic up in fresh metadata.
pub(super) async fn find_topic(
    cluster: &mut Cluster,
    name: &str,
) -> Result<MetadataResponseTopic, Fault> {
    Ok(topics::find(cluster, name).await?)
}

/// Looks up the topic of a change. Fails if it is not the one with the `id` that the user has seen.
pub(super) async fn find_same_topic(
    cluster: &mut Cluster,
    name: &str,
    id: Option<&str>,
) -> Result<MetadataResponseTopic, Fault> {
    let topic = find_topic(cluster, name).await?;
    if id.is_some_and(|id| id != topic.topic_id.to_string()) {
        return Err(Fault::changed(format!("{name} was deleted and created anew meanwhile.")));
    }
    Ok(topic)
}

/// Returns the partitions' offsets at `time`, which may be `EARLIEST` or `LATEST`. The partitions
/// that cannot be read go to `lacks`.
pub(super) async fn offsets(
    cluster: &mut Cluster,
    places: impl Iterator<Item = TopicPartition>,
    time: Millis,
    lacks: &mut Lacks,
) -> BTreeMap<TopicPartition, Offset> {
    offsets_at_level(cluster, places, time, UNCOMMITTED, lacks).await
}

/// As [`offsets`], for readers with an isolation `level`.
pub(super) async fn offsets_at_level(
    cluster: &mut Cluster,
    places: impl Iterator<Item = TopicPartition>,
    time: Millis,
    level: i8,
    lacks: &mut Lacks,
) -> BTreeMap<TopicPartition, Offset> {
    let mut by_leader: BTreeMap<Option<NodeId>, Vec<TopicPartition>> = BTreeMap::new();
    for place in places {
        // A partition that does not exist is not missing.
        if cluster.has(&place) {
            by_leader.entry(cluster.leader(&place.topic, place.partition)).or_default().push(place);
        }
    }

    // Each leader is asked by itself, so that its failure costs only its own partitions.
    let mut found = BTreeMap::new();
    for places in by_leader.into_values() {
        let known = known_offsets(cluster, places.clone(), time, level).await.unwrap_or_default();
        lacks.add_partitions(places.into_iter().filter(|place| !known.contains_key(place)));
        found.extend(known);
    }
    found
}

/// Describes a topic, with the leader, the replicas and the offsets of each partition.
pub(super) async fn describe(
    cluster: &mut Cluster,
    asked: &Named,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let topic = find_topic(cluster, &asked.topic).await?;
    let places = || {
        topic
            .partitions
            .iter()
            .map(|partition| TopicPartition::new(&asked.topic, partition.partition_index))
    };
    let begins = offsets(cluster, places(), EARLIEST, lacks).await;
    let ends = offsets(cluster, places(), LATEST, lacks).await;

    let partitions = places().zip(&topic.partitions).map(|(place, partition)| {
        json!({
            "partition": partition.partition_index,
            "leader": partition.leader_id,
            "epoch": partition.leader_epoch,
            "replicas": partition.replica_nodes,
            "inSync": partition.isr_nodes,
            "offline": partition.offline_replicas,
            "begin": begins.get(&place),
            "end": ends.get(&place),
        })
    });
    Ok(json!({
        "name": topic.name,
        "id": topic.topic_id.to_string(),
        "internal": topic.is_internal,
        "partitions": partitions.collect::<Vec<_>>(),
    }))
}

pub(super) async fn create(cluster: &mut Cluster, asked: Created) -> Result<Value, Fault> {
    let topic = topics::new(asked.topic, asked.partitions, asked.replicas, asked.configs);
    cluster.call(&topics::create_request(vec![topic], CHANGE_MS)).await?;
    Ok(json!({}))
}

/// Deletes a topic by its id, so that not even a topic that is created in this moment is hit.
pub(super) async fn delete(cluster: &mut Cluster, asked: &Seen) -> Result<Value, Fault> {
    let topic_id = find_same_topic(cluster, &asked.topic, Some(&asked.id)).await?.topic_id;
    let topics = vec![DeleteTopicState { name: None, topic_id, ..Default::default() }];
    cluster
        .call(&DeleteTopicsRequest { topics, timeout_ms: CHANGE_MS, ..Default::default() })
        .await?;
    Ok(json!({}))
}

pub(super) async fn extend(cluster: &mut Cluster, asked: Extended) -> Result<Value, Fault> {
    find_same_topic(cluster, &asked.topic, asked.id.as_deref()).await?;
    topics::add_partitions(cluster, [(asked.topic, None)], asked.partitions, CHANGE_MS).await?;
    Ok(json!({}))
}
