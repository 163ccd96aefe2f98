//! The roles of a node in the quorum. Each role is a type, and a transition is a method of the role that it starts
//! from, so that an illegal transition has no code. Pure values: times are passed in.
//!
//! | from | to | when |
//! |---|---|---|
//! | `Unattached` | `Prospective` | the election timeout is over |
//! | `Follower` | `Prospective` | the leader is silent, unreachable, or has resigned |
//! | `Prospective` | `Candidate` | a majority would vote for this node |
//! | `Prospective` | `Follower`, `Unattached` | no majority would: back to the known leader, if there is one |
//! | `Candidate` | `Leader` | a majority has voted for this node |
//! | `Candidate` | `Prospective` | the election is lost, and the backoff is over |
//! | `Leader` | `Resigned` | no majority fetches any more, or the node stops |
//! | `Resigned` | `Unattached` | the election timeout is over; in a later epoch |
//! | any | `Unattached`, `Follower` | a later epoch exists |
//!
//! A node without a vote is an `Observer`, until the log makes it a voter (KIP-853).

use std::collections::BTreeMap;

use crate::machine::leader::Leader;
use crate::machine::shape::OffsetAndEpoch;
use crate::voters::{ReplicaKey, VoterSet};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};

/// The votes of one election: for each voter, whether it has granted its vote, or `None` so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ballot(BTreeMap<NodeId, Option<bool>>);

impl Ballot {
    /// An election among `voters`, in which `candidate` votes for itself.
    pub(crate) fn new(voters: &VoterSet, candidate: NodeId) -> Self {
        Self(
            voters
                .iter()
                .map(|voter| (voter.key.id, (voter.key.id == candidate).then_some(true)))
                .collect_map(),
        )
    }

    /// Counts the vote of `voter`. A granted vote stays granted, and votes of non-voters do not count.
    pub(crate) fn record(&mut self, voter: NodeId, granted: bool) {
        if let Some(vote) = self.0.get_mut(&voter) {
            *vote = Some(granted || *vote == Some(true));
        }
    }

    /// The voters that have granted their vote.
    pub(crate) fn granting(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(|(_, vote)| **vote == Some(true)).map(|(id, _)| *id)
    }

    /// Whether a majority has granted its vote.
    pub(crate) fn is_won(&self) -> bool {
        self.granting().count() > self.0.len() / 2
    }

    /// Whether a majority is out of reach, whatever the open votes are.
    pub(crate) fn is_lost(&self) -> bool {
        let refused = self.0.values().filter(|vote| **vote == Some(false)).count();
        self.0.len() - refused <= self.0.len() / 2
    }
}

/// The leader that a node fetches from, as it knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownLeader {
    pub id: NodeId,
    /// The leader's high watermark, as told with the last fetch.
    pub high_watermark: Option<Offset>,
    /// The high watermark in the leader's first answer: a node that has committed as much has caught up.
    pub goal: Option<Offset>,
    /// When the leader counts as lost.
    pub deadline: Millis,
    /// The snapshot being fetched.
    pub snapshot: Option<OffsetAndEpoch>,
    /// Whether a fetch from the leader has succeeded, and it has not resigned since: then no election is needed.
    pub is_live: bool,
    /// When this node next asks the leader to add or update its voter entry.
    pub report_at: Millis,
    /// Whether the leader knows this node's directory and endpoints.
    pub knows_me: bool,
}

impl KnownLeader {
    /// A leader that this node has not fetched from yet.
    pub(crate) const fn new(id: NodeId, deadline: Millis) -> Self {
        Self {
            id,
            high_watermark: None,
            goal: None,
            deadline,
            snapshot: None,
            is_live: false,
            report_at: 0,
            knows_me: false,
        }
    }
}

/// A voter that knows an epoch and no leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unattached {
    /// The latest epoch heard of.
    pub epoch: LeaderEpoch,
    /// The candidate that this node voted for in this epoch.
    pub voted: Option<ReplicaKey>,
    /// When the node stands for election.
    pub election_at: Millis,
}

/// A voter that asks whether it would win an election, without raising its epoch (KIP-996).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prospective {
    /// The current epoch, which a pre-vote does not raise.
    pub epoch: LeaderEpoch,
    /// The leader of the epoch, from which nothing is heard any more.
    pub leader_id: Option<NodeId>,
    /// The candidate that this node voted for in this epoch.
    pub voted: Option<ReplicaKey>,
    /// The pre-votes received so far.
    pub ballot: Ballot,
    /// How many elections in a row were tried.
    pub retries: u32,
    /// The time at which the pre-vote round times out.
    pub election_at: Millis,
}

/// A voter that stands for election in an epoch of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The epoch in which the candidate stands.
    pub epoch: LeaderEpoch,
    /// The votes received so far.
    pub ballot: Ballot,
    /// How many elections in a row were tried.
    pub retries: u32,
    /// The time at which the candidate starts its next election.
    pub election_at: Millis,
    /// Whether the election is lost already, and `election_at` is the end of the backoff.
    pub is_backing_off: bool,
}

/// A voter that fetches from a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Follower {
    pub epoch: LeaderEpoch,
    pub leader: KnownLeader,
    /// The candidate that this node voted for in this epoch.
    pub voted: Option<ReplicaKey>,
    /// How many elections in a row were tried since the leader was last heard.
    pub retries: u32,
}

