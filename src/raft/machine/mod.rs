//! The decisions of the metadata quorum: an event and the time in, effects out. Never reads a clock, a file or a
//! socket; randomness comes from a seed.
//!
//! The effects of one step are carried out in their order, and each is finished before the next begins: the election
//! state is durable before a message that depends on it is sent. The one exception is syncing the log, which is
//! reported by an event. Queries of other nodes (votes, fetches) are answered by the methods themselves; the answer is
//! sent after the effects that come with it.
//!
//! `elections` handles gaining and losing leadership, `following` the fetches of a node that does not lead, `changes`
//! and `membership` the changes of the voters, and `addresses` those of their addresses. `incomplete` restricts the
//! vote of a node that has lost its log.

pub(super) mod addresses;
pub(super) mod changes;
pub(super) mod elections;
pub(super) mod following;
pub(crate) mod history;
pub(super) mod incomplete;
pub mod leader;
pub(super) mod membership;
pub(crate) mod role;
pub mod shape;
pub mod step;
pub(super) mod transitions;

use std::sync::Arc;

use crate::machine::addresses::OwnAddress;
use crate::machine::history::History;
use crate::machine::incomplete::OtherLogs;
use crate::machine::leader::Waiting;
use crate::machine::membership::{Seat, may_stand};
use crate::machine::role::{
    Ballot, Candidate, Follower, KnownLeader, Observer, Prospective, Resigned, Role, Unattached,
};
use crate::machine::shape::{Compared, OffsetAndEpoch, Shape};
use crate::machine::step::{Effect, Event};
use crate::quorum_state::ElectionState;
use crate::voters::{Endpoint, ReplicaKey, VoterSet};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random::Random;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};

/// The leader, as far as a node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderAndEpoch {
    /// The leader, if known.
    pub leader_id: Option<NodeId>,
    pub epoch: LeaderEpoch,
}

/// The settings, which do not change while a node runs.
#[derive(Clone, Debug)]
pub struct Settings {
    pub me: ReplicaKey,
    /// Where this node is reached as a controller, if it is one.
    pub endpoints: Vec<Endpoint>,
    /// Whether the advertised host name is guessed, because none is configured.
    pub is_host_guessed: bool,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
    /// `controller.quorum.auto.format.enable`: after losing its disk, the node replaces its old
    /// voter entry. It does not join again once an operator has removed it.
    pub auto_format: bool,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout_ms: Millis,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout_ms: Millis,
    /// `controller.quorum.election.backoff.max.ms`.
    pub election_backoff_max_ms: Millis,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff_ms: Millis,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout_ms: Millis,
}

/// The Raft state machine of one node of the metadata quorum.
#[derive(Clone, Debug)]
pub struct Machine {
    pub(super) settings: Settings,
    pub(super) history: History,
    pub(super) shape: Shape,
    pub(super) role: Role,
    /// Everything before this offset is committed, and in the local log.
    pub(super) committed: Option<Offset>,
    /// The end of the committed records that this log has lost by damage. A candidate gets this
    /// node's vote only if its log reaches as far.
    pub(super) lost: OffsetAndEpoch,
    /// Set while the log may lack records that this node has once acknowledged.
    pub(super) incomplete: Option<OtherLogs>,
    /// When to fetch again, during the backoff after a failed fetch.
    pub(super) retry_at: Option<Millis>,
    pub(super) seat: Seat,
    /// The committed offset at which `seat` was last updated.
    pub(super) seat_at: Option<Offset>,
    pub(super) own_address: OwnAddress,
    pub(super) random: Random,
}

impl Machine {
    /// A machine with the stored election `state`, and the voters in `history`. `shape` has the
    /// log's start, end and epochs.
    pub(crate) fn new(
        settings: Settings,
        history: History,
        state: ElectionState,
        shape: Shape,
        random: Random,
        now: Millis,
    ) -> Self {
        let epoch = state.epoch.max(shape.last_epoch());
        let mut machine = Self {
            settings,
            history,
            shape,
            // A placeholder: choosing the real role needs the machine's random numbers.
            role: Role::Resigned(Resigned { epoch, election_at: None }),
            committed: None,
            lost: OffsetAndEpoch::default(),
            incomplete: None,
            retry_at: None,
            seat: Seat::Unknown,
            seat_at: None,
            own_address: OwnAddress::Untried,
            random,
        };
        machine.role = machine.first_role(epoch, state, now);
        machine
    }

    /// Marks that the log has lost the committed records before `lost` by damage.
    pub(super) fn with_lost(self, lost: OffsetAndEpoch) -> Self {
        Self { lost, ..self }
    }

