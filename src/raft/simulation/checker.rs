//! The nodes of a simulated quorum as seen from outside, and the invariants that hold over all of them.

use std::collections::BTreeMap;

use crate::control::Control;
use crate::machine::Machine;
use crate::machine::history::History;
use crate::machine::role::Role;
use crate::machine::shape::{Compared, OffsetAndEpoch, Shape};
use crate::machine::step::Fetched;
use crate::quorum_state::ElectionState;
use crate::voters::{ReplicaKey, VoterSet};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, Uuid};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    /// The epoch in which the record was written.
    pub(super) epoch: LeaderEpoch,
    /// A value that is unique to this record.
    pub(super) tag: u64,
    /// The record's meaning for the quorum.
    pub(super) control: Control,
}

/// One node: its disk, and its machine while it runs.
#[derive(Default)]
pub(super) struct Node {
    pub(super) machine: Option<Machine>,
    /// The number of the node's current disk.
    pub(super) directory: u8,
    /// The voters in the bootstrap snapshot; none if the configuration names them, or for a node that joins later.
    pub(super) formatted: Option<VoterSet>,
    /// Whether the node advertises an address at which nothing listens.
    pub(super) advertises_wrong_address: bool,
    pub(super) state: ElectionState,
    /// Whether the disk has the mark of an incomplete log.
    pub(super) is_incomplete: bool,
    /// The node does not start before this time, because its disk is being replaced.
    pub(super) down_until: Millis,
    /// The log of the node's lost disk. A leader may still count its acknowledgements.
    pub(super) lost_log: Vec<Entry>,
    pub(super) log: Vec<Entry>,
    /// The log start offset: earlier records were deleted, and are in a snapshot.
    pub(super) start: Offset,
    pub(super) synced: Offset,
    /// How often the log was truncated. A sync that began before a truncation is ignored.
    pub(super) truncations: u64,
    /// The number of the fetch whose response is expected.
    pub(super) fetch_id: u64,
    /// The records of the response that is being handled.
    pub(super) fetched: Vec<Entry>,
    /// When the node's state machine is woken next.
    pub(super) wake: Option<Millis>,
}

pub(super) fn len(entries: &[Entry]) -> Offset {
    Offset::try_from(entries.len()).expect("the log's length fits an offset")
}

pub(super) fn to_index(offset: Offset) -> usize {
    usize::try_from(offset).expect("a log offset is not negative")
}

/// The replica key of a node on disk number `directory`. Disk 0 has the zero id, as with fixed voters.
pub(super) fn key(id: NodeId, directory: u8) -> ReplicaKey {
    ReplicaKey::new(id, Uuid::from_bytes([directory; 16]))
}

/// The quorum's own records among `entries`, the first of which is at `first`.
fn control(entries: &[Entry], first: Offset) -> Vec<(Offset, Control)> {
    let all = (first..).zip(entries.iter().map(|entry| entry.control.clone()));
    all.filter(|(_, control)| *control != Control::Other).collect()
}

/// The quorum's own records in a snapshot of `entries`.
pub(super) fn summary(entries: &[Entry]) -> Vec<Control> {
    control(entries, 0).into_iter().map(|(_, control)| control).collect()
}

impl Node {
    pub(super) fn shape(&self) -> Shape {
        let mut shape = Shape::default();
        if self.start > 0 {
            let snapshot =
                OffsetAndEpoch::new(self.start, self.log[to_index(self.start) - 1].epoch);
            shape.restart_at(snapshot);
        }
        for entry in &self.log[to_index(self.start)..] {
            shape.append(entry.epoch, 1);
        }
        shape.synced = shape.end;
        shape
    }

    /// The voter history on this node's disk.
    pub(super) fn history(&self) -> History {
        let mut history = History::default();
        if let Some(voters) = &self.formatted {
            let voters = Control::Voters(voters.clone());
            history.restart_at(0, &[Control::KraftVersion(1), voters]);
        }
        if self.start > 0 {
            history.restart_at(self.start, &summary(&self.log[..to_index(self.start)]));
        }
        for (offset, control) in control(&self.log[to_index(self.start)..], self.start) {
            history.add(offset, &control);
        }
        history
    }

    /// The offset before which all records are committed, as far as the node knows.
    pub(super) fn high_watermark(&self) -> Offset {
        self.machine.as_ref().and_then(Machine::high_watermark).unwrap_or(0)
    }

