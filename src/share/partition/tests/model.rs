//! Random histories of one share partition: members that fetch, acknowledge, fall silent and leave, a share coordinator
//! that fails, new leaders, and a log that deletes its oldest records.
//!
//! At each step no record has two holders, none that was accepted is delivered again, and none is delivered more often
//! than its limit. In the end, when all members behave, each record was accepted, given up, or deleted from the log.

use std::collections::{BTreeMap, BTreeSet};

use super::super::machine::{DeadLetter, Machine};
use super::super::request::{AcknowledgementBatch, AcquireLimits, FetchedBatch};
use super::super::rule::{Committed, Rule, Verdict};
use super::super::runs::Span;
use super::super::settings::DeliverySettings;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::read_share_group_state::StateBatch as StoredBatch;
use vltava_protocol::wire::messages::write_share_group_state::StateBatch;
use vltava_testing::for_seeds;

const LOCK_MS: Millis = 1_000;
const MEMBERS: [&str; 3] = ["amy", "ben", "cat"];
const ACCEPT: i8 = 1;
const REJECT: i8 = 3;

/// The state that the share coordinator keeps.
#[derive(Clone, Default)]
struct Stored {
    start: Offset,
    records: BTreeMap<Offset, (i8, i16)>,
}

impl Stored {
    fn write(&mut self, start: Offset, changes: &[StateBatch]) {
        for change in changes {
            for offset in change.first_offset..=change.last_offset {
                self.records.insert(offset, (change.delivery_state, change.delivery_count));
            }
        }
        self.start = start;
        self.records = self.records.split_off(&start);
    }

    fn batches(&self) -> Vec<StoredBatch> {
        let batch = |(offset, (state, count)): (&Offset, &(i8, i16))| StoredBatch {
            first_offset: *offset,
            last_offset: *offset,
            delivery_state: *state,
            delivery_count: *count,
            ..Default::default()
        };
        self.records.iter().map(batch).collect()
    }
}

/// A write that the share coordinator has not answered.
struct Write {
    start: Offset,
    changes: Vec<StateBatch>,
    /// The records that the member accepted with this write.
    accepted: Vec<Offset>,
    /// Whether the changes are final only when they are stored.
    is_open: bool,
}

impl Write {
    fn without_reply(start: Offset, changes: Vec<StateBatch>) -> Self {
        Self { start, changes, accepted: Vec::new(), is_open: false }
    }
}

/// Holds some records back at their first delivery.
struct Delays<'a> {
    rule: Committed<'a>,
    until: Option<Millis>,
}

impl Rule for Delays<'_> {
    fn judge(&self, records: Span, deliveries: i16) -> (Offset, Verdict) {
        let is_late = |offset: Offset| offset % 5 == 0 && deliveries == 0;
        match self.until {
            Some(until) if is_late(records.first) => (records.first, Verdict::Later(until)),
            Some(_) => {
                let last =
                    (records.first..=records.last).take_while(|offset| !is_late(*offset)).last();
                self.rule.judge(Span::new(records.first, last.unwrap_or(records.first)), deliveries)
            }
            None => self.rule.judge(records, deliveries),
        }
    }
}

