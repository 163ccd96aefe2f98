//! Finds and describes a consumer group of either protocol, for the console and the REST proxy.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::groups::{self, Group, listed};
use vltava_client::cluster::CoordinatorKind;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, PartitionId};
use vltava_protocol::wire::messages::list_groups::ListedGroup;

fn no_such_group() -> ClientError {
    ClientError::api(ErrorCode::GroupIdNotFound.code(), Some("There is no such group.".to_owned()))
}

/// Finds a group's ListGroups entry and its coordinator.
pub(crate) async fn find(
    cluster: &mut Cluster,
    group: &str,
) -> Result<(NodeId, ListedGroup), ClientError> {
    listed(cluster)
        .await?
        .into_iter()
        .flat_map(|(node, groups)| groups.into_iter().map(move |entry| (node, entry)))
        .find(|(_, entry)| entry.group_id == group)
        .ok_or_else(no_such_group)
}

/// Asks the coordinator for a group's members and their assignments.
///
/// Without `with_partitions`, the members of a classic group get empty assignments. That saves the
/// request for the metadata of all topics, against which such assignments are checked.
pub(crate) async fn describe(
    cluster: &mut Cluster,
    listed: &ListedGroup,
    with_partitions: bool,
) -> Result<Group, ClientError> {
    let name = &listed.group_id;
    let is_classic = listed.group_type != "consumer";
    let coordinator = cluster.coordinator(CoordinatorKind::Group, name).await?;
    let mut group = if is_classic {
        groups::describe_classic(cluster, coordinator, name).await?
    } else {
        groups::describe_consumer(cluster, coordinator, name).await?
    };

    // Classic assignments are written by a client, so they are not trusted. Count only partitions that exist and that
    // the user may describe, each for one member.
    let mut unclaimed: BTreeMap<String, BTreeSet<PartitionId>> = BTreeMap::new();
    if is_classic && with_partitions && !group.members.is_empty() {
        for topic in cluster.metadata(None, false).await?.topics {
            let partitions =
                topic.partitions.iter().map(|partition| partition.partition_index).collect();
            unclaimed.insert(topic.name.unwrap_or_default(), partitions);
        }
    }

    // The first member to name a partition takes it out of `unclaimed`.
    for member in &mut group.members {
        member.assignment.retain(|topic, partitions| {
            partitions.retain(|partition| {
                !is_classic
                    || unclaimed.get_mut(topic).is_some_and(|unclaimed| unclaimed.remove(partition))
            });
            !partitions.is_empty()
        });
    }
    Ok(group)
}
