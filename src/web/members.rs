//! Groups and their members, of either protocol, for the console and for the HTTP interface.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, PartitionId, TopicPartition};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use vltava_protocol::wire::messages::describe_groups::{
    DescribeGroupsRequest, DescribedGroupMember,
};
use vltava_protocol::wire::messages::list_groups::{ListGroupsRequest, ListedGroup};
use vltava_protocol::wire::stored::consumer_protocol::ConsumerProtocolAssignment;

/// The groups of each broker, which is their coordinator.
pub(crate) async fn listed(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Vec<ListedGroup>>, ClientError> {
    let mut found = BTreeMap::new();
    for id in cluster.node_ids().await? {
        let answer = cluster.node(id).await?.ask(&ListGroupsRequest::default()).await?;
        ClientError::check(answer.error_code, None)?;
        found.insert(id, answer.groups);
    }
    Ok(found)
}

/// A member of a group of either protocol.
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) client: String,
    pub(crate) host: String,
    pub(crate) instance: Option<String>,
    /// Whether the member uses the classic protocol, which a consumer group (KIP-848) allows too.
    pub(crate) is_classic: bool,
    pub(crate) partitions: BTreeSet<TopicPartition>,
}

/// The state of a group, the name of its assignor, and its members.
pub(crate) type Described = (String, String, Vec<Member>);

fn missing() -> ClientError {
    ClientError::api(ErrorCode::GroupIdNotFound.code(), Some("There is no such group.".to_owned()))
}

/// A group as it is listed, and its coordinator.
pub(crate) async fn find(
    cluster: &mut Cluster,
    group: &str,
) -> Result<(NodeId, ListedGroup), ClientError> {
    let listed = listed(cluster).await?.into_iter();
    let mut all = listed.flat_map(|(node, groups)| groups.into_iter().map(move |one| (node, one)));
    all.find(|(_, one)| one.group_id == group).ok_or_else(missing)
}

/// Asks the coordinator about a group. Members of the classic protocol get their partitions only `with_partitions`.
pub(crate) async fn describe(
    cluster: &mut Cluster,
    group: &ListedGroup,
    with_partitions: bool,
) -> Result<Described, ClientError> {
    match &*group.group_type {
        "consumer" => modern(cluster, &group.group_id).await,
        _ => classic(cluster, &group.group_id, with_partitions).await,
    }
}

async fn classic(
    cluster: &mut Cluster,
    group: &str,
    with_partitions: bool,
) -> Result<Described, ClientError> {
    let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
    let answer = cluster.group_coordinator(group).await?.ask(&request).await?;
    let found = answer.groups.into_iter().next();
    let found = found.ok_or_else(missing)?;
    ClientError::check(found.error_code, found.error_message)?;
    // A client has written the assignments, so they may name anything, any number of times. Count only partitions that
    // exist and that the user may describe, each for one member.
    let mut free = Free::new();
    if with_partitions && !found.members.is_empty() {
        for topic in cluster.metadata(None, false).await?.topics {
            let partitions = topic.partitions.iter().map(|one| one.partition_index).collect();
            free.insert(topic.name.unwrap_or_default(), partitions);
        }
    }
    let members = found.members.into_iter().map(|member| classic_member(member, &mut free));
    Ok((found.group_state, found.protocol_data, members.collect()))
}

/// The partitions of each topic that no member has yet.
type Free = BTreeMap<String, BTreeSet<PartitionId>>;

fn classic_member(member: DescribedGroupMember, free: &mut Free) -> Member {
    // Members of other protocols than the consumers' have assignments that only they can read.
    let assigned = ConsumerProtocolAssignment::decode_versioned(member.member_assignment);
    let assigned = assigned.map(|(assignment, _)| assignment.assigned_partitions);
    let mut partitions = BTreeSet::new();
    for topic in assigned.unwrap_or_default() {
        let Some(free) = free.get_mut(&topic.topic) else { continue };
        let own = topic.partitions.iter().filter(|one| free.remove(one));
        partitions.extend(own.map(|one| TopicPartition::new(&topic.topic, *one)));
    }
    Member {
        id: member.member_id,
        client: member.client_id,
        host: member.client_host,
        instance: member.group_instance_id,
        is_classic: true,
        partitions,
    }
}

async fn modern(cluster: &mut Cluster, group: &str) -> Result<Described, ClientError> {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let answer = cluster.group_coordinator(group).await?.ask(&request).await?;
    let found = answer.groups.into_iter().next();
    let found = found.ok_or_else(missing)?;
    ClientError::check(found.error_code, found.error_message)?;
    let members = found.members.into_iter().map(|member| {
        let each = member.assignment.topic_partitions.into_iter().flat_map(|topic| {
            let name = topic.topic_name;
            topic.partitions.into_iter().map(move |one| TopicPartition::new(name.clone(), one))
        });
        Member {
            partitions: each.collect(),
            id: member.member_id,
            client: member.client_id,
            host: member.client_host,
            instance: member.instance_id,
            is_classic: member.member_type == 0,
        }
    });
    Ok((found.group_state, found.assignor_name, members.collect()))
}
