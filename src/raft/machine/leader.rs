//! The state of a leader: how far each replica has fetched, how far the log is committed, and whether a majority still
//! follows. Never talks to anyone.
//!
//! The high watermark is the largest offset that a majority of voters holds: with their ends sorted downwards, the one
//! in the middle. A voter's end is the position of its last fetch, since a voter fetches only from the end of its
//! synced log. The leader's own end is its synced offset, and nothing beyond that is committed: a leader never delivers
//! more to its process than its own disk holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::machine::Settings;
use crate::machine::changes::Change;
use crate::machine::role::Resigned;
use crate::machine::shape::Shape;
use crate::voters::{ReplicaKey, VoterSet};
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};

/// An observer that has not fetched for so long is forgotten.
const OBSERVER_SESSION_MS: Millis = 300_000;

/// A replica's replication progress, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The replica's log end offset.
    pub end: Offset,
    /// The time of the replica's last fetch; −1 if never.
    pub last_fetch_ms: Millis,
    /// The time at which the replica was last caught up with the leader; −1 if never.
    pub last_caught_up_ms: Millis,
    /// The leader's log end offset at the replica's last fetch.
    leader_end: Offset,
}

impl Progress {
    const UNKNOWN: Self =
        Self { end: -1, last_fetch_ms: -1, last_caught_up_ms: -1, leader_end: -1 };

    fn fetched(&mut self, end: Offset, leader_end: Offset, now: Millis) {
        // Kafka's rule (`ReplicaState.updateFollowerState`): a replica is caught up now if it has reached the leader's
        // end, or as of its previous fetch if it has reached the leader's end of that time.
        if end >= leader_end {
            self.last_caught_up_ms = now;
        } else if end >= self.leader_end && self.leader_end >= 0 {
            self.last_caught_up_ms = self.last_caught_up_ms.max(self.last_fetch_ms);
        }
        // The end may go down: a voter that has lost its disk starts from an empty log.
        *self = Self { end, last_fetch_ms: now, leader_end, ..*self };
    }

    fn ahead_by(&mut self, ahead_ms: Millis) {
        for time in [&mut self.last_fetch_ms, &mut self.last_caught_up_ms] {
            if *time >= 0 {
                *time += ahead_ms;
            }
        }
    }
}

/// The replicas and their progress, for DescribeQuorum.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Described {
    pub voters: Vec<(ReplicaKey, Progress)>,
    /// The replicas that only fetch.
    pub observers: Vec<(ReplicaKey, Progress)>,
}

impl Described {
    /// Shifts the times by `ahead_ms`, from the leader's monotonic clock to the wall clock that other nodes use.
    pub(crate) fn ahead_by(mut self, ahead_ms: Millis) -> Self {
        for (_, progress) in self.voters.iter_mut().chain(&mut self.observers) {
            progress.ahead_by(ahead_ms);
        }
        self
    }
}

/// A proposal that waits for its last record to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The proposal's request id.
    pub ticket: u64,
    /// The offset of the proposal's last record.
    pub last: Offset,
}

/// The state of a leader in one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    pub epoch: LeaderEpoch,
    /// The offset of the epoch's first record. The high watermark moves only once that record is committed.
    pub epoch_start: Offset,
    /// The high watermark; none until a record of this epoch is committed.
    pub high_watermark: Option<Offset>,
    /// The proposals that wait for their commit, in log order.
    pub waiting: VecDeque<Waiting>,
    /// The voters that have fetched, and the observers that have lately, by node *and* directory: a replaced disk
    /// counts as a new replica.
    replicas: BTreeMap<ReplicaKey, Progress>,
    /// The voters that have fetched since the check-quorum timer was last reset.
    heard: BTreeSet<NodeId>,
    /// When the leader resigns, unless a majority fetches before; none for the only voter.
    check_quorum_at: Option<Millis>,
    /// When the other voters are told again that this node leads; none for the only voter.
    announce_at: Option<Millis>,
    /// The change of the voters that is under way.
    pub(crate) change: Option<Change>,
    /// At level 0 of `kraft.version`: the configured voters with their directories, as they have told this leader.
    pub(crate) known_voters: Option<Arc<VoterSet>>,
    /// When the leader resigns at the latest, once the record that removes it from the voters is committed.
    pub(crate) leaves_at: Option<Millis>,
}

