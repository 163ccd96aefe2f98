//! The interface of the Raft state machine: its input events, the effects that it asks for, and the queries that it
//! answers at once. Only values.
//!
//! Bytes stay outside: the actor keeps the records of a proposal or a fetch while the machine decides by offsets and
//! epochs alone.

use crate::control::Control;
use crate::machine::LeaderAndEpoch;
use crate::machine::shape::OffsetAndEpoch;
use crate::quorum_state::ElectionState;
use crate::voters::{ReplicaKey, Voter};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset};

/// The response to a fetch of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetched {
    /// The error code for the metadata partition in the fetch response.
    pub code: Option<ErrorCode>,
    /// The leader, as the answering node knows it.
    pub leader: LeaderAndEpoch,
    /// The leader's high watermark; none if unknown.
    pub high_watermark: Option<Offset>,
    /// Where this log diverges from the leader's: the end of their common prefix.
    pub diverging: Option<OffsetAndEpoch>,
    /// The snapshot that the leader says to fetch instead of records.
    pub snapshot: Option<OffsetAndEpoch>,
    /// The epoch, first and last offset of each batch that came along, in order.
    pub batches: Vec<(LeaderEpoch, Offset, Offset)>,
    /// The control records in the fetched batches, by offset.
    pub control: Vec<(Offset, Control)>,
}

/// The response to a request for a vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Voted {
    /// The leader, as the voter knows it.
    pub leader: LeaderAndEpoch,
    pub granted: bool,
}

/// A request of the election protocol to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ElectionRequest {
    /// A candidate wants a vote.
    Vote {
        candidate: ReplicaKey,
        /// The epoch that the candidate wants to lead, or for a pre-vote its current epoch.
        epoch: LeaderEpoch,
        /// The end of the candidate's log.
        last: OffsetAndEpoch,
        /// The voter that the request is addressed to; an id of −1 matches any.
        voter: ReplicaKey,
        /// Whether this is only a pre-vote (KIP-996).
        pre_vote: bool,
    },
    /// A leader announces its epoch (BeginQuorumEpoch).
    BeginEpoch {
        leader_id: NodeId,
        epoch: LeaderEpoch,
        /// The voter that the request is addressed to; an id of −1 matches any.
        voter: ReplicaKey,
    },
    /// A leader resigns (EndQuorumEpoch).
    EndEpoch {
        /// The former leader.
        leader_id: NodeId,
        /// The epoch that the resigning leader led.
        epoch: LeaderEpoch,
        /// The other voters, those with the longest logs first.
        successors: Vec<ReplicaKey>,
    },
}

/// This node's answer to an [`ElectionRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionAnswer {
    /// The error, if the request was refused.
    pub code: Option<ErrorCode>,
    /// Whether the vote is granted.
    pub granted: bool,
}

/// A change of the voters that someone asks the leader for (KIP-853).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    /// A new voter. Its versions are not known yet.
    Add {
        /// The voter to add.
        voter: Voter,
        /// Whether the answer waits for the commit (KIP-1186).
        ack_when_committed: bool,
    },
    Remove(ReplicaKey),
    /// A voter reports its endpoints and versions.
    Update {
        /// The voter with its new endpoints and versions.
        voter: Voter,
        /// The epoch of the leader that the request is addressed to.
        epoch: LeaderEpoch,
    },
}

/// A request about itself that a node sends to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Report {
    /// Reports this node's endpoints and versions, with UpdateRaftVoter.
    Update,
    /// Asks to become a voter (KIP-1186), with AddRaftVoter.
    Join,
    /// Asks to remove this node's voter entry with its old directory id (RemoveRaftVoter). The node then joins again.
    Replace(ReplicaKey),
}

