//! Keys and values of share groups, in the format of Kafka 4.4.

use std::collections::BTreeMap;

use super::member::{Member, Subscription};
use super::states::{States, TopicState};
use crate::group::modern::assign::Target;
use crate::group::modern::member::MemberState;
use crate::group::modern::records::group_records;
use crate::types::TopicId;
use crate::wire::stored::group::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue, ShareTopicInfo, ShareTopicPartitions, TopicPartition,
    TopicPartitionsInfo,
};

group_records! {
    /// The group's epoch, and the hash of its topics.
    metadata(): ShareGroupMetadataKey => ShareGroupMetadataValue;
    /// A member's subscription.
    member(member_id): ShareGroupMemberMetadataKey => ShareGroupMemberMetadataValue;
    /// The epoch and the time of the target assignment.
    target_epoch():
        ShareGroupTargetAssignmentMetadataKey => ShareGroupTargetAssignmentMetadataValue;
    /// A member's target assignment.
    target(member_id): ShareGroupTargetAssignmentMemberKey => ShareGroupTargetAssignmentMemberValue;
    /// A member's current assignment.
    current(member_id):
        ShareGroupCurrentMemberAssignmentKey => ShareGroupCurrentMemberAssignmentValue;
    /// The partitions with state at the share coordinator.
    states(): ShareGroupStatePartitionMetadataKey => ShareGroupStatePartitionMetadataValue;
}

/// Writes a member's subscription.
pub(super) fn write_member(subscription: &Subscription) -> ShareGroupMemberMetadataValue {
    ShareGroupMemberMetadataValue {
        rack_id: subscription.rack_id.clone(),
        client_id: subscription.client_id.clone(),
        client_host: subscription.client_host.clone(),
        subscribed_topic_names: subscription.topics.iter().cloned().collect(),
        ..Default::default()
    }
}

/// Reads a member's subscription.
pub(super) fn read_member(value: ShareGroupMemberMetadataValue) -> Subscription {
    Subscription {
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        topics: value.subscribed_topic_names.into_iter().collect(),
    }
}

/// Writes a member's target assignment.
pub(super) fn write_target(target: &Target) -> ShareGroupTargetAssignmentMemberValue {
    let topics = target.iter().map(|(topic_id, partitions)| TopicPartition {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    ShareGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    }
}

/// Reads a member's target assignment.
pub(super) fn read_target(value: ShareGroupTargetAssignmentMemberValue) -> Target {
    let topics = value.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect()
}

/// Writes a member's current assignment.
pub(super) fn write_current(member: &Member) -> ShareGroupCurrentMemberAssignmentValue {
    let topics = member.assigned.iter().map(|(topic_id, partitions)| ShareTopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch: member.epoch,
        previous_member_epoch: member.previous_epoch,
        state: MemberState::Stable.code(),
        assigned_partitions: topics.collect(),
        ..Default::default()
    }
}

/// Reads a member's current assignment: its epoch, the one before, and its partitions.
pub(super) fn read_current(value: ShareGroupCurrentMemberAssignmentValue) -> (i32, i32, Target) {
    let topics = value.assigned_partitions.into_iter();
    let assigned = topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
    (value.member_epoch, value.previous_member_epoch, assigned.collect())
}

/// Writes the partitions with state at the share coordinator.
pub(super) fn write_states(states: &States) -> ShareGroupStatePartitionMetadataValue {
    let write = |topics: &BTreeMap<TopicId, TopicState>| {
        let topic = |(topic_id, topic): (&TopicId, &TopicState)| TopicPartitionsInfo {
            topic_id: *topic_id,
            topic_name: topic.name.clone(),
            partitions: topic.partitions.iter().copied().collect(),
            ..Default::default()
        };
        topics.iter().map(topic).collect()
    };
    let deleting = states.deleting.iter().map(|(topic_id, name)| ShareTopicInfo {
        topic_id: *topic_id,
        topic_name: name.clone(),
        ..Default::default()
    });
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: write(&states.initializing),
        initialized_topics: write(&states.initialized),
        deleting_topics: deleting.collect(),
        ..Default::default()
    }
}

/// Reads the partitions with state at the share coordinator.
pub(super) fn read_states(value: ShareGroupStatePartitionMetadataValue) -> States {
    let read = |topics: Vec<TopicPartitionsInfo>| {
        let topic = |topic: TopicPartitionsInfo| {
            let partitions = topic.partitions.into_iter().collect();
            (topic.topic_id, TopicState { name: topic.topic_name, partitions })
        };
        topics.into_iter().map(topic).collect()
    };
    let deleting = value.deleting_topics.into_iter();
    States {
        initializing: read(value.initializing_topics),
        initialized: read(value.initialized_topics),
        deleting: deleting.map(|topic| (topic.topic_id, topic.topic_name)).collect(),
    }
}
