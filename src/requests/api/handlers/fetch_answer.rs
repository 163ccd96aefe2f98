//! Encodes the fetch response by hand, so that records stay in their files until they are sent.
//!
//! The fields around the records use the generated codec. Only the lengths that span several pieces are written here.
//!
//! ```text
//! head   length │ header │ throttle time │ error │ session │ topics… │ partition … length of records │
//! tail   ├ a piece of a file: records
//!        ├ bytes: tags, the next partition … length of records
//!        ├ a piece of a file
//!        └ bytes: the last tags
//! ```
//!
//! `throttle_time_ms` is always 0: throttled clients get `throttled_response` instead. After the frame's length is
//! written, exactly so many bytes must follow. A file that has become shorter ends the connection (see `net::output`).

use bytes::Bytes;
use smallvec::SmallVec;

use super::fetch_read::Read;
use crate::api::answer::{Answer, Outgoing};
use crate::api::context::{Call, Head};
use crate::api::fetch_session::{TopicRef, Wanted};
use crate::api::masks::clearance::Cleared;
use crate::api::rope::Rope;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{NONE, NodeId};
use vltava_protocol::wire::codec::{EncodeError, Wire};
use vltava_protocol::wire::messages::fetch::{
    FetchRequest, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use vltava_runtime::turns::pause_among;

/// Encodes the response with the partitions that are marked in `included`. `wanted`, `reads` and
/// `included` have the same order.
pub(in crate::api) async fn build(
    call: &Call,
    session_id: i32,
    wanted: &[Wanted],
    reads: Cleared<Vec<Read>>,
    included: &[bool],
) -> Answer {
    let mut reads = reads.into_inner();
    let mut partitions: SmallVec<[_; 7]> = wanted
        .iter()
        .zip(&mut reads)
        .zip(included)
        .filter(|(_, included)| **included)
        .map(|(partition, _)| partition)
        .collect();

    // From version 16 on, the response has the endpoints of the leaders to which errors refer.
    let nodes =
        if call.version >= 16 { fill_in_leaders(call, &mut partitions) } else { Vec::new() };
    match encode(call.head(), session_id, &mut partitions, nodes).await {
        Ok(outgoing) => Answer::Frame(outgoing),
        Err(error) => {
            tracing::error!(version = call.version, %error, "fetch response cannot be encoded");
            Answer::Close
        }
    }
}

/// Fills in the current leader of each partition that another node leads, and returns those nodes' endpoints (KIP-951).
fn fill_in_leaders(call: &Call, partitions: &mut [(&Wanted, &mut Read)]) -> Vec<NodeEndpoint> {
    let image = call.context.image.load();
    let mut leaders: Vec<NodeId> = Vec::new();
    for (wanted, read) in partitions {
        // Only a partition whose error refers the client to the leader has this field.
        let Some(leader) = read.leader() else { continue };
        // Without an epoch, this node has no replica of the partition, and only the metadata says
        // who leads it.
        if leader.leader_epoch == NONE
            && let TopicRef::Id(topic_id) = wanted.topic
            && let Some(partition) = image.topics.partition_by_id(topic_id, wanted.partition)
        {
            leader.leader_id = partition.leader;
            leader.leader_epoch = partition.leader_epoch;
        }
        if leader.leader_id >= 0 && !leaders.contains(&leader.leader_id) {
            leaders.push(leader.leader_id);
        }
    }

    leaders
        .into_iter()
        .filter_map(|node_id| {
            let (host, port, rack) = call.broker_address(&image, node_id)?;
            Some(NodeEndpoint { node_id, host, port, rack, ..Default::default() })
        })
        .collect()
}

/// Writes the response field by field, in the order of its schema. The [`Rope`] refers to records
/// in their files instead of copying them. `nodes` are the endpoints of the leaders that the
/// response names.
async fn encode(
    head: Head,
    session_id: i32,
    partitions: &mut [(&Wanted, &mut Read)],
    nodes: Vec<NodeEndpoint>,
) -> Result<Outgoing, EncodeError> {
    let version = head.version;
    let mut rope =
        Rope::begin::<FetchRequest>(head, partitions.iter().map(|(_, read)| read.bytes()))?;
    rope.writer.i32(0); // throttle time
    if version >= 7 {
        rope.writer.i16(0); // error code
        rope.writer.i32(session_id);
    }

    // Partitions of the same topic in a row share its header.
    rope.count(partitions.chunk_by(|(left, _), (right, _)| left.topic == right.topic).count());
    let partition_count = partitions.len();
    for topic_partitions in
        partitions.chunk_by_mut(|(left, _), (right, _)| left.topic == right.topic)
    {
        let (first, _) = &topic_partitions[0];
        write_topic(&mut rope, &first.topic)?;
        rope.count(topic_partitions.len());
        for (_, read) in topic_partitions {
            pause_among(partition_count).await;
            write_partition(&mut rope, read)?;
        }
        rope.no_tags();
    }

    // The endpoints are the response's tagged field 0.
    if nodes.is_empty() {
        rope.no_tags();
    } else {
        rope.writer.tag_count(1)?;
        rope.writer.tagged(0, |writer| nodes.write(writer, version))?;
    }
    Ok(rope.finish())
}

fn write_topic(rope: &mut Rope, topic: &TopicRef) -> Result<(), EncodeError> {
    let version = rope.version;
    match topic {
        TopicRef::Id(id) => rope.writer.put(id.as_bytes()),
        TopicRef::Name(name) => name.write(&mut rope.writer, version)?,
    }
    Ok(())
}

/// Writes one partition of the response, and takes its records out of `read`.
fn write_partition(rope: &mut Rope, read: &mut Read) -> Result<(), EncodeError> {
    // Vltava's own tagged fields, which only followers get: the position after these records in a
    // stream of fetches, the offset from which the leader has all tombstones and markers, and what
    // the leader has removed from its log.
    let removals = read.removals.as_ref().map(|removals| (tag::REMOVALS, removals.encode()));
    let stream_position = read.sent.map(|sent| (tag::STREAM, sent.encode()));
    let complete_from =
        read.complete_from.map(|offset| (tag::COMPLETE_FROM, offset.to_be_bytes().to_vec()));

    let Read { data, slices, .. } = read;
    // Records that are copied into the response are read now, before their length is written, so
    // that a read error can still become the partition's error.
    if let Err(error) = rope.load(slices) {
        tracing::error!(partition = data.partition_index, %error, "records cannot be read");
        *data = unreadable(data);
    }
    data.records = Some(Bytes::new());
    adapt_to_version(data, rope.version);

    // Without records, the generated codec writes everything, and only the removals are sent.
    if slices.is_empty() {
        if let Some((tag, bytes)) = &removals
            && rope.flexible
        {
            data.unknown_tags.push(*tag, bytes);
        }
        return data.write(&mut rope.writer, rope.version);
    }

    write_fields_before_records(rope, data)?;
    rope.records(std::mem::take(slices));
    if rope.flexible {
        write_tags(rope, &[stream_position, complete_from, removals])?;
    }
    Ok(())
}

/// Replaces what a client with this `version` of Fetch does not know.
fn adapt_to_version(data: &mut PartitionData, version: i16) {
    // Clients up to Fetch v5 do not know KAFKA_STORAGE_ERROR, and would give up.
    if version <= 5 && data.error_code == ErrorCode::KafkaStorageError.code() {
        data.error_code = ErrorCode::NotLeaderOrFollower.code();
    }
    // The response has the current leader only from v12 on.
    if version < 12 {
        data.current_leader = LeaderIdAndEpoch::default();
    }
}

/// Writes `data` up to its records, which are its last field. `data` must have empty records and no
/// tagged fields.
///
/// The generated codec can only write all of `data`, so the end of its output is cut off.
fn write_fields_before_records(rope: &mut Rope, data: &PartitionData) -> Result<(), EncodeError> {
    data.write(&mut rope.writer, rope.version)?;
    // A compact length and the number of tags, one byte each, or four bytes of length.
    let empty_records_bytes = if rope.flexible { 2 } else { 4 };
    let written = rope.writer.len();
    rope.writer.buffer().truncate(written - empty_records_bytes);
    Ok(())
}

/// Writes those of the tagged fields that are present, after their number.
fn write_tags(rope: &mut Rope, tags: &[Option<(u32, Vec<u8>)>]) -> Result<(), EncodeError> {
    rope.writer.tag_count(tags.iter().flatten().count())?;
    for (tag, bytes) in tags.iter().flatten() {
        rope.writer.tagged(*tag, |writer| {
            writer.put(bytes);
            Ok(())
        })?;
    }
    Ok(())
}

/// The topics of the response to a request that fails as a whole, with `code` at each partition.
/// Clients before version 13 look for the error there.
pub(super) fn refuse_each_partition(
    request: &FetchRequest,
    code: ErrorCode,
) -> Vec<FetchableTopicResponse> {
    request
        .topics
        .iter()
        .map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| PartitionData {
                partition_index: partition.partition,
                error_code: code.code(),
                high_watermark: -1,
                records: Some(Bytes::new()),
                ..Default::default()
            });
            FetchableTopicResponse {
                topic: topic.topic.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        })
        .collect()
}

