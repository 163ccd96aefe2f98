//! ShareGroupDescribe (77), version 1: describes share groups (KIP-932). A group with a topic that the caller may not
//! see is replaced by an error.
//!
//! GROUP_ID_NOT_FOUND: also for a group of another type. INVALID_GROUP_ID: the group id is empty. UNSUPPORTED_VERSION:
//! share groups are disabled.

use super::describe_groups::check_group;
use super::share_group_heartbeat::ask;
use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_groups::share::request::{ShareReply, ShareRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use vltava_security::vocabulary::ResourceType;

pub(crate) async fn handle(
    call: Call,
    mut request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    dedup::keep_first(&mut request.group_ids, String::clone);
    let mut response = ShareGroupDescribeResponse::default();
    for group_id in request.group_ids {
        let described = match describe(&call, &group_id).await {
            Ok(group) => hide_if_unauthorized(&call, group).await,
            Err(code) => {
                DescribedGroup { error_code: code.code(), group_id, ..DescribedGroup::default() }
            }
        };
        response.groups.push(described);
    }

    if request.include_authorized_operations {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations =
                call.operations(ResourceType::Group, &group.group_id).await;
        }
    }
    response
}

async fn describe(call: &Call, group_id: &str) -> Result<DescribedGroup, ErrorCode> {
    check_group(call, call.serves_share_groups(), &permissions::SHARE_DESCRIBE, group_id).await?;
    let request = ShareRequest::Describe { group_id: group_id.into() };
    match ask(&call.context, group_id, request).await? {
        ShareReply::Describe(group) => Ok(group),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Replaces a group by an error if the caller may not see all of its topics.
async fn hide_if_unauthorized(call: &Call, group: DescribedGroup) -> DescribedGroup {
    let topics = group.members.iter().flat_map(|member| &member.assignment.topic_partitions);
    let names = topics.map(|topic| topic.topic_name.as_str());
    if call.may_each(&permissions::SHARE_DESCRIBE_TOPIC, names).await {
        return group;
    }
    DescribedGroup {
        group_id: group.group_id,
        error_code: ErrorCode::TopicAuthorizationFailed.code(),
        error_message: Some(
            "The group uses a topic on which you lack the permission Describe.".into(),
        ),
        ..DescribedGroup::default()
    }
}