    /// The answer to a fetch at `offset`.
    pub(super) fn read(
        &self,
        compared: Result<Compared, ErrorCode>,
        offset: Offset,
    ) -> (Fetched, Vec<Entry>) {
        let machine = self.machine.as_ref().expect("the node is running");
        let leader = machine.leader();
        let high_watermark = machine.high_watermark();
        let mut fetched = Fetched { leader, high_watermark, ..Fetched::default() };
        let mut entries = Vec::new();
        match compared {
            Err(code) => fetched.code = Some(code),
            Ok(Compared::Diverging(end)) => fetched.diverging = Some(end),
            Ok(Compared::Snapshot(snapshot)) => fetched.snapshot = Some(snapshot),
            Ok(Compared::Same) => {
                entries = self.log[to_index(offset)..].iter().take(5).cloned().collect();
                let batch = |(entry, offset): (&Entry, Offset)| (entry.epoch, offset, offset);
                fetched.batches = entries.iter().zip(offset..).map(batch).collect();
                fetched.control = control(&entries, offset);
            }
        }
        (fetched, entries)
    }
}

/// Checks the invariants over the whole history of a run.
#[derive(Default)]
pub(super) struct Checker {
    leaders: BTreeMap<LeaderEpoch, NodeId>,
    votes: BTreeMap<(NodeId, u8, LeaderEpoch), NodeId>,
    pub(super) committed: Vec<Entry>,
    /// The latest epoch in which a leader has committed.
    latest_commit_epoch: LeaderEpoch,
}

impl Checker {
    pub(super) fn vote(
        &mut self,
        (voter, directory): (NodeId, u8),
        epoch: LeaderEpoch,
        candidate: NodeId,
    ) {
        let first = *self.votes.entry((voter, directory, epoch)).or_insert(candidate);
        assert_eq!(first, candidate, "node {voter} votes twice in epoch {epoch}");
    }

    /// A voter with a new disk may vote again in an epoch, as long as that gives no second leader.
    pub(super) fn forget_votes(&mut self, voter: NodeId) {
        self.votes.retain(|(id, ..), _| *id != voter);
    }

    pub(super) fn lead(&mut self, leader: NodeId, epoch: LeaderEpoch, log: &[Entry]) {
        let first = *self.leaders.entry(epoch).or_insert(leader);
        assert_eq!(first, leader, "two leaders of epoch {epoch}");
        assert!(log.starts_with(&self.committed), "leader {leader} lacks committed records");
    }

    /// Records that node `id` considers everything before the offset `end` committed, and asserts
    /// that it may: no committed record has changed, and a leader commits only what a majority has
    /// on disk.
    pub(super) fn commit(&mut self, nodes: &BTreeMap<NodeId, Node>, id: NodeId, end: Offset) {
        let node = &nodes[&id];
        // `self.committed` has the records that any leader has committed so far. `known` is how
        // many of the records before `end` are among them.
        let known = self.committed.len().min(to_index(end));
        // Only the last few records are compared, to keep the simulation fast.
        let recent = known.saturating_sub(20)..known;
        assert_eq!(node.log[recent.clone()], self.committed[recent], "a committed record changed");
        assert!(node.synced >= end, "node {id} has committed more than its disk holds");
        let Some(machine) = &node.machine else { return };
        let Role::Leader(leader) = machine.role() else {
            assert!(self.committed.len() >= to_index(end), "a follower commits before its leader");
            return;
        };
        // A deposed leader may report an older high watermark.
        if leader.epoch >= self.latest_commit_epoch {
            assert!(to_index(end) >= self.committed.len(), "the high watermark falls");
            self.latest_commit_epoch = leader.epoch;
        }

        // A voter counts if it still has the disk with which it was added, and has synced the
        // records, or if it had them when it lost its disk.
        let has_records = |voter: &ReplicaKey| {
            let other = &nodes[&voter.id];
            let new = known..to_index(end);
            let has_synced = other.synced >= end && other.log[new.clone()] == node.log[new.clone()];
            let had_them = other.lost_log.get(new.clone()) == Some(&node.log[new]);
            (*voter == key(voter.id, other.directory) && has_synced) || had_them
        };
        let voters = machine.voters();
        let holders = voters.iter().filter(|voter| has_records(&voter.key)).count();
        assert!(
            holders > voters.len() / 2,
            "committed up to {end}, but only {holders} disks of the voters {voters} have it"
        );
        self.committed.extend_from_slice(&node.log[known..to_index(end)]);
    }
}
