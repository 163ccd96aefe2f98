//! Fetch sessions (KIP-227): the node remembers the partitions that a client fetches, so that each request only names
//! changes.
//!
//! Pure: the time is passed in, and no records are read here. A request becomes a [`Plan`]. After its partitions are
//! read, the plan says which of them the response must include.
//!
//! A consumer of a thousand partitions, of which three get records, receives three. Two numbers in the request identify
//! its place in a session:
//!
//! ```text
//! id, epoch    meaning                                 partitions in the response
//! 0, −1        a fetch without a session (and v4–6)    all; id 0
//! n, −1        the last of session n, which ends       all; id 0
//! n, 0         the first of a new one; n ends          all; the new id, or 0 if there is no room
//! n, e         the next of session n                   those that have changed; id n
//! ```
//!
//! The epoch counts the requests of a session. A repeated request, or one after a lost request, has the wrong epoch and
//! is refused, because client and node would remember different partitions from then on. After the greatest number the
//! epoch goes on with 1, never with 0.
//!
//! A partition has changed if it has records, an error, or another high watermark or log start offset than in the last
//! response. After an error it is included once more, so that the client learns that the error is over.
//!
//! A session belongs to the last connection that used it, until that is closed. Responses can be ten thousand times as
//! large as requests, and could otherwise fill the buffers of any number of connections. A client moves its session to
//! another connection only after losing the first, and starts a new session if the node has not noticed that yet.
//!
//! # The partitions that a request reads
//!
//! A request reads only the partitions that it names, that have a change notification (`log::news`), or that were not
//! idle at the last read, so idle partitions cost it nothing. All others are re-checked a few at a time, each once in
//! `review_ms`: that tells leaders that their followers are alive, and finds changes that cause no notification, such
//! as a new replica in a consumer's rack.
//!
//! # Slots
//!
//! The slots are divided among `shards`, and the following rules hold within each shard.
//!
//! As in Kafka's FetchSessionCache, any request for partitions gets a free slot. When all are taken, a new session can
//! replace one that was not used for `eviction_ms`, or one that is older than that and has a lower priority: a
//! consumer's session gives way to a follower's, and a smaller one to a larger one of the same kind. A client without a
//! slot gets id 0, and names all partitions in each request. Kafka limits only the number of sessions; here their
//! memory is limited too. When memory is short, sessions that are stale or have lost their connection are removed.

mod session;
mod shards;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use tokio::task::AbortHandle;

use self::session::{OVERHEAD, Session, SessionPartition, next_epoch};
pub use self::shards::FetchSessions;
use vltava_log::news::{Level, News, Slot, Subscription};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::stream::Sent;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, PartitionId, TopicId};
use vltava_protocol::wire::codec::Text;

/// The id of requests without a session.
const INVALID_SESSION_ID: i32 = 0;
/// The epoch of a request that starts a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request without a session. It ends the session that it names.
const FINAL_EPOCH: i32 = -1;

/// The memory limit for the partitions of all sessions, in bytes: enough for half a million. Clients can name
/// partitions that do not exist.
const MEMORY_BYTES_MAX: usize = 128 << 20;

/// A topic as the request names it: by id since version 13, by name before.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TopicRef {
    Id(TopicId),
    /// A topic name, copied out of the request and shared by the topic's partitions.
    Name(Text),
}

/// One partition to read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Wanted {
    /// The topic as the request names it, because the response must name it the same way.
    pub(crate) topic: TopicRef,
    pub(crate) partition: PartitionId,
    /// The first offset to read.
    pub(crate) fetch_offset: Offset,
    /// The limit for this partition. A larger first batch is sent all the same.
    pub(crate) max_bytes: i32,
    /// The leader epoch that the reader knows; −1 if the request has none.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The epoch of the reader's last record; −1 if the request has none, and then the logs are not compared.
    pub(crate) last_fetched_epoch: LeaderEpoch,
    /// The start of a follower's log; −1 from a consumer.
    pub(crate) log_start_offset: Offset,
}

