//! One fetch session: its partitions, their order, the state that the client knows, and which of them must be read. The
//! parent module handles the set of sessions and the order of requests.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use super::{INITIAL_EPOCH, Interest, Outcome, Plan, SessionRequest, TopicRef, Wanted};
use vltava_log::news::{Level, News, Slot};
use vltava_protocol::types::{Millis, Offset, PartitionId};

/// The memory of a partition beside [`Remembered`], in bytes: its key, and its subscription.
pub(super) const OVERHEAD: usize = 128;

/// A partition of a session, with the state in the last response.
#[derive(Debug)]
pub(super) struct Remembered {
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
    pub(super) weight: usize,
    /// Whether the next request must read all partitions.
    pub(super) is_outdated: bool,
    /// Whether a stream has moved a position past records that the follower may lack.
    pub(super) is_ahead: bool,
    pub(super) news: Arc<News>,
    /// The partitions by slot; none for a forgotten partition. At most half of the slots are empty.
    partitions: Vec<Option<Remembered>>,
    free: Vec<Slot>,
    slots: HashMap<(TopicRef, PartitionId), Slot>,
    /// The partitions that the next request will read, or that the current one is reading.
    due: Vec<Slot>,
    next_turn: u64,
    /// When a request last collected the routine change notifications.
    took_routine: Millis,
    /// The periodic re-check of idle partitions: its next slot, and the fraction of a partition carried over to the
    /// next request.
    review: (usize, f64),
}

impl Session {
    /// Creates a session from its first request and the response to it.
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
            connection: Weak::new(),
            first_connection: plan.connection.clone(),
            last_used: now,
            created: now,
            weight: 0,
            is_outdated: false,
            is_ahead: false,
            news: plan.news.clone(),
            partitions: Vec::with_capacity(plan.wanted.len()),
            free: Vec::new(),
            slots: HashMap::with_capacity(plan.wanted.len()),
            due: Vec::new(),
            next_turn: 0,
            took_routine: now,
            review: (0, 0.0),
        };
        plan.wanted.iter().for_each(|wanted| session.add(wanted.clone()));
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

    fn get(&mut self, slot: Slot) -> Option<&mut Remembered> {
        self.partitions.get_mut(slot as usize)?.as_mut()
    }

    fn add(&mut self, wanted: Wanted) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.partitions.push(None);
            // The cast cannot overflow: the memory limit of sessions allows far fewer partitions.
            self.partitions.len() as Slot - 1
        });
        self.weight += wanted.weight();
        self.slots.insert((wanted.topic.clone(), wanted.partition), slot);
        self.next_turn += 1;
        self.partitions[slot as usize] = Some(Remembered {
            wanted,
            high_watermark: -1,
            log_start_offset: -1,
            error: false,
            turn: self.next_turn,
            is_due: false,
            interest: Interest::default(),
        });
        self.mark(slot);
    }

    /// Marks a partition as due to be read.
    fn mark(&mut self, slot: Slot) {
        if self.get(slot).is_some_and(|known| !std::mem::replace(&mut known.is_due, true)) {
            self.due.push(slot);
        }
    }

    /// Adds, changes and removes the partitions that a later request names.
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
            self.mark(slot);
            if let Some(known) = self.get(slot) {
                known.wanted = wanted;
            }
        }
        for slot in forgotten.iter().filter_map(|key| self.slots.remove(key)) {
            let known = self.partitions[slot as usize].take();
            self.weight -= known.map_or(0, |known| known.wanted.weight());
            self.free.push(slot);
        }
        if !forgotten.is_empty() {
            self.due.retain(|slot| self.partitions[*slot as usize].is_some());
        }
        if self.free.len() > self.len() {
            self.compact();
        }
    }

    /// Frees the slots of forgotten partitions. The remaining partitions get new slots, and subscribe again.
    fn compact(&mut self) {
        self.partitions.retain(Option::is_some);
        self.partitions.shrink_to_fit();
        (self.slots, self.free, self.due) = Default::default();
        self.news = Arc::default();
        self.is_outdated = true;
        for (slot, known) in (0..).zip(self.partitions.iter_mut().flatten()) {
            known.is_due = false;
            known.interest = Interest::default();
            self.slots.insert((known.wanted.topic.clone(), known.wanted.partition), slot);
        }
    }

    /// Begins a request: puts the partitions that are due to be read into its plan.
    pub(super) fn begin(&mut self, request: SessionRequest, plan: &mut Plan, now: Millis) {
        let len = self.partitions.len();
        // A large session re-checks its idle partitions at up to twice the interval, so that they cost less.
        let review_ms = (len as Millis).clamp(request.review_ms, 2 * request.review_ms);
        let share = (now - self.last_used).max(0) as f64 / review_ms.max(1) as f64;
        let next = self.review.0;
        let owed = self.review.1 + share * len as f64;
        let is_outdated =
            std::mem::take(&mut self.is_outdated) || !request.reads_like(&self.request);
        let count = if is_outdated { len } else { len.min(owed as usize) };
        (next..next + count).for_each(|at| self.mark((at % len) as Slot));
        self.review = ((next + count) % len.max(1), owed.fract());
        self.request = request;
        self.last_used = now;
        self.extend(plan, now);
    }

    /// Adds the partitions with a change notification to a plan, unless they are in it already.
    pub(super) fn extend(&mut self, plan: &mut Plan, now: Millis) {
        if now - self.took_routine >= self.request.routine_ms {
            plan.level = Level::Routine;
            self.took_routine = now;
        }
        plan.news.take(plan.level, |slot| self.mark(slot));
        let Some(more) = self.due.get_mut(plan.wanted.len()..) else { return };
        more.sort_unstable_by_key(|slot| {
            self.partitions[*slot as usize].as_ref().map(|it| it.turn)
        });
        plan.wanted.reserve(more.len());
        plan.interests.reserve(more.len());
        for &slot in &*more {
            if let Some(known) = &mut self.partitions[slot as usize] {
                plan.wanted.push(known.wanted.clone());
                plan.interests.push((slot, std::mem::take(&mut known.interest)));
            }
        }
    }

    /// Returns which partitions of the plan have changed, and remembers their new state.
    pub(super) fn update(&mut self, plan: &mut Plan, outcomes: &[Outcome]) -> Vec<bool> {
        debug_assert_eq!(
            self.due.len(),
            outcomes.len(),
            "the plan does not belong to this session epoch"
        );
        self.due.clear();
        let mut included = Vec::with_capacity(outcomes.len());
        for ((slot, interest), outcome) in plan.interests.drain(..).zip(outcomes) {
            let Some(known) = &mut self.partitions[slot as usize] else { continue };
            // A change notification that came after the partition's last read may have been dequeued already.
            known.is_due = !outcome.is_quiet || interest.has_changed(plan.level);
            self.due.extend(known.is_due.then_some(slot));
            known.interest = interest;
            if let Some(sent) = outcome.sent {
                known.wanted.fetch_offset = sent.end;
                known.wanted.last_fetched_epoch = sent.epoch;
                self.is_ahead = true;
            }
            if outcome.records_bytes > 0 {
                self.next_turn += 1;
                known.turn = self.next_turn;
            }
            included.push(outcome.is_known && known.tell(outcome));
        }
        included
    }
}

impl Remembered {
    /// Records the partition's state as sent in a response. True if it differs from the state that the client knows.
    fn tell(&mut self, outcome: &Outcome) -> bool {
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
}

/// The epoch after `epoch`. Wraps around to 1, because 0 starts a new session.
pub(super) fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
