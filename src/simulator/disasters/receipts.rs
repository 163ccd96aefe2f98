//! The records that producers have reported as delivered, and what the cluster owes for each.

use std::collections::{BTreeMap, BTreeSet};

use crate::counts::Event;
use crate::event_log::EventLog;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};

/// Records by their values. No two have the same.
pub(super) type Values = BTreeSet<String>;

/// The cluster's duty for a record, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Duty {
    /// The disaster has taken it from all disks.
    Nothing,
    /// It is served, or set aside and reported.
    Keep,
    Serve,
}

struct Receipt {
    place: TopicPartition,
    value: String,
    /// None if only a later batch has confirmed the record.
    offset: Option<Offset>,
    duty: Duty,
}

/// All delivery reports of a run.
pub(crate) struct Receipts {
    event_log: EventLog,
    all: Vec<Receipt>,
    /// The records that each event has taken from the disks, and the duty that remains.
    losses: Vec<(Values, Duty)>,
}

impl Receipts {
    pub(super) const fn new(event_log: EventLog) -> Self {
        Self { event_log, all: Vec::new(), losses: Vec::new() }
    }

    /// The number of events so far in which disks may have lost records.
    pub(crate) const fn losses(&self) -> usize {
        self.losses.len()
    }

    /// Notes a delivered record that was sent after `losses` events. A producer may report it only after the next.
    pub(crate) fn add(
        &mut self,
        place: &TopicPartition,
        value: String,
        offset: Option<Offset>,
        losses: usize,
    ) {
        let later = self.losses[losses..].iter().filter(|(lost, _)| lost.contains(&value));
        let duty = later.map(|(_, duty)| *duty).fold(Duty::Serve, Duty::min);
        self.all.push(Receipt { place: place.clone(), value, offset, duty });
    }

    /// Notes a producer that cannot go on. Only the loss of its earlier records explains that.
    pub(crate) fn give_up(&self, place: &TopicPartition, producer: i64, code: ErrorCode) {
        let own = format!("{producer}/");
        let text = format!("producer {producer} got {code:?} for {place}");
        if self.all.iter().any(|one| one.duty < Duty::Serve && one.value.starts_with(&own)) {
            self.event_log.note(text)
        } else {
            self.event_log.find(text)
        }
    }

    /// Lowers the duty for the records that were on the disks `before` an event, and are not among those `left`.
    pub(super) fn lower(&mut self, before: &Values, left: &Values, duty: Duty) {
        let is_hit = |one: &&mut Receipt| before.contains(&one.value) && !left.contains(&one.value);
        self.all.iter_mut().filter(is_hit).for_each(|one| one.duty = duty.min(one.duty));
        self.losses.push((before - left, duty));
    }

    /// Compares a partition's receipts with the records that it serves, and with those that are set aside. Of these,
    /// nodes have `reported` some.
    pub(super) fn compare(
        &self,
        place: &TopicPartition,
        served: &BTreeMap<Offset, String>,
        aside: &Values,
        reported: &Values,
    ) {
        let offsets = served.iter().map(|(at, value)| (value, *at)).collect_map();
        for Receipt { value, offset, duty, .. } in self.all.iter().filter(|it| it.place == *place) {
            let outcome = match (offsets.get(value), duty) {
                (Some(at), _) if offset.is_some_and(|it| it != *at) => Err("has another offset"),
                (Some(_), _) => Ok(Event::ServedRecord),
                (None, Duty::Nothing) => Ok(Event::DestroyedRecord),
                (None, _) if !aside.contains(value) => Err("is lost"),
                (None, Duty::Serve) => Err("is set aside instead of being served"),
                (None, Duty::Keep) if reported.contains(value) => Ok(Event::RecordAside),
                (None, Duty::Keep) => Err("is set aside, which no node reports"),
            };
            match outcome {
                Ok(event) => self.event_log.count(event, 1),
                Err(fate) => {
                    let how =
                        offset.map_or("with a later batch".to_owned(), |at| format!("at {at}"));
                    return self
                        .event_log
                        .find(format!("{place}: {value} was delivered {how}, and {fate}"));
                }
            }
        }
    }
}
