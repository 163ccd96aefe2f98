//! A type-erased interface to groups with server-side assignment, used by the shard's state machine.

use std::any::Any;
use std::sync::Arc;

use super::checks::not_found;
use super::group::GroupOf;
use super::member::{LEFT_TEMPORARILY, MemberState};
use super::offsets::{Read, Reader};
use super::protocol::Protocol;
use super::records::Change;
use crate::kind::GroupKind;
use crate::machine::GroupMachine;
use crate::step::Step;
use vltava_coordinator::StoredRecord;
use vltava_metadata::Image;
use vltava_protocol::error::ApiError;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::stored::group::{GroupKey, GroupValue};
use vltava_runtime::faults;

/// A [`GroupOf`] without the type of its protocol.
pub(crate) trait ModernGroup: Any {
    fn kind(&self) -> GroupKind;

    /// Kafka's name of the group's state.
    fn state_name(&self) -> &'static str;

    fn member_count(&self) -> usize;

    /// The ids of all members, sorted.
    fn member_ids(&self) -> Vec<Arc<str>>;

    /// Whether members subscribe to the topic.
    fn is_subscribed(&self, topic: &str) -> bool;

    /// The client id and the host of a member.
    fn client(&self, member_id: &str) -> Option<(&str, &str)>;

    /// The epoch and protocol of the member with this id, for checking its offset requests.
    fn reader(&self, member_id: &str) -> Option<Reader>;

    /// The epoch since which the member has owned the partition; none if it does not own it.
    fn reads_since(&self, member_id: &str, read: Read<'_>) -> Option<i32>;

    /// Whether the member must revoke within its rebalance timeout. A static member that has left temporarily has its
    /// session timeout instead.
    fn is_revoking(&self, member_id: &str) -> bool;

    /// When the last member left. None if the group has members, and for share groups, which do not
    /// expire.
    fn empty_since(&self) -> Option<Millis>;

    /// Removes members, so that the others get their partitions or tasks.
    fn fence(&mut self, members: &[Arc<str>], image: &Image, step: &mut Step);

    /// Writes the tombstones of the whole group, in reverse order of creation.
    fn tombstones(&self, out: &mut Vec<StoredRecord>);

    /// Replays a record with the timestamp `written` while the shard is loading. False if it deletes the group.
    fn replay(&mut self, key: GroupKey, value: Option<GroupValue>, written: Millis) -> bool;

    /// Starts the timers of all members after loading.
    fn start_member_timers(&self, image: &Image, step: &mut Step);

    /// Notes that topics or racks changed since `before`. The next heartbeat checks whether to reassign.
    fn topics_changed(&mut self, before: &Image, image: &Image, step: &mut Step);
}

impl<P: Protocol> ModernGroup for GroupOf<P> {
    fn kind(&self) -> GroupKind {
        P::KIND
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn member_ids(&self) -> Vec<Arc<str>> {
        self.members.keys().cloned().collect()
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        P::is_subscribed(self, topic)
    }

    fn client(&self, member_id: &str) -> Option<(&str, &str)> {
        self.members.get(member_id).map(|member| P::client(&member.profile))
    }

    fn reader(&self, member_id: &str) -> Option<Reader> {
        let member = self.members.get(member_id)?;
        Some(Reader { epoch: member.current.epoch, is_classic: member.is_classic() })
    }

    fn reads_since(&self, member_id: &str, read: Read<'_>) -> Option<i32> {
        let current = &self.members.get(member_id)?.current;
        let since = |assigned| self.specific.reads_since(assigned, read);
        since(&current.assigned).or_else(|| since(&current.revoking))
    }

    fn is_revoking(&self, member_id: &str) -> bool {
        self.members.get(member_id).is_some_and(|member| {
            member.current.state == MemberState::Unrevoked
                && member.current.epoch != LEFT_TEMPORARILY
        })
    }

    fn empty_since(&self) -> Option<Millis> {
        // In an empty group, the last change was the departure of its last member.
        (self.members.is_empty() && P::KIND != GroupKind::Share).then_some(self.changed_at)
    }

    fn fence(&mut self, members: &[Arc<str>], image: &Image, step: &mut Step) {
        for member_id in members {
            self.write_removal(member_id, &mut step.out.records);
            step.cancel_all(&self.id, member_id);
        }
        P::members_left(self, image, step);
        if self.members.is_empty() {
            // An empty group has nothing to assign, so its next member need not wait for an assignment.
            self.write_target_epoch(0, &mut step.out.records);
        }
    }

    fn tombstones(&self, out: &mut Vec<StoredRecord>) {
        for id in self.members.keys() {
            out.push(P::record(&self.id, &Change::Current(id.clone(), None)));
        }
        for id in self.targets.keys() {
            out.push(P::record(&self.id, &Change::Target(id.clone(), None)));
        }
        out.push(P::record(&self.id, &Change::TargetEpoch(None)));

        for id in self.members.keys() {
            out.push(P::record(&self.id, &Change::Profile(id.clone(), None)));
        }
        self.specific.tombstones(&self.id, out);
    }

    fn replay(&mut self, key: GroupKey, value: Option<GroupValue>, written: Millis) -> bool {
        P::replay(self, key, value, written)
    }

    fn start_member_timers(&self, image: &Image, step: &mut Step) {
        // A deliberate bug, which the simulator must find: sessions never end after a failover.
        if faults::is_planted("group-loaded-without-sessions") {
            return;
        }
        let settings = P::settings(&step.settings).with_group_overrides(P::KIND, image, &self.id);
        for member in self.members.values() {
            let classic_ms = P::classic_session_ms(&member.profile);
            step.set_session_timer(
                &self.id,
                &member.id,
                classic_ms.unwrap_or(settings.session_ms()),
            );
            if member.current.state == MemberState::Unrevoked && classic_ms.is_none() {
                self.set_revocation_timer(member, step);
            }
        }
    }

    fn topics_changed(&mut self, before: &Image, image: &Image, step: &mut Step) {
        self.has_checked_topics = false;
        P::topics_changed(self, before, image, step);
    }
}

impl GroupMachine {
    /// The group with this id, if it has the protocol `P`. Error: `GROUP_ID_NOT_FOUND`.
    pub(crate) fn group<P: Protocol>(&self, id: &str) -> Result<&GroupOf<P>, ApiError> {
        let group = self.groups.get(id).ok_or_else(|| no_such_group(id))?;
        group
            .modern()
            .and_then(|group| (group as &dyn Any).downcast_ref())
            .ok_or_else(|| other_kind(P::KIND, id))
    }

    /// Like [`Self::group`], but returns a mutable reference.
    pub(crate) fn group_mut<P: Protocol>(&mut self, id: &str) -> Result<&mut GroupOf<P>, ApiError> {
        let group = self.groups.get_mut(id).ok_or_else(|| no_such_group(id))?;
        group
            .modern_mut()
            .and_then(|group| (group as &mut dyn Any).downcast_mut())
            .ok_or_else(|| other_kind(P::KIND, id))
    }
}

fn no_such_group(group_id: &str) -> ApiError {
    not_found(format!("Group {group_id} not found."))
}

/// The error for a group that has another protocol than the one `wanted`.
pub(crate) fn other_kind(wanted: GroupKind, group_id: &str) -> ApiError {
    not_found(format!("Group {group_id} is not a {} group.", wanted.name()))
}
