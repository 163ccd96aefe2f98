//! Lists and describes groups: classic ones and consumer groups (KIP-848).

use vltava_client::admin::groups::{self, Group, every_group};
use vltava_client::cluster::CoordinatorKind;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::list_groups::ListedGroup;

/// A group in a list.
pub(super) struct Listed {
    pub(super) name: String,
    /// `Classic` or `Consumer`.
    pub(super) kind: String,
    pub(super) state: String,
}

/// Every consumer group, sorted by name.
pub(super) async fn list_groups(cluster: &mut Cluster) -> Result<Vec<Listed>, ClientError> {
    let of_consumers = |group: ListedGroup| {
        let kind = match group.group_type.to_ascii_lowercase().as_str() {
            "" | "classic" if ["", "consumer"].contains(&group.protocol_type.as_str()) => "Classic",
            "consumer" => "Consumer",
            _ => return None,
        };
        Some(Listed { name: group.group_id, kind: kind.to_owned(), state: group.group_state })
    };
    Ok(every_group(cluster).await?.into_iter().filter_map(of_consumers).collect())
}

/// Describes a group. The error for a group that does not exist is GROUP_ID_NOT_FOUND.
pub(crate) async fn describe_group(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Group, ClientError> {
    cluster.retry(async |cluster| describe(cluster, name).await).await
}

async fn describe(cluster: &mut Cluster, name: &str) -> Result<Group, ClientError> {
    let node = cluster.coordinator(CoordinatorKind::Group, name).await?;
    // Try ConsumerGroupDescribe first: it says why a group is not a consumer group.
    let mut why = None;
    if cluster.connect(&node.address()).await?.supports(ApiKey::ConsumerGroupDescribe) {
        match groups::describe_consumer(cluster, node.clone(), name).await {
            // The group is classic, or does not exist.
            Err(ClientError::Api(error)) if error.code == ErrorCode::GroupIdNotFound => {
                why = error.message
            }
            Err(ClientError::Api(error)) if error.code == ErrorCode::UnsupportedVersion => {}
            found => return found,
        }
    }
    let missing = |message| Err(ClientError::api(ErrorCode::GroupIdNotFound.code(), message));
    match groups::describe_classic(cluster, node, name).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && why.is_some() => {
            missing(why)
        }
        Ok(found) if found.state == "Dead" => missing(Some(format!("Group {name} not found."))),
        found => found,
    }
}

/// The groups named by `--group`, or all groups.
pub(super) async fn selected_groups(
    cluster: &mut Cluster,
    given: &crate::options::Given,
) -> Result<Vec<String>, ClientError> {
    if given.has("all-groups") {
        return Ok(list_groups(cluster).await?.into_iter().map(|group| group.name).collect());
    }
    Ok(given.values("group").into_iter().map(str::to_owned).collect())
}