struct World {
    dice: Random,
    settings: DeliverySettings,
    now: Millis,
    machine: Machine,
    stored: Stored,
    writes: Vec<Write>,
    letters: Vec<DeadLetter>,
    /// The batches of the log, with holes of compaction between them.
    log: Vec<FetchedBatch>,
    log_start: Offset,
    /// The records that each member believes to hold, with the end of its lock.
    held: BTreeMap<Offset, (&'static str, Millis)>,
    accepted: BTreeSet<Offset>,
    /// The highest delivery count that a member was told.
    delivered: BTreeMap<Offset, i16>,
    given_up: BTreeSet<Offset>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut dice = Random::new(seed);
        let settings = DeliverySettings {
            lock_ms: 1_000,
            deliveries_max: 2 + dice.below(4) as i16,
            in_flight_max: 20 + dice.below(60) as i64,
            may_renew: true,
            has_dead_letters: dice.below(2) == 0,
            ..DeliverySettings::default()
        };
        let mut log = Vec::new();
        let mut next = dice.below(5) as i64;
        while log.len() < 40 {
            next += if dice.below(5) == 0 { dice.below(4) as i64 } else { 0 };
            let last = next + dice.below(12) as i64;
            log.push(FetchedBatch { base: next, last, is_aborted: dice.below(12) == 0 });
            next = last + 1;
        }
        let (machine, _) = Machine::load(0, &[], &settings).expect("nothing is stored");
        Self {
            dice,
            settings,
            now: 0,
            machine,
            stored: Stored::default(),
            writes: Vec::new(),
            letters: Vec::new(),
            log,
            log_start: 0,
            held: BTreeMap::new(),
            accepted: BTreeSet::new(),
            delivered: BTreeMap::new(),
            given_up: BTreeSet::new(),
        }
    }

    fn fetch(&mut self, member: &'static str) {
        let Some(from) = self.machine.next_fetch_offset(&self.settings) else { return };
        let count = 1 + self.dice.below(4);
        let read = self.log.iter().filter(|batch| batch.last >= from.max(self.log_start));
        let fetched: Vec<_> = read.take(count).copied().collect();
        let order = AcquireLimits {
            from,
            records_max: 1 + self.dice.below(30),
            batch_size: 1 + self.dice.below(20),
            is_strict: self.dice.below(2) == 0,
        };
        let now = self.now;
        let settings = &self.settings;
        let until = (self.dice.below(4) == 0).then_some(now + 100);
        let rule = Delays { rule: Committed(&fetched), until };
        let acquired = self.machine.acquire(member, &fetched, &order, &rule, now, settings);
        let mut total = 0;
        for range in acquired {
            for offset in range.first_offset..=range.last_offset {
                let holder = self.held.insert(offset, (member, now + LOCK_MS));
                assert!(holder.is_none_or(|(_, until)| until <= now), "{offset} has two holders");
                assert!(!self.accepted.contains(&offset), "{offset} was accepted");
                assert!(offset >= self.log_start, "{offset} was deleted");
                let is_aborted =
                    fetched.iter().any(|b| b.is_aborted && (b.base..=b.last).contains(&offset));
                assert!(!is_aborted, "{offset} was aborted");
                let count = range.delivery_count;
                assert!(count <= settings.deliveries_max, "{offset} was delivered too often");
                self.delivered.insert(offset, count);
                total += 1;
            }
        }
        assert!(!order.is_strict || total <= order.records_max, "the strict limit holds");
    }

    /// A member acknowledges some of its records.
    fn acknowledge(&mut self, member: &'static str, behaves: bool) {
        let mine: Vec<Offset> = self
            .held
            .iter()
            .filter(|(_, (holder, _))| *holder == member)
            .map(|(offset, _)| *offset)
            .collect();
        let mut batches = Vec::new();
        for offset in mine {
            if behaves || self.dice.below(3) > 0 {
                let types = vec![if behaves { ACCEPT } else { self.dice.below(4) as i8 }];
                batches.push(AcknowledgementBatch { first: offset, last: offset, types });
            }
        }
        let in_time = |batch: &AcknowledgementBatch| {
            self.held[&batch.first].1 > self.now || batch.first < self.machine.start
        };
        let in_time = batches.iter().all(in_time);
        let applied = self.machine.acknowledge(member, &batches, self.now, &self.settings);
        assert_eq!(applied.is_ok(), in_time, "a member may acknowledge what it holds");
        let Ok(changes) = applied else {
            self.held.retain(|_, (_, until)| *until > self.now);
            return;
        };
        for batch in &batches {
            self.held.remove(&batch.first);
        }
        let by = |word: i8| batches.iter().filter(move |batch| batch.types == [word]);
        self.given_up.extend(by(REJECT).chain(by(0)).map(|batch| batch.first));
        let accepted = by(ACCEPT).map(|batch| batch.first).collect();
        self.writes.push(Write { start: self.machine.start, changes, accepted, is_open: true });
    }

