//! The events that a node has, within a limit of bytes, and what it sends to a node that lacks some. Pure.
//!
//! The events of one run travel in the order of their numbers. So the last number of each run says all that a node has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_protocol::events::{Event, Stock};
use vltava_protocol::types::Millis;

/// The bytes of events in one message. One event may be larger.
const SENT_BYTES_MAX: usize = 48 << 10;
/// The memory of an event beside its JSON.
const AROUND_BYTES: usize = 150;

/// An event's run and number.
type Id = (u64, u64);

#[derive(Debug)]
struct Kept {
    json: Arc<str>,
    time: Millis,
    class: usize,
}

/// The events of one class.
#[derive(Debug, Default)]
struct Shelf {
    by_time: BTreeSet<(Millis, Id)>,
    bytes: usize,
    dropped_until: Millis,
}

#[derive(Debug, Default)]
pub(super) struct Store {
    events: BTreeMap<Id, Kept>,
    shelves: [Shelf; 3],
    shelf_bytes_max: usize,
    /// The number of events that were ever added.
    pub(super) added: u64,
}

impl Store {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { shelf_bytes_max: bytes_max / 3, ..Self::default() }
    }

    /// Adds an event, and drops the oldest ones of its class if they have no room. False if it is there already.
    pub(super) fn add(&mut self, event: &Event, json: Arc<str>, now: Millis) -> bool {
        let id = (event.run, event.number);
        if self.events.contains_key(&id) {
            return false;
        }
        // Else the events of a clock that is a year ahead would outlast all others.
        let time = event.time.min(now);
        let class = event.class() as usize;
        let shelf = &mut self.shelves[class];
        shelf.bytes += json.len() + AROUND_BYTES;
        shelf.by_time.insert((time, id));
        self.events.insert(id, Kept { json, time, class });
        self.added += 1;
        while shelf.bytes > self.shelf_bytes_max
            && let Some((time, oldest)) = shelf.by_time.pop_first()
        {
            shelf.bytes -= self.events.remove(&oldest).map_or(0, |it| it.json.len() + AROUND_BYTES);
            shelf.dropped_until = shelf.dropped_until.max(time).min(now);
        }
        true
    }

    pub(super) fn dropped_until(&self) -> [Millis; 3] {
        self.shelves.each_ref().map(|shelf| shelf.dropped_until)
    }

    /// Notes that events up to these times may be missing here, because their source has dropped them.
    pub(super) fn note_dropped(&mut self, until: [Millis; 3], now: Millis) {
        for (shelf, until) in self.shelves.iter_mut().zip(until) {
            let known = [shelf.dropped_until, until].into_iter().filter(|time| *time <= now);
            shelf.dropped_until = known.max().unwrap_or_default();
        }
    }

    /// The id of the last event of each run.
    fn last_ids(&self) -> impl Iterator<Item = Id> {
        let earlier = |(run, _): &Id| self.events.range(..(*run, 0)).next_back().map(|(id, _)| *id);
        std::iter::successors(self.events.keys().next_back().copied(), earlier)
    }

    pub(super) fn stock(&self) -> Stock {
        Stock { last: self.last_ids().collect(), dropped_until: self.dropped_until() }
    }

    /// The next events for a node with this stock.
    pub(super) fn lacked_by(&self, theirs: &Stock) -> Vec<String> {
        let of_run = |(run, _): Id| {
            let next = theirs.last.get(&run).map_or(0, |last| last.saturating_add(1));
            self.events.range((run, next)..=(run, u64::MAX)).map(|(_, kept)| kept)
        };
        let wanted =
            self.last_ids().flat_map(of_run).filter(|it| it.time > theirs.dropped_until[it.class]);
        let mut bytes = 0;
        let fits = |kept: &&Kept| {
            bytes += kept.json.len();
            bytes <= SENT_BYTES_MAX.max(kept.json.len())
        };
        wanted.take_while(fits).map(|kept| kept.json.to_string()).collect()
    }

    /// The JSON of the events from a time on, in the order of their ids.
    pub(super) fn since(&self, time: Millis) -> Vec<Arc<str>> {
        self.events
            .values()
            .filter(|kept| kept.time >= time)
            .map(|kept| kept.json.clone())
            .collect()
    }
}
