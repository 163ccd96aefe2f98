//! How far groups are behind in their partitions: in records, and in time.
//!
//! A group's coordinator reports all of the group's partitions, so that the whole lag of a group is
//! on one node. A scrape takes four steps:
//!
//! 1. The group coordinator gives the committed offsets. The positions of share groups come from
//!    the share coordinators (`shares`).
//! 2. The partitions that other brokers lead are grouped into one query for each leader.
//! 3. The partition leaders are asked (`leaders`), for a second at most; later responses serve the
//!    next scrape.
//! 4. The lags are computed from the local replicas, and from the leaders' cached responses
//!    (`memory`).
//!
//! A group's time lag is the age of the first record that it has not read, by the timestamp of its
//! batch, but at most the time since the record has arrived (`arrivals`). Markers, aborted records
//! and deleted offsets have no age. A group whose offset has not moved costs this node no disk read.

mod arrivals;
mod leaders;
mod memory;
mod shares;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use crate::connections::to_brokers;
use crate::parts::NodeParts;
use leaders::{Leaders, Question, Wanted};
use memory::{Memory, Next};
use shares::SharePositions;
use vltava_groups::request::GroupSummary;
use vltava_log::view::PartitionView;
use vltava_metadata::Image;
use vltava_metadata::topics::PartitionRegistration;
use vltava_metrics::{Found, Page};
use vltava_protocol::types::{Millis, NodeId, Offset, PartitionId, TopicIdPartition};
use vltava_protocol::unread::Unread;
use vltava_replicas::remote_read::Remote;
use vltava_requests::api::unread::with_first_record;

/// How long one scrape may read batches. Records that have long been unread are not in the page cache, and a scrape
/// that waits for the disk too often times out.
const READ_MS: Millis = 100;
/// How long an end offset from another broker is used while there is no newer one.
const KEPT_MS: Millis = 5 * 60_000;

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) topic: Arc<str>,
    pub(super) partition: PartitionId,
    /// The next record to read; for a share group the first one that it has not finished.
    pub(super) offset: Offset,
    /// The number of records after `offset` that a share group has finished.
    pub(super) finished: Offset,
}

/// A group with its positions.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) surveyed: GroupSummary,
    /// The positions of a share group, which commits no offsets. They are empty for other groups,
    /// and `None` if they are not known.
    pub(super) shared: Option<Vec<Position>>,
}

impl Group {
    /// The group's committed offsets, or its positions as a share group.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        let committed = self.surveyed.offsets.iter().map(|(topic, partition, offset)| Position {
            topic: topic.clone(),
            partition: *partition,
            offset: *offset,
            finished: 0,
        });
        committed.chain(self.shared.iter().flatten().cloned())
    }
}

/// A group's distance from the end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    pub(super) records: Offset,
    /// The lag in time: the age of the first unread record, in ms. None while that is not known.
    pub(super) ms: Option<Millis>,
}

/// The reason why a position has no lag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoLag {
    /// The partition does not exist, or the offset is negative.
    NoRecord,
    /// The partition has no leader, or its leader does not answer.
    UnknownEnd,
}

/// Computes the lag of groups, and keeps the caches for that from scrape to scrape.
pub(super) struct Lags {
    leaders: Leaders,
    shares: SharePositions,
    /// The cache of end offsets and record ages. Locked during disk reads, so only threads that may block use it.
    memory: Mutex<Memory>,
}

impl Lags {
    /// Creates the lag tracker. Opens no connection yet.
    pub(super) fn new(parts: &NodeParts) -> Arc<Self> {
        let peers = to_brokers(&parts.current, &parts.image, &parts.routes);
        Arc::new(Self {
            leaders: Leaders::new(peers, parts.clock.clone()),
            shares: SharePositions::default(),
            memory: Mutex::default(),
        })
    }

    /// Asks other brokers for what the lags of the `surveyed` groups need. Returns the function
    /// that computes their series, which may block.
    pub(super) async fn collect(
        self: Arc<Self>,
        parts: Arc<NodeParts>,
        surveyed: Vec<GroupSummary>,
    ) -> Found {
        let groups = Arc::new(self.shares.add_to(&parts.context, surveyed).await);

        // Runs on the blocking pool: a hundred thousand group offsets would stall this async thread.
        let questions = vltava_runtime::blocking::spawn_blocking({
            let lags = self.clone();
            let parts = parts.clone();
            let groups = groups.clone();
            move || lags.questions(&parts, &groups)
        });
        self.leaders.ask(questions.await.unwrap_or_default()).await;

        Box::new(move || self.page(&parts, &groups))
    }

