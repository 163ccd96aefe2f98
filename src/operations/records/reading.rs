//! Reads a range of offsets from a partition, one fetch at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{explained, invalid};
use vltava_client::consumer::{Chunk, gap};
use vltava_client::offsets::{self, EARLIEST, list_offsets};
use vltava_client::partition::{NAMED_VERSION_MAX, Target};
use vltava_client::{ClientError, Cluster, fetch};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::{AbortedTransaction, FetchRequest};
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
    place: TopicPartition,
    range: Range<Offset>,
    /// The start of the range, or the offset after the deleted records at its start.
    pub(crate) position: Offset,
    pub(crate) batches: Bytes,
    aborted: Vec<AbortedTransaction>,
}

impl Fetched {
    fn empty(place: &TopicPartition, range: &Range<Offset>, position: Offset) -> Self {
        let batches = Bytes::new();
        Self { place: place.clone(), range: range.clone(), position, batches, aborted: Vec::new() }
    }

    /// Calls `visit` with each record in the range until it breaks. Its second argument says whether
    /// the record's transaction was aborted. A batch may decompress to `unpacked_max` bytes.
    ///
    /// Returns the offset at which to go on, which lies after the start of the range.
    pub(crate) fn visit(
        &self,
        unpacked_max: usize,
        mut visit: impl FnMut(&Record<'_>, bool) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        let chunk = Chunk::new(self.place.clone(), self.position, self.batches.clone());

        // A chunk can only skip aborted records. So a first pass notes those that it does not skip.
        let has_aborts = !self.aborted.is_empty();
        let mut committed = BTreeSet::new();
        if has_aborts {
            let without_aborted = chunk.clone().without(Some(self.aborted.clone()));
            without_aborted.records_within(unpacked_max, |batch, record| {
                if batch.is_transactional() {
                    committed.insert(record.offset);
                }
                ControlFlow::Continue(())
            })?;
        }

        let next = chunk.records_within(unpacked_max, |batch, record| {
            if record.offset >= self.range.end {
                return ControlFlow::Break(());
            }
            let is_aborted =
                has_aborts && batch.is_transactional() && !committed.contains(&record.offset);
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
    let fetched = cluster
        .retry(async |cluster| {
            let fetched = fetch_once(cluster, place, &range, isolation).await;
            fetched.inspect_err(|_| cluster.forget_leader(place))
        })
        .await;
    match fetched {
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            // Either the first records were deleted, or the range lies beyond the partition's end.
            let log_start = offset_at(cluster, place, EARLIEST).await?;
            if log_start <= range.start && range.end != Offset::MAX {
                let offset = range.start;
                return Err(invalid(format!("{place} no longer reaches offset {offset}.")));
            }
            Ok(Fetched::empty(place, &range, log_start.max(range.start)))
        }
        fetched => fetched.map_err(|error| explained(error, &format!("{place} cannot be read"))),
    }
}

/// Makes one attempt to fetch. A result without records is at the partition's end, or has its
/// position after a gap in the offsets. Records that are held back are a retriable error.
async fn fetch_once(
    cluster: &mut Cluster,
    place: &TopicPartition,
    range: &Range<Offset>,
    isolation: Isolation,
) -> Result<Fetched, ClientError> {
    let offset = range.start;
    let leader_id = cluster.find_leader(place).await?;
    let leader = cluster.node(leader_id).await?;
    let version = leader.version_up_to::<FetchRequest>(NAMED_VERSION_MAX)?;
    let mut request = fetch::request([Target::from(place).read_from(offset, FETCH_BYTES)]);
    request.isolation_level = isolation as i8;
    gap::ask(&mut request, version);

    let partitions = fetch::partitions(leader.send(&request, version).await?)?;
    // A throttled client gets a response without partitions.
    let answer = partitions.into_iter().next().ok_or_else(|| held_back("a quota"))?;
    ClientError::check(answer.error_code, None)?;

    if let Some(batches) = answer.records.clone().filter(|batches| !batches.is_empty()) {
        let aborted = answer.aborted_transactions.unwrap_or_default();
        return Ok(Fetched { batches, aborted, ..Fetched::empty(place, range, offset) });
    }
    if offset >= answer.high_watermark {
        // A new leader's high watermark can be lower than the former leader's for a moment.
        if range.end != Offset::MAX {
            return Err(held_back("a new leader"));
        }
        return Ok(Fetched::empty(place, range, offset));
    }

    let end = match isolation {
        Isolation::Uncommitted => answer.high_watermark,
        Isolation::Committed => answer.last_stable_offset,
    };
    if offset >= end {
        return Err(held_back("an open transaction"));
    }
    let position = gap::next_offset(&leader, place, offset..end, &answer).await?;
    if position == offset {
        return Err(held_back("remote storage or a quota"));
    }
    Ok(Fetched::empty(place, range, position))
}

/// The retriable error for records that exist, but that `cause` keeps from the reader.
fn held_back(cause: &str) -> ClientError {
    let why = format!("{cause} holds the records back");
    ClientError::Api(ApiError::new(ErrorCode::RequestTimedOut, why))
}
