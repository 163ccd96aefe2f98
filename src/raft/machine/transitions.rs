//! How the machine changes its role: on learning of a leader, and the cleanup of the old role. Pure, as all of
//! [`machine`](crate::machine).

use crate::machine::changes::abandon;
use crate::machine::leader::Waiting;
use crate::machine::role::{Follower, KnownLeader, Observer, Resigned, Role, Unattached};
use crate::machine::step::Effect;
use crate::machine::{LeaderAndEpoch, Machine};
use crate::voters::ReplicaKey;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId};

impl Machine {
    /// Handles the leader and epoch that another node has named. If they are news, changes the
    /// role, and returns the effects with the next fetch. Otherwise returns no effects.
    pub(crate) fn learn_leader(&mut self, named: LeaderAndEpoch, now: Millis) -> Vec<Effect> {
        let me = self.settings.me;
        let other_leader = named.leader_id.filter(|id| *id != me.id);
        let is_news = match &self.role {
            // A resigned node that plans no further election is stopping.
            Role::Resigned(Resigned { election_at: None, .. }) => false,
            role if named.epoch != role.epoch() => named.epoch > role.epoch(),
            // Within the same epoch, only a node that knows no leader has anything to learn.
            Role::Leader(_) | Role::Resigned(_) | Role::Follower(_) => false,
            _ => other_leader.is_some() && self.leader().leader_id.is_none(),
        };
        if !is_news {
            return Vec::new();
        }

        let epoch = named.epoch;
        let role = match other_leader {
            Some(leader_id) => self.follower(epoch, leader_id, now),
            None => {
                // If this node is named as the leader of an epoch that it has forgotten, assume
                // that it has voted for itself.
                let voted = (named.leader_id == Some(me.id)).then_some(me);
                self.unattached(epoch, voted, now)
            }
        };
        let mut effects = self.enter_role(role);
        effects.extend(self.fetch_now());
        effects
    }

    /// The role that follows `leader_id`: `Follower` for a voter, otherwise `Observer`.
    fn follower(&self, epoch: LeaderEpoch, leader_id: NodeId, now: Millis) -> Role {
        let leader = KnownLeader::new(leader_id, now + self.settings.fetch_timeout_ms);
        // A vote stays given for as long as the epoch lasts.
        let voted = if epoch == self.epoch() { self.election_state().voted } else { None };
        if !self.may_stand_for_election() {
            let leader = Some(leader);
            return Role::Observer(Observer { epoch, leader, voted, is_leader_lost: false });
        }
        Role::Follower(Follower { epoch, leader, voted, retries: 0 })
    }

    /// The role without a leader. A voter keeps its election deadline, unless it grants a vote: then the timeout
    /// restarts, to give the candidate time.
    pub(crate) fn unattached(
        &mut self,
        epoch: LeaderEpoch,
        voted: Option<ReplicaKey>,
        now: Millis,
    ) -> Role {
        if !self.may_stand_for_election() {
            return Role::Observer(Observer { epoch, leader: None, voted, is_leader_lost: false });
        }
        let election_at = match &self.role {
            Role::Unattached(role) if voted.is_none() => role.election_at,
            Role::Prospective(role) if voted.is_none() => role.election_at,
            Role::Candidate(role) if voted.is_none() => role.election_at,
            _ => now + self.election_timeout(),
        };
        Role::Unattached(Unattached { epoch, voted, election_at })
    }

    /// Changes the role: ends the pending work of the old role, then writes and publishes the new one.
    ///
    /// A leader drops the unsynced records of its own epoch: nothing depends on them, and some may not even be written.
    /// Records of earlier epochs stay: a sole voter leads before its first sync, and they may be committed.
    pub(crate) fn enter_role(&mut self, role: Role) -> Vec<Effect> {
        let old_leader = self.leader();
        let old_state = self.election_state();
        let mut cleanup = Vec::new();
        if let Role::Leader(leader) = &mut self.role {
            // Refuse the proposals that wait for their commit, and any pending change of the
            // voters.
            cleanup.extend(leader.waiting.drain(..).map(refuse));
            cleanup.extend(abandon(leader.change.take()));
            let kept_end = self.shape.synced.max(leader.epoch_start);
            if kept_end < self.shape.end {
                self.shape.truncate(kept_end);
                self.history.truncate(self.shape.end);
                cleanup.push(Effect::Truncate(self.shape.end));
            }
        }

        self.retry_at = None;
        self.role = role;
        let leader = self.leader();
        let state = self.election_state();

        // Write the state for a new epoch, vote or leader. Merely losing sight of the leader needs
        // no write.
        let is_new_leader = state.leader_id.is_some() && state.leader_id != old_state.leader_id;
        let is_new_epoch_or_vote = (state.epoch, state.voted) != (old_state.epoch, old_state.voted);
        let mut effects = Vec::new();
        if is_new_epoch_or_vote || is_new_leader {
            effects.push(Effect::WriteState(state));
        }
        effects.extend(cleanup);
        if leader != old_leader {
            effects.push(Effect::Publish(leader));
        }
        effects
    }
}

/// Refuses a proposal that waits for its commit. Its records may be committed all the same.
pub(crate) const fn refuse(waiting: Waiting) -> Effect {
    Effect::Refuse { ticket: waiting.ticket, code: ErrorCode::NotController }
}
