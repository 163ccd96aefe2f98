//! The small requests that several tests send, besides those of `requests`.

use super::requests::create;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::types::{NodeId, Offset, PartitionId};
use vltava_protocol::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use vltava_protocol::wire::messages::create_topics::{
    CreatableReplicaAssignment, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_quotas::keys;

/// Creates a topic with these replicas for each partition.
pub(super) fn create_assigned(topic: &str, replicas: &[&[NodeId]]) -> CreateTopicsRequest {
    let mut request = create(topic, -1, &[]);
    let assigned = |(partition_index, ids): (i32, &&[NodeId])| CreatableReplicaAssignment {
        partition_index,
        broker_ids: ids.to_vec(),
        ..Default::default()
    };
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = (0..).zip(replicas).map(assigned).collect();
    request
}

/// Deletes a topic, in version 6.
pub(super) fn delete_topic(topic: &str) -> DeleteTopicsRequest {
    let topics = vec![DeleteTopicState { name: Some(topic.into()), ..Default::default() }];
    DeleteTopicsRequest { topics, timeout_ms: 20_000, ..Default::default() }
}

pub(super) fn delete_records(
    topic: &str,
    partition_index: i32,
    offset: i64,
) -> DeleteRecordsRequest {
    let partitions = vec![DeleteRecordsPartition { partition_index, offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: topic.into(), partitions, ..Default::default() }];
    DeleteRecordsRequest { topics, timeout_ms: 60_000, ..Default::default() }
}

pub(super) fn metadata_of(topic: &str, allow_auto_topic_creation: bool) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation, ..Default::default() }
}

pub(super) fn list_offsets(
    topic: &str,
    partition_index: i32,
    timestamp: i64,
) -> ListOffsetsRequest {
    let partitions =
        vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

pub(super) fn set_configs(
    kind: ResourceType,
    name: &str,
    settings: &[(&str, &str)],
) -> IncrementalAlterConfigsRequest {
    let config = |&(name, value): &(&str, &str)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: kind.0,
        resource_name: name.into(),
        configs: settings.iter().map(config).collect(),
        ..Default::default()
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

/// A request that sets one dynamic setting of broker 1.
pub(super) fn setting(name: &str, value: &str) -> IncrementalAlterConfigsRequest {
    set_configs(ResourceType::BROKER, "1", &[(name, value)])
}

pub(super) fn describe_brokers(ids: &[&str]) -> DescribeConfigsRequest {
    let broker = |&id: &&str| DescribeConfigsResource {
        resource_type: ResourceType::BROKER.0,
        resource_name: id.into(),
        ..Default::default()
    };
    DescribeConfigsRequest { resources: ids.iter().map(broker).collect(), ..Default::default() }
}

/// Sets these quotas of the client `c` to `value`.
pub(super) fn set_quotas(names: &[&str], value: f64) -> AlterClientQuotasRequest {
    let entity_type = keys::CLIENT_ID.into();
    let entity_name = Some("c".into());
    let entity = vec![EntityData { entity_type, entity_name, ..Default::default() }];
    let ops = names.iter().map(|&key| OpData { key: key.into(), value, ..Default::default() });
    let entries = vec![EntryData { entity, ops: ops.collect(), ..Default::default() }];
    AlterClientQuotasRequest { entries, ..Default::default() }
}

/// Has the share group `s` begin at `start_offset` in partitions of the topic `t`.
pub(super) fn alter_share_offsets(
    partitions: impl Iterator<Item = PartitionId>,
    start_offset: Offset,
) -> AlterShareGroupOffsetsRequest {
    let partition = |partition_index| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
        ..Default::default()
    };
    let topic_name = "t".into();
    let partitions = partitions.map(partition).collect();
    let topic = AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() };
    AlterShareGroupOffsetsRequest {
        group_id: "s".into(),
        topics: vec![topic],
        ..Default::default()
    }
}
