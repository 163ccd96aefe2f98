//! AlterShareGroupOffsets, DeleteShareGroupOffsets, and the deletion of a group's state. All of them need a group
//! without members and without open requests to the share coordinator, where the offsets are.

use std::collections::BTreeMap;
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

    /// Finds a share group that has no members and no open requests to the share coordinator. That
    /// coordinator may reorder requests, so an open request could overwrite the result of a new
    /// one.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS`: clients retry after a backoff.
    fn idle_share_group(
        &mut self,
        group_id: &str,
        step: &Step,
    ) -> Result<&mut ShareGroup, ApiError> {
        let group = self.empty_share_group(group_id)?;
        if group.volatile.calls.may_be_in_flight(step.now) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        Ok(group)
    }

    /// The group's partitions that have state at the share coordinator.
    pub(super) fn share_partitions(&self, group_id: &str) -> Partitions {
        let Some(Group::Share(group)) = self.groups.get(group_id) else { return Partitions::new() };
        let topics = group.specific.states.initialized.iter();
        topics.map(|(id, topic)| (*id, topic.partitions.clone())).collect_map()
    }

    /// Handles AlterShareGroupOffsets, which sets where a group begins to read. A missing group is
    /// created. The offsets are stored at the share coordinator, so the reply has the request that
    /// initializes the partitions again.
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

        // The group must have no members, and no unanswered request to the share coordinator.
        let group = match self.idle_share_group(&request.group_id, step) {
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
        let mut to_initialize: BTreeMap<TopicId, TopicState> = BTreeMap::new();

        // Collect the partitions that exist, with their new start offsets.
        for requested in &request.topics {
            let topic = image.topics.by_name(&requested.topic_name);
            let mut answered = AlterShareGroupOffsetsResponseTopic {
                topic_name: requested.topic_name.clone(),
                topic_id: topic.map(|topic| topic.id).unwrap_or_default(),
                ..AlterShareGroupOffsetsResponseTopic::default()
            };
            for partition in &requested.partitions {
                let index = partition.partition_index;
                let Some(topic) = topic.filter(|topic| topic.partitions.get(index).is_some())
                else {
                    answered
                        .partitions
                        .push(partition_response(index, ErrorCode::UnknownTopicOrPartition));
                    continue;
                };

                starts.entry(topic.id).or_default().insert(index, partition.start_offset);
                let state = to_initialize.entry(topic.id).or_default();
                state.name = requested.topic_name.clone();
                state.partitions.insert(index);
                answered.partitions.push(partition_response(index, ErrorCode::None));
            }
            response.responses.push(answered);
        }

        if to_initialize.is_empty() {
            // A group that was just created has no records yet, so it can be dropped without
            // tombstones.
            if is_new {
                self.groups.remove(request.group_id.as_str());
            }
            return ShareReply::AlterOffsets { response, initialize: None };
        }

        // The request carries the group's epoch. If an earlier request for one of these partitions
        // had the same epoch, raise it, so that the two cannot be mistaken for each other.
        if group.was_requested_in_this_epoch(&to_initialize) {
            group.raise_epoch(group.epochs.group.saturating_add(1), step);
        }
        let initialize = Some(group.request_initialization(to_initialize, starts, step));
        ShareReply::AlterOffsets { response, initialize }
    }

    /// Handles DeleteShareGroupOffsets: marks the state of the requested topics for deletion. The
    /// reply has the request for the share coordinator, and the errors of topics without state.
    pub(super) fn delete_share_offsets(
        &mut self,
        request: &DeleteShareGroupOffsetsRequest,
        step: &mut Step,
    ) -> ShareReply {
        let image = self.image.clone();
        let mut response = DeleteShareGroupOffsetsResponse::default();
        // The group must have no members, and no unanswered request to the share coordinator.
        let group = match self.idle_share_group(&request.group_id, step) {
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
            // `delete` only marks the state, and returns the partitions that have any.
            if let Some(topic) = topic
                && let Some(with_state) = group.specific.states.delete(topic, &image)
            {
                partitions.insert(topic, with_state);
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
            // While the request may be in flight, the group initializes no state, which could be
            // deleted along with the old.
            group.volatile.calls.record_deletion(partitions.keys().copied(), step.now);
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
        deleted: &[TopicId],
        kept: &[TopicId],
        step: &mut Step,
    ) {
        let Ok(group) = self.group_mut::<Share>(group_id) else { return };
        for topic in deleted.iter().chain(kept) {
            group.volatile.calls.deletion_answered(*topic);
        }
        let before = group.specific.states.deleting.len();
        group.specific.states.deleting.retain(|topic, _| !deleted.contains(topic));
        if group.specific.states.deleting.len() != before {
            group.write_states(&mut step.out.records);
        }
    }

    /// Finds the share coordinator state to delete before the group is deleted. Only share groups have any.
    pub(super) fn prepare_share_deletion(&mut self, group_id: &str, step: &mut Step) -> ShareReply {
        let image = self.image.clone();
        let group = match self.idle_share_group(group_id, step) {
            Ok(group) => group,
            Err(error) if error.code == ErrorCode::GroupIdNotFound => {
                return ShareReply::PrepareDeletion(None);
            }
            Err(error) => return ShareReply::Refused(error.code),
        };

        let before = group.specific.states.clone();
        let partitions = group.specific.states.delete_all(&image);
        group.volatile.calls.record_deletion(partitions.keys().copied(), step.now);
        if group.specific.states != before {
            group.write_states(&mut step.out.records);
        }
        ShareReply::PrepareDeletion(delete_request(group_id, partitions))
    }
}

fn partition_response(
    partition_index: i32,
    code: ErrorCode,
) -> AlterShareGroupOffsetsResponsePartition {
    AlterShareGroupOffsetsResponsePartition {
        partition_index,
        error_code: code.code(),
        error_message: (code != ErrorCode::None).then(|| code.message().into()),
        ..AlterShareGroupOffsetsResponsePartition::default()
    }
}

/// The request that deletes the state of `partitions`, or `None` if there are none.
fn delete_request(group_id: &str, partitions: Partitions) -> Option<DeleteShareGroupStateRequest> {
    if partitions.is_empty() {
        return None;
    }

    let topics = partitions.into_iter().map(|(topic_id, partitions)| DeleteStateData {
        topic_id,
        partitions: partitions
            .into_iter()
            .map(|partition| PartitionData { partition, ..PartitionData::default() })
            .collect(),
        ..DeleteStateData::default()
    });
    Some(DeleteShareGroupStateRequest {
        group_id: group_id.into(),
        topics: topics.collect(),
        ..DeleteShareGroupStateRequest::default()
    })
}