/// The response for a partition whose records cannot be read.
fn unreadable(data: &PartitionData) -> PartitionData {
    PartitionData {
        partition_index: data.partition_index,
        error_code: ErrorCode::KafkaStorageError.code(),
        high_watermark: -1,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use super::*;
    use crate::api::answer::Part;
    use crate::api::frame;
    use crate::api::rope::SLICE_COPY_BYTES_MAX;
    use vltava_log::files::{File, Files, disk::Disk};
    use vltava_log::view::RecordsSlice;
    use vltava_protocol::types::Uuid;
    use vltava_protocol::wire::exchange::{self, LENGTH_BYTES};
    use vltava_protocol::wire::message::Message;
    use vltava_protocol::wire::messages::fetch::{
        EpochEndOffset, FetchResponse, FetchableTopicResponse,
    };

    /// A fake file with the records of all partitions, one after the other.
    struct Records {
        file: Arc<dyn File>,
        bytes: Vec<u8>,
        _dir: tempfile::TempDir,
    }

    impl Records {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let bytes: Vec<u8> = (0..200_000_u32).map(|at| (at % 251) as u8).collect();
            let file = Disk.create(&dir.path().join("records")).unwrap();
            file.pwritev(&mut [io::IoSlice::new(&bytes)], 0).unwrap();
            Self { file, bytes, _dir: dir }
        }

        fn slice(&self, position: usize, len: usize) -> RecordsSlice {
            RecordsSlice::new(self.file.clone(), position as u64, len)
        }
    }

    /// A partition's response fields, and the file positions and lengths of its records.
    fn partition(index: i32, version: i16) -> (PartitionData, Vec<(usize, usize)>) {
        let data = PartitionData {
            partition_index: index,
            high_watermark: 7_000_000_019,
            last_stable_offset: if version >= 4 { 7_000_000_000 } else { -1 },
            log_start_offset: if version >= 5 { i64::from(index) << 33 } else { -1 },
            preferred_read_replica: -1,
            ..Default::default()
        };
        match index % 5 {
            0 => (data, vec![]),
            1 => (data, vec![(10, 500)]),
            // Two segments, of which one is sent from its file.
            2 => (data, vec![(0, 60_000), (70_000, 90)]),
            3 => (
                data,
                vec![(3, SLICE_COPY_BYTES_MAX + 1), (100_000, SLICE_COPY_BYTES_MAX), (9, 100_000)],
            ),
            _ if version >= 12 => {
                let diverging_epoch =
                    EpochEndOffset { epoch: 3, end_offset: 9, ..Default::default() };
                (PartitionData { diverging_epoch, ..data }, vec![])
            }
            _ => (PartitionData { error_code: 1, ..data }, vec![]),
        }
    }

    fn wanted_of(topic: TopicRef, partition: i32) -> Wanted {
        Wanted {
            topic,
            partition,
            fetch_offset: 0,
            max_bytes: i32::MAX,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
        }
    }

    fn flat(outgoing: Outgoing) -> Vec<u8> {
        let mut bytes = outgoing.head.to_vec();
        for part in outgoing.tail {
            match part {
                Part::Bytes(more) => bytes.extend(more),
                Part::Shared(more) => bytes.extend(more),
                Part::File(slice) => slice.read_into(&mut bytes).unwrap(),
            }
        }
        bytes
    }

    #[tokio::test]
    async fn the_hand_encoded_response_equals_the_generated_encoding() {
        let records = Records::new();
        for version in FetchResponse::VERSIONS {
            for shape in [&[][..], &[1], &[5], &[3, 1, 130], &[1; 130]] {
                let head = Head { version, correlation_id: i32::from(version) << 20 };
                let mut wanted = Vec::new();
                let mut reads = Vec::new();
                let mut responses = Vec::new();
                for (place, count) in shape.iter().enumerate() {
                    let name = format!("topic-{place}");
                    let id = Uuid::random();
                    let mut topic = FetchableTopicResponse::default();
                    match version {
                        13.. => topic.topic_id = id,
                        _ => topic.topic = name.as_str().into(),
                    }
                    for index in 0..*count {
                        let named = match version {
                            13.. => TopicRef::Id(id),
                            _ => TopicRef::Name(name.as_str().into()),
                        };
                        wanted.push(wanted_of(named, index));
                        let (data, places) = partition(index, version);
                        let slices = places.iter().map(|(at, len)| records.slice(*at, *len));
                        reads.push(Read::with_slices(data.clone(), slices.collect()));
                        let all: Vec<&[u8]> =
                            places.iter().map(|(at, len)| &records.bytes[*at..at + len]).collect();
                        topic
                            .partitions
                            .push(PartitionData { records: Some(all.concat().into()), ..data });
                    }
                    responses.push(topic);
                }
                let session_id = if version >= 7 { 77 } else { 0 };
                let mut nodes = Vec::new();
                if version >= 16 && shape.len() > 1 {
                    let host = "there".to_owned();
                    nodes.push(NodeEndpoint { node_id: 7, host, port: 9, ..Default::default() });
                }
                let node_endpoints = nodes.clone();
                let response =
                    FetchResponse { session_id, responses, node_endpoints, ..Default::default() };
                let Answer::Frame(schema) = frame::<FetchRequest>(head, &response) else {
                    panic!("the schema writes it")
                };
                let shown = &mut Vec::from_iter(wanted.iter().zip(&mut reads));
                let hand = encode(head, session_id, shown, nodes).await.unwrap();
                assert!(flat(hand) == flat(schema), "version {version}, {shape:?}");
            }
        }
    }

    /// Old clients treat an unknown error code as fatal.
    #[tokio::test]
    async fn old_clients_get_no_storage_error() {
        let storage = ErrorCode::KafkaStorageError;
        for (version, included) in [(4, ErrorCode::NotLeaderOrFollower), (6, storage)] {
            let head = Head { version, correlation_id: 7 };
            let data = PartitionData { error_code: storage.code(), ..Default::default() };
            let wanted = wanted_of(TopicRef::Name("t".into()), 0);
            let shown = &mut [(&wanted, &mut Read::with_slices(data, Vec::new()))];
            let answer = encode(head, 0, shown, Vec::new()).await.unwrap();
            let answer = Bytes::from(flat(answer)).slice(LENGTH_BYTES..);
            let answer = exchange::decode::<FetchRequest>(answer, version).unwrap();
            assert_eq!(answer.responses[0].partitions[0].error_code, included.code());
        }
    }
}
