//! How the machine gains and loses leadership: requests of the election protocol, the node's own candidacy,
//! resignation. Pure, as all of [`machine`](crate::machine).
//!
//! An election has two rounds. First the node asks whether it would win (KIP-996): voters that hear their leader say
//! no, so a node that was merely cut off disturbs nobody. Only then it raises the epoch and asks for binding votes.
//!
//! A candidate may be a voter that this node does not know of yet, and a node may be asked for its vote before it knows
//! that it is a voter (KIP-853). The logs decide then, too; but while the node hears a leader, it ignores unknown
//! candidates.
//!
//! Unlike in Apache Kafka, a follower whose connection to the leader is lost asks for pre-votes at once instead of
//! after the fetch timeout, and a voter that cannot be reached counts as a refusal, so that the next try comes soon.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::control::Control;
use crate::machine::changes::abandon;
use crate::machine::history::FORMATTED;
use crate::machine::role::{Observer, Resigned, Role, Unattached};
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::{Effect, ElectionAnswer, ElectionRequest, Voted};
use crate::machine::transitions::refuse;
use crate::machine::{LeaderAndEpoch, Machine};
use crate::voters::ReplicaKey;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, NodeId, Offset};

/// The step by which the backoff after a lost election grows.
const BACKOFF_STEP_MS: Millis = 100;
/// How often the backoff may double.
const BACKOFF_DOUBLINGS_MAX: u32 = 20;
/// The epochs that other nodes may claim. Real epochs stay far below the limit, which leaves room for further
/// elections.
const EPOCHS: RangeInclusive<LeaderEpoch> = 0..=1 << 30;

/// Handling of other nodes' election requests.
impl Machine {
    /// Answers Vote, BeginQuorumEpoch or EndQuorumEpoch. The answer may be sent only after the
    /// effects are carried out.
    pub(crate) fn elect(
        &mut self,
        request: &ElectionRequest,
        now: Millis,
    ) -> (ElectionAnswer, Vec<Effect>) {
        // A resigned node that plans no further election is stopping.
        if let Role::Resigned(Resigned { election_at: None, .. }) = self.role {
            let code = Some(ErrorCode::BrokerNotAvailable);
            return (ElectionAnswer { code, granted: false }, Vec::new());
        }

        // The boolean says whether a vote is granted, and so is false for the other requests.
        let outcome: Result<_, ErrorCode> = self.with_invariant_checks(|machine| match *request {
            ElectionRequest::Vote { candidate, epoch, last, voter, pre_vote } => {
                machine.check_vote(candidate, epoch, last, voter, pre_vote)?;
                Ok(machine.vote(candidate, epoch, last, pre_vote, now))
            }
            ElectionRequest::BeginEpoch { leader_id, epoch, voter } => {
                Ok((false, machine.begin_epoch(leader_id, epoch, voter, now)?))
            }
            ElectionRequest::EndEpoch { leader_id, epoch, ref successors } => {
                Ok((false, machine.end_epoch(leader_id, epoch, successors, now)?))
            }
        });
        match outcome {
            Ok((granted, effects)) => (ElectionAnswer { code: None, granted }, effects),
            Err(code) => (ElectionAnswer { code: Some(code), granted: false }, Vec::new()),
        }
    }

