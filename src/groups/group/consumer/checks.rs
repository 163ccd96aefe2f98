//! Checks heartbeats, with Kafka's errors in Kafka's order. Changes nothing.

use super::group::ConsumerGroup;
use super::member::Member;
use crate::error::{ApiError, ErrorCode};
use crate::group::kind::GroupKind;
use crate::group::modern::checks::{check_room, fenced, invalid, is_blank};
use crate::group::modern::member::{LEAVING, LEFT_FOR_A_WHILE};
use crate::group::settings::ConsumerSettings;
use crate::wire::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};

/// Checks the fields of the request.
pub(super) fn check(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    settings: &ConsumerSettings,
) -> Result<(), ApiError> {
    let epoch = request.member_epoch;
    // In version 0 the coordinator chooses the member id. Since version 1 the client does (KIP-1082).
    if (version >= 1 || epoch > 0 || epoch == LEAVING) && request.member_id.trim().is_empty() {
        return Err(invalid("MemberId can't be empty."));
    }
    if request.group_id.trim().is_empty() {
        return Err(invalid("GroupId can't be empty."));
    }
    if is_blank(&request.instance_id) {
        return Err(invalid("InstanceId can't be empty."));
    }
    if is_blank(&request.rack_id) {
        return Err(invalid("RackId can't be empty."));
    }
    if epoch == 0 {
        if request.rebalance_timeout_ms == -1 {
            return Err(invalid("RebalanceTimeoutMs must be provided in first request."));
        }
        if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return Err(invalid("TopicPartitions must be empty when (re-)joining."));
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return Err(invalid(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            ));
        }
    } else if epoch == LEFT_FOR_A_WHILE && request.instance_id.is_none() {
        return Err(invalid("InstanceId can't be null."));
    } else if epoch < LEFT_FOR_A_WHILE {
        return Err(invalid("MemberEpoch is invalid."));
    }
    let names = settings.assignor_names();
    match &request.server_assignor {
        Some(name) if !names.contains(&name.as_str()) => Err(ApiError::new(
            ErrorCode::UnsupportedAssignor,
            format!(
                "ServerAssignor {name} is not supported. Supported assignors: {}.",
                names.join(", ")
            ),
        )),
        _ => Ok(()),
    }
}

impl ConsumerGroup {
    /// Checks that the group has room for the member. A static member that returns takes its old place.
    pub(super) fn check_room(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        size_max: usize,
    ) -> Result<(), ApiError> {
        if instance_id.is_some_and(|instance| self.instances.contains_key(instance)) {
            return Ok(());
        }
        check_room(GroupKind::Consumer, &self.members, member_id, size_max)
    }
}

/// Checks a member's epoch. The previous epoch is accepted if the member may have missed the current one.
pub(super) fn check_epoch(
    member: &Member,
    epoch: i32,
    owned: Option<&[TopicPartitions]>,
) -> Result<(), ApiError> {
    let known = member.current.epoch;
    let refuse =
        |which: &str| Err(fenced(GroupKind::Consumer, which, epoch, &format!("({known})")));
    let is_held = |topic: &TopicPartitions| {
        let assigned = member.current.assigned.get(&topic.topic_id);
        assigned.is_some_and(|held| topic.partitions.iter().all(|id| held.contains_key(id)))
    };
    // The response with the new epoch was lost. The previous one is accepted if the member claims no other partitions.
    let is_late_answer = || {
        epoch == member.current.previous_epoch
            && owned.is_some_and(|owned| owned.iter().all(is_held))
    };
    match epoch {
        // The member joins anew, whatever its epoch was.
        0 => Ok(()),
        _ if epoch > known => refuse("greater"),
        _ if epoch < known && !is_late_answer() => refuse("smaller"),
        _ => Ok(()),
    }
}
