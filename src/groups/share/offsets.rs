//! AlterShareGroupOffsets, DeleteShareGroupOffsets, and the deletion of a group's state. All of them need a group
//! without members and without open requests to the share coordinator, where the offsets are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::protocol::{Share, ShareGroup};
use super::request::ShareReply;
use super::states::{Partitions, TopicState};
use crate::machine::{Group, GroupMachine};
use crate::step::Step;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Offset, PartitionId, TopicId};
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use vltava_protocol::wire::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
};
use vltava_protocol::wire::messages::delete_share_group_state::{
    DeleteShareGroupStateRequest, DeleteStateData, PartitionData,
};

impl GroupMachine {
    /// A share group without members.
    fn empty_share_group(&mut self, group_id: &str) -> Result<&mut ShareGroup, ApiError> {
        let group = self.group_mut::<Share>(group_id)?;
        if group.members.is_empty() { Ok(group) } else { Err(ErrorCode::NonEmptyGroup.into()) }
    }

    /// A share group without members and without open requests to the share coordinator, which may reorder requests, so
    /// that a later one would be overwritten.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS`: clients retry after a backoff.
    fn quiet_share_group(
        &mut self,
        group_id: &str,
        step: &Step,
    ) -> Result<&mut ShareGroup, ApiError> {
        let group = self.empty_share_group(group_id)?;
        if group.volatile.calls.are_open(step.now) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        Ok(group)
    }

    /// The group's partitions that have state at the share coordinator.
    pub(super) fn share_partitions(&self, group_id: &str) -> Partitions {
        let Some(Group::Share(group)) = self.groups.get(group_id) else { return Partitions::new() };
        let topics = group.own.states.initialized.iter();
        topics.map(|(id, topic)| (*id, topic.partitions.clone())).collect_map()
    }

    /// Sets where a group begins to read. A group that does not exist is created.
    pub(super) fn alter_share_offsets(
        &mut self,
        request: &AlterShareGroupOffsetsRequest,
        step: &mut Step,
    ) -> ShareReply {
        let image = self.image.clone();
        let is_new = !self.groups.contains_key(request.group_id.as_str());
        if is_new {
            let id: Arc<str> = request.group_id.as_str().into();
            self.groups.insert(id.clone(), Group::Share(Box::new(ShareGroup::new(id))));
        }
        let group = match self.quiet_share_group(&request.group_id, step) {
            Ok(group) => group,
            Err(error) => {
                let response = AlterShareGroupOffsetsResponse {
                    error_code: error.code.code(),
                    error_message: Some(error.text().into()),
                    ..AlterShareGroupOffsetsResponse::default()
                };
                return ShareReply::AlterOffsets { response, initialize: None };
            }
        };
        let mut response = AlterShareGroupOffsetsResponse::default();
        let mut starts: BTreeMap<TopicId, BTreeMap<PartitionId, Offset>> = BTreeMap::new();
        let mut wanted: BTreeMap<TopicId, TopicState> = BTreeMap::new();
        for requested in &request.topics {
            let topic = image.topics.by_name(&requested.topic_name);
            let mut answered = AlterShareGroupOffsetsResponseTopic {
                topic_name: requested.topic_name.clone(),
                topic_id: topic.map(|topic| topic.id).unwrap_or_default(),
                ..AlterShareGroupOffsetsResponseTopic::default()
            };
            for partition in &requested.partitions {
                let index = partition.partition_index;
                let found = topic.filter(|topic| topic.partitions.get(index).is_some());
                if let Some(topic) = found {
                    starts.entry(topic.id).or_default().insert(index, partition.start_offset);
                    let state = wanted.entry(topic.id).or_default();
                    state.name = requested.topic_name.clone();
                    state.partitions.insert(index);
                }
                let code = match found {
                    Some(_) => ErrorCode::None,
                    None => ErrorCode::UnknownTopicOrPartition,
                };
                answered.partitions.push(altered(index, code));
            }
            response.responses.push(answered);
        }
        let initialize = (!wanted.is_empty()).then(|| {
            if group.was_asked_about(&wanted) {
                group.raise_epoch(group.epochs.group.saturating_add(1), step);
            }
            group.ask_for(wanted, starts, step)
        });
        // A group with records must not be dropped without tombstones, or the next shard would load it again.
        if is_new && initialize.is_none() {
            self.groups.remove(request.group_id.as_str());
        }
        ShareReply::AlterOffsets { response, initialize }
    }

