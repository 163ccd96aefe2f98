//! The state of one consumer group. Each change updates memory and writes a record, or replays that record with the
//! same code.
//!
//! Decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use super::member::{Current, Member, Subscription};
use super::records;
use super::regex::Resolved;
use crate::coordinator::machine::StoredRecord;
use crate::group::modern::assign::Target;
use crate::group::modern::epochs::Epochs;
use crate::group::modern::owners::Owners;
use crate::group::modern::records::common_writers;
use crate::group::modern::subscribers::{Subscribers, recount};
use crate::types::{Millis, PartitionId, TopicId};
use crate::wire::stored::group::{
    ConsumerGroupMetadataValue, ConsumerGroupTargetAssignmentMetadataValue, GroupKey, GroupValue,
};

/// The state of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// No members.
    Empty,
    /// The target assignment is older than the group's epoch.
    Assigning,
    /// Some members have not reached the target assignment.
    Reconciling,
    /// All members have their target assignment.
    Stable,
}

impl State {
    /// Kafka's name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConsumerGroup {
    pub(crate) id: Arc<str>,
    pub(crate) epochs: Epochs,
    pub(crate) members: BTreeMap<Arc<str>, Member>,
    /// The member ids of static members, by instance id.
    pub(crate) instances: BTreeMap<Arc<str>, Arc<str>>,
    pub(super) targets: BTreeMap<Arc<str>, Target>,
    /// The owner of each partition. A member owns a partition until it has revoked it.
    owners: Owners<(TopicId, PartitionId)>,
    /// The number of members that subscribe to each topic by name.
    pub(crate) topics: Subscribers,
    /// The number of members that subscribe by each regular expression.
    pub(crate) regexes: Subscribers,
    /// The topics of each regular expression.
    pub(crate) resolved: BTreeMap<String, Resolved>,
    /// Whether there is a record with the topics' partitions, as Kafka wrote before 4.1.
    pub(super) has_partition_metadata: bool,
    /// State without records.
    pub(crate) volatile: Volatile,
}

/// The part of a group's state that is not written. It starts anew when the shard is loaded.
#[derive(Clone, Default)]
pub(crate) struct Volatile {
    /// Whether the last heartbeat has resolved the regular expressions and checked the hash, and topics have not
    /// changed since.
    pub(crate) is_fresh: bool,
    /// When the group's epoch was last raised. A new shard takes the time of the record.
    pub(crate) changed_at: Millis,
    /// Classic members that were told to rejoin.
    pub(crate) called: BTreeSet<Arc<str>>,
    /// When the first and the last of the members left that the target assignment still includes.
    leaving: Option<(Millis, Millis)>,
}

/// How long a small group waits for more members to leave before the next assignment, in milliseconds.
const LULL_MS: Millis = 60;

impl Volatile {
    /// A member has left.
    pub(super) fn left(&mut self, now: Millis) {
        let first = self.leaving.map_or(now, |(first, _)| first);
        self.leaving = Some((first, now));
    }

    /// Whether more members may be about to leave. Applications stop their consumers one after the other, and an
    /// assignment between two of them would give partitions to members that are about to leave. Large groups do not
    /// wait, and neither does a group whose clock was set back.
    pub(super) fn is_emptying(&self, members: usize, now: Millis) -> bool {
        let lull_ms = LULL_MS - Millis::try_from(members / 2).unwrap_or(LULL_MS).min(LULL_MS);
        self.leaving.is_some_and(|(first, last)| {
            (last..last + lull_ms).contains(&now) && (first..first + 5 * lull_ms).contains(&now)
        })
    }

