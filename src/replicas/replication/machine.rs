//! The partitions that one fetcher follows: what is fetched next, and what happens with the answers.
//!
//! Pure: the time is passed in. The machine never touches a log. It hands out [`Job`]s, and learns their results.
//!
//! # The phases of a partition
//!
//! ```text
//!  assigned ─▶ Busy ── position known ──▶ Ready ── records, or logs differ ──▶ Busy (append, truncate) ─▶ Ready
//!               ▲                          │ │
//!               │                          │ ╰─ OFFSET_OUT_OF_RANGE ──▶ Busy (ask for the leader's range, realign)
//!               │                          ├─ OFFSET_MOVED_TO_TIERED_STORAGE ──▶ Moved (look up) ─▶ Busy (begin)
//!               ╰── Delayed ◀── any error ─┤
//!                                          ╰─ FENCED_LEADER_EPOCH ──▶ Outdated, until the metadata is newer
//! ```
//! `Writing` is `Busy` with an append. A *round* is the number of a fetch request. Over a long
//! round trip the fetcher *streams*: it sends further requests before the earlier ones are
//! answered.
//!
//!
//! # What must stay true
//!
//! - A fetch starts at the log end that the last job reported. After an error the log is asked for its end again.
//! - Each request carries the epoch of the last record, so that the leader compares both logs before it sends more.
//! - A partition has one job at a time. The answer to a request is void if the partition has changed since.
//! - A partition whose log is slow delays the fetcher's other partitions once, for at most [`GRACE_MS`].

mod stream;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;

use super::position::{
    EpochEnd, Failure, Followed, Job, LeaderOffsets, LeaderRange, Moved, Position, Task,
};
use super::session::{Asked, Outline, Session};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, TopicId, TopicIdPartition};
use vltava_protocol::wire::messages::fetch::{
    FetchResponse, FetchableTopicResponse, PartitionData,
};

/// The partitions of one fetcher.
pub(super) type Assignment = OrdMap<TopicIdPartition, Followed>;

/// How long a fetch waits for logs that are still being written to.
pub(super) const GRACE_MS: Millis = 20;

/// How many responses may have records on the way to logs when the next request leaves: each stays in memory whole.
const WRITING_MAX: usize = 16;

/// The initial backoff of a partition after an error. It doubles with each further one.
const FIRST_DELAY_MS: Millis = 20;

/// After this many errors in a row, a partition no longer shortens the wait of a request.
const URGENT_ERRORS_MAX: u32 = 5;

/// After this many errors in a row, about half a minute, a change of leader cannot explain them any more.
const LASTING_ERRORS: u32 = 35;

/// The number of requests that had been sent when a partition became busy.
type Round = u64;

/// The state of a partition in a fetcher, as in the module's diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// A job on the partition's log, or a query to the leader about it, is running.
    Busy(Round),
    /// Like `Busy`, while fetched records are being appended to the partition's log.
    Writing(Round),
    /// The leader and remote storage are being asked where the partition continues. No fetch waits for that.
    Moved,
    /// The partition is included in the next fetch request.
    Ready,
    /// The partition is retried at this time.
    Delayed(Millis),
    /// The leader has a newer epoch than the metadata here.
    Outdated,
}

/// A partition that the fetcher follows.
#[derive(Debug)]
struct Partition {
    followed: Followed,
    phase: Phase,
    position: Position,
    /// The records that the leader has committed and the follower lacks; none before the first answer.
    lag: Option<Offset>,
    /// Errors since the last success.
    errors: u32,
    /// Whether the partition was assigned after the last request, which therefore does not wait for its records.
    is_new: bool,
    /// Its position in the fetch order: partitions that have just received records come last.
    turn: u64,
    /// Whether its log must report its position again when the present job is done.
    locates_next: bool,
}

