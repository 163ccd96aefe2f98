//! Three replicas whose oldest records go, with a reason or without. The real rules of [`crate::starts`] decide what a
//! follower does, in the order of `follower_start`.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::starts::{Fate, OwnRules, adopted_start, explained_start, fate};
use vltava_log::removals::Removals;
use vltava_protocol::types::Offset;
use vltava_testing::search::{Model, finds, holds};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// All replicas in sync get a record.
    Write,
    DeleteRecords,
    /// The oldest record passes the topic's retention.
    Age,
    Retain(usize),
    /// A wrong clock or setting lets one replica's retention delete a record too early.
    RetainEarly(usize),
    /// A follower handles one response, and joins the in-sync set if it may.
    Fetch(usize),
    Elect(usize),
    Restart(usize),
    /// A replica restarts without its oldest record. A leader does so only if no other is in sync.
    LoseOldest(usize),
}

/// What a leader tells of its start.
#[derive(Clone, Copy, Default, PartialEq)]
enum Telling {
    #[default]
    Reasons,
    /// As Kafka and earlier releases do.
    Nothing,
    /// The planted fault: followers take every start for a command.
    AllIsOrdered,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Replica {
    leads: bool,
    is_out: bool,
    start: Offset,
    end: Offset,
    explained: Offset,
    ordered: Offset,
    /// Whether its next fetch asks for the records that are missing before its start.
    asks: bool,
}

impl Replica {
    fn advance(&mut self, start: Offset) {
        if start > self.start {
            self.start = start;
            self.explained = start;
        }
    }

    fn begin_epoch(&mut self) {
        self.asks = self.is_out && self.explained < self.start;
    }
}

#[derive(Clone, Default)]
struct World {
    records_max: Offset,
    faults_left: u8,
    only_compacts: bool,
    telling: Telling,
    replicas: [Replica; 3],
    /// The records before this offset have passed the retention.
    expired: Offset,
    /// Those before this one have passed it, or a command has deleted them.
    unwanted: Offset,
    /// The highest start that any retention or command has given.
    reasoned: Offset,
}

impl World {
    fn new(records_max: Offset, faults_left: u8) -> Self {
        let mut world = Self { records_max, faults_left, ..Self::default() };
        world.replicas[0].leads = true;
        world
    }

    fn leader(&self) -> usize {
        self.replicas.iter().position(|replica| replica.leads).expect("one leads")
    }

    fn reasons(&self) -> Option<Removals> {
        let Replica { start, explained, ordered, .. } = self.replicas[self.leader()];
        let (explained_start, ordered_start) = match self.telling {
            Telling::Reasons => (explained, ordered),
            Telling::Nothing => return None,
            Telling::AllIsOrdered => (start, start),
        };
        Some(Removals { start, explained_start, ordered_start, compacted_to: 0 })
    }

    /// Judges the fate of a follower's records before `end`.
    fn give_up(&self, own: Replica, end: Offset) {
        let rules = || {
            if end <= self.expired.max(own.start) {
                OwnRules::Delete
            } else if self.only_compacts {
                OwnRules::KeepAll
            } else {
                OwnRules::Keep
            }
        };
        let (limit, broken) = match fate(end, self.reasons(), rules) {
            Fate::Deleted => (self.unwanted, "a follower deletes records that should stay"),
            Fate::Delayed => (self.reasoned, "lost records raise no alarm"),
            Fate::SetAside => return,
        };
        assert!(end <= limit.max(own.start), "{broken}");
    }

    fn fetch(&self, mut own: Replica) -> Replica {
        let leader = self.replicas[self.leader()];
        let reasons = self.reasons();
        let adopted = adopted_start(leader.start, reasons);
        let ordered = reasons.map_or(0, |it| it.ordered_start).max(own.ordered);
        let asks = std::mem::take(&mut own.asks) && own.explained < own.start;
        let start = leader.start;
        let anew =
            Replica { start, end: start, explained: adopted, ordered: ordered.min(start), ..own };
        if asks && start < own.start {
            own = anew;
        } else if asks {
            own.explained = explained_start(own.start, own.explained, start, reasons);
        } else if own.end < start {
            self.give_up(own, own.end);
            own = anew;
        } else {
            if own.end == leader.end && std::mem::take(&mut own.is_out) {
                assert!(
                    own.start <= start.max(self.reasoned),
                    "a replica joins without old records"
                );
            }
            own.end = leader.end.min(own.end + 1);
            if adopted > own.start {
                self.give_up(own, adopted);
                own.ordered = ordered.min(adopted);
                own.advance(adopted);
            }
        }
        own
    }

