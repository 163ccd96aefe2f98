//! Topics: the list, one of them, and changes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use vltava_client::Cluster;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::admin::topics;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

/// How long a change may take, in ms.
pub(super) const CHANGE_MS: i32 = 10_000;
/// The isolation level read_uncommitted: records of open transactions count too.
pub(super) const UNCOMMITTED: i8 = 0;

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) topic: String,
}

#[derive(Deserialize)]
pub(super) struct Extended {
    topic: String,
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

/// Looks a topic up in fresh metadata.
pub(super) async fn find_topic(
    cluster: &mut Cluster,
    name: &str,
) -> Result<MetadataResponseTopic, Fault> {
    Ok(topics::find(cluster, name).await?)
}

/// Returns the partitions' offsets at `time`, which may be `EARLIEST` or `LATEST`. Partitions that
/// cannot be read are left out.
pub(super) async fn offsets(
    cluster: &mut Cluster,
    places: impl Iterator<Item = TopicPartition>,
    time: Millis,
) -> Result<BTreeMap<TopicPartition, Offset>, Fault> {
    Ok(known_offsets(cluster, places, time, UNCOMMITTED).await?)
}

/// Describes a topic, with the leader, the replicas and the offsets of each partition.
pub(super) async fn describe(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    let topic = find_topic(cluster, &asked.topic).await?;
    let places = || {
        topic
            .partitions
            .iter()
            .map(|partition| TopicPartition::new(&asked.topic, partition.partition_index))
    };
    let begins = offsets(cluster, places(), EARLIEST).await?;
    let ends = offsets(cluster, places(), LATEST).await?;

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

pub(super) async fn delete(cluster: &mut Cluster, asked: Named) -> Result<Value, Fault> {
    topics::delete(cluster, vec![asked.topic], CHANGE_MS).await?;
    Ok(json!({}))
}

pub(super) async fn extend(cluster: &mut Cluster, asked: Extended) -> Result<Value, Fault> {
    topics::add_partitions(cluster, [(asked.topic, None)], asked.partitions, CHANGE_MS).await?;
    Ok(json!({}))
}
