//! ShareGroupDescribe.

use std::collections::BTreeSet;

use super::assign;
use super::group::ShareGroup;
use super::member::Member;
use crate::error::ErrorCode;
use crate::group::machine::{Group, GroupMachine};
use crate::group::modern::ModernGroup;
use crate::metadata::Image;
use crate::types::{PartitionId, TopicId};
use crate::wire::messages::share_group_describe::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};

impl GroupMachine {
    /// Describes one group.
    pub(super) fn describe_share(&self, group_id: &str) -> DescribedGroup {
        let message = match self.groups.get(group_id) {
            Some(Group::Share(group)) => return described(group, &self.image),
            Some(_) => format!("Group {group_id} is not a share group."),
            None => format!("Group {group_id} not found."),
        };
        DescribedGroup {
            group_id: group_id.into(),
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(message),
            ..DescribedGroup::default()
        }
    }
}

fn described(group: &ShareGroup, image: &Image) -> DescribedGroup {
    DescribedGroup {
        group_id: group.id.as_ref().into(),
        group_state: group.state_name().into(),
        group_epoch: group.epochs.group,
        assignment_epoch: group.epochs.assignment,
        assignor_name: assign::NAME.into(),
        members: group.members.values().map(|member| member_of(member, image)).collect(),
        ..DescribedGroup::default()
    }
}

fn member_of(member: &Member, image: &Image) -> DescribedMember {
    let topic = |(topic_id, partitions): (&TopicId, &BTreeSet<PartitionId>)| {
        let name = image.topics.name(*topic_id)?;
        Some(TopicPartitions {
            topic_id: *topic_id,
            topic_name: name.as_ref().into(),
            partitions: partitions.iter().copied().collect(),
            ..TopicPartitions::default()
        })
    };
    DescribedMember {
        member_id: member.id.as_ref().into(),
        rack_id: member.subscription.rack_id.clone(),
        member_epoch: member.epoch,
        client_id: member.subscription.client_id.clone(),
        client_host: member.subscription.client_host.clone(),
        subscribed_topic_names: member.subscription.topics.iter().cloned().collect(),
        assignment: Assignment {
            topic_partitions: member.assigned.iter().filter_map(topic).collect(),
            ..Assignment::default()
        },
        ..DescribedMember::default()
    }
}
