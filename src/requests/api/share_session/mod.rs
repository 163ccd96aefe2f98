//! Share sessions (KIP-932): the node remembers the partitions that a member of a share group reads, so that each
//! request only names changes.
//!
//! Pure: a request becomes a [`Plan`], and after its partitions are read, the session says which of them the response
//! must include.
//!
//! A member has one session on each broker, under its own name. The epoch counts the requests of the session:
//!
//! ```text
//! epoch   ShareFetch                                       ShareAcknowledge
//! 0       starts a new session, in the place of an old one refused
//! n       the next request of the session                  the next request of the session
//! −1      the last request: only acknowledgements          the last request
//! ```
//!
//! A session ends with its last request, or with the connection that started it. In both cases the records that the
//! member still holds are released.
//!
//! In a large session, partitions that stay idle are put to sleep: they are left out of the plans until they change
//! (`sleepers`).

mod shards;
mod sleepers;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

pub(crate) use self::shards::ShareSessions;
use self::sleepers::Sleepers;
use vltava_log::news::{News, Slot, Subscription};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicIdPartition;

/// The epoch of a request that starts a session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch of the last request of a session.
const FINAL_EPOCH: i32 = -1;

/// The limit for the partitions of all sessions. Clients can name partitions that do not exist.
const PARTITIONS_MAX: usize = 1 << 20;

/// This many partitions of a session never sleep. New records wake every member in whose session the partition sleeps,
/// but only one of the members that wait for it actively.
const AWAKE_MIN: usize = 16;
/// A partition may be put to sleep after this many requests without records.
const IDLE_REQUESTS: u8 = 8;

/// A member of a share group. Its session has the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) group: String,
    /// The id that the member has given itself.
    pub(crate) id: String,
}

/// The plan for one ShareFetch request: the partitions to read, and the session handling.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The partitions to read, in this order.
    pub(crate) partitions: Vec<TopicIdPartition>,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The response includes every partition.
    First,
    /// The response includes the partitions that have records or changes to report.
    Next {
        /// The session's epoch if no later request has arrived.
        next_epoch: i32,
    },
    /// The session ends with the response.
    Last,
}

impl Plan {
    /// Whether the session ends with this request.
    pub(crate) const fn is_last(&self) -> bool {
        matches!(self.kind, Kind::Last)
    }
}

/// The result of reading one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Nothing,
    Records,
    Error,
}

/// A partition of a session that is not asleep.
#[derive(Debug)]
struct SessionPartition {
    id: TopicIdPartition,
    /// Whether the next response must include the partition: it is new, or its last response had an error.
    must_be_included: bool,
    /// The number of requests since the partition last had something to report, or last could not be put to sleep.
    idle: u8,
}

impl SessionPartition {
    const fn new(id: TopicIdPartition, must_be_included: bool) -> Self {
        Self { id, must_be_included, idle: 0 }
    }
}

#[derive(Debug)]
struct Session {
    /// The epoch of the next request.
    epoch: i32,
    /// In reading order. Each fetch moves the first partition, and those that had records, behind the
    /// others, so that none starves. The epoch cannot choose the first: acknowledgements raise it too.
    partitions: Vec<SessionPartition>,
    /// The idle partitions that requests skip.
    sleepers: Sleepers,
    /// The connection that has started the session.
    connection: usize,
}

/// The numbers of sessions, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionCounts {
    pub sessions: usize,
    pub partitions: usize,
    /// Sessions that have ended with their connection so far.
    pub evictions: u64,
}

/// The [`SessionCounts`] of all shards together.
#[derive(Debug, Default)]
struct Totals {
    sessions: AtomicUsize,
    partitions: AtomicUsize,
    evictions: AtomicUsize,
}

/// The share sessions of some groups.
#[derive(Debug, Default)]
pub(crate) struct Shard {
    sessions: HashMap<Member, Session>,
    /// The members whose sessions each connection has started. A connection is identified by the address of its `Arc`.
    connections: HashMap<usize, Vec<Member>>,
    totals: Arc<Totals>,
}

/// Identifies a connection as long as it exists.
fn address(connection: &Arc<()>) -> usize {
    Arc::as_ptr(connection).addr()
}