impl Leader {
    /// A leader that will write its first record at `epoch_start`.
    pub(crate) const fn new(epoch: LeaderEpoch, epoch_start: Offset) -> Self {
        Self {
            epoch,
            epoch_start,
            high_watermark: None,
            waiting: VecDeque::new(),
            replicas: BTreeMap::new(),
            heard: BTreeSet::new(),
            check_quorum_at: None,
            announce_at: None,
            change: None,
            known_voters: None,
            leaves_at: None,
        }
    }

    /// Starts the check-quorum timer: with other voters, a majority must fetch in time.
    pub(crate) fn expect_followers(&mut self, now: Millis, settings: &Settings) {
        self.heard.clear();
        // As in Kafka: 1.5 times a follower's fetch timeout, to allow for requests in flight.
        self.check_quorum_at = Some(now + settings.fetch_timeout_ms * 3 / 2);
        if self.announce_at.is_none() {
            self.announce_at = Some(now + settings.fetch_timeout_ms / 2);
        }
    }

    /// Starts or stops the check-quorum and announcement timers after a voter change.
    pub(crate) fn update_quorum_timers(
        &mut self,
        has_other_voters: bool,
        now: Millis,
        settings: &Settings,
    ) {
        if !has_other_voters {
            self.check_quorum_at = None;
            self.announce_at = None;
        } else if self.check_quorum_at.is_none() {
            self.expect_followers(now, settings);
        }
    }

    /// The earliest of the leader's deadlines.
    pub(crate) fn next_wake(&self) -> Option<Millis> {
        let change = self.change.as_ref().and_then(|change| change.expires_at);
        let times = [self.check_quorum_at, self.announce_at, self.leaves_at, change];
        times.into_iter().flatten().min()
    }

    /// Whether no majority has fetched for too long.
    pub(crate) fn has_lost_majority(&self, now: Millis) -> bool {
        self.check_quorum_at.is_some_and(|at| at <= now)
    }

    /// Whether `replica` is caught up with the leader, or was a moment ago.
    pub(crate) fn is_caught_up(
        &self,
        replica: ReplicaKey,
        now: Millis,
        settings: &Settings,
    ) -> bool {
        let progress = self.replicas.get(&replica).copied().unwrap_or(Progress::UNKNOWN);
        let last = progress.last_caught_up_ms;
        last >= 0 && now - last <= settings.fetch_timeout_ms
    }

    /// Whether it is time to tell the other voters that this node leads. If so, schedules the next time.
    pub(crate) fn take_due_announcement(&mut self, now: Millis, settings: &Settings) -> bool {
        let is_due = self.announce_at.is_some_and(|at| at <= now);
        if is_due {
            self.announce_at = Some(now + settings.fetch_timeout_ms / 2);
        }
        is_due
    }

    /// Notes a fetch by `replica`, for the check-quorum timer: a leader resigns unless a majority,
    /// itself included, fetches in time. Once that majority has fetched, the timer starts again.
    pub(crate) fn heard_from(
        &mut self,
        replica: ReplicaKey,
        voters: &VoterSet,
        now: Millis,
        settings: &Settings,
    ) {
        // Forget the replicas that have long been silent, except voters: an operator should see
        // since when a voter is down. But a silent voter with the id of this fetcher is forgotten
        // too, because its entry belongs to a directory that the fetcher no longer has.
        self.replicas.retain(|key, progress| {
            let is_recent = now - progress.last_fetch_ms <= OBSERVER_SESSION_MS;
            is_recent || (key.id != replica.id && voters.contains(*key))
        });

        if replica.id == settings.me.id || !voters.contains(replica) {
            return;
        }
        self.heard.insert(replica.id);
        self.heard.retain(|id| voters.get(*id).is_some());
        // A leader that has just been removed from the voters is no part of the majority.
        let is_leader_voter = voters.contains(settings.me);
        let heard_count = if is_leader_voter { self.heard.len() + 1 } else { self.heard.len() };
        if heard_count > voters.len() / 2 {
            self.expect_followers(now, settings);
        }
    }