/// The state machine of one fetcher.
#[derive(Debug, Default)]
pub(super) struct Machine {
    partitions: BTreeMap<TopicIdPartition, Partition>,
    session: Session,
    /// The partitions that may differ from those that the session knows.
    changed: BTreeSet<TopicIdPartition>,
    /// The partitions in [`Phase::Delayed`], by the time of their retry.
    delayed: BTreeSet<(Millis, TopicIdPartition)>,
    jobs: Vec<Job>,
    /// The partitions whose range the leader must be asked for.
    out_of_range: Vec<TopicIdPartition>,
    /// The partitions whose next records are in remote storage.
    moved: Vec<Moved>,
    /// The number of requests that have been sent.
    round: Round,
    /// The number of busy or writing partitions.
    busy: usize,
    /// How many of them became so since the last fetch request. The next one waits a moment for
    /// these.
    awaited: usize,
    /// The number of partitions that are appending records, by the fetch request that brought the records.
    writing: BTreeMap<Round, usize>,
    /// The number of partitions in [`Phase::Ready`].
    ready: usize,
    /// Whether a new partition has become ready since the last request.
    has_unrequested_partition: bool,
    /// Start of the next fetch's wait for busy partitions: the last response, or the first job if none was running.
    busy_since: Millis,
    /// The value of `busy_since` when a fetch was last sent without one of the busy partitions.
    late_since: Millis,
    next_turn: u64,
    /// `replica.fetch.backoff.ms`: the maximum backoff after an error.
    backoff_ms: Millis,
    stream: Option<stream::Stream>,
    /// The first event that rules out a stream.
    stop_reason: stream::StopReason,
}

impl Machine {
    /// A machine without partitions.
    pub(crate) fn new(backoff_ms: Millis) -> Self {
        Self { backoff_ms, ..Self::default() }
    }

    /// Follows exactly these partitions from now on. A partition with another leader epoch starts over.
    pub(crate) fn assign(&mut self, assignment: &Assignment, now: Millis) {
        let gone: Vec<_> =
            self.partitions.keys().copied().filter(|id| !assignment.contains_key(id)).collect();
        for id in gone {
            self.enter(id, Phase::Outdated);
            self.partitions.remove(&id);
        }

        for (&id, followed) in assignment {
            match self.partitions.get_mut(&id) {
                Some(partition) if partition.followed == *followed => continue,
                Some(partition) => {
                    partition.followed = followed.clone();
                    partition.errors = 0;
                    partition.is_new = true;
                }
                None => self.add(id, followed.clone()),
            }
            self.hand_out(id, Task::Locate, now);
        }
    }

    fn add(&mut self, id: TopicIdPartition, followed: Followed) {
        let partition = Partition {
            followed,
            phase: Phase::Outdated,
            position: Position::default(),
            lag: None,
            errors: 0,
            is_new: true,
            turn: self.next_turn,
            locates_next: false,
        };
        self.next_turn += 1;
        self.partitions.insert(id, partition);
    }

    /// Changes the phase of a partition, and updates the counters and sets that the machine keeps
    /// for each phase.
    fn enter(&mut self, id: TopicIdPartition, phase: Phase) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        // A stream needs all partitions in each request, so one that has to wait ends it.
        // `stop_reason.note` records the reason if its condition is true.
        let waits = matches!(phase, Phase::Delayed(_) | Phase::Moved | Phase::Outdated);
        self.stop_reason.note(waits, "a partition waits");
        self.has_unrequested_partition |= partition.is_new && phase == Phase::Ready;

