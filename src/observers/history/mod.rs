//! A node's copy of the cluster's history: the list of events, such as elections and changes by
//! users, that `vltava events` shows.
//!
//! # The life of an event
//!
//! ```text
//! controller, coordinator or handler ─▶ recorder ─▶ log and store ─▶ the file `.history`
//!                                                           ╰◀─▶ the active controller's store ◀─▶ all other stores
//! ```
//!
//! The recorder merges events that say the same. `node::history` then has them numbered, logged and
//! stored, and synchronizes the store with the active controller's, in both directions. So every
//! node has all events, and any broker can answer `vltava events`, also while there is no quorum
//! (`api::events`). Nothing of this is in a topic or in the metadata, so Kafka can take any node's
//! place, and no request waits for it.
//!
//! A *run* is one process of a node. A *stock* lists which events a node has.

mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use store::Store;
use vltava_protocol::calendar::iso;
use vltava_protocol::clock::Clock;
use vltava_protocol::events::{Class, Event, Exchange, Kind, Recorder};
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{Millis, NodeId};

/// The most events that wait for the file, and for the audit log.
const WAITING_MAX: usize = 10_000;
/// The most nodes whose last report is remembered.
const NODES_MAX: usize = 10_000;
/// A node that has not reported for this long counts as silent. A running node reports several
/// times within it.
const SILENT_MS: Millis = 15_000;
/// The time in which another broker takes over from one that should have written a change to the audit log.
const AUDITED_WITHIN_MS: Millis = 60_000;

#[derive(Debug, Default)]
struct State {
    store: Store,
    /// The number of this run's last event.
    number: u64,
    /// The events that are not in the file yet. `None` if there were too many to remember, so that
    /// the whole file must be rewritten.
    unsaved: Option<Vec<Arc<str>>>,
    /// The changes for the audit log, with the monotonic time of their arrival. `None` until
    /// `take_unaudited` is first called, so that a node without an audit log collects nothing.
    unaudited: Option<VecDeque<(Millis, Event)>>,
    /// The monotonic time of each node's last report.
    heard: BTreeMap<NodeId, Millis>,
}

/// A node's copy of the history.
#[derive(Debug)]
pub struct History {
    /// Takes the node's own events.
    pub recorder: Recorder,
    /// Whether this node stores groups encrypted.
    pub encrypts_groups: AtomicBool,
    /// Counts the calls of [`History::refresh`].
    pub asked: watch::Sender<u64>,
    /// The number of the last such call that the node has tried to serve, and whether the active
    /// controller has answered.
    pub refreshed: watch::Sender<(u64, bool)>,
    node: NodeId,
    run: u64,
    cluster: String,
    clock: Clock,
    state: Mutex<State>,
}

impl History {
    /// An empty history. `run` must differ for each process.
    pub fn new(cluster: &str, node: NodeId, run: u64, clock: Clock, bytes_max: usize) -> Self {
        let state =
            State { store: Store::new(bytes_max), unsaved: Some(Vec::new()), ..State::default() };
        Self {
            recorder: Recorder::new(clock.clone()),
            encrypts_groups: AtomicBool::new(true),
            asked: watch::Sender::default(),
            refreshed: watch::Sender::default(),
            node,
            run,
            cluster: cluster.to_owned(),
            clock,
            state: Mutex::new(state),
        }
    }

    /// Numbers, logs and stores the recorder's events. Events that may still be merged with later
    /// ones stay in the recorder, unless `include_incomplete` is set.
    pub fn collect(&self, include_incomplete: bool) {
        for mut event in self.recorder.take(include_incomplete) {
            event.is_private = !event.group.is_empty()
                && event.kind != Kind::Setting
                && self.encrypts_groups.load(Relaxed);
            // A condition is logged by the code that has found it, at a level of its own.
            if event.kind != Kind::Condition {
                tracing::info!("{event}");
            }

            let mut state = self.state.lock();
            state.number += 1;
            let event = Event { node: self.node, run: self.run, number: state.number, ..event };
            self.add(&mut state, encode(&event).into(), event);
        }
    }

    /// Stores an event. If it is new, also queues it for the file and, if a user has caused it, for
    /// the audit log.
    fn add(&self, state: &mut State, json: Arc<str>, event: Event) {
        if !state.store.add(&event, json.clone(), self.clock.now()) {
            return;
        }

        state.unsaved.take_if(|unsaved| unsaved.len() >= WAITING_MAX);
        if let Some(unsaved) = &mut state.unsaved {
            unsaved.push(json);
        }

        if let Some(unaudited) = state.unaudited.as_mut()
            && !event.user.is_empty()
        {
            unaudited.drain(..unaudited.len().saturating_sub(WAITING_MAX));
            unaudited.push_back((self.clock.monotonic(), event));
        }
    }

    /// Adds an event from the file. Returns false if it is unreadable.
    pub fn load(&self, json: &str) -> bool {
        decode(json)
            .map(|event| self.state.lock().store.add(&event, json.into(), self.clock.now()))
            .is_ok()
    }

    /// Takes the events that were added since the last call. Returns `None` if there were too many
    /// to remember, so that the whole file must be rewritten.
    pub fn take_unsaved(&self) -> Option<Vec<Arc<str>>> {
        self.state.lock().unsaved.replace(Vec::new())
    }

