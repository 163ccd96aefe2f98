//! Encodes the response to ShareFetch by hand, so that records stay in their files until they are sent.
//!
//! Each row combines the records that were read with the result of the acknowledgements: a partition may have either,
//! or both.

use std::collections::BTreeMap;

use super::share_acknowledge::Applied;
use super::share_read::Taken;
use crate::api::answer::{Answer, Outgoing};
use crate::api::context::{Call, Head};
use crate::api::rope::Rope;
use vltava_log::view::RecordsSlice;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NONE, NodeId, TopicId, TopicIdPartition};
use vltava_protocol::wire::codec::{EncodeError, Wire};
use vltava_protocol::wire::messages::share_fetch::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest,
};
use vltava_runtime::turns::pause_if_due;

/// The fields of a response beside its partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::api) struct ResponseFields {
    pub(in crate::api) throttle_time_ms: i32,
    pub(in crate::api) lock_timeout_ms: i32,
}

/// The current leaders of partitions that this node does not lead.
#[derive(Debug, Default)]
pub(in crate::api) struct Leaders(Vec<NodeId>);

impl Leaders {
    /// Returns the current leader of a partition that was refused with `error`, if asking another
    /// leader may help, and remembers it for [`Self::endpoints`].
    pub(in crate::api) fn add(
        &mut self,
        call: &Call,
        id: TopicIdPartition,
        error: Option<ErrorCode>,
    ) -> LeaderIdAndEpoch {
        let is_elsewhere =
            matches!(error, Some(ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch));
        if !is_elsewhere {
            return LeaderIdAndEpoch::default();
        }

        let image = call.context.image.load();
        let Some(partition) = image.topics.partition_by_id(id.topic_id, id.partition) else {
            return LeaderIdAndEpoch { leader_id: NONE, leader_epoch: NONE, ..Default::default() };
        };
        let leader_id = partition.leader;
        let leader_epoch = partition.leader_epoch;
        if leader_id >= 0 && !self.0.contains(&leader_id) {
            self.0.push(leader_id);
        }
        LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() }
    }

    /// The endpoints of these leaders.
    pub(in crate::api) fn endpoints(&self, call: &Call) -> Vec<NodeEndpoint> {
        let image = call.context.image.load();
        self.0
            .iter()
            .filter_map(|&node_id| {
                let (host, port, rack) = call.broker_address(&image, node_id)?;
                Some(NodeEndpoint { node_id, host, port, rack, ..Default::default() })
            })
            .collect()
    }
}

/// One partition of the response, with its records as byte ranges in files.
type Row = (PartitionData, Vec<RecordsSlice>);

/// Encodes the response, with a row for each partition that was read (`taken`) or that had
/// acknowledgements (`applied`). `fields` has the response's top-level fields.
pub(in crate::api) async fn build(
    call: &Call,
    fields: ResponseFields,
    taken: Vec<Taken>,
    applied: &[Applied],
) -> Answer {
    // `leaders` collects the current leaders to which errors refer the client.
    let mut leaders = Leaders::default();
    let mut topics: BTreeMap<TopicId, BTreeMap<i32, Row>> = BTreeMap::new();
    for taken in taken {
        pause_if_due().await;
        let data = PartitionData {
            partition_index: taken.id.partition,
            error_code: taken.error.map_or(0, ErrorCode::code),
            current_leader: leaders.add(call, taken.id, taken.error),
            acquired_records: taken.acquired,
            ..Default::default()
        };
        topics
            .entry(taken.id.topic_id)
            .or_default()
            .insert(taken.id.partition, (data, taken.slices.into_inner()));
    }

    // Add the results of the acknowledgements, in a new row if the partition was not read.
    for applied in applied {
        let partition = applied.id.partition;
        let rows = topics.entry(applied.id.topic_id).or_default();
        let (data, _) = rows.entry(partition).or_insert_with(|| {
            (PartitionData { partition_index: partition, ..Default::default() }, Vec::new())
        });
        data.acknowledge_error_code = applied.code();
        data.acknowledge_error_message = applied.message();
    }

    match encode(call.head(), fields, topics, &leaders.endpoints(call)).await {
        Ok(outgoing) => Answer::Frame(outgoing),
        Err(error) => {
            tracing::error!(version = call.version, %error, "share fetch response cannot be encoded");
            Answer::Close
        }
    }
}