        // Uncount the old phase, and count the new one.
        match std::mem::replace(&mut partition.phase, phase) {
            Phase::Busy(round) => self.end_job(round),
            Phase::Writing(round) => {
                self.end_job(round);
                if let Entry::Occupied(mut count) = self.writing.entry(round) {
                    *count.get_mut() -= 1;
                    if *count.get() == 0 {
                        count.remove();
                    }
                }
            }
            Phase::Ready => self.ready -= 1,
            Phase::Delayed(until) => {
                self.delayed.remove(&(until, id));
            }
            Phase::Moved | Phase::Outdated => {}
        }
        match phase {
            Phase::Busy(round) => self.begin_job(round),
            Phase::Writing(round) => {
                self.begin_job(round);
                *self.writing.entry(round).or_default() += 1;
            }
            Phase::Ready => self.ready += 1,
            Phase::Delayed(until) => {
                self.delayed.insert((until, id));
            }
            Phase::Moved | Phase::Outdated => {}
        }
        // The next request must reconsider this partition.
        self.changed.insert(id);
    }

    /// Checks, in debug builds, that the counters and sets that the machine keeps for each phase
    /// agree with the phases of the partitions.
    fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }

        let mut rounds = Vec::new();
        let mut writing = BTreeMap::new();
        let mut ready = 0;
        let mut delayed = BTreeSet::new();
        for (id, partition) in &self.partitions {
            match partition.phase {
                Phase::Busy(round) => rounds.push(round),
                Phase::Writing(round) => {
                    rounds.push(round);
                    *writing.entry(round).or_default() += 1;
                }
                Phase::Ready => ready += 1,
                Phase::Delayed(until) => {
                    delayed.insert((until, *id));
                }
                Phase::Moved | Phase::Outdated => {}
            }
        }

        // The next request waits a moment for the jobs that began since the last one.
        let awaited = rounds.iter().filter(|round| **round == self.round).count();
        assert_eq!((self.busy, self.awaited, self.ready), (rounds.len(), awaited, ready));
        assert_eq!((&self.writing, &self.delayed), (&writing, &delayed));
    }

    fn begin_job(&mut self, round: Round) {
        self.busy += 1;
        self.awaited += usize::from(round == self.round);
    }

    fn end_job(&mut self, round: Round) {
        self.busy -= 1;
        self.awaited -= usize::from(round == self.round);
    }

    fn enter_busy(&mut self, id: TopicIdPartition, phase: fn(Round) -> Phase, now: Millis) {
        if self.awaited == 0 {
            self.busy_since = now;
        }
        self.enter(id, phase(self.round));
    }

    /// Queues a task for the partition's log, and marks the partition as busy until it is done.
    fn hand_out(&mut self, id: TopicIdPartition, task: Task, now: Millis) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let leader_epoch = partition.followed.leader_epoch;
        let errors = partition.errors;
        let has_records = matches!(&task, Task::Append { records, .. } if !records.is_empty());
        let is_usual = matches!(&task, Task::Append { after, .. } if !after.is_doubtful);
        self.stop_reason.note(!is_usual, "a log must be checked");
        self.enter_busy(id, if has_records { Phase::Writing } else { Phase::Busy }, now);
        self.jobs.push(Job { id, leader_epoch, task, errors });
    }

    /// Retries a partition after a backoff, which grows with each error.
    fn delay(&mut self, id: TopicIdPartition, now: Millis) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        let backoff = Backoff::new(FIRST_DELAY_MS, self.backoff_ms).after(partition.errors.min(10));
        partition.errors += 1;
        self.enter(id, Phase::Delayed(now + backoff.delay_ms()));
    }

    /// Makes all logs report their positions again, because some may have failed. Otherwise a leader without new
    /// records would still count a replica as in sync whose log is gone.
    pub(crate) fn locate_all(&mut self, now: Millis) {
        self.stop_reason.note(true, "a log may have failed");
        let mut ready = Vec::new();
        for (id, partition) in &mut self.partitions {
            partition.locates_next = partition.is_busy();
            if partition.phase == Phase::Ready {
                ready.push(*id);
            }
        }
        for id in ready {
            self.hand_out(id, Task::Locate, now);
        }
    }

    /// Takes the log jobs queued since the last call.
    pub(crate) fn take_jobs(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.jobs)
    }

    /// The partitions whose range the leader must be asked for, with their topics and leader epochs.
    pub(crate) fn take_out_of_range(&mut self) -> Vec<(TopicIdPartition, Followed)> {
        std::mem::take(&mut self.out_of_range)
            .into_iter()
            .filter_map(|id| Some((id, self.partitions.get(&id)?.followed.clone())))
            .collect()
    }

    /// The partitions whose next records are in remote storage, since the last call.
    pub(crate) fn take_moved(&mut self) -> Vec<Moved> {
        std::mem::take(&mut self.moved)
    }

    /// The time of the next call to [`Machine::wake`]; none without a reason for one.
    pub(crate) fn deadline(&self) -> Option<Millis> {
        self.delayed.first().map(|(until, _)| *until)
    }

    /// The time from which the next request no longer waits for busy partitions.
    pub(crate) fn grace_end(&self) -> Option<Millis> {
        let waits = self.awaited > 0 && self.ready > 0;
        (waits && !self.is_full()).then_some(self.busy_since + GRACE_MS)
    }

    /// Whether so many responses wait to be written that no further one may be fetched.
    pub(crate) fn is_full(&self) -> bool {
        self.writing.len() > WRITING_MAX
    }

    /// Stops counting the pending appends of logs whose disk is stuck. These get no more records, so memory is bounded.
    pub(crate) fn discount(&mut self, is_stuck: impl Fn(&TopicIdPartition) -> bool) {
        let stuck: Vec<_> = self
            .partitions
            .iter()
            .filter_map(|(id, partition)| match partition.phase {
                Phase::Writing(round) if is_stuck(id) => Some((*id, round)),
                _ => None,
            })
            .collect();
        for (id, round) in stuck {
            self.enter(id, Phase::Busy(round));
        }
    }

    /// Retries the partitions whose backoff has ended.
    pub(crate) fn wake(&mut self, now: Millis) {
        while let Some((_, id)) = self.delayed.first().copied().filter(|(until, _)| *until <= now) {
            self.hand_out(id, Task::Locate, now);
        }
    }

    /// How long the next request may wait for records. It is shortened for partitions that are not in the request: one
    /// that is retried soon, or a busy one. The longer a partition has been busy, the less likely that ends soon.
    pub(crate) fn time_limit_ms(&self, mut wait_max_ms: Millis, now: Millis) -> Millis {
        if self.busy > 0 {
            let since = if self.awaited > 0 { self.busy_since } else { self.late_since };
            wait_max_ms = wait_max_ms.min((now - since).max(GRACE_MS));
        }

        let is_urgent = |id| {
            self.partitions.get(id).is_some_and(|partition| partition.errors <= URGENT_ERRORS_MAX)
        };
        let next_retry = self
            .delayed
            .iter()
            .take_while(|(until, _)| *until < now + wait_max_ms)
            .find(|(_, id)| is_urgent(id));
        match next_retry {
            Some((until, _)) => (until - now).max(FIRST_DELAY_MS).min(wait_max_ms),
            None => wait_max_ms,
        }
    }

    /// Whether a new partition is ready, and the request under way does not include it.
    pub(crate) const fn has_unrequested_partition(&self) -> bool {
        self.has_unrequested_partition
    }

    /// Whether there is something to fetch, and no reason to wait for more.
    pub(crate) fn may_fetch(&self, now: Millis) -> bool {
        let grace_end = self.grace_end();
        self.ready > 0 && !self.is_full() && grace_end.is_none_or(|end| end <= now)
    }

    /// Builds the session part of the next fetch request: all partitions for a full request,
    /// otherwise those that have changed. A partition that is not ready is left out of the session,
    /// unless the fetcher streams: then it sends requests without waiting for the last response.
    pub(crate) fn request(&mut self) -> Outline {
        self.assert_invariants();
        self.stop_awaiting_busy_partitions();
        self.round += 1;
        self.has_unrequested_partition = false;

        let changed = std::mem::take(&mut self.changed);
        let mut ids: Vec<_> = if self.session.is_full() {
            self.partitions.keys().copied().collect()
        } else {
            changed.into_iter().collect()
        };
        // A partition is no longer new once a request includes it.
        for id in &ids {
            if let Some(partition) = self.partitions.get_mut(id)
                && partition.phase == Phase::Ready
            {
                partition.is_new = false;
            }
        }

        // The leader fills its response in this order, so the partitions served last go to the end.
        let partitions = &self.partitions;
        ids.sort_by_cached_key(|id| partitions.get(id).map_or(0, |partition| partition.turn));
        let streams = self.streams();
        let outline = self.session.next(ids.into_iter().map(|id| {
            let partition = partitions.get(&id);
            // The session forgets a partition that is passed as `None`.
            (
                id,
                partition
                    .filter(|partition| streams || partition.phase == Phase::Ready)
                    .map(Partition::asked),
            )
        }));
        self.advance_session_if_streaming();
        outline
    }

    /// Notes that a request leaves without the partitions whose logs are still busy.
    fn stop_awaiting_busy_partitions(&mut self) {
        if self.awaited > 0 {
            self.awaited = 0;
            // These partitions can only be in a later request, so the leader must not hold this one
            // for long. That limit is computed from `late_since`.
            self.late_since = self.busy_since;
        }
    }

    /// Handles an error that concerns a whole fetch request.
    fn on_request_failed(&mut self, code: ErrorCode) {
        let rules_out_stream = true;
        self.stop_reason.note(rules_out_stream, "a fetch has failed");
        // The next request ends the session, unless the error says that the leader has dropped it.
        // In a stream no error proves that, so the session is not told the code.
        let reliable_code = if self.streams() { None } else { Some(code) };
        self.session.failed(reliable_code);
    }

    /// Gives up the requests under way.
    pub(crate) fn unanswered(&mut self) {
        self.stream = None;
        self.session.failed(None);
    }

    /// Handles the leader's response to the oldest request.
    ///
    /// # Errors
    /// The error of the whole request.
    pub(crate) fn answered(
        &mut self,
        response: FetchResponse,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        if let Some(code) = parse_error(response.error_code) {
            self.on_request_failed(code);
            return Err(code);
        }

        // A stream has advanced its session already, when it sent the request.
        if !self.streams() {
            self.session.answered(response.session_id);
        }
        // The next request waits a moment, from now on, for the jobs that this response starts.
        self.busy_since = now;
        for topic in response.responses {
            let Some(topic_id) = self.topic_id(&topic) else { continue };
            for data in topic.partitions {
                let id = TopicIdPartition { topic_id, partition: data.partition_index };
                self.fetched(id, data, now);
            }
        }
        Ok(())
    }

    /// The id of a topic in a response. Before version 13 that has the topic's name instead.
    fn topic_id(&self, topic: &FetchableTopicResponse) -> Option<TopicId> {
        if !topic.topic_id.is_zero() {
            return Some(topic.topic_id);
        }
        self.partitions
            .iter()
            .find(|(_, partition)| *partition.followed.topic == *topic.topic)
            .map(|(id, _)| id.topic_id)
    }

    /// Handles the leader's answer for one partition, unless the partition has changed since the
    /// request.
    fn fetched(&mut self, id: TopicIdPartition, data: PartitionData, now: Millis) {
        if self.streams() {
            return self.streamed(id, data, now);
        }
        let Some(partition) = self.partitions.get(&id) else { return };
        // The partition may have another leader epoch since the request, or another position.
        let is_current = partition.phase == Phase::Ready
            && self.session.known(&id).is_some_and(|asked| *asked == partition.asked());
        if is_current {
            self.apply(id, data, now);
        }
    }

    /// Handles the leader's answer for a partition's present position: an error, a truncation, or
    /// records and offsets for the log.
    fn apply(&mut self, id: TopicIdPartition, data: PartitionData, now: Millis) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        match parse_error(data.error_code) {
            None => {}
            Some(ErrorCode::FencedLeaderEpoch) => return self.enter(id, Phase::Outdated),
            Some(ErrorCode::OffsetOutOfRange) => {
                // The partition waits while the fetcher asks the leader for its first and last
                // offset.
                self.enter_busy(id, Phase::Busy, now);
                return self.out_of_range.push(id);
            }
            Some(ErrorCode::OffsetMovedToTieredStorage) => {
                // The fetcher asks the leader and remote storage where the partition continues.
                let followed = partition.followed.clone();
                let position = partition.position;
                self.moved.push(Moved { id, followed, position, errors: partition.errors });
                return self.enter(id, Phase::Moved);
            }
            Some(code) => {
                log_rejection(partition, id, code);
                return self.delay(id, now);
            }
        }

        let diverging =
            EpochEnd { epoch: data.diverging_epoch.epoch, end: data.diverging_epoch.end_offset };
        // The leader has found that the logs diverge (KIP-595). An epoch of −1 means that they do
        // not.
        if diverging.epoch >= 0 {
            return self.hand_out(id, Task::Truncate(diverging), now);
        }

        let leader = LeaderOffsets::from_response(&data);
        let after = partition.position;
        let records = data.records.unwrap_or_default();
        partition.lag = Some((leader.high_watermark - after.end).max(0));
        // A replica that lags may have to be throttled, which a stream does not do. So end any
        // stream.
        self.stop_reason.note(leader.high_watermark > after.end, "a replica lags");

        // Without records, the log needs a job in only three cases: to adopt the leader's offsets,
        // to begin at the leader's start because it is empty and starts later (`is_apart`), or to
        // cut records that may be damaged (`is_doubtful`).
        let needs_log = adopts(&after, &leader) || after.is_apart(&leader) || after.is_doubtful;
        if records.is_empty() && !needs_log {
            partition.errors = 0;
            return;
        }
        self.hand_out(id, Task::Append { after, records, leader }, now);
    }

    /// Handles a finished job. A partition that may still lag then pauses for `pause_ms`, to keep to a quota.
    pub(crate) fn done(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        result: Result<Position, Failure>,
        pause_ms: Millis,
        now: Millis,
    ) {
        let Some(partition) = self.partitions.get_mut(&id) else { return };
        if !partition.is_busy() || partition.followed.leader_epoch != leader_epoch {
            return;
        }

        match result {
            Ok(position) => {
                if position.end > partition.position.end {
                    // It has received records, so the others come first in the next request.
                    partition.turn = self.next_turn;
                    self.next_turn += 1;
                    partition.errors = 0;
                }
                let appended = position.end - partition.position.end;
                partition.lag = partition.lag.map(|lag| (lag - appended.max(0)).max(0));
                partition.position = position;

                // A log has failed during the job, so the position must be asked for again.
                if std::mem::take(&mut partition.locates_next) {
                    return self.hand_out(id, Task::Locate, now);
                }
                // Kafka does not throttle replicas that have caught up either. An unknown lag is no
                // reason for a free fetch: each change of the fetcher or the leader would give one.
                let pauses = pause_ms > 0 && partition.lag != Some(0);
                self.enter(id, if pauses { Phase::Delayed(now + pause_ms) } else { Phase::Ready });
                // In a stream, records may have arrived during the job. They become the next one.
                self.stream_written(id, now);
            }
            // The replica has a newer leader epoch already. A new assignment will bring it.
            Err(Failure::Outdated(newer)) if newer > leader_epoch => {
                self.enter(id, Phase::Outdated);
            }
            Err(_) => self.delay(id, now),
        }
    }

    /// Handles the leader's offset range for a partition that was out of range.
    pub(crate) fn ranged(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        range: Result<LeaderRange, ErrorCode>,
        now: Millis,
    ) {
        let Some(partition) = self.partitions.get(&id) else { return };
        if !partition.is_busy() || partition.followed.leader_epoch != leader_epoch {
            return;
        }
        self.continue_with(id, range.map(Task::Realign), now);
    }

    /// Resumes, with `task`, a partition whose next records are in remote storage.
    pub(crate) fn resume(&mut self, moved: &Moved, task: Result<Task, ErrorCode>, now: Millis) {
        let is_waiting = self.partitions.get(&moved.id).is_some_and(|partition| {
            partition.phase == Phase::Moved && partition.followed == moved.followed
        });
        if is_waiting {
            self.continue_with(moved.id, task, now);
        }
    }

    fn continue_with(&mut self, id: TopicIdPartition, task: Result<Task, ErrorCode>, now: Millis) {
        match task {
            Ok(task) => self.hand_out(id, task, now),
            Err(ErrorCode::FencedLeaderEpoch) => self.enter(id, Phase::Outdated),
            Err(_) => self.delay(id, now),
        }
    }

    /// The committed records that each partition lacks, once the leader has answered.
    pub(crate) fn lags(&self) -> impl Iterator<Item = (&TopicIdPartition, &Followed, Offset)> {
        self.partitions
            .iter()
            .filter_map(|(id, partition)| Some((id, &partition.followed, partition.lag?)))
    }

    /// The number of partitions that the fetcher follows.
    pub(crate) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// The number of partitions that get no records because of errors.
    pub(crate) fn failed(&self) -> usize {
        self.partitions
            .values()
            .filter(|partition| partition.errors > 0 || partition.phase == Phase::Outdated)
            .count()
    }
}

