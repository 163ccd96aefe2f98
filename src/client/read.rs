//! One step of reading a range of offsets from a partition: a fetch, and what its response means.
//!
//! An offset is skipped only if the leader confirms that it has no record: see [`gap`]. Nothing is
//! retried here, since only the caller knows how long to wait for a [`Stall`] to end.

use crate::consumer::{Chunk, gap};
use crate::fetch::{self, Wanted};
use crate::{ClientError, Connection, partition};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;

/// The result of a fetch.
pub struct Fetched {
    /// The batches from the fetch offset on. After a gap it has none, and its position is the gap's end.
    pub chunk: Chunk,
    /// The end of the partition's committed records; −1 if the leader has not told it.
    pub last_stable_offset: Offset,
    /// Set if the fetch has brought no batch, and passed no gap.
    pub stall: Option<Stall>,
}

/// Why a fetch has not advanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// The client is over its quota, so the leader has not looked at the partition.
    Throttled,
    /// The fetch offset has reached this leader's high watermark.
    AtEnd,
    /// The fetch is for `read_committed`, and has reached an open transaction.
    OpenTransaction,
    /// The records exist, but remote storage or a quota delays them.
    Delayed,
}

/// Fetches the `wanted` partition once, with the isolation level and the limits in `options`.
///
/// If `wanted` has the epoch of the last record, a log that has diverged from it (KIP-320) is out of
/// range. So callers have one error for a log that has lost records.
pub async fn once(
    leader: &Connection,
    wanted: Wanted<'_>,
    options: FetchRequest,
) -> Result<Fetched, ClientError> {
    let (target, asked) = &wanted;
    let place = TopicPartition::new(target.topic, target.partition);
    let from = asked.fetch_offset;
    let version_max = partition::version_max([target.topic_id].into_iter());
    let version = leader.version_up_to::<FetchRequest>(version_max)?;
    let mut request = FetchRequest { topics: fetch::request([wanted]).topics, ..options };
    gap::ask(&mut request, version);

    let Some(mut answer) = fetch::partitions(leader.send(&request, version).await?)?.pop() else {
        let chunk = Chunk::new(place, from, Default::default());
        return Ok(Fetched { chunk, last_stable_offset: -1, stall: Some(Stall::Throttled) });
    };
    ClientError::check(answer.error_code, None)?;
    if answer.diverging_epoch.end_offset >= 0 {
        return Err(ClientError::Api(ErrorCode::OffsetOutOfRange.into()));
    }

    let last_stable_offset = answer.last_stable_offset;
    let batches = answer.records.take().unwrap_or_default();
    let mut chunk = Chunk::new(place, from, batches).without(answer.aborted_transactions.take());
    if !chunk.batches().is_empty() {
        return Ok(Fetched { chunk, last_stable_offset, stall: None });
    }

    let end = if request.isolation_level == 0 { answer.high_watermark } else { last_stable_offset };
    chunk.position = gap::next_offset(leader, &chunk.partition, from..end, &answer).await?;
    let stall = if chunk.position > from {
        None
    } else if from >= answer.high_watermark {
        Some(Stall::AtEnd)
    } else if from >= end {
        Some(Stall::OpenTransaction)
    } else {
        Some(Stall::Delayed)
    };
    Ok(Fetched { chunk, last_stable_offset, stall })
}