    /// The role in which the node starts, by its stored election state.
    fn first_role(&mut self, epoch: LeaderEpoch, state: ElectionState, now: Millis) -> Role {
        let me = self.settings.me;
        // If the log has a later epoch than the election state file, the file's state is obsolete.
        let state = if state.epoch == epoch { state } else { ElectionState::default() };
        if !may_stand(&self.settings, &self.history, None) {
            let voted = state.voted;
            return Role::Observer(Observer { epoch, leader: None, voted, is_leader_lost: false });
        }

        let election_at = now + self.election_timeout();
        match state.leader_id {
            // This node was the leader. It may have lost unsynced records, so it must not lead again in that epoch.
            Some(id) if id == me.id => {
                Role::Resigned(Resigned { epoch, election_at: Some(election_at) })
            }
            Some(id) => {
                let leader = KnownLeader::new(id, now + self.settings.fetch_timeout_ms);
                Role::Follower(Follower { epoch, leader, voted: state.voted, retries: 0 })
            }
            None => Role::Unattached(Unattached { epoch, voted: state.voted, election_at }),
        }
    }

    pub(crate) const fn role(&self) -> &Role {
        &self.role
    }

    /// The log's start, end and epochs.
    pub(crate) const fn shape(&self) -> &Shape {
        &self.shape
    }

    pub(crate) fn voters(&self) -> &Arc<VoterSet> {
        self.history.voters()
    }

    /// The voters and the level of `kraft.version` by offset.
    pub(crate) const fn history(&self) -> &History {
        &self.history
    }

    /// At level 0 of `kraft.version`, if this node leads: the voters with their reported directories.
    pub(crate) fn known_voters(&self) -> Option<&Arc<VoterSet>> {
        match &self.role {
            Role::Leader(leader) => leader.known_voters.as_ref(),
            _ => None,
        }
    }

    pub(crate) const fn me(&self) -> ReplicaKey {
        self.settings.me
    }

    pub(crate) const fn epoch(&self) -> LeaderEpoch {
        self.role.epoch()
    }

    /// The leader and the current epoch.
    pub(crate) fn leader(&self) -> LeaderAndEpoch {
        let leader_id = match &self.role {
            Role::Unattached(_) | Role::Candidate(_) | Role::Resigned(_) => None,
            Role::Prospective(Prospective { leader_id, .. }) => *leader_id,
            Role::Follower(_) | Role::Observer(_) => {
                self.role.known_leader().map(|leader| leader.id)
            }
            Role::Leader(_) => Some(self.settings.me.id),
        };
        LeaderAndEpoch { leader_id, epoch: self.epoch() }
    }

    /// The election state that goes with the role.
    pub(crate) fn election_state(&self) -> ElectionState {
        let me = self.settings.me;
        let (leader_id, voted) = match &self.role {
            Role::Unattached(role) => (None, role.voted),
            Role::Prospective(role) => (role.leader_id, role.voted),
            Role::Candidate(_) => (None, Some(me)),
            Role::Follower(role) => (Some(role.leader.id), role.voted),
            Role::Leader(_) | Role::Resigned(_) => (Some(me.id), None),
            Role::Observer(role) => (role.leader.as_ref().map(|leader| leader.id), role.voted),
        };
        ElectionState { epoch: self.epoch(), leader_id, voted }
    }

    /// The high watermark that this node knows.
    pub(crate) const fn high_watermark(&self) -> Option<Offset> {
        self.committed
    }

    /// Whether this node has all records that were committed when the leader first answered.
    pub(crate) fn has_caught_up(&self) -> bool {
        let leader = self.role.known_leader();
        leader.is_none_or(|leader| leader.goal.is_some() && self.committed >= leader.goal)
    }

    /// The Raft state machine's next deadline.
    pub(crate) fn next_wake(&self) -> Option<Millis> {
        let deadline = match &self.role {
            Role::Unattached(Unattached { election_at, .. })
            | Role::Prospective(Prospective { election_at, .. })
            | Role::Candidate(Candidate { election_at, .. }) => Some(*election_at),
            Role::Follower(_) | Role::Observer(_) => {
                self.role.known_leader().map(|leader| leader.deadline)
            }
            Role::Leader(leader) => leader.next_wake(),
            Role::Resigned(role) => role.election_at,
        };
        deadline.into_iter().chain(self.retry_at).chain(self.report_at()).min()
    }