/// The state of a partition in a response, beside its records. An incremental response leaves out unchanged partitions.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Outcome {
    /// Whether the partition has an error, or the reader's log has diverged.
    pub(crate) error: bool,
    pub(crate) records_bytes: usize,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start_offset: Offset,
    /// False while the partition's log is being opened: the response then leaves it out.
    pub(crate) is_known: bool,
    /// Whether another read would find nothing new until the partition sends a change notification.
    pub(crate) is_quiet: bool,
    /// In a stream of fetches: the position from which the next request reads.
    pub(crate) sent: Option<Sent>,
}

/// A reader's subscription to one of its partitions. It outlives the request if the request has a session.
#[derive(Debug, Default)]
pub(crate) struct Interest {
    pub(crate) subscription: Option<Subscription>,
    /// The last load of records that were not in the page cache.
    pub(crate) load: Option<Box<Load>>,
}

impl Interest {
    /// Whether a load from disk is under way. A notification follows when it ends.
    pub(crate) fn is_loading(&self) -> bool {
        self.load.as_ref().is_some_and(|load| load.ended.get().is_none())
    }

    /// Whether the partition has sent a change notification of at least this level since its last read.
    pub(crate) fn has_changed(&self, least: Level) -> bool {
        self.subscription.as_ref().is_none_or(|subscription| subscription.has_changed(least))
    }
}

/// A background read that brings records into the page cache. Dropping it cancels it.
#[derive(Debug)]
pub(crate) struct Load {
    /// The first offset.
    pub(crate) from: Offset,
    /// Set when the load ends: whether the following records must be read from disk too.
    pub(crate) ended: Arc<OnceLock<bool>>,
    pub(crate) task: AbortHandle,
}

impl Drop for Load {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The plan for one fetch request: the partitions to read, and the session handling.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The partitions to read, in this order.
    pub(crate) wanted: Vec<Wanted>,
    /// For each partition in `wanted`: its slot in `news`, and its subscription.
    pub(crate) interests: Vec<(Slot, Interest)>,
    /// Tells which partitions have changed, also those of the session that are not in the plan.
    pub(crate) news: Arc<News>,
    /// The lowest level of change notification that this request reacts to.
    pub(crate) level: Level,
    /// Whether the reader has no partitions at all.
    pub(crate) is_empty: bool,
    /// A liveness token that is dropped when the request's connection closes.
    connection: Weak<()>,
    kind: Kind,
}

impl Plan {
    /// The plan of a request that names all its partitions.
    fn full(named: Vec<Wanted>, connection: &Arc<()>, kind: Kind) -> Self {
        let wanted = distinct(named);
        let connection = Arc::downgrade(connection);
        let interests = (0..).zip(&wanted).map(|(slot, _)| (slot, Interest::default())).collect();
        Self {
            is_empty: wanted.is_empty(),
            wanted,
            interests,
            news: Arc::default(),
            level: Level::Routine,
            connection,
            kind,
        }
    }

    /// Whether the response may leave partitions out.
    pub(crate) const fn is_incremental(&self) -> bool {
        matches!(self.kind, Kind::Incremental { .. })
    }

    /// The session id of a response without partitions.
    pub(crate) fn session_id(&self) -> i32 {
        match self.kind {
            Kind::Incremental { id, .. } => id,
            Kind::Sessionless | Kind::New => INVALID_SESSION_ID,
        }
    }
}

/// What a request does with sessions.
#[derive(Debug, PartialEq)]
enum Kind {
    /// The response includes every partition, and nothing is remembered.
    Sessionless,
    /// The response includes every partition and a new session.
    New,
    /// The response includes the partitions that have changed.
    Incremental {
        id: i32,
        /// The session's next epoch, provided that no later request has arrived.
        next_epoch: i32,
    },
}

