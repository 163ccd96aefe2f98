//! The reader of the topics in which brokers keep their own state, such as schemas and remote log metadata. Their
//! writer is [`crate::produce::send`].
//!
//! Each function asks one leader once, for partitions of one topic. A partition that the leader leaves out of its
//! response has no result.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::offsets::{self, EARLIEST};
use crate::partition::{Broker, Target};
use crate::{ClientError, fetch};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::records::{Record, RecordsError, split};

pub type Results<T> = Vec<(PartitionId, Result<T, ClientError>)>;

/// The result of reading a partition.
#[derive(Debug, PartialEq, Eq)]
pub enum Read {
    /// Batches from the requested offset on; perhaps none.
    Batches(Bytes),
    /// The requested offset is out of range; holds the log start offset. The reader's state is invalid.
    OutOfRange(Offset),
}

/// Reads the `wanted` partitions from their offsets on. `bytes_limits` has the most bytes of each
/// partition, and of all together. The leader waits up to `max_wait_ms` for records. For an offset
/// that is out of range, the partition's log start offset is looked up.
pub async fn read(
    leader: &impl Broker,
    wanted: &[(Target<'_>, Offset)],
    bytes_limits: (i32, i32),
    max_wait_ms: i32,
) -> Results<Read> {
    let (partition_bytes, max_bytes) = bytes_limits;
    let partitions =
        wanted.iter().map(|(target, offset)| target.read_from(*offset, partition_bytes));
    let request =
        FetchRequest { max_wait_ms, min_bytes: 1, max_bytes, ..fetch::request(partitions) };
    let partitions = match fetch::send(leader, &request).await {
        Ok(partitions) => partitions,
        Err(error) => {
            // The whole request has failed, so every partition gets its error.
            return wanted
                .iter()
                .map(|(target, _)| (target.partition, Err(error.clone())))
                .collect();
        }
    };

    let mut results = Vec::new();
    let mut out_of_range = Vec::new();
    for data in partitions {
        let Some((target, _)) =
            wanted.iter().find(|(target, _)| target.partition == data.partition_index)
        else {
            continue;
        };
        if data.error_code == ErrorCode::OffsetOutOfRange.code() {
            out_of_range.push(*target);
        } else {
            let batches = Read::Batches(data.records.unwrap_or_default());
            results.push((
                target.partition,
                ClientError::check(data.error_code, None).map(|()| batches),
            ));
        }
    }

    let starts = offsets(leader, &out_of_range, EARLIEST).await;
    results.extend(starts.into_iter().map(|(number, start)| (number, start.map(Read::OutOfRange))));
    results
}

/// The log start offsets or high watermarks of partitions, by ListOffsets. A fetch reports the high watermark too, but
/// a new leader's may be lower than an earlier one (KIP-207).
pub async fn offsets(leader: &impl Broker, wanted: &[Target<'_>], time: Millis) -> Results<Offset> {
    if wanted.is_empty() {
        return Vec::new();
    }
    let request = offsets::request(wanted.iter().map(|target| (*target, time)));
    let valid = |offset: Offset| match offset {
        0.. => Ok(offset),
        _ => Err(ClientError::Api(ErrorCode::OffsetNotAvailable.into())),
    };
    match leader.ask_up_to(&request, i16::MAX).await {
        Ok(response) => offsets::listed(response)
            .map(|(partition, offset)| (partition.partition, offset.and_then(valid)))
            .collect(),
        Err(error) => wanted.iter().map(|target| (target.partition, Err(error.clone()))).collect(),
    }
}

/// Calls `visit` with each record from the offset `next` on, except for control records, until it
/// breaks. Returns the value of the break. Advances `next` past each batch that was read to its
/// end. A batch that decompresses to more than `unpacked_max` bytes is an error.
pub fn for_each_record<B>(
    batches: &[u8],
    next: &mut Offset,
    unpacked_max: usize,
    mut visit: impl FnMut(&Record<'_>) -> ControlFlow<B>,
) -> Result<Option<B>, RecordsError> {
    for batch in split(batches) {
        let batch = batch?;
        batch.check_crc()?;
        let mut records = batch.stream(unpacked_max)?;
        while let Some(record) = records.next_record()? {
            if record.offset >= *next
                && !batch.header().is_control()
                && let ControlFlow::Break(why) = visit(&record)
            {
                return Ok(Some(why));
            }
        }
        *next = batch.header().next_offset().max(*next);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Connection, Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::fetch::{
        FetchResponse, FetchableTopicResponse, PartitionData,
    };

    #[tokio::test]
    async fn each_partition_has_its_own_result() {
        let address = testing::serve(&[(ApiKey::Fetch, 12), (ApiKey::ListOffsets, 6)], |asked| {
            if asked.key == ApiKey::ListOffsets {
                return asked
                    .answer_offsets(|partition, _| Ok(if partition == 1 { 7 } else { -1 }));
            }
            let codes = [ErrorCode::None, ErrorCode::OffsetOutOfRange, ErrorCode::OffsetOutOfRange];
            let partitions = codes.into_iter().zip(0..).map(|(code, partition_index)| {
                PartitionData { partition_index, error_code: code.code(), ..Default::default() }
            });
            let topic =
                FetchableTopicResponse { partitions: partitions.collect(), ..Default::default() };
            let response = FetchResponse { responses: vec![topic], ..Default::default() };
            asked.answer::<FetchRequest>(&response)
        });
        let leader = Connection::open(&address.await, Settings::default()).await.expect("it runs");
        let wanted = [0, 1, 2].map(|number| (Target::new("t", number), 0));
        let results: Vec<_> = read(&leader, &wanted, (1, 1), 0)
            .await
            .into_iter()
            .map(|(_, one)| one.map_err(ErrorCode::from))
            .collect();
        let empty = Read::Batches(Bytes::new());
        let unknown = ErrorCode::OffsetNotAvailable;
        assert_eq!(results, [Ok(empty), Ok(Read::OutOfRange(7)), Err(unknown)]);
    }
}