/// A voter that leads no longer and must not lead again in this epoch, or a node that is about to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resigned {
    /// The epoch that this node led.
    pub epoch: LeaderEpoch,
    /// When this node takes part in elections again; never if it is stopping.
    pub election_at: Option<Millis>,
}

/// A node without a vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Observer {
    /// The latest epoch heard of.
    pub epoch: LeaderEpoch,
    pub leader: Option<KnownLeader>,
    /// This node's vote in this epoch: a candidate may know that this node is a voter before the node does.
    pub voted: Option<ReplicaKey>,
    /// Whether the leader cannot be reached, and others are asked for its successor.
    pub is_leader_lost: bool,
}

/// The role of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Knows no leader.
    Unattached(Unattached),
    /// Asks whether it would win an election.
    Prospective(Prospective),
    /// Stands for election.
    Candidate(Candidate),
    /// Fetches from the leader.
    Follower(Follower),
    /// Leads the quorum.
    Leader(Leader),
    /// Has resigned as leader, or is stopping.
    Resigned(Resigned),
    /// Fetches the log without being a voter.
    Observer(Observer),
}

impl Unattached {
    /// Asks for pre-votes until `election_at`.
    pub(crate) fn to_prospective(&self, ballot: Ballot, election_at: Millis) -> Prospective {
        let epoch = self.epoch;
        let voted = self.voted;
        Prospective { epoch, leader_id: None, voted, ballot, retries: 1, election_at }
    }
}

impl Follower {
    /// Asks for pre-votes until `election_at`.
    pub(crate) fn to_prospective(&self, ballot: Ballot, election_at: Millis) -> Prospective {
        let epoch = self.epoch;
        let voted = self.voted;
        let leader_id = Some(self.leader.id);
        Prospective { epoch, leader_id, voted, ballot, retries: self.retries + 1, election_at }
    }
}

impl Prospective {
    /// Stands for election in the next epoch until `election_at`.
    pub(crate) fn to_candidate(&self, ballot: Ballot, election_at: Millis) -> Candidate {
        let epoch = self.epoch + 1;
        let retries = self.retries;
        Candidate { epoch, ballot, retries, election_at, is_backing_off: false }
    }

    /// Waits for a leader until `election_at`.
    pub(crate) const fn to_unattached(&self, election_at: Millis) -> Unattached {
        Unattached { epoch: self.epoch, voted: self.voted, election_at }
    }

    /// Goes back to the epoch's leader, which counts as lost at `deadline`.
    pub(crate) const fn to_follower(&self, leader_id: NodeId, deadline: Millis) -> Follower {
        let leader = KnownLeader::new(leader_id, deadline);
        Follower { epoch: self.epoch, leader, voted: self.voted, retries: self.retries }
    }
}

impl Candidate {
    /// The candidate role of a sole voter, which needs no other vote.
    pub(crate) fn unopposed(epoch: LeaderEpoch, ballot: Ballot) -> Self {
        Self { epoch, ballot, retries: 0, election_at: 0, is_backing_off: false }
    }

    /// Leads from `epoch_start` on.
    pub(crate) const fn to_leader(&self, epoch_start: Offset) -> Leader {
        Leader::new(self.epoch, epoch_start)
    }

    /// Asks for pre-votes until `election_at`.
    pub(crate) fn to_prospective(
        &self,
        me: ReplicaKey,
        ballot: Ballot,
        election_at: Millis,
    ) -> Prospective {
        Prospective {
            epoch: self.epoch,
            leader_id: None,
            voted: Some(me),
            ballot,
            retries: self.retries + 1,
            election_at,
        }
    }
}

impl Resigned {
    /// Waits for a leader of the next epoch until `election_at`. The node never returns to its own epoch, since others
    /// may still name it as that epoch's leader.
    pub(crate) const fn to_unattached(&self, election_at: Millis) -> Unattached {
        Unattached { epoch: self.epoch + 1, voted: None, election_at }
    }
}

impl Role {
    pub(crate) const fn epoch(&self) -> LeaderEpoch {
        match self {
            Self::Unattached(role) => role.epoch,
            Self::Prospective(role) => role.epoch,
            Self::Candidate(role) => role.epoch,
            Self::Follower(role) => role.epoch,
            Self::Leader(role) => role.epoch,
            Self::Resigned(role) => role.epoch,
            Self::Observer(role) => role.epoch,
        }
    }

    /// The leader that the node fetches from.
    pub(crate) const fn known_leader(&self) -> Option<&KnownLeader> {
        match self {
            Self::Follower(role) => Some(&role.leader),
            Self::Observer(role) => role.leader.as_ref(),
            _ => None,
        }
    }

    /// The leader that the node fetches from.
    pub(crate) const fn known_leader_mut(&mut self) -> Option<&mut KnownLeader> {
        match self {
            Self::Follower(role) => Some(&mut role.leader),
            Self::Observer(role) => role.leader.as_mut(),
            _ => None,
        }
    }

    /// The role in the words of Kafka's metric `current-state`.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Unattached(Unattached { voted: Some(_), .. }) => "unattached-voted",
            Self::Unattached(_) => "unattached",
            Self::Prospective(Prospective { voted: Some(_), .. }) => "prospective-voted",
            Self::Prospective(_) => "prospective",
            Self::Candidate(_) => "candidate",
            Self::Follower(_) => "follower",
            Self::Leader(_) => "leader",
            Self::Resigned(_) => "resigned",
            Self::Observer(_) => "observer",
        }
    }
}
