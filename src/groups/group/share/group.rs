//! The state of one share group. Each change updates memory and writes a record, or replays that record with the same
//! code.
//!
//! Decides nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::calls::Calls;
use super::member::{Member, Subscription};
use super::records;
use super::states::States;
use crate::coordinator::machine::StoredRecord;
use crate::group::kind::GroupKind;
use crate::group::modern::ModernGroup;
use crate::group::modern::assign::Target;
use crate::group::modern::epochs::Epochs;
use crate::group::modern::records::common_writers;
use crate::group::modern::subscribers::{Subscribers, recount};
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::Millis;
use crate::wire::stored::group::{
    GroupKey, GroupValue, ShareGroupMetadataValue, ShareGroupTargetAssignmentMetadataValue,
};

/// The epoch of a group that nobody has joined yet.
const FIRST_EPOCH: i32 = 1;

/// A share group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShareGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epochs: Epochs,
    pub(crate) members: BTreeMap<Arc<str>, Member>,
    pub(crate) targets: BTreeMap<Arc<str>, Target>,
    /// The number of members that subscribe to each topic.
    pub(crate) topics: Subscribers,
    /// The partitions with state at the share coordinator.
    pub(crate) states: States,
    /// State without records.
    pub(crate) volatile: Volatile,
}

/// The part of a group's state that is not written. It starts anew when the shard is loaded.
#[derive(Clone, Default)]
pub(crate) struct Volatile {
    /// Whether the last heartbeat has checked the hash, and topics have not changed since.
    pub(crate) is_fresh: bool,
    /// When the group's epoch was last raised.
    pub(crate) changed_at: Millis,
    /// The requests to the share coordinator that may be open.
    pub(crate) calls: Calls,
    /// Until then nothing is asked, because the share coordinator has just refused.
    pub(crate) paused_until: Millis,
}

impl fmt::Debug for Volatile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Volatile")
    }
}

impl PartialEq for Volatile {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

common_writers!(ShareGroup, ShareGroupTargetAssignmentMetadataValue, Target);

impl ShareGroup {
    /// A group without members.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            // In Kafka too, so the first member gets epoch 2.
            epochs: Epochs { group: FIRST_EPOCH, assignment: FIRST_EPOCH, ..Epochs::default() },
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            topics: Subscribers::new(),
            states: States::default(),
            volatile: Volatile::default(),
        }
    }

    // Changes that write a record.

    pub(crate) fn write_epoch(&mut self, epoch: i32, hash: i64, out: &mut Vec<StoredRecord>) {
        let value = ShareGroupMetadataValue { epoch, metadata_hash: hash, ..Default::default() };
        out.push(records::metadata(&self.id, Some(value)));
        self.epochs.raise(epoch, hash);
    }

    /// Raises the group's epoch without a reason in its members or topics.
    pub(super) fn raise_epoch(&mut self, epoch: i32, step: &mut Step) {
        self.write_epoch(epoch, self.epochs.metadata_hash, &mut step.out.records);
        if self.members.is_empty() {
            // Nobody waits for an assignment.
            self.write_target_epoch(epoch, 0, &mut step.out.records);
        }
    }

    pub(crate) fn write_member(
        &mut self,
        member_id: &Arc<str>,
        subscription: Subscription,
        out: &mut Vec<StoredRecord>,
    ) {
        let value = records::write_member(&subscription);
        out.push(records::member(&self.id, member_id, Some(value)));
        self.subscribe(member_id, subscription);
    }

    pub(crate) fn write_current(&mut self, member: Member, out: &mut Vec<StoredRecord>) {
        let value = records::write_current(&member);
        out.push(records::current(&self.id, &member.id, Some(value)));
        self.members.insert(member.id.clone(), member);
    }

    pub(crate) fn write_removal(&mut self, member_id: &str, out: &mut Vec<StoredRecord>) {
        self.write_member_tombstones(member_id, out);
        self.remove(member_id);
    }

    /// Writes the partitions with state at the share coordinator as they are now.
    pub(crate) fn write_states(&self, out: &mut Vec<StoredRecord>) {
        out.push(records::states(&self.id, Some(records::write_states(&self.states))));
    }

    // Changes in memory.

    /// Stores a member's subscription. An unknown member is added.
    fn subscribe(&mut self, member_id: &Arc<str>, subscription: Subscription) {
        let member = self.members.remove(member_id);
        let mut member = member.unwrap_or_else(|| Member::new(member_id.clone()));
        self.count(&member.subscription, false);
        self.count(&subscription, true);
        member.subscription = subscription;
        self.members.insert(member_id.clone(), member);
    }

    fn count(&mut self, subscription: &Subscription, is_more: bool) {
        for name in &subscription.topics {
            recount(&mut self.topics, name, is_more);
        }
    }

    fn remove(&mut self, member_id: &str) {
        self.targets.remove(member_id);
        if let Some(member) = self.members.remove(member_id) {
            self.count(&member.subscription, false);
        }
    }

    fn replay_member(&mut self, key: GroupKey, value: Option<GroupValue>) {
        match (key, value) {
            (
                GroupKey::ShareGroupMemberMetadata(key),
                Some(GroupValue::ShareGroupMemberMetadata(value)),
            ) => self.subscribe(&key.member_id.into(), records::read_member(value)),
            (GroupKey::ShareGroupMemberMetadata(key), None) => self.remove(&key.member_id),
            (
                GroupKey::ShareGroupTargetAssignmentMember(key),
                Some(GroupValue::ShareGroupTargetAssignmentMember(value)),
            ) => {
                self.targets.insert(key.member_id.into(), records::read_target(value));
            }
            (GroupKey::ShareGroupTargetAssignmentMember(key), None) => {
                self.targets.remove(key.member_id.as_str());
            }
            (
                GroupKey::ShareGroupCurrentMemberAssignment(key),
                Some(GroupValue::ShareGroupCurrentMemberAssignment(value)),
            ) => {
                // Kafka writes the member first, but compaction may have removed that record.
                let id: Arc<str> = key.member_id.into();
                let member = self.members.entry(id.clone()).or_insert_with(|| Member::new(id));
                (member.epoch, member.previous_epoch, member.assigned) =
                    records::read_current(value);
            }
            (GroupKey::ShareGroupCurrentMemberAssignment(key), None) => {
                if let Some(member) = self.members.get_mut(key.member_id.as_str()) {
                    (member.epoch, member.previous_epoch) = (0, -1);
                    member.assigned.clear();
                }
            }
            _ => {}
        }
    }
}