    /// Validates a vote request. A candidate raises its epoch first, so its log must end in an earlier epoch, except in
    /// a pre-vote.
    fn check_vote(
        &self,
        candidate: ReplicaKey,
        epoch: LeaderEpoch,
        last: OffsetAndEpoch,
        voter: ReplicaKey,
        pre_vote: bool,
    ) -> Result<(), ErrorCode> {
        if !EPOCHS.contains(&epoch) {
            return Err(ErrorCode::InvalidRequest);
        }
        let last_epoch_max = if pre_vote { epoch } else { epoch - 1 };
        if last.offset < 0 || last.epoch < 0 || last.epoch > last_epoch_max {
            return Err(ErrorCode::InvalidRequest);
        }
        if epoch < self.epoch() {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if candidate.id < 0 {
            return Err(ErrorCode::InvalidRequest);
        }
        self.check_voter(voter)
    }

    /// Checks that a request is addressed to this node. An id of −1 matches any node, and a zero
    /// directory id any directory.
    fn check_voter(&self, voter: ReplicaKey) -> Result<(), ErrorCode> {
        let me = self.settings.me;
        let is_my_directory = voter.directory_id == me.directory_id || voter.directory_id.is_zero();
        let is_me = voter.id == NONE || (voter.id == me.id && is_my_directory);
        if is_me { Ok(()) } else { Err(ErrorCode::InvalidVoterKey) }
    }

    /// Decides on a request for a vote or pre-vote, and returns whether it is granted. `last` is
    /// the end of the candidate's log.
    ///
    /// With fixed voters, a candidate that is not a voter changes nothing, not even the epoch (in
    /// Apache Kafka it does). Nor does an unknown candidate while there is a leader, unless it asks
    /// for a pre-vote in a later epoch.
    fn vote(
        &mut self,
        candidate: ReplicaKey,
        epoch: LeaderEpoch,
        last: OffsetAndEpoch,
        pre_vote: bool,
        now: Millis,
    ) -> (bool, Vec<Effect>) {
        let me = self.settings.me;
        if candidate.id == me.id {
            return (false, Vec::new());
        }

        // Normally both nodes must be voters. But the candidate or this node may have become one by
        // a record that this log lacks, if the voters are kept in the log or are not known at all.
        // This node allows for such a new voter only while it hears no leader.
        let voters = self.voters();
        let are_both_voters = voters.contains(candidate) && voters.contains(me);
        let voters_may_be_in_log = self.history.kraft_version() > 0 || voters.is_empty();
        let may_be_new_voter = voters_may_be_in_log && !self.hears_leader();
        let is_later_epoch = epoch > self.epoch();
        if !are_both_voters && !may_be_new_voter {
            // The vote is refused. But a candidate that was removed while it was cut off may have a
            // later epoch than the leader, so it could never follow that leader. This node
            // therefore moves to the candidate's epoch, so that the next leader has a later one. A
            // pre-vote does not raise the candidate's epoch, so this happens only once.
            let is_dynamic_voter = self.history.kraft_version() > 0 && voters.contains(me);
            if pre_vote && is_later_epoch && is_dynamic_voter {
                return (false, self.move_to(epoch, None, now));
            }
            return (false, Vec::new());
        }

        // When comparing logs, the last epoch decides; the end offset only breaks a tie. The
        // candidate must also have any committed records that this node may have lost.
        self.note_other_log(candidate, last);
        let end = self.shape.end();
        let mut is_up_to_date = (last.epoch, last.offset) >= (end.epoch, end.offset);
        if is_up_to_date && !self.covers_lost_records(last) {
            tracing::warn!(
                candidate = candidate.id,
                "refusing a vote: this controller's metadata log is new or damaged, and the candidate may lack \
                 committed changes. Start all other controllers, or see docs/recovery.md"
            );
            is_up_to_date = false;
        }
        let granted = is_up_to_date && (is_later_epoch || self.may_vote(candidate, pre_vote));
        // A pre-vote that involves an unknown voter must not move this node to the candidate's
        // epoch.
        if pre_vote && !are_both_voters {
            return (granted, Vec::new());
        }

        // A later epoch and a new binding vote must be on disk before the answer is sent.
        let vote = (granted && !pre_vote).then_some(candidate);
        let is_new_vote = vote.is_some() && self.election_state().voted != vote;
        if !is_later_epoch && !is_new_vote {
            return (granted, Vec::new());
        }
        let mut effects = self.move_to(epoch, vote, now);
        // A node that helps to found the cluster has lost nothing.
        if vote.is_some() && last.offset == 0 {
            effects.extend(self.complete_log());
        }
        (granted, effects)
    }

    /// Moves to `epoch`, without a leader until one is known.
    fn move_to(
        &mut self,
        epoch: LeaderEpoch,
        vote: Option<ReplicaKey>,
        now: Millis,
    ) -> Vec<Effect> {
        let role = self.unattached(epoch, vote, now);
        let mut effects = self.enter_role(role);
        effects.extend(self.fetch_now());
        effects
    }

    /// Whether this node leads, or follows a leader that answers.
    fn hears_leader(&self) -> bool {
        let is_live = self.role.known_leader().is_some_and(|leader| leader.is_live);
        is_live || matches!(self.role, Role::Leader(_))
    }

    /// Whether the role allows a vote for a candidate of the same epoch.
    fn may_vote(&self, candidate: ReplicaKey, pre_vote: bool) -> bool {
        // A node has one binding vote in an epoch, which it may repeat.
        let is_vote_free = |voted: Option<ReplicaKey>| voted.is_none_or(|voted| voted == candidate);
        match &self.role {
            Role::Leader(_) => false,
            Role::Observer(role) => match &role.leader {
                Some(leader) => pre_vote && !leader.is_live,
                None => pre_vote || is_vote_free(role.voted),
            },
            Role::Follower(role) => pre_vote && !role.leader.is_live,
            Role::Resigned(_) | Role::Candidate(_) => pre_vote,
            Role::Unattached(role) => pre_vote || is_vote_free(role.voted),
            Role::Prospective(role) => {
                pre_vote || (role.leader_id.is_none() && is_vote_free(role.voted))
            }
        }
    }

    /// Validates the claim of `leader_id` to lead in `epoch`. A second leader in one epoch is
    /// refused; Kafka would crash on it.
    fn check_claim(&self, leader_id: NodeId, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if epoch < self.epoch() {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if leader_id < 0 || !EPOCHS.contains(&epoch) {
            return Err(ErrorCode::InvalidRequest);
        }

        let current = self.leader();
        let is_second_leader =
            epoch == current.epoch && current.leader_id.is_some_and(|id| id != leader_id);
        // A leader must be a voter. That can be checked only with fixed voters (`kraft.version` 0):
        // voters in the log may have changed since this node read it.
        let is_no_voter =
            self.history.kraft_version() == 0 && self.voters().get(leader_id).is_none();
        // A sole voter refuses any other leader, except the one it follows, which may just have
        // left the voter set.
        let is_followed = current == LeaderAndEpoch { leader_id: Some(leader_id), epoch };
        let me = self.settings.me;
        let contradicts_sole_voter =
            self.voters().is_only(me) && leader_id != me.id && !is_followed;
        if is_no_voter || contradicts_sole_voter || is_second_leader {
            return Err(ErrorCode::InconsistentVoterSet);
        }
        Ok(())
    }

    /// Handles a leader's announcement (BeginQuorumEpoch), which is addressed to `voter`: this node
    /// begins to follow that leader.
    fn begin_epoch(
        &mut self,
        leader_id: NodeId,
        epoch: LeaderEpoch,
        voter: ReplicaKey,
        now: Millis,
    ) -> Result<Vec<Effect>, ErrorCode> {
        // An announcement of an old epoch is refused for its epoch, whoever it is addressed to.
        if epoch >= self.epoch() {
            self.check_voter(voter)?;
        }
        self.check_claim(leader_id, epoch)?;
        // This node cannot follow itself. A claim in its name is true only if it does lead in that
        // epoch.
        if leader_id == self.settings.me.id {
            let leads = matches!(self.role, Role::Leader(_)) && epoch == self.epoch();
            return if leads { Ok(Vec::new()) } else { Err(ErrorCode::InconsistentVoterSet) };
        }

        match &self.role {
            // This node is asking for pre-votes because it took this leader for lost, but the
            // leader is alive.
            Role::Prospective(role) if role.epoch == epoch && role.leader_id == Some(leader_id) => {
                let deadline = now + self.settings.fetch_timeout_ms;
                let follower = role.to_follower(leader_id, deadline);
                let mut effects = self.enter_role(Role::Follower(follower));
                effects.extend(self.fetch_now());
                Ok(effects)
            }
            _ => Ok(self.learn_leader(LeaderAndEpoch { leader_id: Some(leader_id), epoch }, now)),
        }
    }

    /// Handles a leader's resignation (EndQuorumEpoch). Its followers stand for election one after
    /// the other, in the order of `successors`.
    fn end_epoch(
        &mut self,
        leader_id: NodeId,
        epoch: LeaderEpoch,
        successors: &[ReplicaKey],
        now: Millis,
    ) -> Result<Vec<Effect>, ErrorCode> {
        self.check_claim(leader_id, epoch)?;
        if leader_id == self.settings.me.id {
            return Ok(Vec::new());
        }
        let mut effects =
            self.learn_leader(LeaderAndEpoch { leader_id: Some(leader_id), epoch }, now);

        let me = self.settings.me;
        // This node's place among the successors determines how long it waits before it stands.
        let rank =
            successors.iter().position(|key| self.check_voter(*key).is_ok() && key.id == me.id);
        let delay_ms = self.succession_delay(rank, successors.len());

        // Treat the leader as gone, so that this node grants pre-votes, and stands when its turn
        // comes.
        let Role::Follower(follower) = &mut self.role else { return Ok(effects) };
        follower.leader.is_live = false;
        follower.leader.deadline = now + delay_ms;
        if delay_ms == 0 {
            effects.extend(self.ask_for_pre_votes(now));
        }
        Ok(effects)
    }

    /// How long this node waits before it stands, by its `rank` among the preferred successors;
    /// `None` if it is not among them. As in Kafka, the delay doubles with the rank, up to the
    /// longest backoff.
    fn succession_delay(&self, rank: Option<usize>, successors: usize) -> Millis {
        let longest_ms = self.settings.election_backoff_max_ms;
        match rank {
            Some(0) => 0,
            None if successors == 0 => 0,
            None => longest_ms,
            Some(rank) => {
                let halvings = (successors - 1).min(30);
                let doublings = (rank - 1).min(30);
                longest_ms.min((longest_ms >> halvings).max(1) << doublings)
            }
        }
    }
}

/// The node's own candidacy.
impl Machine {
    /// Asks the other voters whether they would vote for this node.
    pub(crate) fn ask_for_pre_votes(&mut self, now: Millis) -> Vec<Effect> {
        let election_at = now + self.election_timeout();
        let ballot = self.ballot();
        let is_won = ballot.is_won();
        let prospective = match &self.role {
            Role::Unattached(role) => role.to_prospective(ballot, election_at),
            Role::Follower(role) => role.to_prospective(ballot, election_at),
            Role::Candidate(role) => role.to_prospective(self.settings.me, ballot, election_at),
            _ => return Vec::new(),
        };

        let mut effects = self.enter_role(Role::Prospective(prospective));
        if is_won {
            // This node is the only voter left, so its own pre-vote wins.
            effects.extend(self.become_candidate(now));
            return effects;
        }
        effects.push(self.request_votes(true));
        effects
    }

    fn request_votes(&self, pre_vote: bool) -> Effect {
        Effect::RequestVotes {
            epoch: self.epoch(),
            last: self.shape.end(),
            pre_vote,
            to: self.other_voters(),
        }
    }

    /// Counts the answer of `voter` to this node's request for a vote or pre-vote in `epoch`, and
    /// ends the round if it is decided. `vote` is `None` without a response, which counts as a
    /// refusal.
    pub(crate) fn voted(
        &mut self,
        voter: NodeId,
        epoch: LeaderEpoch,
        pre_vote: bool,
        vote: Option<Voted>,
        now: Millis,
    ) -> Vec<Effect> {
        let Voted { leader, granted } = vote.unwrap_or_default();
        // The response may name a leader or a later epoch, which ends this election.
        let effects = self.learn_leader(leader, now);
        if !effects.is_empty() {
            return effects;
        }

        match &mut self.role {
            Role::Prospective(role) if pre_vote && role.epoch == epoch => {
                role.ballot.record(voter, granted);
                if role.ballot.is_won() {
                    self.become_candidate(now)
                } else if role.ballot.is_lost() {
                    self.abandon_pre_vote(now)
                } else {
                    Vec::new()
                }
            }
            Role::Candidate(role) if !pre_vote && role.epoch == epoch => {
                role.ballot.record(voter, granted);
                if role.ballot.is_won() {
                    return self.become_leader(now);
                }
                // After a lost election, try again after a random backoff instead of the election
                // timeout.
                if role.ballot.is_lost() && !role.is_backing_off {
                    role.is_backing_off = true;
                    let retries = role.retries;
                    let retry_at = now + self.backoff(retries);
                    // The role is borrowed again, because `backoff` needed the whole machine.
                    if let Role::Candidate(role) = &mut self.role {
                        role.election_at = retry_at;
                    }
                }
                Vec::new()
            }
            // The answer belongs to an earlier round.
            _ => Vec::new(),
        }
    }

    /// Kafka's election backoff, but never zero: random, so that two candidates do not collide again, and longer with
    /// each retry.
    fn backoff(&mut self, retries: u32) -> Millis {
        let doublings = retries.saturating_sub(1).min(BACKOFF_DOUBLINGS_MAX);
        let backoff_ms = BACKOFF_STEP_MS * self.random_below(2 << doublings);
        backoff_ms.min(self.settings.election_backoff_max_ms).max(self.settings.retry_backoff_ms)
    }

    /// Abandons a lost pre-vote: the node returns to its known leader, or waits for one.
    pub(crate) fn abandon_pre_vote(&mut self, now: Millis) -> Vec<Effect> {
        let Role::Prospective(role) = &self.role else { return Vec::new() };
        let role = role.clone();

        if let Some(leader_id) = role.leader_id {
            let timeout_ms = self.settings.fetch_timeout_ms;
            let effects =
                self.enter_role(Role::Follower(role.to_follower(leader_id, now + timeout_ms)));
            // The next election must leave time for a fetch, which may be the only way to hear of a new leader.
            self.retry_at = Some(now + self.backoff(role.retries).min(timeout_ms / 2));
            return effects;
        }
        let election_at = now + self.election_timeout();
        let mut effects = self.enter_role(Role::Unattached(role.to_unattached(election_at)));
        effects.extend(self.fetch_now());
        effects
    }

    /// Begins the binding round after a won pre-vote: raises the epoch, votes for this node, and
    /// asks for votes. A node that has lost committed records gives up instead.
    fn become_candidate(&mut self, now: Millis) -> Vec<Effect> {
        if !self.covers_lost_records(self.shape.end()) {
            return self.abandon_pre_vote(now);
        }
        let election_at = now + self.election_timeout();
        let ballot = self.ballot();
        let Role::Prospective(role) = &self.role else { return Vec::new() };
        let is_won = ballot.is_won();
        let candidate = role.to_candidate(ballot, election_at);

        let mut effects = self.enter_role(Role::Candidate(candidate));
        if is_won {
            effects.extend(self.become_leader(now));
            return effects;
        }
        effects.push(self.request_votes(false));
        effects
    }

    /// Turns the candidate into the leader. Records of earlier epochs are committed only with a
    /// record of this epoch, so the leader appends its first record at once.
    pub(crate) fn become_leader(&mut self, now: Millis) -> Vec<Effect> {
        let Role::Candidate(candidate) = &self.role else { return Vec::new() };
        let candidate = candidate.clone();
        let epoch = candidate.epoch;
        // Reserve the offsets of the epoch's first records. They include the voters if these are
        // not in the log yet, or if this node's endpoints have changed.
        let (first, writes_voters) = self.reserve_first_records(epoch);

        let others = self.other_voters();
        let mut leader = candidate.to_leader(first);
        if self.history.kraft_version() == 0 && self.settings.is_controller() {
            // In a static quorum the leader collects the voters' directory ids, beginning with its
            // own. It needs them for an upgrade of `kraft.version`.
            let is_fixed = true;
            leader.known_voters =
                self.voters().updated(self.settings.voter(), is_fixed).map(Arc::new);
        }
        if !others.is_empty() {
            // Start the timer by which the leader resigns unless a majority fetches in time.
            leader.expect_followers(now, &self.settings);
        }
        let granting = candidate.ballot.granting().collect();
        self.role = Role::Leader(leader);
        // A leader does not fetch, so drop any planned retry of a fetch.
        self.retry_at = None;

        let mut effects = vec![
            Effect::WriteState(self.election_state()),
            Effect::AppendLeaderChange { epoch, first, granting, bootstrap: writes_voters },
            Effect::Publish(self.leader()),
        ];
        if !others.is_empty() {
            effects.push(Effect::BeginEpoch { epoch, to: others });
        }
        effects
    }

    /// Appends the epoch's first records. Returns their offset, and whether they include `kraft.version` and the
    /// voters: they do if the voters are not in the log yet, or if this voter replaces its own entry.
    fn reserve_first_records(&mut self, epoch: LeaderEpoch) -> (Offset, bool) {
        let voter = self.settings.voter();
        let level = self.history.kraft_version();
        let is_outdated = self.may_replace_own_entry();
        let must_write_voters = is_outdated || self.history.voters_at() == Some(FORMATTED);
        if level == 0 || !must_write_voters {
            return (self.shape.append(epoch, 1), false);
        }

        // The change of leader, then `kraft.version`, then the voters.
        let first = self.shape.append(epoch, 3);
        let current = self.voters();
        let updated = if is_outdated { current.updated(voter, false) } else { None };
        let voters = updated.unwrap_or_else(|| (**current).clone());
        self.history.add(first + 1, &Control::KraftVersion(level));
        self.history.add(first + 2, &Control::Voters(voters));
        (first, true)
    }

    /// Gives up leadership, and tells the other voters, so that they elect a successor at once.
    pub(crate) fn resign(&mut self, now: Millis) -> Vec<Effect> {
        let election_at = Some(now + self.election_timeout());
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let epoch = leader.epoch;
        let to = leader.successors(self.history.voters(), self.settings.me);
        let resigned = leader.to_resigned(election_at);
        let mut effects = self.enter_role(Role::Resigned(resigned));
        effects.push(Effect::EndEpoch { epoch, to });
        effects.extend(self.fetch_now());
        effects
    }

    /// Ends the pause after a resignation: the node asks for pre-votes in the next epoch, or
    /// becomes an observer if it is no longer a voter.
    pub(crate) fn return_from_resignation(&mut self, now: Millis) -> Vec<Effect> {
        let Role::Resigned(role) = &self.role else { return Vec::new() };
        let unattached = role.to_unattached(now);
        if !self.may_stand_for_election() {
            let Unattached { epoch, voted, .. } = unattached;
            let observer = Observer { epoch, leader: None, voted, is_leader_lost: false };
            let mut effects = self.enter_role(Role::Observer(observer));
            effects.extend(self.fetch_now());
            return effects;
        }
        let mut effects = self.enter_role(Role::Unattached(unattached));
        effects.extend(self.ask_for_pre_votes(now));
        effects
    }

    /// Stops the Raft state machine, in any role. Uncommitted proposals are refused, but may still be committed, as
    /// after any lost response.
    pub(crate) fn stop(&mut self) -> Vec<Effect> {
        let epoch = self.epoch();
        let mut effects = Vec::new();
        let mut successors = Vec::new();
        if let Role::Leader(leader) = &mut self.role {
            effects.extend(leader.waiting.drain(..).map(refuse));
            effects.extend(abandon(leader.change.take()));
            successors = leader.successors(self.history.voters(), self.settings.me);
        }

        self.retry_at = None;
        self.role = Role::Resigned(Resigned { epoch, election_at: None });
        effects.push(Effect::Publish(self.leader()));
        if !successors.is_empty() {
            effects.push(Effect::EndEpoch { epoch, to: successors });
        }
        effects
    }
}
