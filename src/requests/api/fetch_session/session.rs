//! One fetch session: its partitions, their order, the state that the client knows, and which of them must be read. The
//! parent module handles the set of sessions and the order of requests.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use super::{INITIAL_EPOCH, Interest, Outcome, Plan, SessionRequest, TopicRef, Wanted};
use vltava_log::news::{Level, News, Slot};
use vltava_protocol::types::{Millis, Offset, PartitionId};

/// The memory of a partition beside [`SessionPartition`], in bytes: its key, and its subscription.
pub(super) const OVERHEAD: usize = 128;

/// A partition of a session, with the state that the client has last been told.
#[derive(Debug)]
pub(super) struct SessionPartition {
    wanted: Wanted,
    high_watermark: Offset,
    log_start_offset: Offset,
    /// Whether the last response had an error, so that the end of the error must be reported.
    error: bool,
    /// The partition's place in the reading order. Those that had records go to the end, so that none starves.
    turn: u64,
    /// Whether it is in [`Session::due`].
    is_due: bool,
    /// The partition's subscription. Empty while a running request holds it.
    interest: Interest,
}

/// One session.
#[derive(Debug)]
pub(super) struct Session {
    /// The epoch of the next request.
    pub(super) epoch: i32,
    /// The last request. If a client changes `uses_ids`, it must start a new session.
    pub(super) request: SessionRequest,
    /// Whether it belongs to a follower.
    pub(super) privileged: bool,
    /// Liveness token of the last connection that used the session; empty before the second request.
    pub(super) connection: Weak<()>,
    /// Liveness token of the connection that sent the session's first request.
    first_connection: Weak<()>,
    /// The time of the last request. After the eviction time the session can be replaced.
    pub(super) last_used: Millis,
    /// The start of the session. For the eviction time it is protected from sessions with a higher priority.
    pub(super) created: Millis,
    /// The memory of its partitions, in bytes.
    pub(super) memory_bytes: usize,
    /// Whether the next request must read all partitions.
    pub(super) is_outdated: bool,
    /// Whether a stream has moved a position past records that the follower may lack.
    pub(super) is_ahead: bool,
    pub(super) news: Arc<News>,
    /// The partitions by slot; none for a forgotten partition. At most half of the slots are empty.
    partitions: Vec<Option<SessionPartition>>,
    /// The empty slots of `partitions`.
    free: Vec<Slot>,
    slots: HashMap<(TopicRef, PartitionId), Slot>,
    /// The partitions that the next request will read, or that the current one is reading.
    due: Vec<Slot>,
    /// The highest `turn` that a partition has got.
    next_turn: u64,
    /// When a request last collected the routine change notifications.
    took_routine: Millis,
    /// The slot at which the periodic re-check of idle partitions goes on.
    next_review: usize,
    /// The fraction of a partition's re-check that is carried over to the next request.
    review_remainder: f64,
}

