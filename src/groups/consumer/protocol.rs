//! The state that only consumer groups have, and how they plug into [`crate::modern`].
//!
//! This file makes no decisions about groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::{Owned, Subscription, partitions};
use super::records;
use super::regex::Resolved;
use crate::kind::GroupKind;
use crate::modern::assign::Target;
use crate::modern::group::GroupOf;
use crate::modern::offsets::Read;
use crate::modern::protocol::Protocol;
use crate::modern::records::Change;
use crate::modern::settings::CommonSettings;
use crate::modern::subscribers::{Subscribers, recount};
use crate::settings::GroupSettings;
use crate::step::Step;
use vltava_coordinator::StoredRecord;
use vltava_metadata::Image;
use vltava_protocol::types::{Millis, PartitionId, TopicId};
use vltava_protocol::wire::stored::group::{ConsumerGroupMetadataValue, GroupKey, GroupValue};

pub(crate) type ConsumerGroup = GroupOf<Consumer>;

/// The stored state that only consumer groups have.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Consumer {
    /// The number of members that subscribe to each topic by name.
    pub(crate) topics: Subscribers,
    /// The number of members that subscribe by each regular expression.
    pub(crate) regexes: Subscribers,
    /// The topics of each regular expression.
    pub(crate) resolved: BTreeMap<String, Resolved>,
    /// Whether there is a record with the topics' partitions, as Kafka wrote before 4.1.
    has_partition_metadata: bool,
}

/// The in-memory state, never written, that only consumer groups have.
#[derive(Clone, Default)]
pub(crate) struct Volatile {
    /// Classic members that were told to rejoin.
    pub(crate) told_to_rejoin: BTreeSet<Arc<str>>,
    /// When the first and the last member left, among those that the target assignment still includes.
    pub(super) leaving: Option<(Millis, Millis)>,
    /// For each regular expression, the only topics that can match: those that matched last time,
    /// and those that have changed since. `None` means that all topics must be tried.
    pub(super) candidates: BTreeMap<String, Option<BTreeSet<Arc<str>>>>,
}

impl ConsumerGroup {
    /// Whether a member owns the partition.
    pub(crate) fn is_owned(&self, topic: TopicId, partition: PartitionId) -> bool {
        self.owner(&(topic, partition)).is_some()
    }

    /// All topics that members subscribe to.
    pub(crate) fn subscribed(&self) -> BTreeSet<&str> {
        let by_regex = self.specific.resolved.values().flat_map(|resolved| &resolved.topics);
        self.specific.topics.keys().chain(by_regex).map(String::as_str).collect()
    }

    /// Whether all members subscribe to the same topics, by Kafka's criteria.
    pub(crate) fn is_homogeneous(&self) -> bool {
        let members = self.members.len();
        let Consumer { topics, regexes, .. } = &self.specific;
        match regexes.values().next() {
            None => topics.values().all(|count| *count == members),
            Some(count) => *count == members && regexes.len() == 1 && topics.is_empty(),
        }
    }

    /// Writes the group's new epoch and the `hash` of its topics. Also deletes the obsolete record
    /// with the topics' partitions, if there is one.
    pub(super) fn write_epoch(&mut self, epoch: i32, hash: i64, out: &mut Vec<StoredRecord>) {
        if std::mem::take(&mut self.specific.has_partition_metadata) {
            out.push(records::partition_metadata(&self.id, None));
        }
        let value = ConsumerGroupMetadataValue { epoch, metadata_hash: hash, ..Default::default() };
        out.push(records::metadata(&self.id, Some(value)));
        self.epochs.raise(epoch, hash);
    }

    pub(super) fn write_regex(
        &mut self,
        expression: String,
        resolved: Resolved,
        out: &mut Vec<StoredRecord>,
    ) {
        out.push(records::regex(&self.id, &expression, Some(records::write_regex(&resolved))));
        self.specific.resolved.insert(expression, resolved);
    }

    /// Removes the regular expressions that no member uses, and writes their tombstones.
    pub(super) fn write_unused_regexes(&mut self, out: &mut Vec<StoredRecord>) {
        self.specific.resolved.retain(|expression, _| {
            let is_used = self.specific.regexes.contains_key(expression);
            if !is_used {
                out.push(records::regex(&self.id, expression, None));
            }
            is_used
        });
    }
}

impl Protocol for Consumer {
    const KIND: GroupKind = GroupKind::Consumer;
    const FIRST_EPOCH: i32 = 0;

