//! Finds and describes a group of any type, for the console and the REST proxy.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::groups::{self, Assignment, Group, Member, ask_group, only_group};
use vltava_client::cluster::{CoordinatorKind, Node};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, PartitionId};
use vltava_protocol::wire::messages::list_groups::{ListGroupsRequest, ListedGroup};
use vltava_protocol::wire::messages::share_group_describe::ShareGroupDescribeRequest;
use vltava_protocol::wire::messages::streams_group_describe::StreamsGroupDescribeRequest;

fn no_such_group() -> ClientError {
    ClientError::api(ErrorCode::GroupIdNotFound.code(), Some("There is no such group.".to_owned()))
}

/// Lists the groups that the broker `id` coordinates.
pub(crate) async fn listed_by(
    cluster: &mut Cluster,
    id: NodeId,
) -> Result<Vec<ListedGroup>, ClientError> {
    let request = ListGroupsRequest::default();
    let response =
        cluster.ask_coordinators_of(id, &request, |response| response.error_code).await?;
    ClientError::check(response.error_code, None).map(|()| response.groups)
}

/// Finds a group's ListGroups entry and its coordinator. The failure of a broker matters only if no
/// other broker has the group.
pub(crate) async fn find(
    cluster: &mut Cluster,
    group: &str,
) -> Result<(NodeId, ListedGroup), ClientError> {
    let mut failure = no_such_group();
    for id in cluster.node_ids().await? {
        match listed_by(cluster, id).await {
            Ok(groups) => {
                if let Some(entry) = groups.into_iter().find(|entry| entry.group_id == group) {
                    return Ok((id, entry));
                }
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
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
    let coordinator = cluster.coordinator(CoordinatorKind::Group, name).await?;
    let (mut group, is_classic) = match listed.group_type.as_str() {
        "share" => return describe_share(cluster, coordinator, name).await,
        "streams" => return describe_streams(cluster, coordinator, name).await,
        "consumer" => (groups::describe_consumer(cluster, coordinator, name).await?, false),
        _ => (groups::describe_classic(cluster, coordinator, name).await?, true),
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

/// A member of a share group or a streams group, with the partitions that it reads.
fn member(id: String, client_id: String, host: String, mut assignment: Assignment) -> Member {
    for partitions in assignment.values_mut() {
        partitions.sort_unstable();
    }
    Member {
        id,
        instance_id: None,
        client_id,
        host,
        is_classic: false,
        assignment,
        epoch: None,
        target: None,
    }
}

async fn describe_share(
    cluster: &mut Cluster,
    coordinator: Node,
    name: &str,
) -> Result<Group, ClientError> {
    let request =
        ShareGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
    let group = only_group(ask_group(cluster, name, &request).await?.groups)?;
    let members = group.members.into_iter().map(|one| {
        let topics = one.assignment.topic_partitions.into_iter();
        let assignment = topics.map(|topic| (topic.topic_name, topic.partitions)).collect();
        member(one.member_id, one.client_id, one.client_host, assignment)
    });
    Ok(Group {
        name: group.group_id,
        state: group.group_state,
        assignor: group.assignor_name,
        coordinator,
        members: members.collect(),
        epochs: None,
    })
}

async fn describe_streams(
    cluster: &mut Cluster,
    coordinator: Node,
    name: &str,
) -> Result<Group, ClientError> {
    let request =
        StreamsGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
    let group = only_group(ask_group(cluster, name, &request).await?.groups)?;
    let subtopologies =
        group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();

    let mut members = Vec::new();
    for one in group.members {
        // A task reads one partition of each source topic of its subtopology.
        let mut assignment = Assignment::new();
        for tasks in &one.assignment.active_tasks {
            let own =
                subtopologies.iter().filter(|part| part.subtopology_id == tasks.subtopology_id);
            for part in own {
                let repartitioned = part.repartition_source_topics.iter().map(|topic| &topic.name);
                for topic in part.source_topics.iter().chain(repartitioned) {
                    assignment.entry(topic.clone()).or_default().extend(&tasks.partitions);
                }
            }
        }
        members.push(member(one.member_id, one.client_id, one.client_host, assignment));
    }
    Ok(Group {
        name: group.group_id,
        state: group.group_state,
        assignor: group.assignor_name.unwrap_or_default(),
        coordinator,
        members,
        epochs: None,
    })
}
