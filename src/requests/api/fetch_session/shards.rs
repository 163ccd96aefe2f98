//! The sessions of a node, in shards with a lock each, so that the serving threads seldom wait for each other.
//!
//! As in Kafka, the id of a session tells its shard, each shard has its part of the slots, and new sessions go to the
//! shards in turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::{
    INVALID_SESSION_ID, Kind, Outcome, Plan, Session, SessionCounts, SessionRequest, Shard,
    TopicRef, Wanted,
};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, PartitionId};

const SHARDS_MAX: usize = 64;
/// The fewest slots of a shard, so that a new session has a choice of old ones to replace.
const SLOTS_MIN: usize = 32;

/// All sessions of a node.
#[derive(Debug)]
pub struct FetchSessions {
    shards: Box<[Mutex<Shard>]>,
    /// Counts the requests without a session, to give them to the shards in turn.
    turn: AtomicUsize,
}

impl FetchSessions {
    /// `slots` is `max.incremental.fetch.session.cache.slots`. A session that was not used for `eviction_ms` can be
    /// replaced.
    pub fn new(slots: usize, eviction_ms: Millis, random: fn() -> i32) -> Self {
        let count = (slots / SLOTS_MIN).clamp(1, SHARDS_MAX);
        let memory_bytes = Arc::default();
        let shard = |index: usize| {
            Mutex::new(Shard {
                place: (index as i32, count as i32),
                memory_bytes: Arc::clone(&memory_bytes),
                ..Shard::new((slots + index) / count, eviction_ms, random)
            })
        };
        Self { shards: (0..count).map(shard).collect(), turn: AtomicUsize::new(0) }
    }

    /// The shard of a session, or the next in turn for a request without one.
    fn shard(&self, id: i32) -> MutexGuard<'_, Shard> {
        let number = match id {
            INVALID_SESSION_ID => self.turn.fetch_add(1, Ordering::Relaxed),
            id => id.unsigned_abs() as usize,
        };
        self.shards[number % self.shards.len()].lock()
    }

    /// The current session counts.
    pub fn counts(&self) -> SessionCounts {
        let mut counts = SessionCounts::default();
        for shard in self.shards.iter().map(Mutex::lock) {
            counts.sessions += shard.sessions.len();
            counts.partitions += shard.sessions.values().map(Session::len).sum::<usize>();
            counts.evictions += shard.evictions;
        }
        counts
    }

    /// Makes each session read all its partitions again, because permissions have changed.
    pub fn review_all(&self) {
        for shard in &self.shards {
            shard.lock().review_all();
        }
    }

    /// Whether a session exists.
    pub(crate) fn has(&self, id: i32) -> bool {
        self.shard(id).sessions.contains_key(&id)
    }

    /// See [`Shard::begin`].
    pub(crate) fn begin(
        &self,
        request: SessionRequest,
        partitions: Vec<Wanted>,
        forgotten: &[(TopicRef, PartitionId)],
        connection: &Arc<()>,
        now: Millis,
    ) -> Result<Plan, ErrorCode> {
        match request.kind_of_full() {
            Some(kind) if request.id == INVALID_SESSION_ID => {
                Ok(Plan::full(partitions, connection, kind))
            }
            _ => self.shard(request.id).begin(request, partitions, forgotten, connection, now),
        }
    }

    /// See [`Shard::extend`].
    pub(crate) fn extend(&self, plan: &mut Plan, now: Millis) {
        match plan.kind {
            Kind::Incremental { id, .. } => self.shard(id).extend(plan, now),
            Kind::Sessionless | Kind::New => plan.news.take(super::Level::Routine, drop),
        }
    }

    /// See [`Shard::finish`].
    pub(crate) fn finish(
        &self,
        plan: &mut Plan,
        request: SessionRequest,
        outcomes: &[Outcome],
        now: Millis,
    ) -> (i32, Vec<bool>) {
        self.shard(plan.session_id()).finish(plan, request, outcomes, now)
    }
}