    /// The target assignment no longer includes members that have left.
    pub(super) fn assigned(&mut self) {
        self.leaving = None;
    }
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

common_writers!(ConsumerGroup, ConsumerGroupTargetAssignmentMetadataValue, Target);

impl ConsumerGroup {
    /// A group without members.
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            epochs: Epochs::default(),
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            targets: BTreeMap::new(),
            owners: Owners::default(),
            topics: Subscribers::new(),
            regexes: Subscribers::new(),
            resolved: BTreeMap::new(),
            has_partition_metadata: false,
            volatile: Volatile::default(),
        }
    }

    /// The group's state.
    pub(crate) fn state(&self) -> State {
        let is_settled = |member: &Member| member.is_reconciled_to(self.epochs.assignment);
        if self.members.is_empty() {
            State::Empty
        } else if self.epochs.is_assignment_due() {
            State::Assigning
        } else if self.members.values().all(is_settled) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    /// The target assignment of a member. A static member keeps the one of its instance id.
    pub(crate) fn target(&self, member_id: &str) -> Option<&Target> {
        self.targets.get(member_id)
    }

    /// Whether a member owns the partition.
    pub(crate) fn is_owned(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.owners.is_owned(&(topic, partition))
    }

    /// All topics that members subscribe to.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        let by_regex = self.resolved.values().flat_map(|resolved| &resolved.topics);
        self.topics.keys().chain(by_regex).map(String::as_str).collect()
    }

    /// Whether all members subscribe to the same topics, by Kafka's criteria.
    pub(crate) fn is_homogeneous(&self) -> bool {
        let members = self.members.len();
        match self.regexes.values().next() {
            None => self.topics.values().all(|count| *count == members),
            Some(count) => *count == members && self.regexes.len() == 1 && self.topics.is_empty(),
        }
    }

    /// The member with this instance id.
    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Member> {
        self.members.get(self.instances.get(instance_id)?)
    }

    // Changes that write a record.

    pub(crate) fn write_epoch(&mut self, epoch: i32, hash: i64, out: &mut Vec<StoredRecord>) {
        if self.has_partition_metadata {
            out.push(records::partition_metadata(&self.id, None));
            self.has_partition_metadata = false;
        }
        let value = ConsumerGroupMetadataValue { epoch, metadata_hash: hash, ..Default::default() };
        out.push(records::metadata(&self.id, Some(value)));
        self.epochs.raise(epoch, hash);
    }

    pub(crate) fn write_member(
        &mut self,
        member_id: &Arc<str>,
        subscription: Arc<Subscription>,
        out: &mut Vec<StoredRecord>,
    ) {
        let value = records::write_member(&subscription);
        out.push(records::member(&self.id, member_id, Some(value)));
        self.subscribe(member_id, subscription);
    }

    pub(crate) fn write_current(
        &mut self,
        member_id: &Arc<str>,
        current: Current,
        out: &mut Vec<StoredRecord>,
    ) {
        let value = records::write_current(&current);
        out.push(records::current(&self.id, member_id, Some(value)));
        self.move_to(member_id, current);
    }

    pub(crate) fn write_regex(
        &mut self,
        expression: &str,
        resolved: Option<Resolved>,
        out: &mut Vec<StoredRecord>,
    ) {
        match resolved {
            Some(resolved) => {
                let value = records::write_regex(&resolved);
                out.push(records::regex(&self.id, expression, Some(value)));
                self.resolved.insert(expression.into(), resolved);
            }
            None => {
                out.push(records::regex(&self.id, expression, None));
                self.resolved.remove(expression);
            }
        }
    }

    /// Removes a member, and regular expressions that no other member uses.
    pub(crate) fn write_removal(&mut self, member_id: &str, out: &mut Vec<StoredRecord>) {
        self.write_member_tombstones(member_id, out);
        self.remove(member_id);
        self.volatile.called.remove(member_id);
        self.write_unused_regexes(out);
    }

    /// Removes regular expressions without members.
    pub(crate) fn write_unused_regexes(&mut self, out: &mut Vec<StoredRecord>) {
        let is_unused = |name: &&String| !self.regexes.contains_key(*name);
        let unused: Vec<String> = self.resolved.keys().filter(is_unused).cloned().collect();
        for expression in unused {
            self.write_regex(&expression, None, out);
        }
    }

    // Changes in memory.

    /// Stores a member's subscription. An unknown member is added.
    fn subscribe(&mut self, member_id: &Arc<str>, subscription: Arc<Subscription>) {
        let mut member =
            self.members.remove(member_id).unwrap_or_else(|| Member::new(member_id.clone()));
        self.count(&member.subscription, false);
        self.forget_instance(&member);
        self.count(&subscription, true);
        if let Some(instance) = &subscription.instance_id {
            self.instances.insert(instance.clone(), member_id.clone());
        }
        member.subscription = subscription;
        self.members.insert(member_id.clone(), member);
    }

    fn forget_instance(&mut self, member: &Member) {
        if let Some(instance) = &member.subscription.instance_id
            && self.instances.get(instance) == Some(&member.id)
        {
            self.instances.remove(instance);
        }
    }

    fn count(&mut self, subscription: &Subscription, is_more: bool) {
        let regex = Some(&subscription.regex).filter(|regex| !regex.is_empty());
        for name in &subscription.topics {
            recount(&mut self.topics, name, is_more);
        }
        if let Some(name) = regex {
            recount(&mut self.regexes, name, is_more);
        }
    }

    fn move_to(&mut self, member_id: &Arc<str>, current: Current) {
        let before = match self.members.get_mut(member_id) {
            Some(member) => std::mem::replace(&mut member.current, current.clone()),
            None => {
                // Kafka writes the member first, but compaction may have removed that record.
                let member = Member { current: current.clone(), ..Member::new(member_id.clone()) };
                self.members.insert(member_id.clone(), member);
                Current::default()
            }
        };
        self.owners.release(before.partitions(), member_id);
        self.owners.take(current.partitions(), member_id);
    }

    fn remove(&mut self, member_id: &str) {
        self.targets.remove(member_id);
        if let Some(member) = self.members.remove(member_id) {
            self.owners.release(member.current.partitions(), member_id);
            self.count(&member.subscription, false);
            self.forget_instance(&member);
        }
    }

    pub(super) fn replay_member(&mut self, key: GroupKey, value: Option<GroupValue>) {
        match (key, value) {
            (
                GroupKey::ConsumerGroupMemberMetadata(key),
                Some(GroupValue::ConsumerGroupMemberMetadata(value)),
            ) => {
                let subscription = Arc::new(records::read_member(value));
                self.subscribe(&key.member_id.into(), subscription);
            }
            (GroupKey::ConsumerGroupMemberMetadata(key), None) => self.remove(&key.member_id),
            (
                GroupKey::ConsumerGroupTargetAssignmentMember(key),
                Some(GroupValue::ConsumerGroupTargetAssignmentMember(value)),
            ) => {
                self.targets.insert(key.member_id.into(), records::read_target(value));
            }
            (GroupKey::ConsumerGroupTargetAssignmentMember(key), None) => {
                self.targets.remove(key.member_id.as_str());
            }
            (
                GroupKey::ConsumerGroupCurrentMemberAssignment(key),
                Some(GroupValue::ConsumerGroupCurrentMemberAssignment(value)),
            ) => self.move_to(&key.member_id.into(), records::read_current(value)),
            (GroupKey::ConsumerGroupCurrentMemberAssignment(key), None)
                if self.members.contains_key(key.member_id.as_str()) =>
            {
                self.move_to(&key.member_id.into(), Current::default());
            }
            _ => {}
        }
    }
}