    /// The nodes that have fetched lately and are no voters.
    pub(crate) fn observers(
        &self,
        voters: &VoterSet,
        now: Millis,
    ) -> impl Iterator<Item = (ReplicaKey, Progress)> {
        self.replicas.iter().map(|(replica, progress)| (*replica, *progress)).filter(
            move |(replica, progress)| {
                !voters.contains(*replica) && now - progress.last_fetch_ms <= OBSERVER_SESSION_MS
            },
        )
    }

    /// The other voters, those with the longest logs first.
    pub(crate) fn successors(&self, voters: &VoterSet, me: ReplicaKey) -> Vec<NodeId> {
        let others = voters.iter().filter(|voter| voter.key.id != me.id);
        let mut ends: Vec<_> =
            others.map(|voter| (-self.voter(voters, voter.key).end, voter.key.id)).collect();
        ends.sort_unstable();
        ends.into_iter().map(|(_, id)| id).collect()
    }

    /// The resigned role that follows this leadership; the node takes part in elections again at `election_at`.
    pub(crate) const fn to_resigned(&self, election_at: Option<Millis>) -> Resigned {
        Resigned { epoch: self.epoch, election_at }
    }

    /// Asserts the invariants of a leader whose log has this `shape`.
    pub(crate) fn assert_invariants(&self, shape: &Shape) {
        assert!(
            self.epoch_start <= shape.end,
            "the leader's epoch starts after the end of the log"
        );
        assert!(
            self.high_watermark.is_none_or(|committed| committed > self.epoch_start),
            "the high watermark is set before a record of the leader's epoch is committed"
        );

        let first = self.waiting.front();
        let last = self.waiting.back();
        debug_assert!(
            self.waiting.iter().is_sorted_by(|previous, next| previous.last < next.last),
            "pending proposals are not in log order"
        );
        debug_assert!(
            self.replicas.values().all(|progress| progress.end <= shape.end),
            "a replica's log is longer than the leader's"
        );
        assert!(
            last.is_none_or(|waiting| waiting.last < shape.end),
            "a pending proposal is beyond the end of the log"
        );
        assert!(
            first.is_none_or(|waiting| Some(waiting.last) >= self.high_watermark),
            "a committed proposal is still pending"
        );
    }

    /// Records that `replica` has fetched at `end`, while the leader's log ends at `leader_end`.
    pub(crate) fn fetched(
        &mut self,
        replica: ReplicaKey,
        end: Offset,
        leader_end: Offset,
        now: Millis,
    ) {
        self.replicas.entry(replica).or_insert(Progress::UNKNOWN).fetched(end, leader_end, now);
    }

    /// The progress of a voter, under whatever directory it fetches.
    fn voter(&self, voters: &VoterSet, key: ReplicaKey) -> Progress {
        self.replicas
            .iter()
            .filter(|(replica, _)| replica.id == key.id && voters.contains(**replica))
            .map(|(_, progress)| *progress)
            .max_by_key(|progress| progress.last_fetch_ms)
            .unwrap_or(Progress::UNKNOWN)
    }

    /// Moves the high watermark to the offset that a majority of `voters` holds, and returns it if it moved. `me` has
    /// synced up to `synced`.
    pub(crate) fn advance(
        &mut self,
        voters: &VoterSet,
        me: ReplicaKey,
        synced: Offset,
    ) -> Option<Offset> {
        let mut ends = Vec::with_capacity(voters.len());
        for voter in voters.iter() {
            let is_me = voter.key.id == me.id;
            ends.push(if is_me { synced } else { self.voter(voters, voter.key).end });
        }

        // With the ends sorted downwards, a majority has at least the one in the middle.
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let majority_end = synced.min(*ends.get(ends.len() / 2)?);

        // Records of earlier epochs are committed only together with one of this epoch (Raft,
        // section 5.4.2).
        let has_own_record = majority_end > self.epoch_start;
        let is_higher = self.high_watermark.is_none_or(|old| old < majority_end);
        if !has_own_record || !is_higher {
            return None;
        }
        self.high_watermark = Some(majority_end);
        Some(majority_end)
    }

