//! Asks one broker for the records of `__remote_log_metadata` that it leads, as a consumer does, and decodes them.

use bytes::Bytes;

use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NONE, NodeId, Offset, PartitionId, TopicId};
use vltava_protocol::wire::codec::DecodeError;
use vltava_protocol::wire::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_protocol::wire::records::split;
use vltava_protocol::wire::stored::remote_log::RemoteLogRecord;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::remote_log::REMOTE_LOG_TOPIC;

/// How long a broker waits for records, in ms. A partition that is wanted meanwhile waits as long.
const WAIT_MS: i32 = 500;
/// The most bytes of one partition, and of one response.
const BYTES_MAX: [i32; 2] = [1 << 20, 8 << 20];
/// The most that a compressed batch may decompress to.
const UNPACKED_MAX: usize = 64 << 20;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// A partition that is to be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadRequest {
    pub(super) number: PartitionId,
    /// The leader epoch, which fences a former leader: that may lack records that this broker has relied on.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) offset: Offset,
    /// Whether its end is not known yet.
    pub(super) needs_end: bool,
}

/// Something that was found out about a partition.
#[derive(Debug)]
pub(super) enum News {
    /// Its committed records end here.
    End(Offset),
    /// Batches from this offset on; perhaps none.
    Records(Offset, Bytes),
    /// The partition does not have the requested offset, and starts here.
    OutOfRange(Offset),
    Failed(ErrorCode),
}

/// Makes one round of requests to `leader`.
pub(super) async fn ask(
    peers: &Peers,
    leader: NodeId,
    topic_id: TopicId,
    read_requests: Vec<ReadRequest>,
) -> Vec<(PartitionId, News)> {
    // A fetch reports the high watermark too, but that of a new leader may be below an earlier one (KIP-207).
    let new: Vec<_> = read_requests.iter().copied().filter(|wanted| wanted.needs_end).collect();
    let mut news = list(peers, leader, &new, LATEST, News::End).await;
    let waits = !news.iter().any(|(_, one)| matches!(one, News::End(_)));
    let mut lost = Vec::new();
    match peers.ask(leader, &fetch(topic_id, &read_requests, waits)).await {
        Ok(response) if response.error_code == 0 => {
            for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                let number = data.partition_index;
                let Some(wanted) = read_requests.iter().find(|wanted| wanted.number == number)
                else {
                    continue;
                };
                match code(data.error_code) {
                    ErrorCode::None => {
                        news.push((
                            number,
                            News::Records(wanted.offset, data.records.unwrap_or_default()),
                        ));
                    }
                    ErrorCode::OffsetOutOfRange => lost.push(*wanted),
                    other => news.push((number, News::Failed(other))),
                }
            }
        }
        failed => {
            let error = failed.map_or_else(|error| error, |response| code(response.error_code));
            news.extend(read_requests.iter().map(|wanted| (wanted.number, News::Failed(error))));
        }
    }
    news.extend(list(peers, leader, &lost, EARLIEST, News::OutOfRange).await);
    news
}

pub(super) fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number).unwrap_or(ErrorCode::UnknownServerError)
}

fn fetch(topic_id: TopicId, read_requests: &[ReadRequest], waits: bool) -> FetchRequest {
    let partition = |wanted: &ReadRequest| FetchPartition {
        partition: wanted.number,
        current_leader_epoch: wanted.leader_epoch,
        fetch_offset: wanted.offset,
        partition_max_bytes: BYTES_MAX[0],
        ..Default::default()
    };
    let (topic, partitions) =
        (REMOTE_LOG_TOPIC.to_owned(), read_requests.iter().map(partition).collect());
    FetchRequest {
        max_wait_ms: if waits { WAIT_MS } else { 0 },
        min_bytes: 1,
        max_bytes: BYTES_MAX[1],
        topics: vec![FetchTopic { topic, topic_id, partitions, ..Default::default() }],
        ..Default::default()
    }
}

async fn list(
    peers: &Peers,
    leader: NodeId,
    read_requests: &[ReadRequest],
    timestamp: i64,
    found: fn(Offset) -> News,
) -> Vec<(PartitionId, News)> {
    if read_requests.is_empty() {
        return Vec::new();
    }
    let partition = |wanted: &ReadRequest| ListOffsetsPartition {
        partition_index: wanted.number,
        current_leader_epoch: wanted.leader_epoch,
        timestamp,
        ..Default::default()
    };
    let (name, partitions) =
        (REMOTE_LOG_TOPIC.to_owned(), read_requests.iter().map(partition).collect());
    let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: NONE, topics, ..Default::default() };
    let response = match peers.ask(leader, &request).await {
        Ok(response) => response,
        Err(error) => {
            return read_requests
                .iter()
                .map(|wanted| (wanted.number, News::Failed(error)))
                .collect();
        }
    };
    let answers = response.topics.into_iter().flat_map(|topic| topic.partitions);
    let news = answers.map(|one| match code(one.error_code) {
        ErrorCode::None if one.offset >= 0 => (one.partition_index, found(one.offset)),
        ErrorCode::None => (one.partition_index, News::Failed(ErrorCode::OffsetNotAvailable)),
        other => (one.partition_index, News::Failed(other)),
    });
    news.collect()
}

/// The content of some batches.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    pub(super) records: Vec<(Offset, RemoteLogRecord)>,
    /// The offset after the last batch that was read; 0 if there was none.
    pub(super) next_offset: Offset,
    /// The reason why the next batch cannot be read.
    pub(super) error: Option<String>,
}

/// Decodes batches. Records that are not remote log metadata are skipped, so that a stray producer stops nothing.
pub(super) fn decode(bytes: &[u8]) -> Decoded {
    let mut decoded = Decoded::default();
    decoded.error = decode_into(bytes, &mut decoded).err();
    decoded
}

fn decode_into(bytes: &[u8], decoded: &mut Decoded) -> Result<(), String> {
    for batch in split(bytes) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let payload = batch.payload(UNPACKED_MAX).map_err(|error| error.to_string())?;
        for record in payload.records().filter(|_| !batch.header().is_control()) {
            let record = record.map_err(|error| error.to_string())?;
            let offset = record.offset;
            match RemoteLogRecord::decode(Bytes::copy_from_slice(record.value.unwrap_or_default()))
            {
                Ok(record) => decoded.records.push((offset, record)),
                // Do not skip this record: a remote segment would seem lost, and the log start would pass it.
                Err(DecodeError::Version(version)) => {
                    return Err(format!(
                        "the record at offset {offset} has the unknown version {version}"
                    ));
                }
                Err(error) => {
                    tracing::debug!(offset, %error, "skipped a record that is not remote log metadata")
                }
            }
        }
        decoded.next_offset = batch.header().next_offset();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchBuilder;

    fn batch(base_offset: Offset, values: &[&[u8]]) -> Bytes {
        let mut builder = BatchBuilder::new().base_offset(base_offset);
        values.iter().for_each(|value| builder.append(0, None, Some(value)));
        builder.build()
    }

    #[test]
    fn stray_records_are_skipped_and_newer_ones_are_not() {
        let record = RemoteLogRecord::RemoteLogSegmentMetadataUpdate(Default::default());
        let value = record.encode(0).expect("it has no limits");
        let mut newer = value.to_vec();
        newer[2] = 1;
        let decoded = decode(&[batch(0, &[b"stray", &value, b""]), batch(3, &[&newer])].concat());
        assert_eq!(decoded.records.iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), [1]);
        assert_eq!(decoded.next_offset, 3);
        assert!(decoded.error.is_some_and(|error| error.contains("offset 3")));
    }
}