impl ModernGroup for ShareGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Share
    }

    fn state_name(&self) -> &'static str {
        if self.members.is_empty() { "Empty" } else { "Stable" }
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    fn tombstones(&self, out: &mut Vec<StoredRecord>) {
        self.write_common_tombstones(out);
        out.push(records::states(&self.id, None));
        out.push(records::metadata(&self.id, None));
    }

    fn replay(&mut self, key: GroupKey, value: Option<GroupValue>, _: Millis) -> bool {
        match (key, value) {
            (GroupKey::ShareGroupMetadata(_), Some(GroupValue::ShareGroupMetadata(value))) => {
                (self.epochs.group, self.epochs.metadata_hash) = (value.epoch, value.metadata_hash);
            }
            (GroupKey::ShareGroupMetadata(_), None) => return false,
            (
                GroupKey::ShareGroupTargetAssignmentMetadata(_),
                Some(GroupValue::ShareGroupTargetAssignmentMetadata(value)),
            ) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            (GroupKey::ShareGroupTargetAssignmentMetadata(_), None) => {
                self.epochs.assignment = -1;
            }
            (
                GroupKey::ShareGroupStatePartitionMetadata(_),
                Some(GroupValue::ShareGroupStatePartitionMetadata(value)),
            ) => self.states = records::read_states(value),
            (GroupKey::ShareGroupStatePartitionMetadata(_), None) => {
                self.states = States::default();
            }
            (key, value) => self.replay_member(key, value),
        }
        true
    }

    fn watch_all(&self, image: &Image, step: &mut Step) {
        let settings = step.settings.share.of_group(image, &self.id);
        for member_id in self.members.keys() {
            step.watch(&self.id, member_id, Millis::from(settings.session_timeout_ms));
        }
    }

    fn topics_changed(&mut self, before: &Image, image: &Image, step: &mut Step) {
        self.volatile.is_fresh = false;
        self.volatile.calls.inherit(&self.states, step.now);
        self.volatile.calls.keep(|topic| image.topics.by_id(topic).is_some());
        if self.states.forget_deleted(before, image) {
            self.write_states(&mut step.out.records);
        }
    }
}