    type Profile = Subscription;
    type Target = Target;
    type Assigned = Owned;
    type Part = (TopicId, PartitionId);
    type Volatile = Volatile;

    fn settings(all: &GroupSettings) -> CommonSettings {
        all.consumer.common
    }

    fn client(profile: &Self::Profile) -> (&str, &str) {
        (&profile.client_id, &profile.client_host)
    }

    fn topics_changed(group: &mut ConsumerGroup, before: &Image, image: &Image, _: &mut Step) {
        let regexes = &group.specific.regexes;
        let candidates = &mut group.volatile.candidates;
        candidates.retain(|expression, _| regexes.contains_key(expression));
        for names in candidates.values_mut().flatten() {
            names.extend(
                image.topics.differing_from(&before.topics).map(|topic| topic.name.clone()),
            );
        }
    }

    fn instance_id(profile: &Subscription) -> Option<&Arc<str>> {
        profile.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(profile: &Subscription) -> i32 {
        profile.rebalance_timeout_ms
    }

    fn classic_session_ms(profile: &Subscription) -> Option<Millis> {
        profile.classic.as_ref().map(|classic| Millis::from(classic.session_timeout_ms))
    }

    fn exclusive(assigned: &Owned) -> impl Iterator<Item = Self::Part> {
        partitions(assigned)
    }

    fn count(&mut self, profile: &Subscription, is_added: bool) {
        for name in &profile.topics {
            recount(&mut self.topics, name, is_added);
        }
        if !profile.regex.is_empty() {
            recount(&mut self.regexes, &profile.regex, is_added);
        }
    }

    fn is_subscribed(group: &ConsumerGroup, topic: &str) -> bool {
        let Self { topics, resolved, .. } = &group.specific;
        topics.contains_key(topic) || resolved.values().any(|regex| regex.topics.contains(topic))
    }

    fn reads_since(&self, assigned: &Owned, read: Read<'_>) -> Option<i32> {
        let (_, topic, partition) = read;
        assigned.get(&topic)?.get(&partition).copied()
    }

    fn member_removed(group: &mut ConsumerGroup, member_id: &str, out: &mut Vec<StoredRecord>) {
        group.volatile.told_to_rejoin.remove(member_id);
        group.write_unused_regexes(out);
    }

    fn members_left(group: &mut ConsumerGroup, image: &Image, step: &mut Step) {
        group.raise_epoch_if(true, image, step);
    }

    fn record(group_id: &str, change: &Change<Self>) -> StoredRecord {
        records::encode(group_id, change)
    }

    fn tombstones(&self, group_id: &str, out: &mut Vec<StoredRecord>) {
        out.extend(self.resolved.keys().map(|regex| records::regex(group_id, regex, None)));
        if self.has_partition_metadata {
            out.push(records::partition_metadata(group_id, None));
        }
        out.push(records::metadata(group_id, None));
    }

    /// Applies a record of a consumer group, written at the time `written_at`, while the log is
    /// loaded. Returns false if it is the group's tombstone.
    fn replay(
        group: &mut ConsumerGroup,
        key: GroupKey,
        value: Option<GroupValue>,
        written_at: Millis,
    ) -> bool {
        match (key, value) {
            (_, Some(GroupValue::ConsumerGroupMetadata(value))) => {
                group.epochs.group = value.epoch;
                group.epochs.metadata_hash = value.metadata_hash;
                group.changed_at = written_at;
            }
            (GroupKey::ConsumerGroupMetadata(_), None) => return false,
            // Kafka wrote this record before 4.1. It is remembered only so that it gets its tombstone.
            (GroupKey::ConsumerGroupPartitionMetadata(_), value) => {
                group.specific.has_partition_metadata = value.is_some();
            }
            // The topics that a subscription's regular expression was last found to match.
            (
                GroupKey::ConsumerGroupRegularExpression(key),
                Some(GroupValue::ConsumerGroupRegularExpression(value)),
            ) => {
                group.specific.resolved.insert(key.regular_expression, records::read_regex(value));
            }
            (GroupKey::ConsumerGroupRegularExpression(key), None) => {
                group.specific.resolved.remove(&key.regular_expression);
            }
            // All other records are about members and their assignments.
            (key, value) => {
                if let Some(change) = records::decode(key, value) {
                    group.apply(change);
                }
            }
        }
        true
    }
}
