//! ListOffsets (2), versions 1–11.
//!
//! Finds offsets by timestamp, or by a special value: −1 latest, −2 earliest, −3 of the latest timestamp (v7, KIP-734),
//! −4 earliest local (v8), −5 latest tiered (v9), −6 earliest pending upload (v11).
//!
//! Errors of a partition: UNSUPPORTED_VERSION for a special value that the version does not have, INVALID_REQUEST for a
//! partition that is named twice, UNKNOWN_SERVER_ERROR for an undefined isolation level, and those of a leader
//! (NOT_LEADER_OR_FOLLOWER, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, KAFKA_STORAGE_ERROR). OFFSET_NOT_AVAILABLE
//! (before v5 LEADER_NOT_AVAILABLE): a new leader does not know yet how far its records are committed (KIP-207), or
//! lacks records that another replica may have. If there is no such offset, the result is −1 without an error.
//!
//! A consumer sees committed records. Followers (`replica_id` ≥ 0) and debugging tools (−2) see the whole log, and the
//! latter may ask any replica.
//!
//! No partition makes a trip to another thread of its own. A log that has never had a record is not opened, nor is one
//! that was closed cleanly and is only asked for its end.
//!
//! Without remote storage −4 equals −2, and −5 and −6 find nothing. With it, searches by time run side by side until
//! `timeout_ms` (v10) is over: then REQUEST_TIMED_OUT. Unlike Kafka's, −3 searches the remote
//! segments too, and never names a deleted record.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::list_offsets_search::{Search, run_locally};
use crate::api::context::Call;
use crate::api::schemas::CLIENT_PREFIX;
use crate::api::tables::is_encrypted;
use crate::api::{deadline, isolation, permissions};
use vltava_client::identity;
use vltava_log::removals::Removals;
use vltava_log::view::PartitionView;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use vltava_replicas::partition::at_rest;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::together::together;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
pub(super) const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica id of consumers.
const CONSUMER: i32 = -1;
/// The replica id of tools that compare replicas.
const DEBUGGER: i32 = -2;

/// The most partitions of a request that are searched in remote storage at once.
const SEARCHES_MAX: usize = 32;

/// An offset with its record's timestamp and leader epoch; −1 if there is none.
#[derive(Clone, Copy)]
pub(super) struct Found {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) leader_epoch: i32,
}

pub(super) const NOTHING: Found = Found { offset: -1, timestamp: -1, leader_epoch: -1 };

/// What can be said about a partition from memory.
enum Lookup {
    Found(Found),
    /// The records must be searched.
    Search(Search),
}

/// One partition of the request.
struct Entry<'a> {
    id: TopicIdPartition,
    wanted: &'a ListOffsetsPartition,
    /// The answer. It is `None` while it is still to be found.
    found: Option<Result<Found, ErrorCode>>,
}

/// The parts of a request that hold for all its partitions.
struct Lister<'a> {
    call: &'a Call,
    read_committed: bool,
    replica_id: i32,
}