impl Partition {
    const fn is_busy(&self) -> bool {
        matches!(self.phase, Phase::Busy(_) | Phase::Writing(_))
    }

    fn asked(&self) -> Asked {
        Asked {
            topic: self.followed.topic.clone(),
            leader_epoch: self.followed.leader_epoch,
            fetch_offset: self.position.end,
            last_fetched_epoch: self.position.epoch,
            log_start_offset: self.position.start,
        }
    }
}

/// Whether a follower at `position` can adopt one of the leader's offsets.
pub(super) fn adopts(position: &Position, leader: &LeaderOffsets) -> bool {
    leader.high_watermark.min(position.end) > position.high_watermark
        || (leader.start > position.start && leader.start <= position.high_watermark)
        || position.learns_reason(leader)
}

/// Logs an error of the leader: the first of a series, unless it is usual after a change of leader; and one that
/// persists.
fn log_rejection(partition: &Partition, id: TopicIdPartition, code: ErrorCode) {
    let is_usual = matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
    );
    let topic = &*partition.followed.topic;
    let number = id.partition;
    if (partition.errors == 0 && !is_usual) || partition.errors == LASTING_ERRORS {
        tracing::warn!(topic, partition = number, error = %code, "the leader rejected a follower's fetch");
    } else {
        tracing::debug!(topic, partition = number, error = %code, "the leader rejected a follower's fetch");
    }
}

fn parse_error(code: i16) -> Option<ErrorCode> {
    match code {
        0 => None,
        code => Some(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    }
}
