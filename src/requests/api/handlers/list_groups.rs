//! ListGroups (16), versions 0-5: the groups that this node coordinates.
//!
//! v4 adds states and a filter by state (KIP-518); v5 the same for types (KIP-848).
//!
//! As in ListTransactions, the whole request fails if one shard is still loading.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::describe::Filters;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};

/// Collects the groups of all shards, which are the partitions of `__consumer_offsets` that this
/// node coordinates. A caller who may not describe the cluster sees only the groups that it may
/// describe.
pub(crate) async fn handle(call: Call, request: ListGroupsRequest) -> ListGroupsResponse {
    let sees_all = call.may_cluster(&permissions::LIST_ALL_GROUPS).await;
    let mut listed = ListGroupsResponse::default();
    let filters = Arc::new(Filters::new(&request));

    for answer in call.context.groups.ask_all(|| GroupRequest::List(filters.clone())).await {
        let response = match answer {
            Ok(GroupReply::List(response)) => response,
            Ok(_) => refused(ErrorCode::UnknownServerError),
            Err(code) => refused(code),
        };
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) if sees_all => listed.groups.extend(response.groups),
            Some(ErrorCode::None) => {
                let names = response.groups.iter().map(|group| group.group_id.as_str());
                let hidden = call.denied(&permissions::LIST_GROUPS, names).await;
                listed.groups.extend(
                    response.groups.into_iter().filter(|group| !hidden.contains(&group.group_id)),
                );
            }
            // The shard has moved, and its new coordinator lists its groups.
            Some(ErrorCode::NotCoordinator) => {}
            _ => return ListGroupsResponse { groups: Vec::new(), ..response },
        }
    }
    listed
}

fn refused(code: ErrorCode) -> ListGroupsResponse {
    ListGroupsResponse { error_code: code.code(), ..ListGroupsResponse::default() }
}
