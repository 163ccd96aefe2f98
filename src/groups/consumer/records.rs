//! Keys and values of consumer groups, in the format of Kafka 4.3.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::{ClassicProtocol, Current, Owned, Subscription};
use super::protocol::Consumer;
use super::regex::Resolved;
use crate::kind::GroupKind;
use crate::modern::assign::Target;
use crate::modern::member::MemberState;
use crate::modern::records::{Change, change_records, group_records};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::wire::stored::group::{
    ClassicMemberMetadata, ClassicProtocol as StoredProtocol,
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupPartitionMetadataValue, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue, GroupKey, GroupValue, TopicPartition,
    TopicPartitions,
};

change_records! {
    Consumer;
    Profile: ConsumerGroupMemberMetadata(ConsumerGroupMemberMetadataKey)
        by write_member, read_member;
    Target: ConsumerGroupTargetAssignmentMember(ConsumerGroupTargetAssignmentMemberKey)
        by write_target, read_target;
    Current: ConsumerGroupCurrentMemberAssignment(ConsumerGroupCurrentMemberAssignmentKey)
        by write_current, read_current;
    => TargetEpoch: ConsumerGroupTargetAssignmentMetadata(
        ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue
    );
}

group_records! {
    /// The group's epoch, and the hash of its topics.
    metadata(): ConsumerGroupMetadataKey => ConsumerGroupMetadataValue;
    /// The topics' partitions, which Kafka wrote before 4.1. Only tombstones are written.
    partition_metadata(): ConsumerGroupPartitionMetadataKey => ConsumerGroupPartitionMetadataValue;
    /// The topics of a regular expression.
    regex(regular_expression):
        ConsumerGroupRegularExpressionKey => ConsumerGroupRegularExpressionValue;
}

/// Converts a member's subscription to its record value.
fn write_member(subscription: &Subscription) -> ConsumerGroupMemberMetadataValue {
    let classic = subscription.classic.as_ref().map(write_classic);
    ConsumerGroupMemberMetadataValue {
        instance_id: subscription.instance_id.as_deref().map(Into::into),
        rack_id: subscription.rack_id.clone(),
        client_id: subscription.client_id.clone(),
        client_host: subscription.client_host.clone(),
        subscribed_topic_names: subscription.topics.iter().cloned().collect(),
        subscribed_topic_regex: Some(subscription.regex.clone()),
        rebalance_timeout_ms: subscription.rebalance_timeout_ms,
        server_assignor: subscription.assignor.clone(),
        classic_member_metadata: classic,
        ..Default::default()
    }
}

/// Converts what a member of the classic protocol has sent in its JoinGroup.
fn write_classic(classic: &ClassicProtocol) -> ClassicMemberMetadata {
    let protocols = classic.protocols.iter().map(|(name, metadata)| StoredProtocol {
        name: name.clone(),
        metadata: metadata.clone(),
        ..Default::default()
    });
    ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        supported_protocols: protocols.collect(),
        ..Default::default()
    }
}

fn read_classic(classic: ClassicMemberMetadata) -> ClassicProtocol {
    let protocols = classic
        .supported_protocols
        .into_iter()
        .map(|protocol| (protocol.name, bytes::Bytes::copy_from_slice(&protocol.metadata)));
    ClassicProtocol {
        session_timeout_ms: classic.session_timeout_ms,
        protocols: protocols.collect(),
    }
}

fn read_member(value: ConsumerGroupMemberMetadataValue) -> Arc<Subscription> {
    Arc::new(Subscription {
        instance_id: value.instance_id.map(Into::into),
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        topics: value.subscribed_topic_names.into_iter().collect(),
        regex: value.subscribed_topic_regex.unwrap_or_default(),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor,
        classic: value.classic_member_metadata.map(read_classic),
    })
}

fn write_target(target: &Target) -> ConsumerGroupTargetAssignmentMemberValue {
    let topics = target.iter().map(|(topic_id, partitions)| TopicPartition {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    }
}

fn read_target(value: ConsumerGroupTargetAssignmentMemberValue) -> Target {
    let topics = value.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect_map()
}

fn write_current(current: &Current) -> ConsumerGroupCurrentMemberAssignmentValue {
    ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: current.state.code(GroupKind::Consumer),
        assigned_partitions: write_owned(&current.assigned),
        partitions_pending_revocation: write_owned(&current.revoking),
        ..Default::default()
    }
}

fn read_current(value: ConsumerGroupCurrentMemberAssignmentValue) -> Current {
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_code(value.state, GroupKind::Consumer),
        assigned: read_owned(value.assigned_partitions, value.member_epoch),
        revoking: read_owned(value.partitions_pending_revocation, value.member_epoch),
    }
}

fn write_owned(owned: &Owned) -> Vec<TopicPartitions> {
    let topics = owned.iter().map(|(topic_id, partitions)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.keys().copied().collect(),
        assignment_epochs: Some(partitions.values().copied().collect()),
        ..Default::default()
    });
    topics.collect()
}

/// Reads partitions with the epochs at which they were assigned. Records from before Kafka 4.3 have
/// no such epochs, so the member's `epoch` is used.
fn read_owned(topics: Vec<TopicPartitions>, epoch: i32) -> Owned {
    let mut owned = Owned::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.unwrap_or_default();
        let since = |index: usize| epochs.get(index).copied().unwrap_or(epoch);
        let partitions: BTreeMap<i32, i32> = topic
            .partitions
            .iter()
            .enumerate()
            .map(|(index, id)| (*id, since(index)))
            .collect_map();
        owned.insert(topic.topic_id, partitions);
    }
    owned
}

pub(super) fn write_regex(resolved: &Resolved) -> ConsumerGroupRegularExpressionValue {
    ConsumerGroupRegularExpressionValue {
        topics: resolved.topics.iter().cloned().collect(),
        version: resolved.version,
        timestamp: resolved.timestamp,
        ..Default::default()
    }
}

pub(super) fn read_regex(value: ConsumerGroupRegularExpressionValue) -> Resolved {
    let topics = value.topics.into_iter().collect();
    Resolved { topics, version: value.version, timestamp: value.timestamp }
}
