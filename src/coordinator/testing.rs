//! Runs one shard's machine without its actor, for tests: with a log in memory and a manual clock.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Decision, Machine, StoredRecord, Ticket};
use vltava_metadata::Image;
use vltava_protocol::types::Millis;

/// The time at which tests begin.
pub const BEGIN: Millis = 1_000_000;

/// Replies, each with the id of its request.
pub type Replies<M> = Vec<(Ticket, <M as Machine>::Reply)>;

/// Makes the machines of a test.
pub trait Ground {
    /// The machine under test.
    type Machine: Machine;

    /// A machine with an empty state.
    fn empty(&self) -> Self::Machine;
}

/// A machine, its log and its clock.
pub struct Shard<G: Ground> {
    /// Creates empty state machines, for replaying the log.
    pub ground: G,
    /// The running machine.
    pub machine: G::Machine,
    /// Each record with the time of its write.
    pub log: Vec<(Millis, StoredRecord)>,
    /// The time at which each timer is due.
    pub timers: BTreeMap<<G::Machine as Machine>::Timer, Millis>,
    /// The current time of the manual clock.
    pub now: Millis,
    /// The records before this offset were deleted.
    pub start: usize,
    /// The requests without a reply so far.
    pub open: BTreeSet<Ticket>,
    last_ticket: u64,
}

impl<G: Ground> Shard<G> {
    /// A shard with an empty log.
    pub fn begin(ground: G) -> Self {
        let mut shard = Self {
            machine: ground.empty(),
            ground,
            log: Vec::new(),
            timers: BTreeMap::new(),
            now: BEGIN,
            start: 0,
            open: BTreeSet::new(),
            last_ticket: 0,
        };
        let decision = shard.machine.loaded(&Image::default(), BEGIN);
        shard.carry_out(decision);
        shard
    }

    /// Sends a request, and returns all replies that it causes.
    pub fn ask(&mut self, request: <G::Machine as Machine>::Request) -> Replies<G::Machine> {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        self.open.insert(ticket);
        let decision = self.machine.decide(ticket, request, self.now);
        self.carry_out(decision)
    }

    /// The id of the latest request.
    pub fn last(&self) -> Ticket {
        Ticket(self.last_ticket)
    }

    /// Moves the clock and fires the timers that are due.
    pub fn advance(&mut self, by_ms: Millis) -> Replies<G::Machine> {
        let until = self.now + by_ms;
        let mut replies = Vec::new();
        while let Some((timer, at)) =
            self.timers.iter().min_by_key(|(_, at)| **at).map(|(timer, at)| (timer.clone(), *at))
        {
            if at > until {
                break;
            }
            self.timers.remove(&timer);
            self.now = self.now.max(at);
            let decision = self.machine.fire(timer, self.now);
            replies.extend(self.carry_out(decision));
        }
        self.now = until;
        replies
    }

    /// Replaces the machine by one that replays the log. Open requests get no reply.
    pub fn reload(&mut self) {
        self.reload_since(&Image::default());
    }

    /// Like `reload`, for a shard that has been idle since the metadata was `since`.
    pub fn reload_since(&mut self, since: &Image) {
        self.machine = self.successor();
        self.open.clear();
        self.timers.clear();
        let decision = self.machine.loaded(since, self.now);
        self.carry_out(decision);
    }

    /// A new machine that has replayed the log.
    pub fn successor(&self) -> G::Machine {
        self.replay(|_, _| true)
    }

    /// A new machine that has replayed the compacted log: the last record of each key.
    pub fn successor_after_compaction(&self) -> G::Machine {
        let mut last = BTreeMap::new();
        for (offset, (_, record)) in self.log.iter().enumerate() {
            last.insert(&record.key, offset);
        }
        self.replay(|offset, record| last.get(&record.key) == Some(&offset))
    }

    fn replay(&self, is_left: impl Fn(usize, &StoredRecord) -> bool) -> G::Machine {
        let mut machine = self.ground.empty();
        for (offset, (timestamp, record)) in self.log.iter().enumerate() {
            if offset >= self.start && is_left(offset, record) {
                machine.apply(offset as i64, *timestamp, record);
            }
        }
        machine
    }

    /// Carries out a decision, and returns its replies.
    pub fn carry_out(&mut self, decision: Decision<G::Machine>) -> Replies<G::Machine> {
        if let Some(offset) = decision.redundant_before {
            self.start = usize::try_from(offset).expect("offsets are positive");
        }
        for record in decision.records {
            self.put(record);
        }
        for (timer, at) in decision.timers {
            match at {
                Some(at) => self.timers.insert(timer, at),
                None => self.timers.remove(&timer),
            };
        }
        for (ticket, _) in &decision.replies {
            assert!(self.open.remove(ticket), "{ticket:?} is answered twice, or has never asked");
        }
        decision.replies
    }

    /// Appends and applies a record.
    pub fn put(&mut self, record: StoredRecord) {
        self.machine.apply(self.log.len() as i64, self.now, &record);
        self.log.push((self.now, record));
    }
}
