//! ConsumerGroupDescribe.

use crate::machine::GroupMachine;
use vltava_metadata::Image;
use vltava_protocol::types::{PartitionId, TopicId};
use vltava_protocol::wire::messages::consumer_group_describe::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};

use super::member::Member;
use super::protocol::{Consumer, ConsumerGroup};

impl GroupMachine {
    pub(crate) fn describe_consumer(&self, group_id: &str) -> DescribedGroup {
        match self.group::<Consumer>(group_id) {
            Ok(group) => {
                describe_group(group, &self.image, self.settings.consumer.assignor().name())
            }
            Err(error) => DescribedGroup {
                group_id: group_id.into(),
                error_code: error.code.code(),
                error_message: Some(error.text().into()),
                ..DescribedGroup::default()
            },
        }
    }
}

fn describe_group(group: &ConsumerGroup, image: &Image, default_assignor: &str) -> DescribedGroup {
    DescribedGroup {
        group_id: group.id.as_ref().into(),
        group_state: group.state().name().into(),
        group_epoch: group.epochs.group,
        assignment_epoch: group.epochs.assignment,
        assignor_name: group.assignor_name().unwrap_or(default_assignor).into(),
        members: group
            .members
            .values()
            .map(|member| describe_member(group, member, image))
            .collect(),
        ..DescribedGroup::default()
    }
}

/// A member's entry in the response, with its current and its target assignment.
fn describe_member(group: &ConsumerGroup, member: &Member, image: &Image) -> DescribedMember {
    let subscription = &member.profile;
    // A partition is the member's until it confirms the revocation.
    let mut owned = member.current.assigned.clone();
    for (topic, partitions) in &member.current.revoking {
        owned.entry(*topic).or_default().extend(partitions);
    }
    let assigned =
        owned.into_iter().map(|(topic, partitions)| (topic, partitions.into_keys().collect()));
    let target = group
        .target(&member.id)
        .into_iter()
        .flatten()
        .map(|(topic, partitions)| (*topic, partitions.iter().copied().collect()));

    DescribedMember {
        member_id: member.id.as_ref().into(),
        instance_id: subscription.instance_id.as_deref().map(Into::into),
        rack_id: subscription.rack_id.clone(),
        member_epoch: member.current.epoch,
        client_id: subscription.client_id.clone(),
        client_host: subscription.client_host.clone(),
        subscribed_topic_names: subscription.topics.iter().cloned().collect(),
        subscribed_topic_regex: Some(subscription.regex.clone()),
        assignment: assignment(assigned, image),
        target_assignment: assignment(target, image),
        // On the wire, 0 is a classic member and 1 a member of the consumer protocol.
        member_type: if member.is_classic() { 0 } else { 1 },
        ..DescribedMember::default()
    }
}

/// The partitions of an assignment, without deleted topics.
fn assignment(
    topics: impl Iterator<Item = (TopicId, Vec<PartitionId>)>,
    image: &Image,
) -> Assignment {
    let topics = topics.filter_map(|(topic_id, partitions)| {
        let name = image.topics.name(topic_id)?;
        Some(TopicPartitions {
            topic_id,
            topic_name: name.as_ref().into(),
            partitions,
            ..TopicPartitions::default()
        })
    });
    Assignment { topic_partitions: topics.collect(), ..Assignment::default() }
}