/// The session fields of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionRequest {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    /// Whether topics are named by id, as from version 13 on.
    pub(crate) uses_ids: bool,
    /// Whether the request is a follower's. Its session has priority over a consumer's.
    pub(crate) from_follower: bool,
    /// Whether the request continues a stream, and so knows that the session's positions are ahead of the follower's.
    pub(crate) continues_stream: bool,
    pub(crate) read_committed: bool,
    /// The interval at which each partition is read, even without a change. Up to twice that in large sessions.
    pub(crate) review_ms: Millis,
    /// How long routine notifications are deferred, such as a new high watermark without new records.
    pub(crate) routine_ms: Millis,
}

impl Session {
    /// Checks that an incremental `request` may use this session, and binds the session to the
    /// request's `connection`.
    fn accept(&mut self, request: SessionRequest, connection: &Arc<()>) -> Result<(), ErrorCode> {
        // A follower may keep several fetches under way, which is called a stream. The session's
        // fetch offsets then run ahead of what the follower has confirmed. A request outside of the
        // stream cannot use such a session: its sender may lack the records that were sent last.
        if self.is_ahead && !request.continues_stream {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }

        if self.connection.as_ptr() != Arc::as_ptr(connection) {
            // The session moves to another connection only after its own has closed.
            if self.connection.strong_count() > 0 {
                return Err(ErrorCode::FetchSessionIdNotFound);
            }
            self.connection = Arc::downgrade(connection);
        }

        if self.request.uses_ids != request.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        if self.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        Ok(())
    }
}

impl SessionRequest {
    /// The kind of the request if it names all its partitions, or `None` if it is incremental.
    const fn kind_of_full(&self) -> Option<Kind> {
        match self.epoch {
            FINAL_EPOCH => Some(Kind::Sessionless),
            INITIAL_EPOCH => Some(Kind::New),
            _ => None,
        }
    }

    /// Whether this fetch request and `other` can see the same records.
    const fn reads_like(&self, other: &Self) -> bool {
        self.from_follower == other.from_follower && self.read_committed == other.read_committed
    }
}

/// A part of a node's sessions.
#[derive(Debug)]
struct Shard {
    /// The shard's index, and the number of shards. Each session id modulo that number is the
    /// index.
    place: (i32, i32),
    /// The sessions by id. Never more than `slots`.
    sessions: HashMap<i32, Session>,
    /// The most sessions that the shard may have.
    slots: usize,
    /// How long an unused session is protected, in ms.
    eviction_ms: Millis,
    /// Generates session ids; only positive ones are used. They must be hard to guess, because anybody who knows an id
    /// can end the session.
    random: fn() -> i32,
    /// The memory of the partitions in all shards, in bytes.
    memory_bytes: Arc<AtomicUsize>,
    /// The limit for `memory_bytes`. A new session must fit, and a session that grows beyond the limit ends.
    memory_bytes_max: usize,
    /// The number of sessions that were replaced.
    evictions: u64,
}

/// The numbers of sessions, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionCounts {
    /// The open sessions.
    pub sessions: usize,
    pub partitions: usize,
    /// Sessions that have given way to others so far.
    pub evictions: u64,
}

