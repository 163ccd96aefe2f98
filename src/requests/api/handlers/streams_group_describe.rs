//! StreamsGroupDescribe (89), versions 0-1: describes streams groups with their topologies (KIP-1071).
//!
//! A group with a topic that the caller may not see is replaced by an error.
//!
//! GROUP_ID_NOT_FOUND: also for a group of another type. UNSUPPORTED_VERSION: the protocol is disabled.

use super::describe_groups::check_group;
use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use vltava_security::vocabulary::ResourceType;

/// The status of a group without a description: only a plug-in could store one (KIP-1331).
const NOT_STORED: i8 = 1;

/// Describes each group that the caller may see, and adds the optional parts that the request asks
/// for.
pub(crate) async fn handle(
    call: Call,
    mut request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    dedup::keep_first(&mut request.group_ids, String::clone);
    let mut response = StreamsGroupDescribeResponse::default();
    for group_id in request.group_ids {
        let described = describe(&call, &group_id).await.unwrap_or_else(|code| {
            vec![DescribedGroup { error_code: code.code(), group_id, ..Default::default() }]
        });
        for group in described {
            response.groups.push(hide_if_unauthorized(&call, group).await);
        }
    }

    // Only a plug-in could store the description of a topology (KIP-1331), so no group has one.
    if request.include_topology_description {
        for group in response.groups.iter_mut().filter(|group| group.error_code == 0) {
            group.topology_description_status = NOT_STORED;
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
    check_group(call, call.serves_streams_groups(), &permissions::STREAMS_DESCRIBE, group_id)
        .await?;
    let request = GroupRequest::DescribeStreams { group_ids: vec![group_id.to_owned()] };
    match call.context.groups.ask(group_id, request).await? {
        GroupReply::DescribeStreams(groups) => Ok(groups),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Replaces a group by an error if the caller may not see all of its topics.
async fn hide_if_unauthorized(call: &Call, group: DescribedGroup) -> DescribedGroup {
    let subtopologies =
        group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten());
    let names = subtopologies.flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name)).map(String::as_str)
    });
    if call.may_each(&permissions::STREAMS_DESCRIBE_TOPIC, names).await {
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