/// Answers what it can from memory, then searches the local logs together, and then those that may
/// need remote storage side by side.
pub(crate) async fn handle(call: Call, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let read_committed = isolation::is_read_committed(request.isolation_level) == Ok(true);
    let lister = Lister { call: &call, read_committed, replica_id: request.replica_id };
    let mut entries = entries(&call, &request).await;

    let mut searches = Vec::new();
    let mut closed = Vec::new();
    for entry in entries.iter_mut().filter(|entry| entry.found.is_none()) {
        match lister.replica(entry) {
            Ok(replica) if lister.needs_disk(&replica, entry) => closed.push((entry, replica)),
            replica => lister.advance(entry, replica, &mut searches).await,
        }
    }
    if !closed.is_empty() {
        Box::pin(lister.prepare_logs(&closed)).await;
        for (entry, _) in closed {
            // The leader may have changed meanwhile.
            let replica = lister.replica(entry);
            lister.advance(entry, replica, &mut searches).await;
        }
    }
    if !searches.is_empty() {
        Box::pin(lister.search(searches, remote_deadline(&call, &request))).await;
    }

    let mut answers = entries.iter().map(|entry| lister.answer(entry));
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: answers.by_ref().take(topic.partitions.len()).collect(),
        ..Default::default()
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

/// The partitions of all topics of the request, in its order. Those that are refused have their error.
async fn entries<'a>(call: &Call, request: &'a ListOffsetsRequest) -> Vec<Entry<'a>> {
    let isolation = isolation::is_read_committed(request.isolation_level);
    let repeated = repeated(request);
    let mut entries =
        Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
    for topic in &request.topics {
        let repeated = repeated.get(&*topic.name);
        // A broker that writes the topic to an Iceberg table reads with a right on the cluster.
        let granted = if call.is_table_writer() {
            call.check_cluster(&permissions::LIST_FOR_TABLE).await
        } else {
            call.check(&permissions::LIST_OFFSETS, &topic.name).await
        };
        let topic_id = call.context.image().topics.id(&topic.name).unwrap_or(Uuid::ZERO);

        for wanted in &topic.partitions {
            let refusal = if let Err(code) = isolation.and(granted) {
                Some(code)
            } else if repeated.is_some_and(|repeated| repeated.contains(&wanted.partition_index)) {
                Some(ErrorCode::InvalidRequest)
            } else if !is_in_version(wanted.timestamp, call.version) {
                Some(ErrorCode::UnsupportedVersion)
            } else {
                None
            };
            let id = TopicIdPartition { topic_id, partition: wanted.partition_index };
            entries.push(Entry { id, wanted, found: refusal.map(Err) });
        }
    }
    entries
}

/// Whether this version of the API has `timestamp`. Each special value exists only from some version on.
const fn is_in_version(timestamp: i64, version: i16) -> bool {
    match timestamp {
        MAX_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => timestamp >= EARLIEST,
    }
}

