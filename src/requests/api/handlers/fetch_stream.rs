//! The leader's side of streamed replication (`protocol::stream`): the positions that one connection has confirmed.
//!
//! The requests of a stream wait in line, and only the oldest reads records. But each one is looked at when it arrives,
//! and only then does a partition learn of its follower. So a confirmation never waits behind a long poll, and the
//! requests that a dead follower has left do not keep it in sync.
//!
//! After any error the stream is broken: its requests are refused, until an ordinary fetch begins a new session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::fetch_follower::Follower;
use super::fetch_read::find_divergence;
use crate::api::context::Call;
use crate::api::fetch_session::{TopicRef, Wanted};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::stream::DEPTH;
use vltava_protocol::types::{Offset, TopicIdPartition};
use vltava_runtime::faults;

/// The answer to the requests of a stream that is broken or over.
pub(super) const ENDED: ErrorCode = ErrorCode::FetchSessionIdNotFound;

/// The stream of one connection. Only the connection's task uses it, so no change needs to wake anybody.
#[derive(Debug, Default)]
pub struct Stream {
    /// Whether the last fetch was part of a stream.
    is_on: AtomicBool,
    /// None while there is no stream, or it is broken.
    state: Mutex<Option<Box<State>>>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of requests without a response.
    waiting: usize,
    /// The follower's positions in the partitions that the stream was allowed to read.
    confirmed: BTreeMap<TopicIdPartition, Wanted>,
    /// The partitions whose leaders get a report of the follower's position when the next request
    /// arrives.
    due: BTreeSet<TopicIdPartition>,
}

impl Stream {
    /// Whether the connection must start the next fetch before earlier ones are answered.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Breaks the stream, so that all its requests are answered at once.
    pub(crate) fn break_off(&self) {
        *self.state.lock() = None;
    }

    /// Ends the stream, as the arrival of an ordinary fetch does.
    pub(super) fn end(&self) {
        self.is_on.store(false, Ordering::Relaxed);
        self.break_off();
    }

    /// Handles the arrival of any fetch: it begins a stream, continues one, or ends it. In a stream
    /// a follower has several fetches under way, so that it need not wait for each round trip.
    ///
    /// Returns `true` if the fetch continues a stream. The positions in `named` then only confirm
    /// what the follower has written. They are taken out and reported to the partitions, and the
    /// stream breaks if that fails.
    pub(super) fn advance(
        &self,
        call: &Call,
        follower: Option<Follower>,
        named: &mut Vec<Wanted>,
    ) -> bool {
        let follower = follower.filter(Follower::streams);
        let was_on = self.is_on.swap(follower.is_some(), Ordering::Relaxed);
        let mut state = self.state.lock();

        // An ordinary fetch ends the stream.
        let Some(follower) = follower else {
            *state = None;
            return false;
        };
        // The first fetch of a stream is served like an ordinary one.
        if !was_on {
            *state = Some(Box::new(State { waiting: 1, ..State::default() }));
            return false;
        }

        // A stream without a state is broken, and stays so.
        let named = std::mem::take(named);
        if let Some(intact) = state.as_mut()
            && intact.confirm(call, &follower, named).is_err()
        {
            *state = None;
        }
        true
    }

    /// Whether there is a stream that has not broken. Only then may its requests read.
    pub(super) fn is_intact(&self) -> bool {
        self.state.lock().is_some()
    }

    /// Whether the oldest request must stop waiting for records: the stream has broken, or too many
    /// requests wait.
    pub(super) fn must_answer_oldest(&self) -> bool {
        self.state.lock().as_ref().is_none_or(|state| state.waiting > DEPTH)
    }

    /// Notes that a partition was read at `wanted`, and returns the offset that the follower has confirmed.
    pub(super) fn note_read(&self, id: TopicIdPartition, wanted: &Wanted) -> Option<Offset> {
        let mut state = self.state.lock();
        let state = state.as_mut()?;
        // This switches on a deliberate bug, which the simulator must find.
        if faults::is_planted("sent-counts-as-written") {
            state.confirmed.remove(&id);
        }
        state.due.insert(id);
        // Before its first read, the position in the session is still the follower's own.
        Some(state.confirmed.entry(id).or_insert_with(|| wanted.clone()).fetch_offset)
    }

    /// Notes that the oldest request is answered. A response with an error breaks the stream.
    pub(super) fn note_response(&self, has_error: bool) {
        let mut state = self.state.lock();
        if let Some(intact) = state.as_mut() {
            intact.waiting -= 1;
        }
        if has_error {
            *state = None;
        }
    }
}

impl State {
    /// Stores the positions (`named`) that a request of the stream confirms. Then reports the
    /// follower's position to each partition that was read or confirmed since its last report
    /// (`due`). An error means that the stream cannot go on.
    fn confirm(
        &mut self,
        call: &Call,
        follower: &Follower,
        named: Vec<Wanted>,
    ) -> Result<(), ErrorCode> {
        // One more request of the stream has no response yet.
        self.waiting += 1;
        // If its fetch session has ended, the follower may have left this connection, and reported
        // later positions on another.
        if !call.context.fetch_sessions.has(follower.session_id()) {
            return Err(ENDED);
        }

        for wanted in named {
            let TopicRef::Id(topic_id) = wanted.topic else { return Err(ENDED) };
            let id = TopicIdPartition { topic_id, partition: wanted.partition };
            // A request may confirm only partitions that the stream has read, and so was allowed to
            // read.
            *self.confirmed.get_mut(&id).ok_or(ENDED)? = wanted;
            self.due.insert(id);
        }

        while let Some(id) = self.due.pop_first() {
            let replica = call.context.partitions.get(&id).ok_or(ENDED)?;
            let (wanted, view) = self.confirmed.get(&id).zip(replica.open_view()).ok_or(ENDED)?;
            let from_any_replica = false;
            let epoch = replica.check_reader(wanted.leader_epoch, from_any_replica)?;
            let end = view.log_end_offset();
            let is_within = (view.log_start_offset()..=end).contains(&wanted.fetch_offset);
            if !is_within || find_divergence(wanted, &view)?.is_some() {
                return Err(ENDED);
            }
            follower.report(call, &replica, wanted, epoch, end, call.context.clock.monotonic())?;
        }
        Ok(())
    }
}
