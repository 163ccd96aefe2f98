//! Keys and values of share groups, in the format of Kafka 4.4.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::protocol::{Current, Share, Subscription};
use super::states::{States, TopicState};
use crate::kind::GroupKind;
use crate::modern::assign::Target;
use crate::modern::member::MemberState;
use crate::modern::records::{Change, change_records, group_records};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::stored::group::{
    GroupKey, GroupValue, ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataKey,
    ShareGroupMemberMetadataValue, ShareGroupMetadataKey, ShareGroupMetadataValue,
    ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue,
    ShareGroupTargetAssignmentMemberKey, ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue, ShareTopicInfo,
    ShareTopicPartitions, TopicPartition, TopicPartitionsInfo,
};

change_records! {
    Share;
    Profile: ShareGroupMemberMetadata(ShareGroupMemberMetadataKey)
        by write_member, read_member;
    Target: ShareGroupTargetAssignmentMember(ShareGroupTargetAssignmentMemberKey)
        by write_target, read_target;
    Current: ShareGroupCurrentMemberAssignment(ShareGroupCurrentMemberAssignmentKey)
        by write_current, read_current;
    => TargetEpoch: ShareGroupTargetAssignmentMetadata(
        ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue
    );
}

group_records! {
    /// The group's epoch, and the hash of its topics.
    metadata(): ShareGroupMetadataKey => ShareGroupMetadataValue;
    /// The partitions with state at the share coordinator.
    states(): ShareGroupStatePartitionMetadataKey => ShareGroupStatePartitionMetadataValue;
}

fn write_member(subscription: &Subscription) -> ShareGroupMemberMetadataValue {
    ShareGroupMemberMetadataValue {
        rack_id: subscription.rack_id.clone(),
        client_id: subscription.client_id.clone(),
        client_host: subscription.client_host.clone(),
        subscribed_topic_names: subscription.topics.iter().cloned().collect(),
        ..Default::default()
    }
}

fn read_member(value: ShareGroupMemberMetadataValue) -> Arc<Subscription> {
    Arc::new(Subscription {
        rack_id: value.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        topics: value.subscribed_topic_names.into_iter().collect(),
    })
}

fn write_target(target: &Target) -> ShareGroupTargetAssignmentMemberValue {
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

fn read_target(value: ShareGroupTargetAssignmentMemberValue) -> Target {
    let topics = value.topic_partitions.into_iter();
    topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect())).collect_map()
}

fn write_current(current: &Current) -> ShareGroupCurrentMemberAssignmentValue {
    let topics = current.assigned.iter().map(|(topic_id, partitions)| ShareTopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    ShareGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: MemberState::Stable.code(GroupKind::Share),
        assigned_partitions: topics.collect(),
        ..Default::default()
    }
}

fn read_current(value: ShareGroupCurrentMemberAssignmentValue) -> Current {
    let topics = value.assigned_partitions.into_iter();
    let assigned = topics.map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()));
    let epoch = value.member_epoch;
    let previous_epoch = value.previous_member_epoch;
    Current { epoch, previous_epoch, assigned: assigned.collect_map(), ..Current::default() }
}

/// Writes the partitions with state at the share coordinator.
pub(super) fn write_states(states: &States) -> ShareGroupStatePartitionMetadataValue {
    let deleting = states.deleting.iter().map(|(topic_id, name)| ShareTopicInfo {
        topic_id: *topic_id,
        topic_name: name.clone(),
        ..Default::default()
    });
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: write_topics(&states.initializing),
        initialized_topics: write_topics(&states.initialized),
        deleting_topics: deleting.collect(),
        ..Default::default()
    }
}

fn write_topics(topics: &BTreeMap<TopicId, TopicState>) -> Vec<TopicPartitionsInfo> {
    topics
        .iter()
        .map(|(topic_id, topic)| TopicPartitionsInfo {
            topic_id: *topic_id,
            topic_name: topic.name.clone(),
            partitions: topic.partitions.iter().copied().collect(),
            ..Default::default()
        })
        .collect()
}

fn read_topics(topics: Vec<TopicPartitionsInfo>) -> BTreeMap<TopicId, TopicState> {
    topics
        .into_iter()
        .map(|topic| {
            let partitions = topic.partitions.into_iter().collect();
            (topic.topic_id, TopicState { name: topic.topic_name, partitions })
        })
        .collect_map()
}

/// Reads the partitions with state at the share coordinator.
pub(super) fn read_states(value: ShareGroupStatePartitionMetadataValue) -> States {
    let deleting = value.deleting_topics.into_iter();
    States {
        initializing: read_topics(value.initializing_topics),
        initialized: read_topics(value.initialized_topics),
        deleting: deleting.map(|topic| (topic.topic_id, topic.topic_name)).collect_map(),
    }
}
