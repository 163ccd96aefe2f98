//! Three replicas of one key, which compact by themselves and copy from each other. The real [`Gap`] decides when a
//! follower fetches again. The model restates the cleaner, and the bookkeeping of [`vltava_log::removals`].

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::tombstones::Gap;
use vltava_protocol::types::Offset;
use vltava_testing::search::{Model, finds, holds};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Record {
    Value,
    Tombstone,
    /// A value in a transaction. There is one producer of those.
    Pending,
    Commit,
    Abort,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// All replicas in sync get a record.
    Write(Record),
    /// A replica compacts up to an offset, and keeps its tombstones and markers.
    Compact(usize, Offset),
    /// The same, when those have expired.
    Expire(usize, Offset),
    /// A follower gets the records before an offset. Empty batches let a response end anywhere.
    Fetch(usize, Offset),
    Join(usize),
    Elect(usize),
    /// A follower restarts, and has lost the records from an offset on.
    Restart(usize, Offset),
    /// A follower restarts after Kafka has removed its stored offsets.
    Forget(usize),
    /// A follower's disk is put away, and nobody keeps tombstones for it until it fetches again.
    Shelve(usize),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Replica {
    leads: bool,
    is_out: bool,
    is_shelved: bool,
    /// A bit for each offset that has its record.
    held: u32,
    end: Offset,
    complete_from: Offset,
    cleaned_to: Offset,
    copied_compacted_to: Offset,
    /// Whether the whole log has come from the present leader, since the replica is out of sync.
    is_first_copy: bool,
    /// The offset from which on the records have.
    followed_from: Option<Offset>,
}

impl Replica {
    fn offsets(self) -> impl DoubleEndedIterator<Item = Offset> {
        (0..self.end).filter(move |offset| self.held & 1 << offset != 0)
    }

    fn compacted_to(self) -> Offset {
        self.cleaned_to.max(self.copied_compacted_to)
    }

    fn cut(&mut self, end: Offset) {
        self.end = end;
        self.held &= below(end);
        self.cleaned_to = self.cleaned_to.min(end);
        self.is_first_copy = false;
        self.followed_from = self.followed_from.map(|from| from.min(end));
    }

    fn forget_leader(&mut self) {
        self.is_first_copy = false;
        self.followed_from = None;
    }
}

/// The bits of the offsets before `end`.
const fn below(end: Offset) -> u32 {
    (1 << end) - 1
}

/// A log as a reader of committed records sees it. Each field has a bit for an offset.
#[derive(Default)]
struct Reading {
    visible: u32,
    /// The records of the open transaction.
    open: u32,
    /// The markers that end records.
    needed: u32,
}

impl Reading {
    fn first_open(&self) -> Option<Offset> {
        (self.open != 0).then(|| self.open.trailing_zeros().into())
    }

    fn last_before(&self, end: Offset) -> Option<Offset> {
        (self.visible & below(end)).checked_ilog2().map(Offset::from)
    }
}

#[derive(Clone, Default)]
struct World {
    records_max: usize,
    faults_left: u8,
    compactions_left: u8,
    /// The planted fault: followers trust `delete.retention.ms`, and a clock or that setting has changed.
    goes_by_time: bool,
    written: Vec<Record>,
    replicas: [Replica; 3],
}

impl World {
    fn new(records_max: usize, faults_left: u8, compactions_left: u8) -> Self {
        let mut world = Self { records_max, faults_left, compactions_left, ..Self::default() };
        world.replicas[0].leads = true;
        world
    }

    fn leader(&self) -> Replica {
        *self.replicas.iter().find(|replica| replica.leads).expect("one leads")
    }

    fn read(&self, log: Replica) -> Reading {
        let mut reading = Reading::default();
        for offset in log.offsets() {
            match self.written[offset as usize] {
                Record::Value | Record::Tombstone => reading.visible |= 1 << offset,
                Record::Pending => reading.open |= 1 << offset,
                marker => {
                    let ended = std::mem::take(&mut reading.open);
                    reading.needed |= u32::from(ended != 0) << offset;
                    reading.visible |= if marker == Record::Commit { ended } else { 0 };
                }
            }
        }
        reading
    }

    fn compact(&mut self, at: usize, end: Offset, expires: bool) {
        self.compactions_left -= 1;
        let reading = self.read(self.replicas[at]);
        let last = reading.last_before(end);
        let own = &mut self.replicas[at];
        for offset in own.offsets().take_while(|offset| *offset < end) {
            let (is_live, may_expire) = match self.written[offset as usize] {
                Record::Value | Record::Pending => (last == Some(offset), false),
                Record::Tombstone => (last == Some(offset), true),
                Record::Commit | Record::Abort => (true, reading.needed & 1 << offset == 0),
            };
            if expires && may_expire {
                own.complete_from = own.complete_from.max(offset + 1);
            }
            if !is_live || (expires && may_expire) {
                own.held &= !(1 << offset);
            }
        }
        own.cleaned_to = end;
    }

    /// As `follower_log::gap_in`.
    fn gap(&self, own: Replica, end: Offset) -> Option<Gap> {
        let leader = self.leader();
        let last = (own.end..end).rfind(|offset| leader.held & 1 << offset == 0)?;
        let is_earlier = |first: &Offset| own.followed_from.is_none_or(|from| *first < from);
        Some(Gap {
            end: own.end,
            gaps_end: last + 1,
            compacted_to: own.compacted_to(),
            open_before_leader: self.read(own).first_open().filter(is_earlier),
            complete_from: Some(leader.complete_from),
            is_stored: !self.goes_by_time,
            high_watermark: leader.end,
            copied_ms: own.is_first_copy.then_some(0),
            age_ms: 0,
            delete_retention_ms: 1,
        })
    }

    fn fetch(&mut self, at: usize, end: Offset) {
        let leader = self.leader();
        let gap = self.gap(self.replicas[at], end);
        let own = &mut self.replicas[at];
        own.is_shelved = false;
        if let Some(from) = gap.filter(|_| own.end > 0).and_then(|gap| gap.fetch_again_from()) {
            let is_needless = leader.complete_from <= own.end || own.is_first_copy;
            assert!(!is_needless, "a copy begins again without need");
            return own.cut(from);
        }
        own.complete_from =
            gap.map_or(0, |it| it.inherited(own.complete_from)).max(own.complete_from);
        own.copied_compacted_to = match own.end {
            0 => leader.compacted_to(),
            _ => own.copied_compacted_to.min(leader.compacted_to().max(own.end)),
        };
        own.is_first_copy |= own.end == 0;
        own.followed_from.get_or_insert(own.end);
        own.held |= leader.held & below(end) & !below(own.end);
        own.end = end;
    }

    fn restart(&mut self, at: usize) -> &mut Replica {
        self.faults_left -= 1;
        let own = &mut self.replicas[at];
        own.is_out = true;
        own.forget_leader();
        own
    }
}

impl Model for World {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let leader = self.leader();
        let mut steps = Vec::new();
        if self.written.len() < self.records_max {
            steps.extend([Record::Value, Record::Tombstone, Record::Pending].map(Step::Write));
            if self.read(leader).open != 0 {
                steps.extend([Record::Commit, Record::Abort].map(Step::Write));
            }
        }
        let lagging = self.replicas.iter().filter(|it| it.is_out && !it.is_shelved).count();
        for (at, own) in self.replicas.into_iter().enumerate() {
            let stable = self.read(own).first_open().unwrap_or(own.end);
            let may_compact = self.compactions_left > 0 && !own.is_shelved;
            for end in (own.cleaned_to.max(1)..=stable).filter(|_| may_compact) {
                steps.push(Step::Compact(at, end));
                steps.extend((lagging == usize::from(own.is_out)).then_some(Step::Expire(at, end)));
            }
            if own.leads {
                continue;
            }
            steps.extend((own.end + 1..=leader.end).map(|end| Step::Fetch(at, end)));
            if own.end == leader.end {
                steps.push(if own.is_out { Step::Join(at) } else { Step::Elect(at) });
            }
            if self.faults_left > 0 {
                steps.extend([Step::Shelve(at), Step::Forget(at)]);
                steps.extend((0..=own.end).map(|end| Step::Restart(at, end)));
            }
        }
        steps
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Write(record) => {
                self.written.push(record);
                for own in self.replicas.iter_mut().filter(|it| !it.is_out) {
                    own.held |= 1 << own.end;
                    own.end += 1;
                }
            }
            Step::Compact(at, end) => self.compact(at, end, false),
            Step::Expire(at, end) => self.compact(at, end, true),
            Step::Fetch(at, end) => self.fetch(at, end),
            Step::Join(at) => {
                let own = &mut self.replicas[at];
                own.is_out = false;
                own.is_shelved = false;
                own.forget_leader();
            }
            Step::Elect(elected) => {
                for (at, own) in self.replicas.iter_mut().enumerate() {
                    own.leads = at == elected;
                    own.forget_leader();
                }
            }
            Step::Restart(at, end) => self.restart(at).cut(end),
            Step::Forget(at) => {
                let own = self.restart(at);
                own.complete_from = own.end;
                own.copied_compacted_to = 0;
            }
            Step::Shelve(at) => self.restart(at).is_shelved = true,
        }
    }

    fn check(&self) {
        let seen = |log: Replica| {
            let reading = self.read(log);
            let last = reading.last_before(log.end);
            (last.filter(|last| self.written[*last as usize] != Record::Tombstone), reading.open)
        };
        let (value, open) = seen(Replica { held: u32::MAX, ..self.leader() });
        for (own_value, own_open) in self.replicas.into_iter().filter(|it| !it.is_out).map(seen) {
            assert!(own_value == value, "a replica in sync has a wrong value");
            assert!(own_open == open, "a replica in sync has missed a marker");
        }
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // It does not matter which replica is which.
        let mut replicas = self.replicas;
        replicas.sort_unstable();
        (replicas, self.faults_left, self.compactions_left, &self.written).hash(hasher);
    }
}

impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replicas.iter().try_for_each(|it| {
            let offsets = format!("{:?}", Vec::from_iter(it.offsets()));
            write!(out, "| {:5} {offsets:9} end {}, ", super::role(it.leads, it.is_out), it.end)?;
            write!(out, "complete {}, compacted {} ", it.complete_from, it.compacted_to())
        })
    }
}

#[test]
fn the_search_finds_nothing() {
    holds("tombstones", &World::new(2, 1, 2));
}

#[test]
fn the_search_finds_a_tombstone_that_is_missed_by_trust_in_the_time() {
    let planted = World { goes_by_time: true, ..World::new(2, 1, 2) };
    assert_eq!(finds("has a wrong value", &planted), 6);
}

#[test]
#[ignore = "scripts/drill search"]
fn the_long_search_finds_nothing() {
    holds("tombstones", &World::new(3, 1, 3));
}
