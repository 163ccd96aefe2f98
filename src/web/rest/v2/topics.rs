//! Brokers, topics and partitions in the form of version 2.

use serde_json::{Map, Value, json};

use crate::rest::call::{Answer, Call};
use crate::rest::failure::Failure;
use crate::rest::v3::configs::{self, Owner};
use crate::rest::v3::topics::{bounds, find_partition, find_topic, list_topics};
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

pub(super) async fn brokers(call: &Call<'_>) -> Result<Answer, Failure> {
    Ok(json!({"brokers": call.client().await?.cluster().node_ids().await?}).into())
}

pub(super) async fn list(call: &Call<'_>) -> Result<Answer, Failure> {
    let topics = list_topics(call.client().await?.cluster()).await?;
    Ok(topics.into_iter().filter_map(|topic| topic.name).collect::<Value>().into())
}

pub(super) async fn describe(call: &Call<'_>, name: &str) -> Result<Answer, Failure> {
    let mut client = call.client().await?;
    let topic = find_topic(client.cluster(), name).await?;
    let configs: Map<_, _> = configs::describe(client.cluster(), Owner::Topic(name))
        .await?
        .into_iter()
        .map(|config| (config.name, config.value.into()))
        .collect();
    Ok(json!({"name": name, "configs": configs, "partitions": partitions_to_json(&topic)}).into())
}

pub(super) async fn partitions(call: &Call<'_>, name: &str) -> Result<Answer, Failure> {
    Ok(partitions_to_json(&find_topic(call.client().await?.cluster(), name).await?).into())
}

pub(super) async fn partition(
    call: &Call<'_>,
    name: &str,
    partition: PartitionId,
) -> Result<Answer, Failure> {
    let topic = find_topic(call.client().await?.cluster(), name).await?;
    Ok(partition_to_json(find_partition(&topic, partition).map_err(no_partition)?).into())
}

pub(super) async fn offsets(
    call: &Call<'_>,
    name: &str,
    partition: PartitionId,
) -> Result<Answer, Failure> {
    let mut client = call.client().await?;
    find_partition(&find_topic(client.cluster(), name).await?, partition).map_err(no_partition)?;
    let [first, next] = bounds(client.cluster(), name, partition).await?;
    Ok(json!({"beginning_offset": first, "end_offset": next}).into())
}

fn no_partition(failure: Failure) -> Failure {
    Failure { code: 40402, ..failure }
}

fn partitions_to_json(topic: &MetadataResponseTopic) -> Value {
    topic.partitions.iter().map(partition_to_json).collect()
}

fn partition_to_json(partition: &MetadataResponsePartition) -> Value {
    let replicas = partition.replica_nodes.iter().map(|id| {
        json!({"broker": id, "leader": *id == partition.leader_id, "in_sync": partition.isr_nodes.contains(id)})
    });
    json!({"partition": partition.partition_index, "leader": partition.leader_id, "replicas": replicas.collect::<Value>()})
}
