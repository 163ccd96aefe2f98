//! Records events for the cluster's history: why groups rebalance, and who destroys their offsets.
//! No decision depends on these events.

use std::sync::Arc;

use crate::classic::ClassicGroup;
use crate::machine::{Group, GroupMachine};
use crate::step::Step;
use vltava_protocol::events::{Event, Kind, Recorder};
use vltava_protocol::types::Offset;
use vltava_protocol::undo::{How, LostOffsets};

// What a member did. Each text must read well after one member's name and after several.
pub(crate) const JOINED: &str = "joined";
pub(crate) const LEFT: &str = "left";
pub(crate) const SILENT: &str = "dropped out, because no heartbeat came within the session timeout";
pub(crate) const NOT_REJOINED: &str =
    "dropped out, because no JoinGroup came within max.poll.interval.ms";
pub(crate) const NOT_SYNCED: &str =
    "dropped out, because no SyncGroup came within max.poll.interval.ms";
pub(crate) const NOT_REVOKED: &str =
    "dropped out, because revoking took longer than max.poll.interval.ms";
pub(crate) const EXPELLED: &str = "had to join again, because all sessions were ended";

/// Appends the reason that a client has given, if any, to the description of its `action`.
pub(crate) fn with_reason(action: &str, reason: Option<&str>) -> String {
    match reason.filter(|reason| !reason.is_empty()) {
        Some(reason) => format!("{action}, with the reason \"{reason}\""),
        None => action.to_owned(),
    }
}

impl Step {
    /// Records what a member did. The member is named by its client id and host, because its
    /// member id changes each time that it joins.
    pub(crate) fn record_member_event(
        &self,
        group: &str,
        client_id: &str,
        host: &str,
        action: &str,
    ) {
        let members = vec![format!("{client_id} at {}", host.trim_start_matches('/'))];
        self.events.record(Event { members, ..Kind::Rebalance.event(action).with_group(group) });
    }

    /// Records a rebalance that no member has caused.
    pub(crate) fn record_rebalance_cause(&self, group: &str, why: &str) {
        self.events.record(
            Kind::Rebalance.event(format!("a rebalance began, because {why}")).with_group(group),
        );
    }
}

impl ClassicGroup {
    /// Records what a member of this group did. Does nothing for an unknown member.
    pub(crate) fn record_member_event(&self, member_id: &str, action: &str, step: &Step) {
        if let Some(member) = self.members.get(member_id) {
            step.record_member_event(&self.id, &member.client_id, &member.client_host, action);
        }
    }

    /// Starts a rebalance that no member has caused.
    pub(crate) fn rebalance_because(&mut self, why: &str, step: &mut Step) {
        step.record_rebalance_cause(&self.id, why);
        self.prepare_rebalance(why, step);
    }
}

impl GroupMachine {
    /// Sets the receiver of events.
    pub fn with_recorder(mut self, events: Recorder) -> Self {
        self.events = events;
        self
    }

    /// Records what some members of a group with server-side assignment did.
    pub(crate) fn record_member_event(
        &self,
        group_id: &str,
        members: &[Arc<str>],
        action: &str,
        step: &Step,
    ) {
        let Some(group) = self.groups.get(group_id).and_then(Group::modern) else { return };
        for (client_id, host) in members.iter().filter_map(|id| group.client(id)) {
            step.record_member_event(group_id, client_id, host, action);
        }
    }

    /// Records that a group's offsets were reset, deleted or have expired. `moved` is the sum of
    /// the distances from the old offsets to the new ones, negative if they moved back.
    pub(crate) fn record_offset_loss(&self, lost: &LostOffsets, moved: Offset) {
        let direction = if moved < 0 { "back" } else { "forward" };
        let mut event = match lost.how {
            How::Reset => Kind::Data
                .event(format!("reset the offsets, {direction} by {} in all", moved.unsigned_abs()))
                .by(&lost.who),
            How::Deleted => Kind::Data.event("deleted the offsets").by(&lost.who),
            How::Expired => {
                Kind::Data.event("the offsets expired, because of offsets.retention.minutes")
            }
            How::WithTopic => return,
        };

        for position in &lost.positions {
            event.add_partition(&position.topic, position.partition);
        }
        self.events.record(event.with_group(&lost.group));
    }
}