impl Session {
    /// Creates a session from its first request, and from the `outcomes` of reading the partitions
    /// in `plan`.
    pub(super) fn new(
        request: SessionRequest,
        plan: &mut Plan,
        outcomes: &[Outcome],
        now: Millis,
    ) -> Self {
        let mut session = Self {
            epoch: next_epoch(INITIAL_EPOCH),
            request,
            privileged: request.from_follower,
            // The session is bound to a connection only by its second request.
            connection: Weak::new(),
            first_connection: plan.connection.clone(),
            last_used: now,
            created: now,
            memory_bytes: 0,
            is_outdated: false,
            is_ahead: false,
            news: plan.news.clone(),
            partitions: Vec::with_capacity(plan.wanted.len()),
            free: Vec::new(),
            slots: HashMap::with_capacity(plan.wanted.len()),
            due: Vec::new(),
            next_turn: 0,
            took_routine: now,
            next_review: 0,
            review_remainder: 0.0,
        };

        for wanted in &plan.wanted {
            session.add(wanted.clone());
        }
        // Remember what the client is told. `update` also returns which partitions to include, but
        // the first response includes them all.
        session.update(plan, outcomes);
        session
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether its connections are closed. Few clients ever come back to such a session, and no follower does.
    pub(super) fn is_abandoned(&self) -> bool {
        self.connection.strong_count() == 0 && self.first_connection.strong_count() == 0
    }

    fn get(&mut self, slot: Slot) -> Option<&mut SessionPartition> {
        self.partitions.get_mut(slot as usize)?.as_mut()
    }

    /// Adds a partition at the end of the reading order, and marks it as due.
    fn add(&mut self, wanted: Wanted) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.partitions.push(None);
            // The cast cannot overflow: the memory limit of sessions allows far fewer partitions.
            self.partitions.len() as Slot - 1
        });
        self.memory_bytes += wanted.memory_bytes();
        self.slots.insert((wanted.topic.clone(), wanted.partition), slot);
        self.next_turn += 1;
        self.partitions[slot as usize] = Some(SessionPartition {
            wanted,
            high_watermark: -1,
            log_start_offset: -1,
            error: false,
            turn: self.next_turn,
            is_due: false,
            interest: Interest::default(),
        });
        self.mark_due(slot);
    }

    /// Marks a partition as due to be read.
    fn mark_due(&mut self, slot: Slot) {
        if let Some(partition) = self.get(slot)
            && !partition.is_due
        {
            partition.is_due = true;
            self.due.push(slot);
        }
    }

    /// Applies an incremental request: adds or updates `partitions`, which will then be read, and
    /// removes the `forgotten` ones. A slot is a partition's index in `self.partitions`.
    pub(super) fn change(
        &mut self,
        partitions: impl Iterator<Item = Wanted>,
        forgotten: &[(TopicRef, PartitionId)],
    ) {
        for wanted in partitions {
            let Some(&slot) = self.slots.get(&(wanted.topic.clone(), wanted.partition)) else {
                self.add(wanted);
                continue;
            };
            self.mark_due(slot);
            if let Some(partition) = self.get(slot) {
                partition.wanted = wanted;
            }
        }

        for slot in forgotten.iter().filter_map(|key| self.slots.remove(key)) {
            let partition = self.partitions[slot as usize].take();
            self.memory_bytes -= partition.map_or(0, |partition| partition.wanted.memory_bytes());
            self.free.push(slot);
        }
        if !forgotten.is_empty() {
            self.due.retain(|slot| self.partitions[*slot as usize].is_some());
        }

        // More than half of the slots are empty.
        if self.free.len() > self.len() {
            self.compact();
        }
    }

    /// Frees the slots of forgotten partitions. The remaining partitions get new slots, and subscribe again.
    fn compact(&mut self) {
        self.partitions.retain(Option::is_some);
        self.partitions.shrink_to_fit();
        self.slots = HashMap::new();
        self.free = Vec::new();
        self.due = Vec::new();
        self.news = Arc::default();
        self.is_outdated = true;
        for (slot, partition) in (0..).zip(self.partitions.iter_mut().flatten()) {
            partition.is_due = false;
            partition.interest = Interest::default();
            self.slots.insert((partition.wanted.topic.clone(), partition.wanted.partition), slot);
        }
    }

    /// Begins a request: puts the partitions that are due to be read into its plan.
    ///
    /// Idle partitions are re-checked in a circle. Each request takes as many as it owes for the
    /// time since the last request, so that each partition is read about once in `review_ms`.
    pub(super) fn begin(&mut self, request: SessionRequest, plan: &mut Plan, now: Millis) {
        let len = self.partitions.len();
        // A large session re-checks its idle partitions at up to twice the interval, so that they cost less.
        let review_ms = (len as Millis).clamp(request.review_ms, 2 * request.review_ms);
        let elapsed_share = (now - self.last_used).max(0) as f64 / review_ms.max(1) as f64;
        let owed = self.review_remainder + elapsed_share * len as f64;
        let must_read_all =
            std::mem::take(&mut self.is_outdated) || !request.reads_like(&self.request);
        let count = if must_read_all { len } else { len.min(owed as usize) };

        let first = self.next_review;
        for index in first..first + count {
            self.mark_due((index % len) as Slot);
        }
        self.next_review = (first + count) % len.max(1);
        self.review_remainder = owed.fract();

        self.request = request;
        self.last_used = now;
        self.extend(plan, now);
    }

    /// Marks the partitions with a change notification as due, and adds all due partitions to
    /// `plan` that are not in it yet. Routine notifications are collected only once in
    /// `routine_ms`.
    pub(super) fn extend(&mut self, plan: &mut Plan, now: Millis) {
        if now - self.took_routine >= self.request.routine_ms {
            plan.level = Level::Routine;
            self.took_routine = now;
        }
        plan.news.take(plan.level, |slot| self.mark_due(slot));

        // The plan has the first partitions of `due`, in the same order.
        let Some(more) = self.due.get_mut(plan.wanted.len()..) else { return };
        more.sort_unstable_by_key(|slot| {
            self.partitions[*slot as usize].as_ref().map(|partition| partition.turn)
        });
        plan.wanted.reserve(more.len());
        plan.interests.reserve(more.len());
        for &slot in &*more {
            if let Some(partition) = &mut self.partitions[slot as usize] {
                plan.wanted.push(partition.wanted.clone());
                plan.interests.push((slot, std::mem::take(&mut partition.interest)));
            }
        }
    }

    /// Remembers the `outcomes` of reading the plan's partitions, and decides which of them the
    /// next request must read. Returns for each partition whether the response must include it.
    ///
    /// While a request runs, its plan holds the partitions' subscriptions to change notifications
    /// (`interests`). They go back to the session here.
    pub(super) fn update(&mut self, plan: &mut Plan, outcomes: &[Outcome]) -> Vec<bool> {
        debug_assert_eq!(
            self.due.len(),
            outcomes.len(),
            "the plan does not belong to this session epoch"
        );

        self.due.clear();
        let mut included = Vec::with_capacity(outcomes.len());
        for ((slot, interest), outcome) in plan.interests.drain(..).zip(outcomes) {
            let Some(partition) = &mut self.partitions[slot as usize] else { continue };
            // The partition is read again if it may have more records, or has changed since this
            // read. The change is checked here because its notification may already have been
            // taken from the queue.
            partition.is_due = !outcome.is_quiet || interest.has_changed(plan.level);
            if partition.is_due {
                self.due.push(slot);
            }
            partition.interest = interest;

            // In a follower's stream, the next read goes on after the records that were just sent.
            if let Some(sent) = outcome.sent {
                partition.wanted.fetch_offset = sent.end;
                partition.wanted.last_fetched_epoch = sent.epoch;
                self.is_ahead = true;
            }
            // A partition with records goes to the end of the reading order, for fairness.
            if outcome.records_bytes > 0 {
                self.next_turn += 1;
                partition.turn = self.next_turn;
            }
            // The response includes a partition that has changed for the client, unless its log is
            // still being opened (`!is_known`).
            let is_included = outcome.is_known
                && (partition.record_outcome(outcome)
                    || (self.privileged && partition.starts_before(outcome)));
            included.push(is_included);
        }
        included
    }
}

impl SessionPartition {
    /// Records the partition's state as sent in a response. Returns whether the client has to be
    /// told.
    fn record_outcome(&mut self, outcome: &Outcome) -> bool {
        let changed = outcome.records_bytes > 0
            || outcome.error
            || self.error
            || self.high_watermark != outcome.high_watermark
            || self.log_start_offset != outcome.log_start_offset;
        self.high_watermark = outcome.high_watermark;
        self.log_start_offset = outcome.log_start_offset;
        self.error = outcome.error;
        changed
    }

    /// Whether a follower's log starts before its leader's. Such a follower is told the start again:
    /// it may have dropped the response that had it, and might otherwise never become in sync.
    fn starts_before(&self, outcome: &Outcome) -> bool {
        (0..outcome.log_start_offset).contains(&self.wanted.log_start_offset)
    }
}

/// The epoch after `epoch`. Wraps around to 1, because 0 starts a new session.
pub(super) fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
