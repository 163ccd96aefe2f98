//! Checks heartbeats, with Kafka's errors in Kafka's order. Changes nothing.

use super::member::Owned;
use crate::modern::checks::{Sender, invalid};
use crate::modern::member::{LEAVING, LEFT_TEMPORARILY};
use crate::settings::ConsumerSettings;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

pub(super) fn sender(request: &ConsumerGroupHeartbeatRequest) -> Sender<'_> {
    Sender {
        group_id: &request.group_id,
        member_id: &request.member_id,
        instance_id: request.instance_id.as_deref(),
        epoch: request.member_epoch,
    }
}

/// Checks the fields of a heartbeat, without looking at the group. A joining member (epoch 0) must
/// send its whole subscription, and own no partitions.
pub(super) fn check(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    settings: &ConsumerSettings,
) -> Result<(), ApiError> {
    let epoch = request.member_epoch;
    // In version 0 the coordinator chooses the member id. Since version 1 the client does (KIP-1082).
    let needs_member_id = version >= 1 || epoch > 0 || epoch == LEAVING;
    sender(request).check(needs_member_id, request.rack_id.as_deref())?;

    if epoch == 0 {
        // A timeout of -1 means that the request leaves it out.
        if request.rebalance_timeout_ms == -1 {
            return Err(invalid("RebalanceTimeoutMs must be provided in first request."));
        }
        let reports_no_partitions = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
        if !reports_no_partitions {
            return Err(invalid("TopicPartitions must be empty when (re-)joining."));
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return Err(invalid(
                "A joining member needs SubscribedTopicNames or SubscribedTopicRegex.",
            ));
        }
    } else if epoch == LEFT_TEMPORARILY && request.instance_id.is_none() {
        // Only a static member can leave temporarily.
        return Err(invalid("InstanceId can't be null."));
    } else if epoch < LEFT_TEMPORARILY {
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

/// Whether the request reports the member's partitions, and all of them are `assigned`.
pub(super) fn reports_only_assigned(
    request: &ConsumerGroupHeartbeatRequest,
    assigned: &Owned,
) -> bool {
    let Some(reported) = &request.topic_partitions else { return false };
    reported.iter().all(|topic| {
        assigned
            .get(&topic.topic_id)
            .is_some_and(|partitions| topic.partitions.iter().all(|id| partitions.contains_key(id)))
    })
}
