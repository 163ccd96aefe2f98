//! Asks one broker for the records of `__remote_log_metadata` that it leads, as a consumer does, and decodes them.

use std::ops::ControlFlow;

use bytes::Bytes;

use vltava_client::internal_topic::{self, Read};
use vltava_client::offsets::LATEST;
use vltava_client::partition::Target;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, PartitionId, REMOTE_LOG_TOPIC, TopicId};
use vltava_protocol::wire::codec::DecodeError;
use vltava_protocol::wire::stored::remote_log::RemoteLogRecord;
use vltava_replicas::coordinator_runtime::peers::{Peer, Peers};

/// The maximum wait of a fetch, in ms. It also delays the first fetch of a partition that becomes needed meanwhile.
const WAIT_MS: i32 = 500;
/// The most bytes of one partition, and of one response.
const BYTES_MAX: (i32, i32) = (1 << 20, 8 << 20);
/// The most that a compressed batch may decompress to.
const UNPACKED_MAX: usize = 64 << 20;

/// A partition that is to be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadRequest {
    /// The partition of the metadata topic.
    pub(super) number: PartitionId,
    /// The leader epoch. It fences a former leader, which may lack records that this broker has relied on.
    pub(super) leader_epoch: LeaderEpoch,
    /// The offset to fetch from.
    pub(super) offset: Offset,
    /// Whether the partition's end offset is still unknown and must be requested.
    pub(super) needs_end: bool,
}

/// A result from a leader about one partition of the metadata topic.
#[derive(Debug)]
pub(super) enum News {
    /// The end offset of the partition's committed records.
    End(Offset),
    /// Batches from this offset on; perhaps none.
    Records(Offset, Bytes),
    /// The requested offset is out of range. Holds the partition's start offset.
    OutOfRange(Offset),
    /// The request has failed for this partition.
    Failed(ErrorCode),
}

/// Makes one round of requests to `leader`: asks for the end offsets that are still unknown, and
/// then fetches records from all partitions. A partition may so get two results.
pub(super) async fn ask(
    peers: &Peers,
    leader: NodeId,
    topic_id: TopicId,
    read_requests: Vec<ReadRequest>,
) -> Vec<(PartitionId, News)> {
    let leader = Peer(peers, leader);
    let mut news = Vec::new();
    let target = |request: &ReadRequest| {
        Target::new(REMOTE_LOG_TOPIC, request.number)
            .with_id(topic_id)
            .in_epoch(request.leader_epoch)
    };
    let without_end: Vec<_> =
        read_requests.iter().filter(|request| request.needs_end).map(target).collect();
    for (number, end) in internal_topic::offsets(&leader, &without_end, LATEST).await {
        let result = match end {
            Ok(end) => News::End(end),
            Err(error) => News::Failed(error.into()),
        };
        news.push((number, result));
    }

    // With its end offset, a partition may turn out to be read completely. That result must not be
    // delayed by a fetch that waits for records.
    let wait_ms =
        if news.iter().any(|(_, result)| matches!(result, News::End(_))) { 0 } else { WAIT_MS };
    let wanted: Vec<_> =
        read_requests.iter().map(|request| (target(request), request.offset)).collect();
    for (number, read) in internal_topic::read(&leader, &wanted, BYTES_MAX, wait_ms).await {
        let Some(asked) = read_requests.iter().find(|request| request.number == number) else {
            continue;
        };
        let result = match read {
            Ok(Read::Batches(batches)) => News::Records(asked.offset, batches),
            Ok(Read::OutOfRange(start)) => News::OutOfRange(start),
            Err(error) => News::Failed(error.into()),
        };
        news.push((number, result));
    }
    news
}

/// The error with this number; `UNKNOWN_SERVER_ERROR` if this release does not know it.
pub(super) fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number).unwrap_or(ErrorCode::UnknownServerError)
}

/// The remote log metadata records decoded from some batches.
#[derive(Debug)]
pub(super) struct Decoded {
    pub(super) records: Vec<(Offset, RemoteLogRecord)>,
    /// The offset after the last batch that was read; 0 if there was none.
    pub(super) next_offset: Offset,
    /// The reason why the next batch cannot be read.
    pub(super) error: Option<String>,
}

/// Decodes batches. Records that are not remote log metadata are skipped, so that a stray producer stops nothing.
pub(super) fn decode(bytes: &[u8]) -> Decoded {
    let mut records = Vec::new();
    let mut next_offset = 0;
    let stopped = internal_topic::for_each_record(
        bytes,
        &mut next_offset,
        UNPACKED_MAX,
        |record| {
            let offset = record.offset;
            match RemoteLogRecord::decode(Bytes::copy_from_slice(record.value.unwrap_or_default()))
            {
                Ok(record) => records.push((offset, record)),
                // Do not skip this record: a remote segment would seem lost, and the log start would pass it.
                Err(DecodeError::Version(version)) => {
                    let why =
                        format!("the record at offset {offset} has the unknown version {version}");
                    return ControlFlow::Break(why);
                }
                Err(error) => {
                    tracing::debug!(offset, %error, "skipped a record that is not remote log metadata")
                }
            }
            ControlFlow::Continue(())
        },
    );
    // The error is the unknown version from above, or that of a batch which cannot be read.
    Decoded { records, next_offset, error: stopped.unwrap_or_else(|error| Some(error.to_string())) }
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