    /// The voters and the observers with their progress, for DescribeQuorum. The leader itself is always up to date.
    pub(crate) fn describe(
        &self,
        voters: &VoterSet,
        me: ReplicaKey,
        end: Offset,
        now: Millis,
    ) -> Described {
        let myself = Progress { end, last_fetch_ms: now, last_caught_up_ms: now, leader_end: end };
        let voting = voters.iter().map(|voter| {
            let progress =
                if voter.key.id == me.id { myself } else { self.voter(voters, voter.key) };
            (voter.key, progress)
        });
        Described { voters: voting.collect(), observers: self.observers(voters, now).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::settings;
    use vltava_protocol::types::Uuid;

    fn key(id: i32) -> ReplicaKey {
        ReplicaKey::new(id, Uuid::ZERO)
    }

    #[test]
    fn a_majority_commits_from_this_epoch_on() {
        let voters = VoterSet::fixed("C", [(1, "a", 1), (2, "b", 1), (3, "c", 1)]);
        let mut leader = Leader::new(5, 10);
        assert_eq!(leader.advance(&voters, key(1), 12), None);
        leader.fetched(key(2), 10, 12, 0);
        assert_eq!(leader.advance(&voters, key(1), 12), None, "nothing of this epoch yet");
        leader.fetched(key(2), 11, 12, 1);
        assert_eq!(leader.advance(&voters, key(1), 12), Some(11));
        leader.fetched(key(9), 12, 12, 1);
        assert_eq!(leader.advance(&voters, key(1), 12), None, "observers do not count");
        leader.fetched(key(3), 12, 12, 1);
        assert_eq!(leader.advance(&voters, key(1), 12), Some(12));
        let described = leader.describe(&voters, key(1), 12, 2);
        assert_eq!(
            described.voters.iter().map(|(_, progress)| progress.end).collect::<Vec<_>>(),
            [12, 11, 12]
        );
        assert_eq!(described.observers.len(), 1);
        assert_eq!(leader.observers(&voters, 2 + OBSERVER_SESSION_MS).count(), 0, "it has gone");
        let told = described.ahead_by(100);
        assert_eq!((told.voters[0].1.last_fetch_ms, told.voters[1].1.last_fetch_ms), (102, 101));
        assert_eq!(told.voters[1].1.last_caught_up_ms, -1, "never is never by any clock");
    }

    #[test]
    fn a_voter_that_is_down_stays_known_and_an_observer_does_not() {
        let voters = VoterSet::fixed("C", [(1, "a", 1), (2, "b", 1), (3, "c", 1)]);
        let mut leader = Leader::new(5, 10);
        let later = 10 + OBSERVER_SESSION_MS;
        for (id, now) in [(2, 1), (9, 1), (3, later)] {
            leader.fetched(key(id), 12, 12, now);
            leader.heard_from(key(id), &voters, now, &settings(1));
        }
        assert_eq!(leader.replicas.keys().map(|one| one.id).collect::<Vec<_>>(), [2, 3]);
        let described = leader.describe(&voters, key(1), 12, later);
        assert_eq!((described.voters[1].1.end, described.voters[1].1.last_fetch_ms), (12, 1));
    }

    #[test]
    fn a_replica_is_caught_up_as_of_the_fetch_whose_end_it_has_reached() {
        let mut progress = Progress::UNKNOWN;
        progress.fetched(5, 10, 100);
        assert_eq!(progress.last_caught_up_ms, -1);
        progress.fetched(10, 12, 200);
        assert_eq!(progress.last_caught_up_ms, 100);
        progress.fetched(12, 12, 300);
        assert_eq!(progress.last_caught_up_ms, 300);
    }
}
