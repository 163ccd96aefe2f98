//! DescribeGroups (15), versions 0-6: describes classic groups.
//!
//! v3 adds the client's permitted operations (KIP-430); v4 static members (KIP-345); v6 an error with a message for
//! unknown groups (KIP-1043).
//!
//! Before v6 an unknown group has the state `Dead` and no error. Errors: NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS.
//! A group of another type is described only as not being classic.

use crate::api::context::Call;
use crate::api::dedup;
use crate::api::permissions::{self, Permission};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
};
use vltava_security::vocabulary::ResourceType;

/// Asks each group's coordinator for its description, if the caller may describe the group.
pub(crate) async fn handle(
    call: Call,
    mut request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    dedup::keep_first(&mut request.groups, String::clone);
    let mut response = DescribeGroupsResponse::default();
    for group_id in request.groups {
        if let Err(code) = call.check(&permissions::DESCRIBE_GROUPS, &group_id).await {
            response.groups.push(refused(group_id, code));
            continue;
        }
        let describe =
            GroupRequest::Describe { group_ids: vec![group_id.clone()], version: call.version };
        let described = match call.context.groups.ask(&group_id, describe).await {
            Ok(GroupReply::Describe(groups)) => groups,
            Ok(_) => vec![refused(group_id, ErrorCode::UnknownServerError)],
            Err(code) => vec![refused(group_id, code)],
        };
        response.groups.extend(described);
    }

    if call.version >= 3 && request.include_authorized_operations {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations =
                call.operations(ResourceType::Group, &group.group_id).await;
        }
    }
    response
}

fn refused(group_id: String, code: ErrorCode) -> DescribedGroup {
    DescribedGroup { error_code: code.code(), group_id, ..DescribedGroup::default() }
}

/// The checks before a consumer, share or streams group is described. `is_served` says whether its type is enabled.
pub(super) async fn check_group(
    call: &Call,
    is_served: bool,
    permission: &Permission,
    group_id: &str,
) -> Result<(), ErrorCode> {
    if !is_served {
        return Err(ErrorCode::UnsupportedVersion);
    }
    call.check(permission, group_id).await?;
    if group_id.is_empty() { Err(ErrorCode::InvalidGroupId) } else { Ok(()) }
}
