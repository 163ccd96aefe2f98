//! Whom a voter may elect while its log is *incomplete*: it was empty or damaged, and has not caught
//! up with a leader since. Pure, as all of [`machine`](crate::machine).
//!
//! A majority has each committed record, so any majority of votes includes one that demands it of
//! the candidate. A voter with a new disk may have been that one, and cannot know what it had. So
//! it waits until all other voters have shown their logs in requests for votes, and then supports
//! only the best log. Apache Kafka's voters do not wait.
//!
//! At a cluster's first start nobody has records. So an empty voter supports an empty candidate,
//! unless it has seen a log with records. Only a majority of empty voters can elect one.

use std::collections::BTreeMap;

use crate::machine::Machine;
use crate::machine::role::Role;
use crate::machine::shape::OffsetAndEpoch;
use crate::machine::step::Effect;
use crate::voters::ReplicaKey;
use vltava_protocol::types::NodeId;
use vltava_runtime::faults;

/// Where the logs of the other voters have ended in their latest requests for votes.
pub(crate) type OtherLogs = BTreeMap<NodeId, OffsetAndEpoch>;

impl Machine {
    /// Says whether the log may lack records that this voter has once acknowledged.
    pub(crate) fn with_incomplete_log(self, is_incomplete: bool) -> Self {
        Self { incomplete: is_incomplete.then(OtherLogs::new), ..self }
    }

    /// Remembers that the log of `candidate` ends at `end`, if this node's log is incomplete.
    pub(super) fn note_other_log(&mut self, candidate: ReplicaKey, end: OffsetAndEpoch) {
        if self.voters().contains(candidate)
            && let Some(others) = &mut self.incomplete
        {
            others.insert(candidate.id, end);
        }
    }

    /// Whether a candidate's log, which ends at `end`, has all committed records that this node's
    /// log may have lost.
    pub(super) fn covers_lost_records(&self, end: OffsetAndEpoch) -> bool {
        // The repair of a damaged log knows exactly what is lost.
        if self.lost.offset > 0 {
            return end.offset >= self.lost.offset && end.epoch >= self.lost.epoch;
        }
        let Some(others) = &self.incomplete else { return true };
        // A deliberate bug, which the simulation must find.
        if faults::is_planted("empty-voter-elects-anybody") {
            return true;
        }

        let is_best =
            others.values().all(|other| (end.epoch, end.offset) >= (other.epoch, other.offset));
        let is_first_start = end.offset == 0;
        let has_seen_all = !self.voters().is_empty()
            && self.other_voters().iter().all(|id| others.contains_key(id));
        is_best && (is_first_start || has_seen_all)
    }

    /// Ends the restriction of this node's vote, if it has one.
    pub(super) fn complete_log(&mut self) -> Option<Effect> {
        self.incomplete.take()?;
        Some(Effect::LogComplete)
    }

    /// Ends the restriction of this node's vote if the log has all committed records on its disk.
    pub(super) fn complete_log_if_caught_up(&mut self) -> Option<Effect> {
        self.incomplete.as_ref()?;
        let shape = &self.shape;
        let is_complete = match &self.role {
            Role::Leader(_) => true,
            // This node founds the cluster, so nothing was committed before.
            Role::Candidate(_) => shape.end == 0,
            role => role.known_leader().is_some_and(|leader| {
                // A new leader's high watermark may be too low, but all that was committed earlier
                // lies before its own epoch.
                let has_earlier_epochs = shape.last_epoch() == self.epoch();
                // The leader counts the old disk's records until a fetch matches its log. Only the
                // answer to such a fetch sets `high_watermark`, and `goal` shows that there is one.
                let has_committed = leader.goal.is_none()
                    || leader.high_watermark.is_some_and(|committed| shape.end >= committed);
                leader.is_live && has_earlier_epochs && has_committed && shape.synced == shape.end
            }),
        };
        if is_complete { self.complete_log() } else { None }
    }
}