impl Shard {
    fn new(slots: usize, eviction_ms: Millis, random: fn() -> i32) -> Self {
        Self {
            place: (0, 1),
            sessions: HashMap::new(),
            slots,
            eviction_ms,
            random,
            memory_bytes: Arc::default(),
            memory_bytes_max: MEMORY_BYTES_MAX,
            evictions: 0,
        }
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Ordering::Relaxed)
    }

    /// Turns a request into a plan, which lists the partitions to read. For an incremental request,
    /// first applies the changed `partitions` and the `forgotten` ones to its session. `connection`
    /// identifies the request's connection, and is dropped when that closes.
    ///
    /// # Errors
    /// `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH`, `FETCH_SESSION_TOPIC_ID_ERROR`.
    fn begin(
        &mut self,
        request: SessionRequest,
        mut partitions: Vec<Wanted>,
        forgotten: &[(TopicRef, PartitionId)],
        connection: &Arc<()>,
        now: Millis,
    ) -> Result<Plan, ErrorCode> {
        // A full request ends the session that it names, and reads all of its partitions.
        if let Some(kind) = request.kind_of_full() {
            self.remove(request.id);
            return Ok(Plan::full(partitions, connection, kind));
        }

        let session =
            self.sessions.get_mut(&request.id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
        session.accept(request, connection)?;

        let bytes_before = session.memory_bytes;
        session.change(partitions.drain(..), forgotten);
        // The plan reuses the drained vector. It may wait for long, so it must not keep more memory
        // than it needs.
        let mut plan_buffer = partitions;
        plan_buffer.shrink_to(session.len());

        // Count the change of the session's memory against the node's limit.
        let bytes_after = session.memory_bytes;
        if bytes_after != bytes_before {
            // The wrapping sum also subtracts, if the session has shrunk.
            self.memory_bytes.fetch_add(bytes_after.wrapping_sub(bytes_before), Ordering::Relaxed);
        }
        if bytes_after > bytes_before
            && self.memory_bytes.load(Ordering::Relaxed) > self.memory_bytes_max
        {
            // The session has outgrown the limit, and ends. The client then sends a full request,
            // which is served without a session if there is still no room.
            self.remove(request.id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }

        session.epoch = next_epoch(session.epoch);
        let mut plan = Plan {
            wanted: plan_buffer,
            interests: Vec::new(),
            news: session.news.clone(),
            // React only to change notifications that may end a wait, not to routine ones.
            level: Level::Urgent,
            is_empty: session.len() == 0,
            connection: session.connection.clone(),
            kind: Kind::Incremental { id: request.id, next_epoch: session.epoch },
        };
        // Fill the plan with the session's partitions that are due to be read.
        session.begin(request, &mut plan, now);
        Ok(plan)
    }

    /// The session of a plan, unless it has ended, or a later request has changed it.
    fn current_session(&mut self, plan: &Plan) -> Option<&mut Session> {
        let Kind::Incremental { id, next_epoch } = plan.kind else { return None };
        self.sessions.get_mut(&id).filter(|session| session.epoch == next_epoch)
    }

    /// Collects the change notifications for a waiting request, and adds their partitions to its plan.
    fn extend(&mut self, plan: &mut Plan, now: Millis) {
        match self.current_session(plan) {
            Some(session) => session.extend(plan, now),
            None => plan.news.take(Level::Routine, drop),
        }
    }

    /// Makes the next request of each session read all its partitions.
    fn review_all(&mut self) {
        for session in self.sessions.values_mut() {
            session.is_outdated = true;
        }
    }

    /// Records the `outcomes` of a plan's partitions, which are in the plan's order. Returns the
    /// session id for the response, and for each partition whether the response includes it.
    fn finish(
        &mut self,
        plan: &mut Plan,
        request: SessionRequest,
        outcomes: &[Outcome],
        now: Millis,
    ) -> (i32, Vec<bool>) {
        match plan.kind {
            Kind::Sessionless => (INVALID_SESSION_ID, vec![true; outcomes.len()]),
            Kind::New => (self.remember(plan, request, outcomes, now), vec![true; outcomes.len()]),
            Kind::Incremental { id, .. } => match self.current_session(plan) {
                Some(session) => (id, session.update(plan, outcomes)),
                // The session is gone or has changed, so this response is not recorded in it.
                None => (id, outcomes.iter().map(|outcome| outcome.is_known).collect()),
            },
        }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Stores a new session, if there is a slot and memory for it. Returns its id, or 0.
    fn remember(
        &mut self,
        plan: &mut Plan,
        request: SessionRequest,
        outcomes: &[Outcome],
        now: Millis,
    ) -> i32 {
        if plan.wanted.is_empty() || !self.make_room(request.from_follower, plan.wanted.len(), now)
        {
            return INVALID_SESSION_ID;
        }

        let memory_bytes: usize = plan.wanted.iter().map(Wanted::memory_bytes).sum();
        let is_short_of_memory = self.memory_bytes() + memory_bytes > self.memory_bytes_max;
        self.remove_dead(is_short_of_memory, now);
        let id = self.draw_id();
        if self.memory_bytes() + memory_bytes > self.memory_bytes_max {
            return INVALID_SESSION_ID;
        }

        self.memory_bytes.fetch_add(memory_bytes, Ordering::Relaxed);
        self.sessions.insert(id, Session::new(request, plan, outcomes, now));
        id
    }

    /// Draws an unused session id that belongs to this shard.
    fn draw_id(&self) -> i32 {
        let (index, count) = self.place;
        loop {
            let id = ((self.random)() / count * count).saturating_add(index);
            if id > INVALID_SESSION_ID && id % count == index && !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    /// Removes sessions that no client will close: a client that abandons its first request never
    /// learns the session id.
    ///
    /// A follower never returns to a session whose connection has closed, but a consumer may. So a
    /// consumer's session goes only if memory is short, and then the sessions that have long been
    /// unused go too.
    fn remove_dead(&mut self, is_short_of_memory: bool, now: Millis) {
        self.sessions.retain(|_, session| {
            let is_dead = if is_short_of_memory {
                session.is_abandoned() || now - session.last_used > self.eviction_ms
            } else {
                session.is_abandoned() && session.privileged
            };
            if is_dead {
                self.memory_bytes.fetch_sub(session.memory_bytes, Ordering::Relaxed);
            }
            !is_dead
        });
    }

    /// Removes a session, and returns whether it existed.
    fn remove(&mut self, id: i32) -> bool {
        let removed = self.sessions.remove(&id);
        self.memory_bytes.fetch_sub(
            removed.as_ref().map_or(0, |session| session.memory_bytes),
            Ordering::Relaxed,
        );
        removed.is_some()
    }

    /// Whether there is a slot for a session of `size` partitions, which is `privileged` if it is a
    /// follower's. Another session may be evicted for it.
    fn make_room(&mut self, privileged: bool, size: usize, now: Millis) -> bool {
        if self.sessions.len() < self.slots {
            return true;
        }

        let is_stale = |session: &Session| now - session.last_used > self.eviction_ms;
        let is_outranked = |session: &Session| {
            let is_protected = now - session.created <= self.eviction_ms;
            let has_lower_priority =
                if privileged == session.privileged { session.len() < size } else { privileged };
            !is_protected && has_lower_priority
        };
        let victim = self
            .sessions
            .iter()
            .filter(|(_, session)| is_stale(session) || is_outranked(session))
            .min_by_key(|(_, session)| (session.last_used, session.len()))
            .map(|(id, _)| *id);

        let has_room = victim.is_some_and(|id| self.remove(id));
        self.evictions += u64::from(has_room);
        has_room
    }
}

/// Keeps each partition once, at its first position and with its last values, like Kafka, which reads the request into
/// a map. Otherwise a partition that is named a thousand times would be sent as often.
fn distinct(named: Vec<Wanted>) -> Vec<Wanted> {
    if named.len() < 2 {
        return named;
    }

    let mut places = HashMap::with_capacity(named.len());
    let mut distinct: Vec<Wanted> = Vec::with_capacity(named.len());
    for wanted in named {
        let place =
            *places.entry((wanted.topic.clone(), wanted.partition)).or_insert(distinct.len());
        match distinct.get_mut(place) {
            Some(earlier) => *earlier = wanted,
            None => distinct.push(wanted),
        }
    }
    distinct
}

impl Wanted {
    /// The memory that this partition takes in a session, in bytes.
    fn memory_bytes(&self) -> usize {
        let name = match &self.topic {
            TopicRef::Id(_) => 0,
            TopicRef::Name(name) => name.len(),
        };
        size_of::<SessionPartition>() + OVERHEAD + name
    }

    /// Whether the reader is a follower that names its last epoch, to truncate on fetch (KIP-595).
    pub(crate) fn has_last_fetched_epoch(&self) -> bool {
        self.last_fetched_epoch != NONE
    }
}
