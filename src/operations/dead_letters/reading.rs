//! Reads letters, receipts and originals from their partitions, with the caller's permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use super::letter::{Content, Letter, Origin};
use super::{STEP_BYTES_MAX, explained};
use vltava_client::admin::topics;
use vltava_client::consumer::{Chunk, gap};
use vltava_client::offsets::{EARLIEST, list_offset};
use vltava_client::partition::{NAMED_VERSION_MAX, Target};
use vltava_client::{ClientError, Cluster, fetch};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, Offset, TopicPartition, Uuid};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::records::Record;

/// The size of one fetch. A larger batch comes alone.
const FETCH_BYTES: i32 = 512 << 10;
/// The most that a batch may decompress to.
const UNPACKED_BYTES_MAX: usize = 16 << 20;
/// The isolation level that covers all records of a partition.
const READ_UNCOMMITTED: i8 = 0;
/// The isolation level with which a fetch tells which transactions were aborted.
const READ_COMMITTED: i8 = 1;

/// Returns the first offset of a partition for `EARLIEST`, and its end for `LATEST`.
pub(super) async fn offset_at(
    cluster: &mut Cluster,
    place: &TopicPartition,
    time: Millis,
) -> Result<Offset, ClientError> {
    cluster
        .retry(async |cluster| {
            cluster.find_leader(place).await?;
            let offset = list_offset(cluster, place, time, READ_UNCOMMITTED).await;
            offset.inspect_err(|_| cluster.forget_leader(place))
        })
        .await
}

/// Fetches once from the start of `range`, and calls `visit` with each record in the range until it
/// breaks. The second argument of `visit` says whether the record's transaction was aborted.
///
/// Returns the offset at which to go on, which lies after the start of the range.
pub(crate) async fn read(
    cluster: &mut Cluster,
    place: &TopicPartition,
    range: Range<Offset>,
    mut visit: impl FnMut(&Record<'_>, bool) -> ControlFlow<()>,
) -> Result<Offset, ClientError> {
    let fetched = cluster
        .retry(async |cluster| {
            let chunk = fetch_chunk(cluster, place, range.start).await;
            chunk.inspect_err(|_| cluster.forget_leader(place))
        })
        .await;
    let chunk = match fetched {
        Ok(chunk) => chunk,
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
            // Either the first records were deleted, or the range lies beyond the partition's end.
            let log_start = offset_at(cluster, place, EARLIEST).await?;
            return Ok(if log_start > range.start { log_start.min(range.end) } else { range.end });
        }
        Err(error) => return Err(explained(error, &format!("{place} cannot be read"))),
    };

    // A chunk skips aborted records. So a first pass notes the transactional records that remain.
    let mut committed = BTreeSet::new();
    chunk.records_within(UNPACKED_BYTES_MAX, |batch, record| {
        if batch.is_transactional() {
            committed.insert(record.offset);
        }
        ControlFlow::Continue(())
    })?;

    let next = chunk.without(None).records_within(UNPACKED_BYTES_MAX, |batch, record| {
        if record.offset >= range.end {
            return ControlFlow::Break(());
        }
        let is_aborted = batch.is_transactional() && !committed.contains(&record.offset);
        visit(record, is_aborted)
    })?;
    let is_at_log_end = next <= range.start;
    Ok(if is_at_log_end { range.end } else { next.min(range.end) })
}

/// Makes one attempt to fetch from `offset`. A chunk without records is at the partition's end, or
/// has its position after a gap in the offsets. Records that are held back are a retriable error.
async fn fetch_chunk(
    cluster: &mut Cluster,
    place: &TopicPartition,
    offset: Offset,
) -> Result<Chunk, ClientError> {
    let leader_id = cluster.find_leader(place).await?;
    let leader = cluster.node(leader_id).await?;
    let version = leader.version_up_to::<FetchRequest>(NAMED_VERSION_MAX)?;
    let mut request = fetch::request([Target::from(place).read_from(offset, FETCH_BYTES)]);
    request.isolation_level = READ_COMMITTED;
    gap::ask(&mut request, version);

    let partitions = fetch::partitions(leader.send(&request, version).await?)?;
    // A throttled client gets a response without partitions.
    let answer = partitions.into_iter().next().ok_or_else(|| held_back("a quota"))?;
    ClientError::check(answer.error_code, None)?;

    let records = answer.records.clone().unwrap_or_default();
    let mut position = offset;
    if records.is_empty() && offset < answer.high_watermark {
        let stable_end = answer.last_stable_offset;
        if offset >= stable_end {
            return Err(held_back("an open transaction"));
        }
        position = gap::next_offset(&leader, place, offset..stable_end, &answer).await?;
        if position == offset {
            return Err(held_back("remote storage or a quota"));
        }
    }
    Ok(Chunk::new(place.clone(), position, records).without(answer.aborted_transactions))
}

