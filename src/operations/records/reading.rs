//! Reads a range of offsets from a partition, one fetch at a time.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{explained, invalid};
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{self, EARLIEST, list_offsets};
use vltava_client::partition::Target;
use vltava_client::read::{self, Stall};
use vltava_client::{ClientError, Cluster, Connection};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::records::Record;

/// The size of one fetch. A larger batch comes alone.
const FETCH_BYTES: i32 = 512 << 10;
/// The most that [`read`] lets a batch decompress to.
pub(crate) const UNPACKED_BYTES_MAX: usize = 16 << 20;

/// How far a partition is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// To its end.
    Uncommitted = 0,
    /// To its first open transaction. Only such a fetch tells which transactions were aborted.
    Committed = 1,
}

/// Returns the first offset of a partition for `EARLIEST`, and its end for `LATEST`.
pub(crate) async fn offset_at(
    cluster: &mut Cluster,
    place: &TopicPartition,
    time: Millis,
) -> Result<Offset, ClientError> {
    offsets::offset_at(cluster, place, time, Isolation::Uncommitted as i8).await
}

/// Looks up the offset at `time` in each of `places`, with retries.
pub async fn offsets_at(
    cluster: &mut Cluster,
    places: &[TopicPartition],
    time: Millis,
    isolation: i8,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let times = places.iter().map(|place| (place.clone(), time)).collect_map();
    let mut topics: Vec<_> = places.iter().map(|place| place.topic.clone()).collect();
    topics.dedup();
    cluster
        .retry(async |cluster: &mut Cluster| {
            cluster.metadata(Some(&topics), false).await?;
            let listed = list_offsets(cluster, &times, isolation).await?;
            if !listed.keys().eq(times.keys()) {
                return Err(ClientError::Protocol("a leader has left out a partition".to_owned()));
            }
            listed.into_iter().map(|(place, offset)| Ok((place, offset?))).collect()
        })
        .await
}

/// What one fetch has brought from the start of a range.
pub(crate) struct Fetched {
    range: Range<Offset>,
    /// Its position is the start of the range, or the offset after the deleted records at its start.
    pub(crate) chunk: Chunk,
}

impl Fetched {
    /// Calls `visit` with each record in the range until it breaks. Its second argument says whether
    /// the record's transaction was aborted. A batch may decompress to `unpacked_max` bytes.
    ///
    /// Returns the offset at which to go on, which lies after the start of the range.
    pub(crate) fn visit(
        &self,
        unpacked_max: usize,
        mut visit: impl FnMut(&Record<'_>, bool) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        let next = self.chunk.records_with_aborted(unpacked_max, |record, is_aborted| {
            if record.offset >= self.range.end {
                return ControlFlow::Break(());
            }
            visit(record, is_aborted)
        })?;
        let is_at_log_end = next <= self.range.start;
        Ok(if is_at_log_end { self.range.end } else { next.min(self.range.end) })
    }
}

/// Fetches once from the start of `range`, and passes its records to `visit` as [`Fetched::visit`]
/// does. Returns the offset at which to go on.
pub(crate) async fn read(
    cluster: &mut Cluster,
    place: &TopicPartition,
    range: Range<Offset>,
    visit: impl FnMut(&Record<'_>, bool) -> ControlFlow<()>,
) -> Result<Offset, ClientError> {
    fetch(cluster, place, range, Isolation::Committed).await?.visit(UNPACKED_BYTES_MAX, visit)
}

/// Fetches once from the start of `range`. The range's end is `Offset::MAX`, or an offset that the
/// partition is known to have reached. It is an error if the partition ends before such an offset.
pub(crate) async fn fetch(
    cluster: &mut Cluster,
    place: &TopicPartition,
    range: Range<Offset>,
    isolation: Isolation,
) -> Result<Fetched, ClientError> {
    let fetching = cluster
        .at_leader(place, async |_, leader| fetch_once(leader, place, &range, isolation).await);
    let chunk = match fetching.await {
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            // Either the first records were deleted, or the range lies beyond the partition's end.
            let log_start = offset_at(cluster, place, EARLIEST).await?;
            if log_start <= range.start && range.end != Offset::MAX {
                let offset = range.start;
                return Err(invalid(format!("{place} no longer reaches offset {offset}.")));
            }
            Chunk::new(place.clone(), log_start.max(range.start), Bytes::new())
        }
        chunk => chunk.map_err(|error| explained(error, &format!("{place} cannot be read")))?,
    };
    Ok(Fetched { range, chunk })
}

/// Makes one attempt to fetch. A result without records is at the partition's end, or has its
/// position after a gap in the offsets. Records that are held back are a retriable error.
async fn fetch_once(
    leader: &Connection,
    place: &TopicPartition,
    range: &Range<Offset>,
    isolation: Isolation,
) -> Result<Chunk, ClientError> {
    let wanted = Target::from(place).read_from(range.start, FETCH_BYTES);
    let options = FetchRequest { isolation_level: isolation as i8, ..Default::default() };
    let fetched = read::once(leader, wanted, options).await?;

    let cause = match fetched.stall {
        None => return Ok(fetched.chunk),
        Some(Stall::AtEnd) if range.end == Offset::MAX => return Ok(fetched.chunk),
        // A new leader's high watermark can be lower than the former leader's for a moment.
        Some(Stall::AtEnd) => "a new leader",
        Some(Stall::Throttled) => "a quota",
        Some(Stall::OpenTransaction) => "an open transaction",
        Some(Stall::Delayed) => "remote storage or a quota",
    };
    let why = format!("{cause} holds the records back");
    Err(ClientError::Api(ApiError::new(ErrorCode::RequestTimedOut, why)))
}
