//! Holds the events of the cluster's history, which `vltava events` shows, within a limit of bytes.
//! Each class of events has its own share of that. Also chooses the events to send to a node that
//! lacks some. Pure.
//!
//! The events of one run (one process of a node) travel in the order of their numbers. So the last
//! number of each run is enough to say which events a node has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_protocol::events::{Event, EventInventory};
use vltava_protocol::types::Millis;

/// The bytes of events in one message. One event may be larger.
const SENT_BYTES_MAX: usize = 48 << 10;
/// The memory that an event takes in addition to its JSON.
const OVERHEAD_BYTES: usize = 150;

/// An event's run and number.
type Id = (u64, u64);

#[derive(Debug)]
struct StoredEvent {
    json: Arc<str>,
    time: Millis,
    class: usize,
}

/// The events of one class, ordered by time so that the oldest can be dropped.
#[derive(Debug, Default)]
struct ClassIndex {
    by_time: BTreeSet<(Millis, Id)>,
    bytes: usize,
    /// The time of the newest event that was dropped, or 0.
    dropped_until: Millis,
}

#[derive(Debug, Default)]
pub(super) struct Store {
    events: BTreeMap<Id, StoredEvent>,
    classes: [ClassIndex; 3],
    class_bytes_max: usize,
    /// The number of events that were ever added.
    pub(super) added: u64,
}

impl Store {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { class_bytes_max: bytes_max / 3, ..Self::default() }
    }

    /// Adds an event, and drops the oldest events of its class if the class exceeds its limit.
    /// Returns false if the event is stored already.
    pub(super) fn add(&mut self, event: &Event, json: Arc<str>, now: Millis) -> bool {
        // An event is identified by the process (run) that has recorded it, and its number there.
        let id = (event.run, event.number);
        if self.events.contains_key(&id) {
            return false;
        }

        // The oldest events are dropped first. Without this cap, the events of a node whose clock
        // is a year ahead would outlast all others.
        let time = event.time.min(now);
        let class = event.class() as usize;
        let stored_class = &mut self.classes[class];
        stored_class.bytes += json.len() + OVERHEAD_BYTES;
        stored_class.by_time.insert((time, id));
        self.events.insert(id, StoredEvent { json, time, class });
        self.added += 1;

        while stored_class.bytes > self.class_bytes_max
            && let Some((oldest_time, oldest)) = stored_class.by_time.pop_first()
        {
            stored_class.bytes -= self
                .events
                .remove(&oldest)
                .map_or(0, |dropped| dropped.json.len() + OVERHEAD_BYTES);
            // Remember up to which time the history is incomplete.
            stored_class.dropped_until = stored_class.dropped_until.max(oldest_time).min(now);
        }
        true
    }

    pub(super) fn dropped_until(&self) -> [Millis; 3] {
        self.classes.each_ref().map(|index| index.dropped_until)
    }

    /// Notes that events up to these times may be missing here, because their source has dropped them.
    pub(super) fn note_dropped(&mut self, until: [Millis; 3], now: Millis) {
        for (index, until) in self.classes.iter_mut().zip(until) {
            let times = [index.dropped_until, until].into_iter().filter(|time| *time <= now);
            index.dropped_until = times.max().unwrap_or_default();
        }
    }

    /// The id of the last event of each run.
    fn last_ids(&self) -> impl Iterator<Item = Id> {
        std::iter::successors(self.events.keys().next_back().copied(), |(run, _)| {
            self.events.range(..(*run, 0)).next_back().map(|(id, _)| *id)
        })
    }

    pub(super) fn stock(&self) -> EventInventory {
        EventInventory { last: self.last_ids().collect(), dropped_until: self.dropped_until() }
    }

    /// Returns the next events that a node with this stock lacks, as many as fit into a message.
    /// Skips events that are so old that the node would drop them.
    pub(super) fn lacked_by(&self, theirs: &EventInventory) -> Vec<String> {
        let mut lacked = Vec::new();
        let mut bytes = 0;
        for (run, _) in self.last_ids() {
            let next = theirs.last.get(&run).map_or(0, |last| last.saturating_add(1));
            for (_, event) in self.events.range((run, next)..=(run, u64::MAX)) {
                if event.time <= theirs.dropped_until[event.class] {
                    continue;
                }
                bytes += event.json.len();
                // The first event is sent even if it exceeds the limit alone.
                if bytes > SENT_BYTES_MAX.max(event.json.len()) {
                    return lacked;
                }
                lacked.push(event.json.to_string());
            }
        }
        lacked
    }

    /// The JSON of the events from a time on, in the order of their ids.
    pub(super) fn since(&self, time: Millis) -> Vec<Arc<str>> {
        self.events
            .values()
            .filter(|event| event.time >= time)
            .map(|event| event.json.clone())
            .collect()
    }
}