impl Lister<'_> {
    /// The replica of `entry`, if this node may answer for it.
    fn replica(&self, entry: &Entry<'_>) -> Result<Arc<Replica>, ErrorCode> {
        let replica = self.call.context.replica(&entry.id)?;
        match self.replica_id {
            // A debugging tool may ask any replica, and all others only the leader.
            DEBUGGER => replica.check_epoch(entry.wanted.current_leader_epoch)?,
            _ => replica.check_leader(entry.wanted.current_leader_epoch)?,
        }
        Ok(replica)
    }

    /// The answer for `timestamp` in a closed log, if it is in memory.
    fn found_at_rest(&self, replica: &Replica, timestamp: i64) -> Option<Found> {
        // A closed log may have an open transaction.
        if self.replica_id != CONSUMER || self.read_committed || timestamp != LATEST {
            return None;
        }
        let offset = replica.at_rest()?.end?;
        Some(Found { offset, timestamp: -1, leader_epoch: replica.leader_epoch() })
    }

    /// Whether the replica's log is closed, and the answer for `entry` is not in memory.
    fn needs_disk(&self, replica: &Replica, entry: &Entry<'_>) -> bool {
        self.found_at_rest(replica, entry.wanted.timestamp).is_none()
            && replica.known_view().is_none()
    }

    /// Does the work on the disks that the `closed` logs need, for all at once: reads their
    /// directories, and opens the logs for which that is not enough.
    async fn prepare_logs(&self, closed: &[(&mut Entry<'_>, Arc<Replica>)]) {
        if let Some(logs) = &self.call.context.logs {
            at_rest::read_all(logs, closed.iter().map(|(_, replica)| replica.clone())).await;
        }
        let to_open = closed.iter().filter(|(entry, replica)| self.needs_disk(replica, entry));
        at_rest::open_all(&Vec::from_iter(to_open.map(|(_, replica)| replica.clone()))).await;
    }

    /// Gives `entry` its answer, or adds it to the `searches`.
    async fn advance<'e, 'r>(
        &self,
        entry: &'e mut Entry<'r>,
        replica: Result<Arc<Replica>, ErrorCode>,
        searches: &mut Vec<(&'e mut Entry<'r>, Search)>,
    ) {
        match self.find(replica, entry.wanted.timestamp).await {
            Ok(Lookup::Found(found)) => entry.found = Some(Ok(found)),
            Ok(Lookup::Search(search)) => searches.push((entry, search)),
            Err(code) => entry.found = Some(Err(code)),
        }
    }

    /// Finds the offset for `timestamp`, unless that takes a search.
    async fn find(
        &self,
        replica: Result<Arc<Replica>, ErrorCode>,
        timestamp: i64,
    ) -> Result<Lookup, ErrorCode> {
        let replica = replica?;
        // A schema registry reads its topic up to this offset before it answers that a schema does not
        // exist. A replaced leader's offset would be too low, so the leadership is confirmed first.
        let client_id = self.call.client_id.as_deref();
        if client_id.is_some_and(|id| id.starts_with(CLIENT_PREFIX)) && !replica.still_leads().await
        {
            return Err(ErrorCode::NotLeaderOrFollower);
        }

        let lookup = match self.found_at_rest(&replica, timestamp) {
            Some(found) => Lookup::Found(found),
            None => {
                let view = replica.view_to_inspect().await?;
                let from_client = self.replica_id == CONSUMER;
                look_up(&replica, view, timestamp, self.read_committed, from_client)?
            }
        };
        match lookup {
            Lookup::Found(found) => {
                self.confirm(&replica, timestamp, found).await.map(Lookup::Found)
            }
            search => Ok(search),
        }
    }

    /// Runs the `searches`, and gives each entry its result. Waits for remote storage until `end`.
    async fn search(&self, searches: Vec<(&mut Entry<'_>, Search)>, end: Instant) {
        let (mut remote, local): (Vec<_>, Vec<_>) =
            searches.into_iter().partition(|(_, search)| search.is_remote());

        let results = run_locally(&Vec::from_iter(local.iter().map(|(_, search)| search))).await;
        for ((entry, search), result) in local.into_iter().zip(results) {
            // The topic may have become tiered meanwhile, and its segments may have moved.
            if search.is_remote() {
                remote.push((entry, search));
            } else {
                entry.found = Some(self.confirm_search(&search, result).await);
            }
        }

        let context = &self.call.context;
        for chunk in remote.chunks_mut(SEARCHES_MAX) {
            let searching = chunk.iter_mut().map(async |(entry, search)| {
                let finding = async {
                    let result = search.run(&context.partitions, &context.readers).await;
                    self.confirm_search(search, result).await
                };
                entry.found = deadline::until(end, finding).await;
                if entry.found.is_none() {
                    context.metrics.tiering.expired_list_offsets.fetch_add(1, Ordering::Relaxed);
                }
            });
            together(searching).await;
        }
    }

    async fn confirm_search(
        &self,
        search: &Search,
        result: Result<Found, ErrorCode>,
    ) -> Result<Found, ErrorCode> {
        self.confirm(&search.replica, search.timestamp, result?).await
    }

    /// Checks that the caller may be told what was `found` for `timestamp`.
    async fn confirm(
        &self,
        replica: &Arc<Replica>,
        timestamp: i64,
        found: Found,
    ) -> Result<Found, ErrorCode> {
        // Some clients send a replica id too.
        if self.replica_id != DEBUGGER
            && skips_missing_records(replica, timestamp, found.offset).await
            && !replica.has_follower(self.replica_id)
        {
            return Err(ErrorCode::OffsetNotAvailable);
        }
        // A broker that writes the topic to an Iceberg table reads up to this offset, and encrypted
        // records must not get into a table. Encryption is checked after the offset is known, so that
        // no record before the offset can have been encrypted since the check.
        if self.call.is_table_writer() && is_encrypted(replica).await? {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(found)
    }

    /// The part of the response for `entry`. One without an answer has run out of time.
    fn answer(&self, entry: &Entry<'_>) -> ListOffsetsPartitionResponse {
        let found = entry.found.unwrap_or(Err(ErrorCode::RequestTimedOut));
        let mut answer = answer(self.call.version, entry.wanted, found);

        // A follower that asks for the log's start also learns why the log starts there.
        let is_for_follower =
            found.is_ok() && entry.wanted.timestamp == EARLIEST && self.replica_id >= 0;
        if is_for_follower && let Some(removals) = removals(self.call, &entry.id) {
            answer.unknown_tags.push(tag::REMOVALS, &removals.encode());
        }
        answer
    }
}

/// The reasons for a log's start, if the caller is a node of Vltava. The replica id alone does not
/// show that, because some clients send one too.
fn removals(call: &Call, id: &TopicIdPartition) -> Option<Removals> {
    let is_vltava = call.session.software.get().is_some_and(|(name, _)| identity::is_own(name));
    // Versions before 6 have no tagged fields.
    if !is_vltava || call.version < 6 {
        return None;
    }
    let view = call.context.partitions.get(id)?.known_view()?;
    Some(Removals { bytes: Some(view.size()), ..view.removals() })
}

/// The end of the wait for remote storage.
fn remote_deadline(call: &Call, request: &ListOffsetsRequest) -> Instant {
    let timeout_ms = match request.timeout_ms {
        asked @ 1.. => asked.into(),
        _ => call.context.config.load().remote_list_offsets_request_timeout_ms(),
    };
    Instant::now() + Duration::from_millis(timeout_ms.clamp(0, i32::MAX.into()).unsigned_abs())
}

/// The partitions of each topic that the request names more than once. Kafka refuses those.
fn repeated(request: &ListOffsetsRequest) -> HashMap<&str, HashSet<i32>> {
    // Most requests name each topic once, with its partitions in order. That spares hashing them.
    let mut names = HashSet::with_capacity(request.topics.len());
    let is_in_order = request.topics.iter().all(|topic| {
        names.insert(&topic.name)
            && topic.partitions.is_sorted_by(|a, b| a.partition_index < b.partition_index)
    });
    if is_in_order {
        return HashMap::new();
    }

    let mut seen = HashSet::new();
    let mut repeated: HashMap<_, HashSet<_>> = HashMap::new();
    for topic in &request.topics {
        let name = topic.name.as_str();
        for partition in &topic.partitions {
            if !seen.insert((name, partition.partition_index)) {
                repeated.entry(name).or_default().insert(partition.partition_index);
            }
        }
    }
    repeated
}

/// The result for one partition. It has a leader epoch since version 4.
fn answer(
    version: i16,
    wanted: &ListOffsetsPartition,
    found: Result<Found, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let (code, found) = match found {
        Ok(found) => (ErrorCode::None, found),
        Err(ErrorCode::OffsetNotAvailable) if version < 5 => {
            (ErrorCode::LeaderNotAvailable, NOTHING)
        }
        Err(code) => (code, NOTHING),
    };
    ListOffsetsPartitionResponse {
        partition_index: wanted.partition_index,
        error_code: code.code(),
        timestamp: found.timestamp,
        offset: found.offset,
        leader_epoch: if version >= 4 { found.leader_epoch } else { NOTHING.leader_epoch },
        ..Default::default()
    }
}

/// Whether the right answer for `timestamp` may be a record before `offset`, which this log lacks
/// and another replica may have.
async fn skips_missing_records(replica: &Replica, timestamp: i64, offset: Offset) -> bool {
    if matches!(timestamp, LATEST | LATEST_TIERED | EARLIEST_PENDING_UPLOAD) {
        return false;
    }
    let is_for_follower = false;
    replica.awaited_start().is_some()
        || replica.check_holes(offset - 1..offset, is_for_follower).await.is_err()
}

/// Finds the offset for a `timestamp` or a special value in the `view` of the replica's log.
/// `from_client` is set for consumers, which see only committed records.
fn look_up(
    replica: &Arc<Replica>,
    view: Arc<PartitionView>,
    timestamp: i64,
    read_committed: bool,
    from_client: bool,
) -> Result<Lookup, ErrorCode> {
    // Until a new leader knows the committed offset, its high watermark may be lower than an offset that consumers saw
    // from the last leader. This flag is read first, because the high watermark may rise meanwhile.
    let knows_committed = !from_client || replica.knows_committed();
    // For clients the latest offset is the end of the records that they can read.
    let end = if !from_client {
        view.log_end_offset()
    } else if read_committed {
        view.last_stable_offset()
    } else {
        view.high_watermark()
    };
    let with_epoch = |offset| Found {
        offset,
        timestamp: -1,
        leader_epoch: view.epoch_for_offset(offset).unwrap_or(-1),
    };

    let found = match timestamp {
        LATEST if !knows_committed => return Err(ErrorCode::OffsetNotAvailable),
        LATEST => {
            let leader_epoch = view.latest_epoch().map_or(-1, |entry| entry.epoch);
            Found { offset: end, timestamp: -1, leader_epoch }
        }
        EARLIEST => with_epoch(view.log_start_offset()),
        EARLIEST_LOCAL if replica.is_tiered() => with_epoch(view.local_start_offset()),
        EARLIEST_LOCAL => with_epoch(view.log_start_offset()),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD if !replica.is_tiered() => NOTHING,
        LATEST_TIERED => with_epoch(view.highest_remote_offset().unwrap_or(-1)),
        EARLIEST_PENDING_UPLOAD => pending_upload(&view).map_or(NOTHING, with_epoch),
        _ => {
            // A search by time, or for the record with the highest timestamp.
            let search = Search { replica: replica.clone(), view, timestamp, end, knows_committed };
            if search.is_remote() || search.view.size() > 0 {
                return Ok(Lookup::Search(search));
            }
            search.outcome(None)?
        }
    };
    Ok(Lookup::Found(found))
}

/// The first offset that is not uploaded to remote storage; none if there are remote segments, but the node does not
/// know yet where they end.
fn pending_upload(view: &PartitionView) -> Option<Offset> {
    let start = view.log_start_offset();
    match view.highest_remote_offset() {
        Some(highest @ 0..) => Some(start.max(highest + 1)),
        _ => (view.local_start_offset() <= start).then_some(start),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_log::Log;
    use vltava_log::append::pending;
    use vltava_log::producers::Origin;
    use vltava_protocol::wire::codec::Writer;
    use vltava_protocol::wire::message::Message;
    use vltava_protocol::wire::records::BatchBuilder;
    use vltava_replicas::partition::testing::{elect, lead_with_follower, running};

    fn append(log: &mut Log) {
        let mut batch = BatchBuilder::new();
        batch.append(5, None, Some(b"value"));
        let mut appends = pending([batch.build()], Origin::Client);
        log.append_as_leader(&mut appends, 0, 0).expect("the log takes it");
    }

    /// The error of a consumer's search for `timestamp`.
    async fn search_error(replica: &Arc<Replica>, timestamp: i64) -> Option<ErrorCode> {
        let view = replica.view().await.expect("the log opens");
        let Ok(Lookup::Search(search)) = look_up(replica, view, timestamp, false, true) else {
            panic!("a log with records is searched");
        };
        run_locally(&[&search]).await[0].err()
    }

    #[test]
    fn a_leader_with_a_damaged_batch_leaves_the_search_to_another_replica() {
        actix_rt::System::new().block_on(async {
            let (replica, _partition) = running().await;
            let damage = |log: &mut Log| {
                append(log);
                let segments = log.view().segments();
                // The magic byte.
                segments[0].file().unwrap().write_at(&[0xff], 16).unwrap();
            };
            replica.with_log(damage).await.expect("the partition runs");
            lead_with_follower(&replica, 1);
            assert_eq!(search_error(&replica, 5).await, Some(ErrorCode::NotLeaderOrFollower));
        });
    }

    #[test]
    fn a_new_leader_answers_offset_not_available_until_it_commits() {
        actix_rt::System::new().block_on(async {
            let (replica, _partition) = running().await;
            replica.with_log(append).await.expect("the partition runs");
            elect(&replica, 1, 1);
            let code = async || search_error(&replica, 6).await;
            assert_eq!(code().await, Some(ErrorCode::OffsetNotAvailable));
            let commit = replica.with_log(|log| log.set_high_watermark(1));
            commit.await.expect("the partition runs");
            assert_eq!(code().await, None);
        });
    }

    #[test]
    fn the_answer_can_be_encoded_in_every_version() {
        for version in ListOffsetsResponse::VERSIONS {
            let found = || Found { offset: 7, timestamp: 8, leader_epoch: 9 };
            for found in [Ok(found()), Err(ErrorCode::UnknownTopicOrPartition)] {
                let partition = answer(version, &ListOffsetsPartition::default(), found);
                let topic =
                    ListOffsetsTopicResponse { partitions: vec![partition], ..Default::default() };
                let response = ListOffsetsResponse { topics: vec![topic], ..Default::default() };
                assert_eq!(response.encode(&mut Writer::new(), version), Ok(()), "{version}");
            }
        }
    }
}