    /// Finds the share coordinator state to delete for the topics whose offsets are being deleted.
    pub(super) fn delete_share_offsets(
        &mut self,
        request: &DeleteShareGroupOffsetsRequest,
        step: &mut Step,
    ) -> ShareReply {
        let image = self.image.clone();
        let mut response = DeleteShareGroupOffsetsResponse::default();
        let group = match self.quiet_share_group(&request.group_id, step) {
            Ok(group) => group,
            Err(error) => {
                response.error_code = error.code.code();
                response.error_message = Some(error.text().into());
                return ShareReply::DeleteOffsets { response, delete: None };
            }
        };
        let mut partitions = Partitions::new();
        for requested in &request.topics {
            let topic = image.topics.id(&requested.topic_name);
            let found =
                topic.and_then(|topic| Some((topic, group.own.states.delete(topic, &image)?)));
            if let Some((topic, found)) = found {
                partitions.insert(topic, found);
                continue;
            }
            let code = ErrorCode::UnknownTopicOrPartition;
            let text = match topic {
                Some(_) => "There is no offset information to delete.",
                None => code.message(),
            };
            response.responses.push(DeleteShareGroupOffsetsResponseTopic {
                topic_name: requested.topic_name.clone(),
                error_code: code.code(),
                error_message: Some(text.into()),
                ..DeleteShareGroupOffsetsResponseTopic::default()
            });
        }
        if !partitions.is_empty() {
            group.volatile.calls.delete(partitions.keys().copied(), step.now);
            group.write_states(&mut step.out.records);
        }
        ShareReply::DeleteOffsets {
            response,
            delete: delete_request(&request.group_id, partitions),
        }
    }

    /// The share coordinator has deleted the state of the topics in `deleted`, and not that of the topics in `kept`.
    pub(super) fn share_offsets_deleted(
        &mut self,
        group_id: &str,
        (deleted, kept): (&[TopicId], &[TopicId]),
        step: &mut Step,
    ) {
        let Ok(group) = self.group_mut::<Share>(group_id) else { return };
        for topic in deleted.iter().chain(kept) {
            group.volatile.calls.deleted(*topic);
        }
        let before = group.own.states.deleting.len();
        group.own.states.deleting.retain(|topic, _| !deleted.contains(topic));
        if group.own.states.deleting.len() != before {
            group.write_states(&mut step.out.records);
        }
    }

    /// Finds the share coordinator state to delete before the group is deleted. Only share groups have any.
    pub(super) fn prepare_share_deletion(&mut self, group_id: &str, step: &mut Step) -> ShareReply {
        let image = self.image.clone();
        let group = match self.quiet_share_group(group_id, step) {
            Ok(group) => group,
            Err(error) if error.code == ErrorCode::GroupIdNotFound => {
                return ShareReply::PrepareDeletion(None);
            }
            Err(error) => return ShareReply::Refused(error.code),
        };
        let before = group.own.states.clone();
        let partitions = group.own.states.delete_all(&image);
        group.volatile.calls.delete(partitions.keys().copied(), step.now);
        if group.own.states != before {
            group.write_states(&mut step.out.records);
        }
        ShareReply::PrepareDeletion(delete_request(group_id, partitions))
    }
}

fn altered(partition_index: i32, code: ErrorCode) -> AlterShareGroupOffsetsResponsePartition {
    AlterShareGroupOffsetsResponsePartition {
        partition_index,
        error_code: code.code(),
        error_message: (code != ErrorCode::None).then(|| code.message().into()),
        ..AlterShareGroupOffsetsResponsePartition::default()
    }
}

fn delete_request(group_id: &str, partitions: Partitions) -> Option<DeleteShareGroupStateRequest> {
    let partition = |partition| PartitionData { partition, ..PartitionData::default() };
    let topic = |(topic_id, partitions): (_, BTreeSet<PartitionId>)| DeleteStateData {
        topic_id,
        partitions: partitions.into_iter().map(partition).collect(),
        ..DeleteStateData::default()
    };
    (!partitions.is_empty()).then(|| DeleteShareGroupStateRequest {
        group_id: group_id.into(),
        topics: partitions.into_iter().map(topic).collect(),
        ..DeleteShareGroupStateRequest::default()
    })
}
