//! Builds small requests, mostly for tests and simulations, and extracts results from the responses. Values only. A
//! response that does not match its request panics, because it reveals a bug.

use bytes::Bytes;

use crate::admin::topics;
use crate::partition::Target;
use vltava_protocol::types::{TopicPartition, Uuid};
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;
use vltava_protocol::wire::messages::fetch::{FetchRequest, FetchResponse};
use vltava_protocol::wire::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_protocol::wire::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_protocol::wire::messages::offset_fetch::OffsetFetchRequest;
use vltava_protocol::wire::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse,
};
use vltava_protocol::wire::records::{BatchBuilder, split};

// Each request version below is the last one that identifies topics by name.

/// The version for [`produce`].
pub const PRODUCE: i16 = 11;
/// The version for [`fetch`].
pub const FETCH: i16 = 12;
/// The version for [`commit`].
pub const COMMIT: i16 = 8;
/// The version for [`committed`].
pub const COMMITTED: i16 = 8;
/// The version for [`create`].
pub const CREATE: i16 = 7;
/// The version for [`join`].
pub const JOIN: i16 = 3;

pub fn create(topic: &str, partitions: i32, configs: &[(&str, &str)]) -> CreateTopicsRequest {
    let configs = configs.iter().map(|(name, value)| (*name, (*value).to_owned()));
    topics::create_request(vec![topics::new(topic, partitions, 1, configs)], 20_000)
}

/// One batch of `values`, optionally with a producer id, epoch and base sequence.
pub fn batch(values: &[String], producer: Option<(i64, i16, i32)>) -> Bytes {
    let mut batch = BatchBuilder::new();
    if let Some((id, epoch, sequence)) = producer {
        batch = batch.producer(id, epoch, sequence);
    }
    for value in values {
        batch.append(1_000, None, Some(value.as_bytes()));
    }
    batch.build()
}

/// Writes batches to one partition.
pub fn produce(topic: &str, partition: i32, records: Bytes) -> ProduceRequest {
    crate::produce::request((topic, Uuid::ZERO), [(partition, records)], 20_000)
}

/// The result for the only partition of a produce response.
pub fn produced(response: &ProduceResponse) -> &PartitionProduceResponse {
    &response.responses[0].partition_responses[0]
}

/// Reads one partition from an offset on.
pub fn fetch(topic: &str, partition: i32, offset: i64) -> FetchRequest {
    crate::fetch::request([Target::new(topic, partition).read_from(offset, 1 << 20)])
}

/// The error of the one partition of a fetch, and its records: offset and value.
pub fn fetched(response: &FetchResponse) -> (i16, Vec<(i64, String)>) {
    let partition = &response.responses[0].partitions[0];
    let mut records = Vec::new();
    for batch in split(partition.records.as_deref().unwrap_or_default()) {
        let batch = batch.expect("the fetched bytes are record batches");
        batch.check_crc().expect("the fetched batch has a valid CRC");
        for record in batch.payload(1 << 20).expect("the batch decompresses").records() {
            let record = record.expect("the batch has valid records");
            let value = record.value.map(|value| String::from_utf8_lossy(value).into_owned());
            records.push((record.offset, value.unwrap_or_default()));
        }
    }
    (partition.error_code, records)
}

pub fn commit(group: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: topic.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    OffsetCommitRequest { group_id: group.to_owned(), topics: vec![topic], ..Default::default() }
}

/// Asks for a group's offset in a topic.
pub fn committed(group: &str, topic: &str) -> OffsetFetchRequest {
    crate::offsets::offset_fetch(group, Some(&[TopicPartition::new(topic, 0)]), COMMITTED)
}

/// Joins a classic group.
pub fn join(group: &str, member: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol {
        name: "range".to_owned(),
        metadata: Bytes::from_static(b"\0\0"),
        ..Default::default()
    };
    JoinGroupRequest {
        group_id: group.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        member_id: member.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol],
        ..Default::default()
    }
}