    /// The share coordinator answers the oldest write, or the write is lost.
    fn answer(&mut self, is_stored: bool) {
        if self.writes.is_empty() {
            return;
        }
        let write = self.writes.remove(0);
        if is_stored {
            self.stored.write(write.start, &write.changes);
            self.accepted.extend(write.accepted);
        }
        if write.is_open {
            let letters = self.machine.stored(&write.changes, is_stored);
            self.letters.extend(letters);
        }
    }

    /// Dead letters are written, and the records archived.
    fn write_letters(&mut self) {
        for letter in std::mem::take(&mut self.letters) {
            self.given_up.extend(letter.records.first..=letter.records.last);
            let changes = self.machine.archive(letter.records);
            self.writes.push(Write::without_reply(self.machine.start, changes));
        }
    }

    fn pass_time(&mut self, by: Millis) {
        self.now += by;
        let expired = self.machine.expire(self.now, &self.settings);
        self.letters.extend(expired.letters);
        self.writes.push(Write::without_reply(self.machine.start, expired.changes));
    }

    /// Another broker leads. Some of the writes have still reached the share coordinator.
    fn change_leader(&mut self) {
        let reached = self.dice.below(self.writes.len() + 1);
        for write in self.writes.drain(..).take(reached) {
            self.stored.write(write.start, &write.changes);
            self.accepted.extend(write.accepted);
        }
        self.held.clear();
        let loaded = Machine::load(self.stored.start, &self.stored.batches(), &self.settings);
        let (machine, letters) = loaded.expect("the state is sound");
        self.machine = machine;
        self.letters = letters;
        self.machine.forget_before(self.log_start);
    }

    fn step(&mut self) {
        let member = *self.dice.choose(&MEMBERS);
        match self.dice.below(100) {
            0..40 => self.fetch(member),
            40..65 => self.acknowledge(member, false),
            65..80 => {
                let is_stored = self.dice.below(6) > 0;
                self.answer(is_stored);
            }
            80..85 => self.write_letters(),
            85..93 => {
                let by = self.dice.below(700) as i64;
                self.pass_time(by);
            }
            93..96 => {
                let freed = self.machine.release(member, &self.settings);
                self.held.retain(|_, (holder, _)| *holder != member);
                self.letters.extend(freed.letters);
                self.writes.push(Write::without_reply(self.machine.start, freed.changes));
            }
            96..98 => self.change_leader(),
            _ => {
                self.log_start += self.dice.below(5) as i64;
                self.machine.forget_before(self.log_start);
                self.held = self.held.split_off(&self.log_start);
            }
        }
        self.machine.assert_invariants();
    }

    /// From here on nothing fails, and the members accept everything.
    fn finish(&mut self) {
        let end = self.log.last().expect("the log has records").last;
        for _ in 0..5_000 {
            self.pass_time(LOCK_MS);
            self.write_letters();
            while !self.writes.is_empty() {
                self.answer(true);
            }
            if self.machine.start > end {
                break;
            }
            self.fetch("amy");
            self.acknowledge("amy", true);
            self.machine.assert_invariants();
        }
        assert_eq!(self.machine.start, end + 1, "the group comes to the end of the log");
        let records = self
            .log
            .iter()
            .filter(|batch| !batch.is_aborted)
            .flat_map(|batch| batch.base..=batch.last);
        for offset in records.filter(|offset| *offset >= self.log_start) {
            let is_done = self.accepted.contains(&offset)
                || self.given_up.contains(&offset)
                || self.delivered.get(&offset) >= Some(&self.settings.deliveries_max);
            assert!(is_done, "{offset} is lost");
        }
    }
}

#[test]
fn no_record_is_lost_or_delivered_after_it_was_accepted() {
    for_seeds("SHARE_FUZZ_", 60, |seed| {
        let mut world = World::new(seed);
        for _ in 0..400 {
            world.step();
        }
        world.finish();
    });
}
