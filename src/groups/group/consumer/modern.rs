//! The interface of groups whose coordinator assigns, for consumer groups.

use super::group::ConsumerGroup;
use super::member::Owned;
use super::records;
use super::regex::Resolved;
use crate::coordinator::machine::StoredRecord;
use crate::group::kind::GroupKind;
use crate::group::machine::Timer;
use crate::group::modern::ModernGroup;
use crate::group::modern::member::MemberState;
use crate::group::modern::offsets::{Read, Reader};
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::Millis;
use crate::wire::stored::group::{GroupKey, GroupValue};

impl ModernGroup for ConsumerGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Consumer
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.topics.contains_key(topic) || self.resolved.values().any(|r| r.topics.contains(topic))
    }

    fn reader(&self, member_id: &str) -> Option<Reader> {
        let member = self.members.get(member_id)?;
        Some(Reader { epoch: member.current.epoch, is_classic: member.is_classic() })
    }

    fn reads_since(&self, member_id: &str, (_, topic, partition): Read<'_>) -> Option<i32> {
        let current = &self.members.get(member_id)?.current;
        let since = |owned: &Owned| owned.get(&topic)?.get(&partition).copied();
        since(&current.assigned).or_else(|| since(&current.revoking))
    }

    /// The last change was that nobody is left.
    fn empty_since(&self) -> Option<Millis> {
        self.members.is_empty().then_some(self.volatile.changed_at)
    }

    fn tombstones(&self, out: &mut Vec<StoredRecord>) {
        self.write_common_tombstones(out);
        for expression in self.resolved.keys() {
            out.push(records::regex(&self.id, expression, None));
        }
        if self.has_partition_metadata {
            out.push(records::partition_metadata(&self.id, None));
        }
        out.push(records::metadata(&self.id, None));
    }

    fn replay(&mut self, key: GroupKey, value: Option<GroupValue>, written: Millis) -> bool {
        match (key, value) {
            (
                GroupKey::ConsumerGroupMetadata(_),
                Some(GroupValue::ConsumerGroupMetadata(value)),
            ) => {
                (self.epochs.group, self.epochs.metadata_hash) = (value.epoch, value.metadata_hash);
                self.volatile.changed_at = written;
            }
            (GroupKey::ConsumerGroupMetadata(_), None) => return false,
            (GroupKey::ConsumerGroupPartitionMetadata(_), value) => {
                self.has_partition_metadata = value.is_some();
            }
            (
                GroupKey::ConsumerGroupTargetAssignmentMetadata(_),
                Some(GroupValue::ConsumerGroupTargetAssignmentMetadata(value)),
            ) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            (GroupKey::ConsumerGroupTargetAssignmentMetadata(_), None) => {
                self.epochs.assignment = -1;
            }
            (
                GroupKey::ConsumerGroupRegularExpression(key),
                Some(GroupValue::ConsumerGroupRegularExpression(value)),
            ) => {
                let resolved = Resolved {
                    topics: value.topics.into_iter().collect(),
                    version: value.version,
                    timestamp: value.timestamp,
                };
                self.resolved.insert(key.regular_expression, resolved);
            }
            (GroupKey::ConsumerGroupRegularExpression(key), None) => {
                self.resolved.remove(&key.regular_expression);
            }
            (key, value) => self.replay_member(key, value),
        }
        true
    }

    fn watch_all(&self, image: &Image, step: &mut Step) {
        let settings = step.settings.consumer.of_group(image, &self.id);
        for (member_id, member) in &self.members {
            let classic = member.subscription.classic.as_ref();
            let session_ms = classic.map(|classic| Millis::from(classic.session_timeout_ms));
            step.watch(&self.id, member_id, session_ms.unwrap_or(settings.session_timeout_ms));
            if member.current.state == MemberState::UnrevokedPartitions && classic.is_none() {
                let timer = Timer::Revocation { group: self.id.clone(), member: member_id.clone() };
                step.wake(timer, Millis::from(member.subscription.rebalance_timeout_ms));
            }
        }
    }

    fn topics_changed(&mut self, _: &Image, _: &Image, _: &mut Step) {
        self.volatile.is_fresh = false;
    }
}