/// Writes the response field by field, in the order of its schema. The [`Rope`] refers to records
/// in their files instead of copying them. `nodes` are the endpoints of the leaders that the
/// response names.
async fn encode(
    head: Head,
    fields: ResponseFields,
    topics: BTreeMap<TopicId, BTreeMap<i32, Row>>,
    nodes: &[NodeEndpoint],
) -> Result<Outgoing, EncodeError> {
    let mut rope = Rope::begin::<ShareFetchRequest>(head, [])?;
    let version = head.version;
    rope.writer.i32(fields.throttle_time_ms);
    rope.writer.i16(0); // error code
    None::<String>.write(&mut rope.writer, version)?; // error message
    rope.writer.i32(fields.lock_timeout_ms);

    rope.count(topics.len());
    for (id, rows) in topics {
        rope.writer.put(id.as_bytes());
        rope.count(rows.len());
        for (data, slices) in rows.into_values() {
            pause_if_due().await;
            write_partition(&mut rope, data, slices)?;
        }
        rope.no_tags();
    }

    rope.count(nodes.len());
    for node in nodes {
        node.write(&mut rope.writer, version)?;
    }
    rope.no_tags();
    Ok(rope.finish())
}

/// Encodes a partition without records, then inserts the records.
fn write_partition(
    rope: &mut Rope,
    mut data: PartitionData,
    mut slices: Vec<RecordsSlice>,
) -> Result<(), EncodeError> {
    // Records that are copied into the response are read now, before their length is written, so
    // that a read error can still become the partition's error.
    if let Err(error) = rope.load(&mut slices) {
        tracing::error!(partition = data.partition_index, %error, "records cannot be read");
        data.error_code = ErrorCode::KafkaStorageError.code();
        data.acquired_records.clear();
    }

    let acquired = std::mem::take(&mut data.acquired_records);
    data.write(&mut rope.writer, rope.version)?;
    // The encoding ends with three bytes: empty records, empty acquired records, no tags. They are
    // cut off, and the real fields are written instead.
    let written = rope.writer.len();
    rope.writer.buffer().truncate(written - 3);

    rope.records(slices);
    rope.count(acquired.len());
    for range in &acquired {
        range.write(&mut rope.writer, rope.version)?;
    }
    rope.no_tags();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::api::answer::Part;
    use vltava_log::files::{Files, disk::Disk};
    use vltava_protocol::types::Uuid;
    use vltava_protocol::wire::exchange::{self, LENGTH_BYTES};
    use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;

    #[tokio::test]
    async fn the_generated_decoder_reads_the_hand_encoded_response() {
        let dir = tempfile::tempdir().unwrap();
        let file = Disk.create(&dir.path().join("records")).unwrap();
        let stored: Vec<u8> = (0..9_000_u32).map(|at| (at % 251) as u8).collect();
        file.pwritev(&mut [std::io::IoSlice::new(&stored)], 0).unwrap();
        let file: Arc<dyn vltava_log::files::File> = file;
        let acquired = AcquiredRecords {
            first_offset: 3,
            last_offset: 9,
            delivery_count: 2,
            ..Default::default()
        };
        let rows: BTreeMap<i32, Row> = (0..3)
            .map(|index| {
                let ranges = vec![acquired.clone(); index as usize];
                let data = PartitionData {
                    partition_index: index,
                    acknowledge_error_code: index as i16,
                    acquired_records: ranges,
                    ..Default::default()
                };
                let slices =
                    (0..index).map(|at| RecordsSlice::new(file.clone(), at as u64 * 50, 4_000));
                (index, (data, slices.collect()))
            })
            .collect();
        let topic_id = Uuid::random();
        let nodes =
            [NodeEndpoint { node_id: 7, host: "there".into(), port: 9, ..Default::default() }];
        for version in [1, 2] {
            let fields = ResponseFields { throttle_time_ms: 5, lock_timeout_ms: 30_000 };
            let topics = BTreeMap::from([(topic_id, rows.clone())]);
            let outgoing =
                encode(Head { version, correlation_id: 1 }, fields, topics, &nodes).await.unwrap();
            let mut bytes = outgoing.head.to_vec();
            for part in outgoing.tail {
                let Part::Bytes(more) = part else { panic!("small records are copied") };
                bytes.extend(more);
            }
            let answer = Bytes::from(bytes).slice(LENGTH_BYTES..);
            let response = exchange::decode::<ShareFetchRequest>(answer, version).unwrap();
            assert_eq!(
                (response.throttle_time_ms, response.acquisition_lock_timeout_ms),
                (5, 30_000)
            );
            assert_eq!(response.node_endpoints, nodes);
            let [topic] = &*response.responses else { panic!("one topic") };
            assert_eq!(topic.topic_id, topic_id);
            for (index, partition) in topic.partitions.iter().enumerate() {
                assert_eq!(partition.partition_index, index as i32);
                assert_eq!(partition.acknowledge_error_code, index as i16);
                assert_eq!(partition.acquired_records, vec![acquired.clone(); index]);
                let records: Vec<_> =
                    (0..index).flat_map(|at| stored[at * 50..][..4_000].to_vec()).collect();
                assert!(partition.records == records);
            }
        }
    }
}