    /// Locks the cache of end offsets and ages, after adding the leaders' latest responses.
    fn memory(&self) -> MutexGuard<'_, Memory> {
        let mut memory = self.memory.lock();
        for finding in self.leaders.take_findings() {
            memory.add(finding);
        }
        memory
    }

    /// Builds a query for each other broker that leads a partition of `groups`.
    ///
    /// It always asks for the end offset. It asks for the timestamp of a group's next record only
    /// if that is not known yet, and this node has no copy to read it from. This node asks itself
    /// about a log at rest in which a group lags, which opens the log.
    fn questions(&self, parts: &NodeParts, groups: &[Group]) -> BTreeMap<NodeId, Question> {
        let image = parts.image.load_full();
        let memory = self.memory();
        let node_id = parts.config.node_id();
        let now = parts.clock.monotonic();

        let mut questions: BTreeMap<NodeId, Question> = BTreeMap::new();
        for position in groups.iter().flat_map(Group::positions) {
            let Ok((id, state)) = locate(&image, &position) else { continue };
            let Some(leader) = state.leader() else { continue };
            // `due` is since when the timestamp has been wanted. It is `None` if the timestamp is
            // cached, if the leader must not be asked for it again yet, or if it can be read here.
            let due = match in_sync_copy(parts, id, state) {
                Some(_) => None,
                None => memory.due(&(id, position.offset), now),
            };
            if leader == node_id {
                let must_open = due.is_some() && local_end(parts, id) > Some(position.offset);
                if !must_open {
                    continue;
                }
            }

            // Adding the partition to the query asks for its end offset.
            let wanted = questions.entry(leader).or_default().entry(id).or_insert_with(|| Wanted {
                topic: position.topic.clone(),
                leader_epoch: state.leader_epoch,
                records: BTreeMap::new(),
            });
            if let Some(due) = due {
                wanted.records.insert(position.offset, due);
            }
        }
        questions
    }

    /// Computes the series of `groups` from the local replicas and the cache. It may read from the
    /// disk.
    fn page(&self, parts: &NodeParts, groups: &[Group]) -> Page {
        let image = parts.image.load_full();
        let mut memory = self.memory();
        let began = parts.clock.monotonic();
        memory.begin_scrape(began);

        super::groups::page(groups, &parts.cluster_id, |position| {
            compute_lag(parts, &image, &mut memory, position, began)
        })
    }
}

/// Computes the lag of `position`. `began` is the monotonic time at which the scrape began to
/// compute lags.
fn compute_lag(
    parts: &NodeParts,
    image: &Image,
    memory: &mut Memory,
    position: &Position,
    began: Millis,
) -> Result<Lag, NoLag> {
    let (id, state) = locate(image, position)?;
    // The end comes from the local leader, or else from the remote leader's last response.
    let local_end = local_end(parts, id);
    if let Some(end) = local_end {
        memory.arrivals.note_end(id, end, began);
    }
    let end = local_end.or_else(|| memory.end(&id)).ok_or(NoLag::UnknownEnd)?;

    // A share group may have finished some records after its position. They are no lag.
    let records = end.saturating_sub(position.offset).saturating_sub(position.finished);
    if records <= 0 {
        return Ok(Lag { records: 0, ms: Some(0) });
    }

    // The cache is keyed by the offset at which the search begins, so a local log whose start moves
    // is searched again.
    let copy = in_sync_copy(parts, id, state);
    let start = copy.as_ref().map_or(0, |view| view.log_start_offset());
    let from = position.offset.max(start);
    // The closure is called only if the cache has no answer. One scrape reads the disk for at most
    // `READ_MS`.
    let by_timestamp_ms = memory.age((id, from), end, parts.clock.now(), began, || {
        if parts.clock.monotonic() >= began + READ_MS {
            return None;
        }
        read_next(parts, id, copy.as_ref()?, from, end)
    });
    let age_max_ms = memory.arrivals.age_max_ms(id, from, began).unwrap_or(Millis::MAX);
    Ok(Lag { records, ms: by_timestamp_ms.map(|ms| ms.min(age_max_ms)) })
}

/// The end of a partition's committed records, if this node leads it.
fn local_end(parts: &NodeParts, id: TopicIdPartition) -> Option<Offset> {
    let replica = parts.table.get(&id).filter(|replica| replica.leads())?;
    super::committed_end(&replica, &parts.logs)
}

/// Finds what a consumer gets first between the offsets `from` and `end`, in `view`, which is this
/// node's copy of the partition.
fn read_next(
    parts: &NodeParts,
    id: TopicIdPartition,
    view: &Arc<PartitionView>,
    from: Offset,
    end: Offset,
) -> Option<Next> {
    // A committed record stays until the log's start passes it, and the caller notices that.
    let valid_ms = Millis::MAX;
    if from < view.local_start_offset() {
        // A scrape does not wait for remote storage, so the age is a lower bound.
        let remote = Remote::new(&parts.table, &parts.table.get(&id)?, view).ok()?;
        return Some(Next::Record { timestamp: remote.newest_timestamp_at(from)?, valid_ms });
    }

    // A follower learns of commits late, so the search is not limited by its high watermark.
    let searched = Unread { end: end.min(view.log_end_offset()), ..Unread::default() };
    let wall = parts.clock.now();
    Next::from_unread(with_first_record(searched, view, from, wall)?, wall, valid_ms)
}

/// The partition of a position, as the metadata has it.
fn locate<'a>(
    image: &'a Image,
    position: &Position,
) -> Result<(TopicIdPartition, &'a PartitionRegistration), NoLag> {
    let topic = image.topics.by_name(&position.topic).ok_or(NoLag::NoRecord)?;
    if position.offset < 0 {
        return Err(NoLag::NoRecord);
    }
    let state = topic.partition(position.partition).ok_or(NoLag::NoRecord)?;
    Ok((TopicIdPartition { topic_id: topic.id, partition: position.partition }, state))
}

/// This node's log of a partition, if it is open, has all committed records, and is not on a disk
/// that is stuck.
fn in_sync_copy(
    parts: &NodeParts,
    id: TopicIdPartition,
    state: &PartitionRegistration,
) -> Option<Arc<PartitionView>> {
    let replica = parts.table.get(&id)?;
    if replica.device().is_stuck() {
        return None;
    }
    let view = replica.open_view()?;
    state.is_in_sync(parts.config.node_id()).then_some(view)
}
