//! What a leader knows of its followers' copies of the records before its log start, and what it
//! tells the controller if a command has deleted those records. Pure.

use super::{Machine, UNKNOWN};
use vltava_protocol::ordered_start::OrderedStart;
use vltava_protocol::types::{NodeId, Offset};

/// The followers' copies of the records before an offset, from the worst case to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::partition) enum Copies {
    /// Every follower has reported that it has none of the records.
    Lost,
    /// A follower that is out of sync has some of them, or has not reported yet.
    OutOfSync,
    /// A follower in sync has not reported yet.
    Unreported,
    /// A follower in sync has some of them.
    InSync,
}

impl Machine {
    /// Has the controller learn that a command has deleted the records before `offset`, if a follower
    /// out of sync may still have some. True if there is a new proposal, which carries the report.
    pub(in crate::partition) fn check_ordered_start(&mut self, offset: Offset) -> bool {
        if self.has_absentee_before(offset) {
            self.start_to_report = self.start_to_report.max(offset);
        }
        let is_due =
            self.unreported_start().is_some() && self.proposed.is_none() && self.begun.is_some();
        if is_due {
            self.propose(self.isr.clone());
        }
        is_due
    }

    /// Whether no later leader would serve the deleted records before `offset`, once the followers
    /// in sync have deleted them.
    pub(in crate::partition) fn is_deletion_safe(&self, offset: Offset) -> bool {
        self.leads() && (offset <= self.reported_start || !self.has_absentee_before(offset))
    }

    /// Whether a follower out of sync may have records before `offset`.
    fn has_absentee_before(&self, offset: Offset) -> bool {
        let mut absentees = self.followers.iter().filter(|follower| !self.is_in_sync(follower.id));
        absentees.any(|follower| follower.log_start.max(0) < offset)
    }

    /// The deletion that the controller has yet to learn of.
    pub(super) fn unreported_start(&self) -> Option<OrderedStart> {
        let start = OrderedStart { leader_epoch: self.leader_epoch, offset: self.start_to_report };
        (start.offset > self.reported_start).then_some(start)
    }

    /// Notes that the controller has received the report `reported`.
    pub(super) fn note_start_reported(&mut self, reported: Option<OrderedStart>) {
        if let Some(start) = reported.filter(|start| start.leader_epoch == self.leader_epoch) {
            self.reported_start = self.reported_start.max(start.offset);
        }
    }

    /// Whether the replica on the node `id` follows this leader.
    pub(in crate::partition) fn has_follower(&self, id: NodeId) -> bool {
        self.follower(id).is_some()
    }

    /// The best copy that a follower has of the records before `offset`.
    pub(in crate::partition) fn copies_before(&self, offset: Offset) -> Copies {
        let candidates = self.followers.iter().filter(|follower| follower.log_start < offset);
        let copies = candidates.map(|follower| {
            if !self.is_in_sync(follower.id) {
                Copies::OutOfSync
            } else if follower.log_start == UNKNOWN {
                Copies::Unreported
            } else {
                Copies::InSync
            }
        });
        copies.max().unwrap_or(Copies::Lost)
    }
}