    /// Takes the changes by users that this broker is to write to the audit log. They are collected
    /// from the first call on.
    ///
    /// `is_writer` says whether this broker is the one that writes them, and is `None` while no
    /// broker is alive. Any other broker keeps the changes for a while, in case it must take over.
    pub fn take_unaudited(&self, is_writer: Option<bool>) -> Vec<Event> {
        let mut state = self.state.lock();
        let unaudited = state.unaudited.get_or_insert_default();
        let written_until = self.clock.monotonic() - AUDITED_WITHIN_MS;
        match is_writer {
            Some(true) => return unaudited.drain(..).map(|(_, event)| event).collect(),
            Some(false) => unaudited.retain(|(arrived, _)| *arrived > written_until),
            None => {}
        }
        Vec::new()
    }

    /// Returns a value that changes with each new event, and with each process.
    pub fn version(&self) -> (u64, u64) {
        (self.run, self.state.lock().store.added)
    }

    /// Returns a message without a stock or events, which is all that idle nodes send. It tells how
    /// long each node has been silent.
    pub fn greeting(&self) -> Exchange {
        let version = self.version();
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        state.heard.insert(self.node, now);
        let silences = state.heard.iter().map(|(id, heard)| (*id, now - heard)).collect();
        Exchange { cluster: self.cluster.clone(), version, silences, ..Exchange::default() }
    }

    /// A message with this node's stock, and the events that the sender of `theirs` lacks.
    pub fn offer(&self, theirs: &Exchange) -> Exchange {
        let greeting = self.greeting();
        let state = self.state.lock();
        let events = match &theirs.stock {
            Some(stock) => state.store.lacked_by(stock),
            None => Vec::new(),
        };
        Exchange {
            stock: Some(state.store.stock()),
            receiver: theirs.version.0,
            events,
            ..greeting
        }
    }

    /// Takes the events of another node's message, and its news of when nodes were last heard from.
    /// Returns false if that node belongs to another cluster.
    pub fn accept(&self, theirs: &Exchange) -> bool {
        if theirs.cluster != self.cluster {
            return false;
        }

        // The sender picks the events by what it knows the receiver to have. If it has picked them
        // for an earlier process (run) of this node, they continue from what that process had, and
        // could leave a gap here. So they are ignored.
        if theirs.receiver == self.run {
            // An event with a line break would damage the file, which has one event on each line.
            for json in theirs.events.iter().filter(|json| !json.contains('\n')) {
                match decode(json) {
                    Ok(event) => self.add(&mut self.state.lock(), json.as_str().into(), event),
                    Err(why) => tracing::debug!(%why, "another node has sent an unreadable event"),
                }
            }
        }

        // The message says for how long each node has been silent. Turn that into the time at which
        // the node was last heard from, and keep the later of this and the time already known. The
        // number of entries that are read is limited, so that the map cannot grow without bound.
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let room = NODES_MAX.saturating_sub(state.heard.len());
        for (id, silence) in theirs.silences.iter().take(room) {
            let heard_at = now - (*silence).clamp(0, now.max(0));
            let last_heard = state.heard.entry(*id).or_insert(heard_at);
            *last_heard = heard_at.max(*last_heard);
        }
        true
    }

    /// Notes how far the active controller, or an earlier process of this node, has dropped events.
    pub fn note_dropped(&self, theirs: &Exchange) {
        if let Some(stock) = &theirs.stock {
            self.state.lock().store.note_dropped(stock.dropped_until, self.clock.now());
        }
    }

    /// Handles a node's message on the active controller, and returns the answer. Returns `None` if
    /// that node belongs to another cluster.
    pub fn answer(&self, theirs: &Exchange) -> Option<Exchange> {
        self.collect(false);
        if !self.accept(theirs) {
            return None;
        }
        Some(if theirs.stock.is_some() { self.offer(theirs) } else { self.greeting() })
    }

    /// Has the node synchronize its history with the active controller's now. Returns false if that
    /// has not succeeded within `limit`.
    pub async fn refresh(&self, limit: Duration) -> bool {
        self.asked.send_modify(|count| *count += 1);
        let count = *self.asked.borrow();
        let mut refreshed = self.refreshed.subscribe();
        let done = timeout(limit, refreshed.wait_for(|(served, _)| *served >= count)).await;
        matches!(done, Ok(Ok(done)) if done.1)
    }

    /// The JSON of the events from a time on.
    pub fn since(&self, time: Millis) -> Vec<Arc<str>> {
        self.state.lock().store.since(time)
    }

    /// Returns sentences for the user on what may be missing from the time `since` on: events that
    /// were dropped for lack of room, and the events of those `nodes` that are silent.
    pub fn gaps(&self, since: Millis, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        let state = self.state.lock();
        let mut gaps = Vec::new();
        // Events are divided into classes, each of which drops its oldest when it is full.
        for (class, until) in Class::ALL.into_iter().zip(state.store.dropped_until()) {
            // Zero means that nothing was dropped.
            if until >= since.max(1) {
                gaps.push(format!(
                    "The history has no room for {} up to {} UTC.",
                    class.name(),
                    iso(until / 1_000)
                ));
            }
        }

        let now = self.clock.monotonic();
        for id in nodes.into_iter().filter(|id| *id != self.node) {
            let why = match state.heard.get(&id).map(|heard| now - heard) {
                // The node was heard from recently enough.
                Some(..SILENT_MS) => continue,
                Some(silent_ms) => format!(
                    "it has not reported since {} UTC",
                    iso((self.clock.now() - silent_ms) / 1_000)
                ),
                None => "it is down, or runs Apache Kafka or Vltava before 0.4.0".to_owned(),
            };
            gaps.push(format!("Events of node {id} may be missing: {why}."));
        }
        gaps
    }
}