impl Shard {
    /// The counts of the whole node.
    fn counts(&self) -> SessionCounts {
        SessionCounts {
            sessions: self.totals.sessions.load(Relaxed),
            partitions: self.totals.partitions.load(Relaxed),
            evictions: self.totals.evictions.load(Relaxed) as u64,
        }
    }

    /// Turns a ShareFetch into a plan. `sessions_max` is `group.share.max.share.sessions`.
    ///
    /// # Errors
    /// `SHARE_SESSION_NOT_FOUND`, `INVALID_SHARE_SESSION_EPOCH`, `SHARE_SESSION_LIMIT_REACHED`; `INVALID_REQUEST` for
    /// acknowledgements in a first request.
    pub(crate) fn fetch(
        &mut self,
        member: &Member,
        request: Request,
        connection: &Arc<()>,
        sessions_max: usize,
    ) -> Result<Plan, ErrorCode> {
        match request.epoch {
            FINAL_EPOCH if self.sessions.contains_key(member) => {
                Ok(Plan { partitions: Vec::new(), kind: Kind::Last })
            }
            FINAL_EPOCH => Err(ErrorCode::ShareSessionNotFound),
            INITIAL_EPOCH if request.has_acknowledgements => Err(ErrorCode::InvalidRequest),
            INITIAL_EPOCH => self.start(member, request.named, connection, sessions_max),
            epoch => self.continue_session(member, epoch, request),
        }
    }