    fn restart(&mut self, at: usize, lost: Offset) {
        self.faults_left -= 1;
        let own = &mut self.replicas[at];
        own.start += lost;
        own.ordered = 0;
        own.is_out = !own.leads;
        if own.leads {
            self.replicas.iter_mut().for_each(Replica::begin_epoch)
        } else {
            own.begin_epoch()
        }
    }

    fn delete(&mut self, at: usize) -> Offset {
        let start = self.replicas[at].start + 1;
        self.replicas[at].advance(start);
        self.reasoned = self.reasoned.max(start);
        start
    }
}

impl Model for World {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let leader = self.replicas[self.leader()];
        let deletes = !self.only_compacts;
        let is_alone = self.replicas.iter().all(|it| it.leads || it.is_out);
        let mut steps = vec![
            (Step::Write, leader.end < self.records_max),
            (Step::DeleteRecords, deletes && leader.start < leader.end),
            (Step::Age, deletes && self.expired < leader.end),
        ];
        for (at, own) in self.replicas.iter().enumerate() {
            let has_records = own.start < own.end;
            let may_restart = self.faults_left > 0 && (!own.leads || is_alone);
            steps.extend([
                (Step::Retain(at), has_records && own.start < self.expired),
                (Step::RetainEarly(at), has_records && deletes && self.faults_left > 0),
                (Step::Fetch(at), !own.leads),
                (Step::Elect(at), !own.leads && !own.is_out),
                (Step::Restart(at), may_restart),
                (Step::LoseOldest(at), may_restart && has_records),
            ]);
        }
        steps.into_iter().filter_map(|(step, is_possible)| is_possible.then_some(step)).collect()
    }

    fn take(&mut self, step: Step) {
        let leader = self.leader();
        match step {
            Step::Write => {
                self.replicas.iter_mut().filter(|it| !it.is_out).for_each(|it| it.end += 1)
            }
            Step::DeleteRecords => {
                self.replicas[leader].ordered = self.delete(leader);
                self.unwanted = self.unwanted.max(self.replicas[leader].start);
            }
            Step::Age => {
                self.expired += 1;
                self.unwanted = self.unwanted.max(self.expired);
            }
            Step::Retain(at) => _ = self.delete(at),
            Step::RetainEarly(at) => {
                self.faults_left -= 1;
                self.delete(at);
            }
            Step::Fetch(at) => self.replicas[at] = self.fetch(self.replicas[at]),
            Step::Elect(at) => {
                self.replicas[leader].leads = false;
                self.replicas[at].leads = true;
                self.replicas.iter_mut().for_each(Replica::begin_epoch);
            }
            Step::Restart(at) => self.restart(at, 0),
            Step::LoseOldest(at) => self.restart(at, 1),
        }
        if self.telling != Telling::Reasons {
            // Such a leader's start is all the reason that a follower can have.
            self.reasoned = self.reasoned.max(self.replicas[self.leader()].start);
        }
    }

    fn check(&self) {
        let knows = self.replicas.iter().all(|replica| replica.explained <= self.reasoned);
        assert!(knows, "a replica lacks old records, and does not know it");
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // It does not matter which replica is which.
        let mut replicas = self.replicas;
        replicas.sort_unstable();
        (replicas, self.faults_left, self.expired, self.unwanted, self.reasoned).hash(hasher);
    }
}

impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replicas.iter().try_for_each(|it| {
            let role = super::role(it.leads, it.is_out);
            write!(out, "| {role:5} {}..{}, explained {} ", it.start, it.end, it.explained)
        })
    }
}

fn search(world: &World) {
    holds("starts", world);
    let compacted = World { only_compacts: true, ..world.clone() };
    holds("starts of a compacted topic", &compacted);
    holds("the same behind Kafka", &World { telling: Telling::Nothing, ..compacted });
}

#[test]
fn the_search_finds_nothing() {
    search(&World::new(2, 3));
}

#[test]
fn the_search_finds_a_start_that_is_adopted_without_a_reason() {
    let planted = World { telling: Telling::AllIsOrdered, only_compacts: true, ..World::new(2, 3) };
    assert_eq!(finds("deletes records that should stay", &planted), 5);
}

#[test]
#[ignore = "scripts/drill search"]
fn the_long_search_finds_nothing() {
    search(&World::new(3, 4));
}
