//! Lists and describes groups: classic ones and consumer groups (KIP-848).

use crate::partial::every_group;
use vltava_client::{ClientError, Cluster};

/// A group in a list.
pub(super) struct Listed {
    pub(super) name: String,
    /// `Classic` or `Consumer`.
    pub(super) kind: String,
    pub(super) state: String,
}

/// Every consumer group, sorted by name.
pub(super) async fn list_groups(cluster: &mut Cluster) -> Result<Vec<Listed>, ClientError> {
    let mut listed = Vec::new();
    for group in every_group(cluster).await? {
        let kind = match group.group_type.to_ascii_lowercase().as_str() {
            "" | "classic" if ["", "consumer"].contains(&group.protocol_type.as_str()) => "Classic",
            "consumer" => "Consumer",
            _ => continue,
        };
        listed.push(Listed {
            name: group.group_id,
            kind: kind.to_owned(),
            state: group.group_state,
        });
    }
    Ok(listed)
}

/// The groups named by `--group`, or all groups.
pub(super) async fn selected_groups(
    cluster: &mut Cluster,
    given: &vltava_tools::options::Given,
) -> Result<Vec<String>, ClientError> {
    if given.has("all-groups") {
        return Ok(list_groups(cluster).await?.into_iter().map(|group| group.name).collect());
    }
    Ok(given.values("group").into_iter().map(str::to_owned).collect())
}