/// An input to the quorum's state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The log and the election state are loaded. Always the first event, and sent once.
    Start,
    /// Time has passed.
    Tick,
    /// Append `count` records as the leader of `epoch`, the first at `first`.
    Propose {
        /// The request id that names the proposal in the effects.
        ticket: u64,
        /// The epoch the proposer believes it leads.
        epoch: LeaderEpoch,
        /// The offset at which the proposer believes the log to end; none for any.
        first: Option<Offset>,
        /// The number of records.
        count: Offset,
    },
    /// Everything before `end` is on disk.
    Synced {
        /// The offset after the last synced record.
        end: Offset,
    },
    /// The response to this node's fetch.
    Fetched(Fetched),
    /// This node's fetch has failed.
    FetchFailed {
        /// Whether the connection is lost, or none can be made.
        disconnected: bool,
    },
    /// The disk had no room for all fetched batches; the log ends at `end`.
    Unwritten {
        /// The log's end.
        end: Offset,
    },
    /// Another part of the snapshot has arrived.
    SnapshotProgress,
    /// The snapshot is complete, with these control records; the log restarts at its end.
    SnapshotFetched(OffsetAndEpoch, Vec<Control>),
    /// A snapshot of the committed state was written.
    SnapshotWritten(OffsetAndEpoch),
    /// Snapshots and the log before `start` were deleted; `oldest` is the oldest snapshot left.
    Cleaned {
        /// The first offset of the log.
        start: Offset,
        /// The oldest snapshot.
        oldest: OffsetAndEpoch,
    },
    /// The response of a voter that was asked for its vote.
    Voted {
        voter: NodeId,
        /// The epoch of the vote request.
        epoch: LeaderEpoch,
        /// Whether the request was for a pre-vote.
        pre_vote: bool,
        /// The response; none if there was none.
        vote: Option<Voted>,
    },
    /// Another node has named the leader in a response.
    LeaderNamed(LeaderAndEpoch),
    /// A request to change the voters.
    ChangeVoters {
        /// The id that names the voter change request in the effects.
        ticket: u64,
        /// The requested voter change.
        change: VoterChange,
    },
    /// The voter that request `ticket` adds has said which levels of `kraft.version` it supports.
    VersionsOf {
        /// The id of the request to add the voter.
        ticket: u64,
        /// The lowest and highest supported `kraft.version`, or why they are not known.
        versions: Result<(i16, i16), ErrorCode>,
    },
    /// The new address of a voter has been tried.
    AddressTried {
        /// The id of the request to update the voter.
        ticket: u64,
        /// The voter with its new endpoints.
        voter: Voter,
        /// Success, or why the voter was not reached.
        outcome: Result<(), ErrorCode>,
    },
    /// This node has tried to reach itself.
    OwnAddressesTried {
        /// Whether only the stored address leads to it, and not the one that it advertises.
        is_wrong: bool,
    },
    /// The active controller has chosen the offset for the pending voter change.
    WriteVoters {
        /// The request id that names the proposal in the effects.
        ticket: u64,
        /// The epoch the controller believes it leads.
        epoch: LeaderEpoch,
        /// The offset at which the controller believes the log to end; none for any.
        first: Option<Offset>,
        /// Whether the voters of the configuration move into the log, with level 1 of `kraft.version`.
        upgrade: bool,
    },
    /// The leader has accepted this node's request about its own voter entry.
    Reported,
    /// The node will stop soon, and still answers: another voter should lead.
    Resign,
    /// The node is about to stop.
    Stop,
}

/// The node to fetch from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchTarget {
    /// Any node that may know the leader: voters and configured servers, one after the other.
    Anyone,
    Leader(NodeId),
}