    /// Handles one event, and returns its effects.
    ///
    /// # Panics
    /// When an invariant of the quorum is broken: then this node must not go on.
    pub(crate) fn step(&mut self, event: Event, now: Millis) -> Vec<Effect> {
        self.with_invariant_checks(|machine| machine.handle_event(event, now))
    }

    /// Runs `change` on the machine, then asserts the invariants.
    pub(super) fn with_invariant_checks<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let was_leader = matches!(self.role, Role::Leader(_));
        let epoch = self.epoch();
        let committed = self.committed;
        let outcome = change(self);

        assert!(self.epoch() >= epoch, "the epoch went back from {epoch} to {}", self.epoch());
        assert!(self.committed >= committed, "the committed offset went back");
        assert!(
            !was_leader
                || self.epoch() > epoch
                || matches!(self.role, Role::Leader(_) | Role::Resigned(_)),
            "the leader of epoch {epoch} took a role other than resigned in the same epoch"
        );
        if let Some(leader) = self.role.known_leader() {
            assert!(leader.id != self.settings.me.id, "the node follows itself");
        }
        self.shape.assert_invariants();
        assert!(
            self.committed.is_none_or(|end| end <= self.shape.end),
            "the committed offset is beyond the end of the local log"
        );
        if let Role::Leader(leader) = &self.role {
            leader.assert_invariants(&self.shape);
        }
        outcome
    }

    /// Handles the event, then adapts the node's role and membership, as the voters may have
    /// changed.
    fn handle_event(&mut self, event: Event, now: Millis) -> Vec<Effect> {
        let mut effects = self.dispatch_event(event, now);
        effects.extend(self.adapt_role_to_voters(now));
        self.update_seat(now);
        effects.extend(self.try_own_address());
        effects.extend(self.complete_log_if_caught_up());
        effects
    }

    /// Passes the event to its handler.
    fn dispatch_event(&mut self, event: Event, now: Millis) -> Vec<Effect> {
        match event {
            Event::Start => self.start(now),
            Event::Tick => self.tick(now),
            Event::Propose { ticket, epoch, first, count } => {
                self.propose(ticket, epoch, first, count)
            }
            Event::Synced { end } => self.synced(end, now),
            Event::Fetched(fetched) => self.fetched(&fetched, now),
            Event::FetchFailed { disconnected } => self.fetch_failed(disconnected, now),
            // Fetched records could not be written, so the log really ends at `end`.
            Event::Unwritten { end } => self.unwritten(end, now),
            // A part of a snapshot has arrived, so the leader is alive: restart the fetch timeout.
            Event::SnapshotProgress => {
                if let Some(leader) = self.role.known_leader_mut() {
                    leader.deadline = now + self.settings.fetch_timeout_ms;
                }
                Vec::new()
            }
            Event::SnapshotFetched(snapshot, control) => {
                self.snapshot_fetched(snapshot, &control, now)
            }
            Event::SnapshotWritten(snapshot) => {
                // The log's shape has the oldest and the latest snapshot.
                let (oldest, latest) = self.shape.snapshots.unwrap_or((snapshot, snapshot));
                // A later snapshot may have come from the leader while this one was written.
                let latest = if latest.offset > snapshot.offset { latest } else { snapshot };
                self.shape.snapshots = Some((oldest, latest));
                // Voter sets that the snapshot has superseded are no longer needed.
                self.history.forget_before(latest.offset);
                Vec::new()
            }
            // Old segments and snapshots were deleted.
            Event::Cleaned { start, oldest } => {
                self.shape.advance_start(start);
                let latest = self.shape.snapshots.map_or(oldest, |(_, latest)| latest);
                self.shape.snapshots = Some((oldest, latest));
                Vec::new()
            }
            Event::Voted { voter, epoch, pre_vote, vote } => {
                self.voted(voter, epoch, pre_vote, vote, now)
            }
            Event::LeaderNamed(leader) => self.learn_leader(leader, now),
            Event::ChangeVoters { ticket, change } => self.change_voters(ticket, change, now),
            Event::VersionsOf { ticket, versions } => self.versions_known(ticket, versions, now),
            Event::AddressTried { ticket, voter, outcome } => {
                self.address_tried(ticket, voter, outcome, now)
            }
            Event::OwnAddressesTried { is_wrong } => {
                self.own_address = if is_wrong { OwnAddress::Wrong } else { OwnAddress::Usable };
                Vec::new()
            }
            Event::WriteVoters { ticket, epoch, first, upgrade } => {
                self.write_voters(ticket, epoch, first, upgrade, now)
            }
            Event::Reported => {
                self.reported();
                Vec::new()
            }
            // A sole voter has no successor, so it goes on leading.
            Event::Resign if self.voters().is_only(self.settings.me) => Vec::new(),
            Event::Resign => self.resign(now),
            Event::Stop => self.stop(),
        }
    }

    /// Starts the machine. A sole voter leads at once, in a new epoch: it may have led the last one, and lost the end
    /// of its log. It waits if it has lost committed records, which may name other voters.
    fn start(&mut self, now: Millis) -> Vec<Effect> {
        if self.voters().is_only(self.settings.me) && self.covers_lost_records(self.shape.end()) {
            let candidate = Candidate::unopposed(self.epoch() + 1, self.ballot());
            self.role = Role::Candidate(candidate);
            return self.become_leader(now);
        }

        let mut effects = vec![Effect::Publish(self.leader())];
        if let Role::Resigned(Resigned { epoch, .. }) = self.role {
            // Tell the other voters of the resignation: those that missed the restart would wait for this node.
            let to = self.other_voters();
            effects.push(Effect::EndEpoch { epoch, to });
        }
        effects.extend(self.fetch_now());
        effects
    }

    /// Handles one deadline that has passed. If more are due, the actor ticks again, because
    /// [`Self::next_wake`] still returns them.
    fn tick(&mut self, now: Millis) -> Vec<Effect> {
        // First the deadlines of no single role: a voter change that has timed out, and this node's
        // request to the leader about its own voter entry.
        if let Some(effects) = self.expire_change(now) {
            return effects;
        }
        if let Some(report) = self.report_when_due(now) {
            return vec![report];
        }

        match &mut self.role {
            // No leader was elected or heard in time, so this node stands for election.
            Role::Unattached(Unattached { election_at: deadline, .. })
            | Role::Candidate(Candidate { election_at: deadline, .. })
            | Role::Follower(Follower { leader: KnownLeader { deadline, .. }, .. })
                if *deadline <= now =>
            {
                self.ask_for_pre_votes(now)
            }
            Role::Prospective(role) if role.election_at <= now => self.abandon_pre_vote(now),
            Role::Resigned(Resigned { election_at: Some(deadline), .. }) if *deadline <= now => {
                self.return_from_resignation(now)
            }
            // The leader has been silent for too long. An observer cannot stand for election, so it
            // forgets that leader, and asks the other nodes who leads.
            Role::Observer(role)
                if role.leader.as_ref().is_some_and(|leader| leader.deadline <= now) =>
            {
                role.leader = None;
                let mut effects = vec![Effect::Publish(self.leader())];
                effects.extend(self.fetch_now());
                effects
            }
            Role::Leader(leader) if leader.has_lost_majority(now) => {
                tracing::warn!(
                    "resigning as leader of the metadata quorum: no majority of the voters has fetched in time"
                );
                self.resign(now)
            }
            // This leader was removed from the voters, and its controller has not resigned in time.
            Role::Leader(leader) if leader.leaves_at.is_some_and(|at| at <= now) => {
                self.resign(now)
            }
            Role::Leader(leader) => {
                // The leader announces itself periodically, for voters that have missed its
                // election.
                if leader.take_due_announcement(now, &self.settings) {
                    return vec![Effect::BeginEpoch {
                        epoch: self.epoch(),
                        to: self.other_voters(),
                    }];
                }
                Vec::new()
            }
            // The backoff after a failed fetch is over.
            _ if self.retry_at.is_some_and(|at| at <= now) => {
                self.fetch_now().into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Assigns offsets to `count` proposed records, or refuses them. `epoch` and `first` are the
    /// epoch and the next offset that the proposer expects.
    fn propose(
        &mut self,
        ticket: u64,
        epoch: LeaderEpoch,
        first: Option<Offset>,
        count: Offset,
    ) -> Vec<Effect> {
        let refuse = |code| vec![Effect::Refuse { ticket, code }];
        let Role::Leader(leader) = &mut self.role else { return refuse(ErrorCode::NotController) };
        let is_stale = leader.epoch != epoch || first.is_some_and(|first| first != self.shape.end);
        if is_stale {
            // The proposer expects another epoch or offset, so its state is outdated: it must reload and retry.
            return refuse(ErrorCode::NotController);
        }
        if count <= 0 {
            return refuse(ErrorCode::InvalidRequest);
        }

        let epoch = leader.epoch;
        let first = self.shape.append(epoch, count);
        leader.waiting.push_back(Waiting { ticket, last: first + count - 1 });
        vec![Effect::Append { ticket, epoch, first }]
    }

    /// Handles a completed sync. A leader or follower may commit more; a follower fetches again only now, so that it
    /// never runs ahead of its own disk.
    fn synced(&mut self, end: Offset, now: Millis) -> Vec<Effect> {
        self.shape.synced = self.shape.synced.max(end.min(self.shape.end));
        if let Role::Leader(_) = self.role {
            return self.advance(now);
        }
        let mut effects = self.follow_high_watermark();
        if self.retry_at.is_none() {
            effects.extend(self.fetch_now());
        }
        effects
    }

    /// Commits the records that a majority holds, and answers the proposals that waited for them.
    fn advance(&mut self, now: Millis) -> Vec<Effect> {
        let Role::Leader(leader) = &mut self.role else { return Vec::new() };
        let Some(high_watermark) =
            leader.advance(self.history.voters(), self.settings.me, self.shape.synced)
        else {
            return Vec::new();
        };

        self.committed = Some(high_watermark);
        let mut effects = vec![Effect::Advance(high_watermark)];
        while let Some(&Waiting { ticket, last }) = leader.waiting.front()
            && last < high_watermark
        {
            leader.waiting.pop_front();
            effects.push(Effect::Committed { ticket, last });
        }
        effects.extend(self.complete_committed_change(now));
        effects
    }

    /// Serves a fetch as the leader: compares the log of the fetcher, which ends at `position`,
    /// with this one. If they agree, records the progress of `replica`, which may commit records.
    /// `replica` is `None` if the fetcher's progress is not tracked. The caller reads the records.
    pub(crate) fn fetch(
        &mut self,
        replica: Option<ReplicaKey>,
        epoch: LeaderEpoch,
        position: OffsetAndEpoch,
        now: Millis,
    ) -> (Result<Compared, ErrorCode>, Vec<Effect>) {
        if let Err(code) = self.check_leader(epoch) {
            return (Err(code), Vec::new());
        }
        self.with_invariant_checks(|machine| {
            // A diverging log does not count towards a commit: its end is about to be truncated.
            let compared = machine.shape.compare(position);
            let mut effects = Vec::new();
            if compared == Compared::Same
                && let Some(replica) = replica
                && let Role::Leader(leader) = &mut machine.role
            {
                leader.fetched(replica, position.offset, machine.shape.end, now);
                leader.heard_from(replica, machine.history.voters(), now, &machine.settings);
                effects = machine.advance(now);
                // The fetcher may be a new voter that is added once it has caught up.
                effects.extend(machine.catch_up(now));
            }
            (Ok(compared), effects)
        })
    }

    /// Checks a request for a part of a snapshot. Like a fetch of the log, it shows the leader that
    /// the voter still follows it.
    pub(crate) fn fetch_snapshot(
        &mut self,
        replica: Option<ReplicaKey>,
        epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        self.check_leader(epoch)?;
        if let (Some(replica), Role::Leader(leader)) = (replica, &mut self.role) {
            leader.heard_from(replica, self.history.voters(), now, &self.settings);
        }
        Ok(())
    }

    /// Checks that this node leads in the epoch that a request names.
    pub(super) fn check_leader(&self, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        match (&self.role, epoch.cmp(&self.epoch())) {
            // The node is stopping.
            (Role::Resigned(Resigned { election_at: None, .. }), _) => {
                Err(ErrorCode::BrokerNotAvailable)
            }
            (_, std::cmp::Ordering::Less) => Err(ErrorCode::FencedLeaderEpoch),
            (_, std::cmp::Ordering::Greater) => Err(ErrorCode::UnknownLeaderEpoch),
            (Role::Leader(_), std::cmp::Ordering::Equal) => Ok(()),
            (_, std::cmp::Ordering::Equal) => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// A new ballot that holds only this node's own vote.
    pub(super) fn ballot(&self) -> Ballot {
        Ballot::new(self.voters(), self.settings.me.id)
    }

    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let ids = self.voters().iter().map(|voter| voter.key.id);
        ids.filter(|id| *id != self.settings.me.id).collect()
    }

    /// A random timeout, as in Kafka: between one and two times `controller.quorum.election.timeout.ms`.
    pub(super) fn election_timeout(&mut self) -> Millis {
        let timeout_ms = self.settings.election_timeout_ms.max(1);
        timeout_ms + self.random_below(timeout_ms)
    }

    pub(super) fn random_below(&mut self, bound: Millis) -> Millis {
        let bound = usize::try_from(bound).unwrap_or(1).max(1);
        Millis::try_from(self.random.below(bound)).unwrap_or(0)
    }
}
