//! The faults in the simulation of the metadata quorum, a test that runs Raft state machines over a
//! simulated network.

use super::checker::{Node, len, to_index};
use super::{Happening, World};
use crate::machine::Machine;
use crate::machine::role::Role;
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::Event;
use vltava_protocol::types::{Millis, NodeId};

/// How long the replacement of a disk takes: longer than any message travels, and than a leader
/// stays without a majority.
const REPLACEMENT_MS: Millis = 4_000;

impl World {
    /// Crashes a node: its machine is lost, and perhaps some unsynced records.
    pub(super) fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a node");
        if node.machine.take().is_none() {
            return;
        }
        let unsynced = len(&node.log) - node.synced;
        let lost = Millis::try_from(self.random.below(to_index(unsynced) + 1)).expect("small");
        node.log.truncate(to_index(len(&node.log) - lost));
        node.truncations += 1;
        node.fetch_id += 1;
        node.wake = None;
        self.later(10, 5_000, Happening::Restart(id));
    }

    /// Injects a random fault, and schedules the next: a crash, network cut, snapshot, resignation
    /// or lost disk. Sometimes it repairs the network instead.
    pub(super) fn fault(&mut self) {
        if !self.faulty {
            return;
        }
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        let id = *self.random.choose(&ids);
        match self.below(12) {
            0..=2 => self.crash(id),
            3 => {
                // The leader crashes.
                let leads = |node: &Node| {
                    matches!(node.machine.as_ref().map(Machine::role), Some(Role::Leader(_)))
                };
                let leader = self.nodes.iter().find(|(_, node)| leads(node)).map(|(id, _)| *id);
                if let Some(leader) = leader {
                    self.crash(leader);
                }
            }
            4..=5 => {
                // One link is cut, in one direction.
                let other = *self.random.choose(&ids);
                self.cut.insert((id, other));
            }
            // The node is cut off from all others.
            6 => self.cut.extend(ids.iter().flat_map(|other| [(id, *other), (*other, id)])),
            7 => self.take_snapshot(id),
            8 => self.step(id, Event::Resign),
            9 if self.nodes[&id].directory == 0 => self.empty_disk(id),
            9 => self.lose_disk(id),
            _ => self.cut.clear(),
        }
        self.later(50, 1_500, Happening::Fault);
    }

    /// Gives a fixed voter an empty disk, which the others cannot tell from its old one. No quorum
    /// survives that for a majority, so all other voters must have complete logs.
    fn empty_disk(&mut self, id: NodeId) {
        if self.nodes.values().any(|node| node.is_incomplete || node.log.is_empty()) {
            return;
        }
        self.crash(id);
        self.checker.forget_votes(id);
        let down_until = self.now + REPLACEMENT_MS;
        let node = self.nodes.get_mut(&id).expect("a node");
        // The counters stay, so that the node ignores syncs and responses from before the loss.
        let Node { truncations, fetch_id, .. } = *node;
        let lost_log = std::mem::take(&mut node.log);
        *node = Node { truncations, fetch_id, down_until, lost_log, ..Node::default() };
        self.at_time(down_until, Happening::Restart(id));
    }

    /// Deletes the committed part of the log.
    fn take_snapshot(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a node");
        let committed = node.high_watermark();
        if committed > node.start {
            node.start = committed;
            let snapshot = OffsetAndEpoch::new(committed, node.log[to_index(committed) - 1].epoch);
            self.step(id, Event::SnapshotWritten(snapshot));
            self.step(id, Event::Cleaned { start: committed, oldest: snapshot });
        }
    }
}