    /// Starts a new session with the partitions `named`, in place of the member's old one.
    fn start(
        &mut self,
        member: &Member,
        named: Vec<TopicIdPartition>,
        connection: &Arc<()>,
        sessions_max: usize,
    ) -> Result<Plan, ErrorCode> {
        self.end(member);
        let partitions = distinct(named);

        if self.counts().partitions + partitions.len() > PARTITIONS_MAX {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        // The count is shared by all shards, so it is checked and raised in one step.
        self.totals
            .sessions
            .fetch_update(Relaxed, Relaxed, |count| (count < sessions_max).then_some(count + 1))
            .map_err(|_| ErrorCode::ShareSessionLimitReached)?;

        // The first response includes all partitions anyway, so none is due for a later one.
        let must_be_included = false;
        let remembered =
            partitions.iter().map(|id| SessionPartition::new(*id, must_be_included)).collect();
        let epoch = next_epoch(INITIAL_EPOCH);
        // The connection is identified by its address, so that its sessions can end when it closes.
        let connection = address(connection);
        self.totals.partitions.fetch_add(partitions.len(), Relaxed);
        self.connections.entry(connection).or_default().push(member.clone());
        self.sessions.insert(
            member.clone(),
            Session { epoch, partitions: remembered, sleepers: Sleepers::default(), connection },
        );
        Ok(Plan { partitions, kind: Kind::First })
    }

    /// Applies the changes of a later request to the member's session, and returns the plan of the
    /// partitions to read. Idle partitions of a large session (`sleepers`) are left out.
    fn continue_session(
        &mut self,
        member: &Member,
        epoch: i32,
        request: Request,
    ) -> Result<Plan, ErrorCode> {
        let session = self.sessions.get_mut(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }

        let before = session.len();
        session.change(request.named, &request.forgotten);
        let after = session.len();
        let in_other_sessions = self.totals.partitions.load(Relaxed) - before;
        if after > before && in_other_sessions + after > PARTITIONS_MAX {
            // Shrink the session to its earlier size, by dropping the partitions that were added
            // last. `before` includes the sleeping partitions, which are in another list.
            session.partitions.truncate(before.saturating_sub(session.sleepers.len()));
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        if after != before {
            // The wrapping sum also subtracts, if the session has shrunk.
            self.totals.partitions.fetch_add(after.wrapping_sub(before), Relaxed);
        }

        session.epoch = next_epoch(epoch);
        // Bring back the sleeping partitions that have changed.
        session.wake();
        let partitions = session.partitions.iter().map(|partition| partition.id).collect();
        Ok(Plan { partitions, kind: Kind::Next { next_epoch: session.epoch } })
    }

    /// The session of a plan, unless it has ended, or another request has changed it.
    fn current_session(&mut self, member: &Member, plan: &Plan) -> Option<&mut Session> {
        let Kind::Next { next_epoch } = plan.kind else { return None };
        self.sessions.get_mut(member).filter(|session| session.epoch == next_epoch)
    }

    /// Adds the sleeping partitions that have changed to a plan. Returns the source of further notifications, if some
    /// still sleep.
    pub(crate) fn extend(&mut self, member: &Member, plan: &mut Plan) -> Option<Arc<News>> {
        let session = self.current_session(member, plan)?;
        plan.partitions.extend(session.wake());
        (session.sleepers.len() > 0).then(|| session.sleepers.news.clone())
    }

    /// After a response: puts the partitions to sleep that have long been idle, if `subscribe`
    /// returns a subscription for them.
    pub(crate) fn let_sleep(
        &mut self,
        member: &Member,
        plan: &Plan,
        subscribe: impl Fn(TopicIdPartition, &Arc<News>, Slot) -> Option<Subscription>,
    ) {
        let Some(Session { partitions, sleepers, .. }) = self.current_session(member, plan) else {
            return;
        };
        let mut awake = partitions.len();
        partitions.retain_mut(|partition| {
            if partition.idle < IDLE_REQUESTS || awake <= AWAKE_MIN {
                return true;
            }
            partition.idle = 0;
            let sleeps =
                sleepers.add(partition.id, |news, slot| subscribe(partition.id, news, slot));
            awake -= usize::from(sleeps);
            !sleeps
        });
    }

    /// Validates the session epoch of a ShareAcknowledge request, and advances it.
    ///
    /// # Errors
    /// `SHARE_SESSION_NOT_FOUND`, `INVALID_SHARE_SESSION_EPOCH`.
    pub(crate) fn acknowledge(&mut self, member: &Member, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == INITIAL_EPOCH {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let session = self.sessions.get_mut(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        if epoch == FINAL_EPOCH {
            return Ok(());
        }
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        session.epoch = next_epoch(epoch);
        Ok(())
    }

    /// Whether a response would still reach the member: its session has not ended, and no later request has come.
    pub(crate) fn is_awaited(&self, member: &Member, plan: &Plan, connection: &Arc<()>) -> bool {
        let session = self.sessions.get(member);
        match plan.kind {
            Kind::First => session.is_some_and(|session| {
                session.epoch == next_epoch(INITIAL_EPOCH)
                    && session.connection == address(connection)
            }),
            Kind::Next { next_epoch } => session.is_some_and(|session| session.epoch == next_epoch),
            Kind::Last => true,
        }
    }

    /// Which partitions of the plan the response includes. `outcomes` are in the plan's order.
    ///
    /// # Errors
    /// `INVALID_SHARE_SESSION_EPOCH` if another request has changed the session in the meantime.
    pub(crate) fn finish(
        &mut self,
        member: &Member,
        plan: &Plan,
        outcomes: &[Outcome],
    ) -> Result<Vec<bool>, ErrorCode> {
        let Kind::Next { next_epoch } = plan.kind else { return Ok(vec![true; outcomes.len()]) };
        let session = self.sessions.get_mut(member).ok_or(ErrorCode::ShareSessionNotFound)?;
        if session.epoch != next_epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        Ok(session.update(&plan.partitions, outcomes))
    }

    /// Ends a member's session. Returns its partitions; none if there is no session.
    pub(crate) fn end(&mut self, member: &Member) -> Option<Vec<TopicIdPartition>> {
        let session = self.sessions.remove(member)?;
        self.totals.sessions.fetch_sub(1, Relaxed);
        self.totals.partitions.fetch_sub(session.len(), Relaxed);
        if let Some(members) = self.connections.get_mut(&session.connection) {
            members.retain(|other| other != member);
            if members.is_empty() {
                self.connections.remove(&session.connection);
            }
        }
        // The member holds no records of the partitions that are asleep.
        Some(session.partitions.iter().map(|partition| partition.id).collect())
    }

    /// Ends the sessions that a closed connection has started, and returns them with their partitions.
    fn disconnected(&mut self, connection: &Arc<()>) -> Vec<(Member, Vec<TopicIdPartition>)> {
        let members = self.connections.remove(&address(connection)).unwrap_or_default();
        self.totals.evictions.fetch_add(members.len(), Relaxed);
        members
            .into_iter()
            .filter_map(|member| {
                let partitions = self.end(&member)?;
                Some((member, partitions))
            })
            .collect()
    }

    /// Whether a member of the group has a session here.
    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.sessions.keys().any(|member| member.group == group)
    }
}

/// The session fields of one ShareFetch.
#[derive(Debug, Default)]
pub(crate) struct Request {
    pub(crate) epoch: i32,
    /// The partitions to read from now on.
    pub(crate) named: Vec<TopicIdPartition>,
    /// The partitions to read no longer.
    pub(crate) forgotten: Vec<TopicIdPartition>,
    pub(crate) has_acknowledgements: bool,
}

impl Session {
    fn len(&self) -> usize {
        self.partitions.len() + self.sleepers.len()
    }

    /// Wakes the sleeping partitions that have changed, and returns them.
    fn wake(&mut self) -> Vec<TopicIdPartition> {
        let woken = self.sleepers.take_woken();
        self.partitions.extend(woken.iter().map(|id| SessionPartition::new(*id, false)));
        woken
    }

    /// Adds the partitions `named` to the session, and removes those that are `forgotten`.
    fn change(&mut self, named: Vec<TopicIdPartition>, forgotten: &[TopicIdPartition]) {
        // The usual case: a request without changes.
        if named.is_empty() && forgotten.is_empty() {
            return;
        }

        // A sleeping partition that the request mentions stops sleeping. If it is named, it is
        // added again below. An added partition is due (`true`): the next response includes it.
        for id in named.iter().chain(forgotten) {
            self.sleepers.remove(id);
        }
        let mut present: HashSet<_> =
            self.partitions.iter().map(|partition| partition.id).collect();
        for id in named {
            if present.insert(id) {
                self.partitions.push(SessionPartition::new(id, true));
            }
        }
        if !forgotten.is_empty() {
            let forgotten: HashSet<_> = forgotten.iter().collect();
            self.partitions.retain(|partition| !forgotten.contains(&partition.id));
        }

        if self.partitions.is_empty() {
            // Wake all sleeping partitions: a request without partitions would return at once instead of waiting.
            let asleep = std::mem::take(&mut self.sleepers).into_ids();
            self.partitions.extend(asleep.into_iter().map(|id| SessionPartition::new(id, false)));
        }
    }

    /// Records the `outcomes` of the partitions in `order`, and moves those with records to the end
    /// of the reading order. Returns for each partition in `order` whether the response includes
    /// it.
    fn update(&mut self, order: &[TopicIdPartition], outcomes: &[Outcome]) -> Vec<bool> {
        debug_assert_eq!(
            self.partitions.len(),
            order.len(),
            "the plan does not belong to this session epoch"
        );
        let indexes: HashMap<_, _> =
            order.iter().enumerate().map(|(index, id)| (*id, index)).collect();
        let mut included = vec![false; order.len()];
        let mut partitions = std::mem::take(&mut self.partitions);
        let mut without_records = Vec::with_capacity(partitions.len());
        let mut with_records = Vec::new();

        // The first partition has had its turn even if it had no records: only it may exceed the
        // limit of bytes, so it must not stay in front.
        if !partitions.is_empty() {
            partitions.rotate_left(1);
        }
        for mut partition in partitions {
            let index = indexes.get(&partition.id).copied();
            let outcome =
                index.and_then(|index| outcomes.get(index)).copied().unwrap_or(Outcome::Nothing);
            if let Some(index) = index {
                included[index] = partition.must_be_included || outcome != Outcome::Nothing;
            }

            // A partition with an error is also included in the next response, to clear the error.
            partition.must_be_included = outcome == Outcome::Error;
            partition.idle =
                if outcome == Outcome::Nothing { partition.idle.saturating_add(1) } else { 0 };
            if outcome == Outcome::Records {
                with_records.push(partition);
            } else {
                without_records.push(partition);
            }
        }

        without_records.append(&mut with_records);
        self.partitions = without_records;
        included
    }
}

/// Removes duplicate partitions, keeping the first of each.
fn distinct(mut named: Vec<TopicIdPartition>) -> Vec<TopicIdPartition> {
    let mut seen = HashSet::with_capacity(named.len());
    named.retain(|id| seen.insert(*id));
    named
}

/// The epoch after `epoch`. Wraps around to 1, because 0 starts a new session.
const fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}
