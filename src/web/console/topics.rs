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
    let count = |is: fn(&MetadataResponsePartition) -> bool| {
        topic.partitions.iter().filter(|one| is(one)).count()
    };
    json!({
        "name": topic.name,
        "internal": topic.is_internal,
        "partitions": topic.partitions.len(),
        "replicas": topic.partitions.iter().map(|one| one.replica_nodes.len()).max(),
        "lagging": count(|one| one.isr_nodes.len() < one.replica_nodes.len()),
        "leaderless": count(|one| one.leader_id < 0),
    })
}

/// Looks a topic up in fresh metadata.
pub(super) async fn found(
    cluster: &mut Cluster,
    name: &str,
) -> Result<MetadataResponseTopic, Fault> {
    Ok(topics::find(cluster, name).await?)
}

/// The offsets of partitions at one timestamp. Those that cannot be read are left out.
pub(super) async fn offsets(
    cluster: &mut Cluster,
    places: impl Iterator<Item = TopicPartition>,
    time: Millis,
) -> Result<BTreeMap<TopicPartition, Offset>, Fault> {
    Ok(known_offsets(cluster, places, time, UNCOMMITTED).await?)
}

pub(super) async fn describe(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    let topic = found(cluster, &asked.topic).await?;
    let places = || {
        topic.partitions.iter().map(|one| TopicPartition::new(&asked.topic, one.partition_index))
    };
    let begins = offsets(cluster, places(), EARLIEST).await?;
    let ends = offsets(cluster, places(), LATEST).await?;
    let partitions = places().zip(&topic.partitions).map(|(place, one)| {
        json!({
            "partition": one.partition_index,
            "leader": one.leader_id,
            "epoch": one.leader_epoch,
            "replicas": one.replica_nodes,
            "inSync": one.isr_nodes,
            "offline": one.offline_replicas,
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
