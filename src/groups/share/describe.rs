//! ShareGroupDescribe.

use super::assign;
use super::protocol::{Member, Share, ShareGroup};
use crate::machine::GroupMachine;
use vltava_metadata::Image;
use vltava_protocol::wire::messages::share_group_describe::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};

impl GroupMachine {
    pub(super) fn describe_share(&self, group_id: &str) -> DescribedGroup {
        match self.group::<Share>(group_id) {
            Ok(group) => describe_group(group, &self.image),
            Err(error) => DescribedGroup {
                group_id: group_id.into(),
                error_code: error.code.code(),
                error_message: Some(error.text().into()),
                ..DescribedGroup::default()
            },
        }
    }
}

fn describe_group(group: &ShareGroup, image: &Image) -> DescribedGroup {
    DescribedGroup {
        group_id: group.id.as_ref().into(),
        group_state: group.state().name().into(),
        group_epoch: group.epochs.group,
        assignment_epoch: group.epochs.assignment,
        assignor_name: assign::NAME.into(),
        members: group.members.values().map(|member| describe_member(member, image)).collect(),
        ..DescribedGroup::default()
    }
}

fn describe_member(member: &Member, image: &Image) -> DescribedMember {
    let topics = member.current.assigned.iter().filter_map(|(topic_id, partitions)| {
        let name = image.topics.name(*topic_id)?;
        Some(TopicPartitions {
            topic_id: *topic_id,
            topic_name: name.as_ref().into(),
            partitions: partitions.iter().copied().collect(),
            ..TopicPartitions::default()
        })
    });
    DescribedMember {
        member_id: member.id.as_ref().into(),
        rack_id: member.profile.rack_id.clone(),
        member_epoch: member.current.epoch,
        client_id: member.profile.client_id.clone(),
        client_host: member.profile.client_host.clone(),
        subscribed_topic_names: member.profile.topics.iter().cloned().collect(),
        assignment: Assignment { topic_partitions: topics.collect(), ..Assignment::default() },
        ..DescribedMember::default()
    }
}