/// An action that the actor carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Make the election state durable. Always the first effect of a step: the others depend on it.
    WriteState(ElectionState),
    /// Remove the mark of an incomplete log: the disk has all committed records.
    LogComplete,
    /// Append the first record of an epoch, the change of leader; with `bootstrap` the voters too.
    AppendLeaderChange {
        /// The epoch that begins.
        epoch: LeaderEpoch,
        /// The epoch's first offset.
        first: Offset,
        /// The voters that elected the leader.
        granting: Vec<NodeId>,
        /// Whether the voters exist only in the bootstrap snapshot so far.
        bootstrap: bool,
    },
    AppendVoters {
        /// The epoch of the record.
        epoch: LeaderEpoch,
        first: Offset,
        /// The new level of `kraft.version`, which is written before the voters.
        version: Option<i16>,
    },
    /// Tell the active controller that voters are to be written.
    VotersDue,
    /// Tell the active controller that this node should give up leadership.
    RemovedFromVoters,
    /// Ask a future voter which levels of `kraft.version` it supports.
    AskVersions {
        /// The id of the request to add the voter.
        ticket: u64,
        /// The future voter to ask.
        voter: Voter,
    },
    /// Try whether a voter answers at its new address.
    TryAddress {
        /// The id of the request to update the voter.
        ticket: u64,
        /// The voter with its new endpoints.
        voter: Voter,
    },
    /// Try at which of two addresses this node reaches itself.
    TryOwnAddresses {
        /// This node with the endpoints that it advertises.
        advertised: Voter,
        /// This node's entry among the voters.
        stored: Voter,
    },
    /// Answer a request to change the voters.
    Changed {
        /// The id of the voter change request.
        ticket: u64,
        /// Success, or the reason why the voters were not changed.
        outcome: Result<(), ApiError>,
    },
    /// Ask the leader to add, update or replace this node's voter entry.
    Report {
        /// The leader to report to.
        to: NodeId,
        epoch: LeaderEpoch,
        /// The request about this node's voter entry.
        report: Report,
    },
    /// Append the proposal with the request id `ticket`.
    Append {
        /// The proposal's request id.
        ticket: u64,
        /// The epoch of the proposal's records.
        epoch: LeaderEpoch,
        /// The first record's offset.
        first: Offset,
    },
    /// The proposal with the request id `ticket` is committed up to its last record.
    Committed {
        /// The proposal's request id.
        ticket: u64,
        /// The last record's offset.
        last: Offset,
    },
    /// The proposal with the request id `ticket` is not committed, and may never be.
    Refuse {
        /// The proposal's request id.
        ticket: u64,
        /// The error code for the proposer.
        code: ErrorCode,
    },
    /// Advance the high watermark to this offset.
    Advance(Offset),
    /// Tell the process which node leads.
    Publish(LeaderAndEpoch),
    /// Fetch the log.
    Fetch {
        /// The node to ask.
        from: FetchTarget,
        /// The epoch of this node.
        epoch: LeaderEpoch,
        /// The end of this node's log.
        position: OffsetAndEpoch,
    },
    /// Fetch a snapshot from the leader.
    FetchSnapshot {
        /// The leader to fetch from.
        from: NodeId,
        epoch: LeaderEpoch,
        /// The id of the snapshot to fetch.
        snapshot: OffsetAndEpoch,
    },
    /// Append and sync the batches of the fetch.
    AppendFetched,
    /// Truncate the log at this offset.
    Truncate(Offset),
    /// Ask voters for their votes.
    RequestVotes {
        /// The epoch of this node.
        epoch: LeaderEpoch,
        /// The end of this node's log.
        last: OffsetAndEpoch,
        /// Whether this is only a pre-vote.
        pre_vote: bool,
        /// The voters to ask.
        to: Vec<NodeId>,
    },
    /// Tell voters that this node leads.
    BeginEpoch {
        /// The epoch that this node leads.
        epoch: LeaderEpoch,
        /// The voters to notify.
        to: Vec<NodeId>,
    },
    /// Tell voters that this node leads no longer.
    EndEpoch {
        /// The epoch that this node has led.
        epoch: LeaderEpoch,
        /// The voters, those with the longest logs first: the preferred successors.
        to: Vec<NodeId>,
    },
}