/// The retriable error for records that exist, but that `cause` keeps from the reader.
fn held_back(cause: &str) -> ClientError {
    let why = format!("{cause} holds the records back");
    ClientError::Api(ApiError::new(ErrorCode::RequestTimedOut, why))
}

/// What is at the place that a letter names.
#[derive(Clone, Debug)]
pub(super) enum Original {
    /// A record, which may be another one if the topic was created anew.
    Found(Stored),
    /// The record was deleted, or the user may not read it.
    Missing,
    /// The partition does not exist, the user may not see it, or it belongs to an internal topic.
    NoTopic,
}

/// A record as its topic has it.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) content: Content,
    pub(super) timestamp: Millis,
    pub(super) topic_id: Uuid,
    /// Whether the record belongs to a transaction that was aborted.
    pub(super) is_aborted: bool,
}

/// A topic to which letters may be sent.
#[derive(Clone, Copy)]
struct Destination {
    topic_id: Uuid,
    partition_count: usize,
}

/// Looks up the originals of some letters. One fetch serves all the originals that it brings.
pub(super) struct Originals {
    wanted: BTreeSet<Origin>,
    known: BTreeMap<Origin, Original>,
    /// The topics that were looked up; `None` for a topic to which nothing may be sent.
    destinations: BTreeMap<String, Option<Destination>>,
    bytes: usize,
}

impl Originals {
    pub(super) fn new(letters: &[Letter]) -> Self {
        Self {
            wanted: BTreeSet::from_iter(letters.iter().map(|letter| letter.origin.clone())),
            known: BTreeMap::new(),
            destinations: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// The size of the originals that were read.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether [`Self::find`] needs no request for `origin`.
    pub(super) fn knows(&self, origin: &Origin) -> bool {
        self.known.contains_key(origin)
    }

    /// Returns what is at `origin`.
    pub(super) async fn find(
        &mut self,
        cluster: &mut Cluster,
        origin: &Origin,
    ) -> Result<Original, ClientError> {
        let Some(topic_id) = self.find_topic_id(cluster, &origin.place).await? else {
            return Ok(Original::NoTopic);
        };
        if !self.knows(origin) {
            self.read_from(cluster, origin, topic_id).await?;
        }
        Ok(self.known.get(origin).cloned().unwrap_or(Original::Missing))
    }

    /// Returns the id of the topic of `place`, if the partition exists and letters may be sent there.
    async fn find_topic_id(
        &mut self,
        cluster: &mut Cluster,
        place: &TopicPartition,
    ) -> Result<Option<Uuid>, ClientError> {
        if !self.destinations.contains_key(&place.topic) {
            let destination = find_destination(cluster, &place.topic).await?;
            self.destinations.insert(place.topic.clone(), destination);
        }
        let Some(destination) = self.destinations[&place.topic] else { return Ok(None) };

        let has_partition = usize::try_from(place.partition)
            .is_ok_and(|partition| partition < destination.partition_count);
        Ok(has_partition.then_some(destination.topic_id))
    }

    /// Fetches from `first` on, and notes what has become of each wanted record that the fetch
    /// has covered.
    async fn read_from(
        &mut self,
        cluster: &mut Cluster,
        first: &Origin,
        topic_id: Uuid,
    ) -> Result<(), ClientError> {
        let at = |offset| Origin { place: first.place.clone(), offset };
        let outcome =
            read(cluster, &first.place, first.offset..Offset::MAX, |record, is_aborted| {
                let origin = at(record.offset);
                if self.wanted.contains(&origin) {
                    let content = Content::from_record(record);
                    let stored =
                        Stored { content, timestamp: record.timestamp, topic_id, is_aborted };
                    self.known.insert(origin, Original::Found(stored));
                    self.bytes += record.size_in_bytes;
                }
                if self.bytes >= STEP_BYTES_MAX {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            })
            .await;

        let covered_end = match outcome {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Offset::MAX,
            outcome => outcome?,
        };
        for origin in self.wanted.range(first.clone()..at(covered_end)) {
            self.known.entry(origin.clone()).or_insert(Original::Missing);
        }
        Ok(())
    }
}

/// Looks `topic` up. Returns `None` if no letter can go there.
async fn find_destination(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<Option<Destination>, ClientError> {
    // Whoever may write to a queue can forge a letter. It must not make an administrator write to
    // an internal topic, such as `_schemas`. The length is that of the longest valid name.
    if topic.starts_with('_') || topic.len() > 249 {
        return Ok(None);
    }

    let error = match topics::find(cluster, topic).await {
        Ok(found) => {
            let partition_count = found.partitions.len();
            return Ok(Some(Destination { topic_id: found.topic_id, partition_count }));
        }
        Err(error) => error,
    };
    match error.code() {
        Some(
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::TopicAuthorizationFailed
            | ErrorCode::InvalidTopicException,
        ) => Ok(None),
        _ => Err(error),
    }
}
