//! ConsumerGroupDescribe (69), versions 0-1: describes consumer groups (KIP-848).
//!
//! v1 adds the protocol of each member (KIP-1099). If the caller may not see a topic of the group, it gets an error
//! instead.
//!
//! GROUP_ID_NOT_FOUND: also for a group of another type. INVALID_GROUP_ID: the group id is empty. UNSUPPORTED_VERSION:
//! the protocol is disabled.

use super::describe_groups::check_group;
use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use vltava_security::vocabulary::ResourceType;

pub(crate) async fn handle(
    call: Call,
    mut request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    dedup::keep_first(&mut request.group_ids, String::clone);
    let mut response = ConsumerGroupDescribeResponse::default();
    for group_id in request.group_ids {
        let described = describe(&call, &group_id).await.unwrap_or_else(|code| {
            vec![DescribedGroup { error_code: code.code(), group_id, ..Default::default() }]
        });
        for group in described {
            response.groups.push(hide_if_unauthorized(&call, group).await);
        }
    }

    if request.include_authorized_operations {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations =
                call.operations(ResourceType::Group, &group.group_id).await;
        }
    }
    response
}

async fn describe(call: &Call, group_id: &str) -> Result<Vec<DescribedGroup>, ErrorCode> {
    check_group(call, call.serves_consumer_groups(), &permissions::CONSUMER_DESCRIBE, group_id)
        .await?;
    let request = GroupRequest::DescribeConsumers { group_ids: vec![group_id.to_owned()] };
    match call.context.groups.ask(group_id, request).await? {
        GroupReply::DescribeConsumers(groups) => Ok(groups),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Replaces a group by an error if the caller may not see all of its topics.
async fn hide_if_unauthorized(call: &Call, group: DescribedGroup) -> DescribedGroup {
    let assignments =
        group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    let names = topics.map(|topic| topic.topic_name.as_str());
    if call.may_each(&permissions::CONSUMER_DESCRIBE_TOPIC, names).await {
        return group;
    }
    DescribedGroup {
        error_code: ErrorCode::TopicAuthorizationFailed.code(),
        error_message: Some(
            "The group uses a topic on which you lack the permission Describe.".into(),
        ),
        members: Vec::new(),
        ..group
    }
}
