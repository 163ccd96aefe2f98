//! Tells the cluster's history why groups rebalance, and who destroys their offsets. No decision depends on it.

use std::sync::Arc;

use crate::classic::ClassicGroup;
use crate::machine::{Group, GroupMachine};
use crate::step::Step;
use vltava_protocol::events::{Event, Kind, Recorder};
use vltava_protocol::types::Offset;
use vltava_protocol::undo::{How, LostOffsets};

// What members have done, in words that fit one of them and several.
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

/// Adds the reason that a client has given.
pub(crate) fn with_reason(deed: &str, reason: Option<&str>) -> String {
    match reason.filter(|reason| !reason.is_empty()) {
        Some(reason) => format!("{deed}, with the reason \"{reason}\""),
        None => deed.to_owned(),
    }
}

impl Step {
    /// Records a member's deed, by its client id and host: its member id changes each time that it joins.
    pub(crate) fn tell(&self, group: &str, (client_id, host): (&str, &str), deed: &str) {
        let members = vec![format!("{client_id} at {}", host.trim_start_matches('/'))];
        self.events.record(Event { members, ..Kind::Rebalance.event(deed).of_group(group) });
    }

    /// Records a rebalance that no member has caused.
    pub(crate) fn tell_cause(&self, group: &str, why: &str) {
        self.events.record(
            Kind::Rebalance.event(format!("a rebalance began, because {why}")).of_group(group),
        );
    }
}

impl ClassicGroup {
    pub(crate) fn tell(&self, member_id: &str, deed: &str, step: &Step) {
        if let Some(member) = self.members.get(member_id) {
            step.tell(&self.id, (&member.client_id, &member.client_host), deed);
        }
    }

    /// Starts a rebalance that no member has caused.
    pub(crate) fn rebalance_because(&mut self, why: &str, step: &mut Step) {
        step.tell_cause(&self.id, why);
        self.prepare_rebalance(why, step);
    }
}

impl GroupMachine {
    /// Sets the receiver of events.
    pub fn with_recorder(mut self, events: Recorder) -> Self {
        self.events = events;
        self
    }

    /// Records a deed of members of a group with server-side assignment.
    pub(crate) fn tell(&self, group_id: &str, members: &[Arc<str>], deed: &str, step: &Step) {
        let group = self.groups.get(group_id).and_then(Group::modern);
        members
            .iter()
            .filter_map(|id| group?.client(id))
            .for_each(|client| step.tell(group_id, client, deed));
    }

    /// `moved` is the sum of the distances from the old offsets to the new ones.
    pub(crate) fn tell_loss(&self, lost: &LostOffsets, moved: Offset) {
        let way = if moved < 0 { "back" } else { "forward" };
        let mut event = match lost.how {
            How::Reset => Kind::Data
                .event(format!("reset the offsets, {way} by {} in all", moved.unsigned_abs()))
                .by(&lost.who),
            How::Deleted => Kind::Data.event("deleted the offsets").by(&lost.who),
            How::Expired => {
                Kind::Data.event("the offsets expired, because of offsets.retention.minutes")
            }
            How::WithTopic => return,
        };
        lost.positions.iter().for_each(|at| event.add_partition(&at.topic, at.partition));
        self.events.record(event.of_group(&lost.group));
    }
}
