//! Lists, describes and deletes groups, and reads and writes the offsets of share groups. Those of consumer groups are
//! in [`crate::offsets`].

use std::collections::BTreeMap;

use super::Checked;
use super::partitions::Refused;
use crate::cluster::{CoordinatorKind, Node};
use crate::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, PartitionId, TopicPartition, by_topic};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use vltava_protocol::wire::messages::consumer_group_describe::{
    self, ConsumerGroupDescribeRequest,
};
use vltava_protocol::wire::messages::delete_groups::DeleteGroupsRequest;
use vltava_protocol::wire::messages::describe_groups::DescribeGroupsRequest;
use vltava_protocol::wire::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponsePartition,
};
use vltava_protocol::wire::messages::list_groups::{ListGroupsRequest, ListedGroup};
use vltava_protocol::wire::stored::consumer_protocol::ConsumerProtocolAssignment;

/// Sorted partitions by topic.
pub type Assignment = BTreeMap<String, Vec<PartitionId>>;

/// A member of a group of either protocol.
#[derive(Clone, Debug)]
pub struct Member {
    /// The member id that the coordinator uses.
    pub id: String,
    /// The id of a static member.
    pub instance_id: Option<String>,
    /// The member's client id.
    pub client_id: String,
    /// The address of the member's client.
    pub host: String,
    /// Whether the member uses the classic protocol, which a consumer group (KIP-848) allows too.
    pub is_classic: bool,
    /// The member's partitions. In a classic group a client wrote them, so they may be unknown or duplicated.
    pub assignment: Assignment,
    /// The member epoch; none in a classic group.
    pub epoch: Option<i32>,
    /// The member's target assignment; none in a classic group.
    pub target: Option<Assignment>,
}

impl Member {
    /// The member's assigned partitions, in order.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        let topics = self.assignment.iter();
        topics.flat_map(|(topic, all)| all.iter().map(move |one| TopicPartition::new(topic, *one)))
    }

    /// Whether a partition is assigned to this member.
    pub fn owns(&self, place: &TopicPartition) -> bool {
        let own = self.assignment.get(&place.topic);
        own.is_some_and(|own| own.binary_search(&place.partition).is_ok())
    }
}

/// A classic group or a consumer group.
#[derive(Clone, Debug)]
pub struct Group {
    /// The group id.
    pub name: String,
    /// The group's state, such as `Stable`.
    pub state: String,
    /// The name of the group's assignor.
    pub assignor: String,
    /// The group's coordinator, which returned this description.
    pub coordinator: Node,
    /// The group's members.
    pub members: Vec<Member>,
    /// The epochs of the group and of its target assignment; none for a classic group.
    pub epochs: Option<(i32, i32)>,
}

/// Lists the groups that each broker coordinates.
pub async fn listed(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Vec<ListedGroup>>, ClientError> {
    let request = ListGroupsRequest::default();
    let mut found = BTreeMap::new();
    for id in cluster.node_ids().await? {
        let response = cluster.ask_coordinators_of(id, &request, |it| it.error_code).await?;
        ClientError::check(response.error_code, None)?;
        found.insert(id, response.groups);
    }
    Ok(found)
}

/// All groups of all types, sorted by name. Retries until the deadline.
pub async fn every_group(cluster: &mut Cluster) -> Result<Vec<ListedGroup>, ClientError> {
    let mut groups: Vec<_> = cluster.retry(listed).await?.into_values().flatten().collect();
    groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
    Ok(groups)
}

/// Sends a request to the coordinator of a group. Retries until the deadline.
pub async fn ask_group<R: Request<Response: Checked>>(
    cluster: &mut Cluster,
    group: &str,
    request: &R,
) -> Result<R::Response, ClientError> {
    let ask = async |cluster: &mut Cluster| {
        cluster.group_coordinator(group).await?.ask(request).await?.checked()
    };
    cluster.retry(ask).await
}

/// The only group in a response.
pub fn only_group<T>(groups: Vec<T>) -> Result<T, ClientError> {
    groups.into_iter().next().ok_or(ClientError::Api(ErrorCode::GroupIdNotFound.into()))
}

fn assignment(topics: impl IntoIterator<Item = (String, Vec<PartitionId>)>) -> Assignment {
    let mut assignment = Assignment::new();
    for (topic, partitions) in topics {
        assignment.entry(topic).or_default().extend(partitions);
    }
    assignment.values_mut().for_each(|partitions| partitions.sort_unstable());
    assignment
}

/// Describes a classic group by asking the group's coordinator.
pub async fn describe_classic(
    cluster: &mut Cluster,
    coordinator: Node,
    name: &str,
) -> Result<Group, ClientError> {
    let request = DescribeGroupsRequest { groups: vec![name.to_owned()], ..Default::default() };
    let response = cluster.connect(&coordinator.address()).await?.ask(&request).await?;
    let found = only_group(response.checked()?.groups)?;
    let members = found.members.into_iter().map(|member| {
        // Only the consumer protocol's assignments can be decoded; those of other protocol types are opaque.
        let decoded = ConsumerProtocolAssignment::decode_versioned(member.member_assignment);
        let topics = decoded.into_iter().flat_map(|(decoded, _)| decoded.assigned_partitions);
        Member {
            id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            host: member.client_host,
            is_classic: true,
            assignment: assignment(topics.map(|topic| (topic.topic, topic.partitions))),
            epoch: None,
            target: None,
        }
    });
    let name = found.group_id;
    let state = found.group_state;
    let assignor = found.protocol_data;
    Ok(Group { name, state, assignor, coordinator, members: members.collect(), epochs: None })
}

/// Describes a consumer group (KIP-848) by asking its coordinator. A classic group gives GROUP_ID_NOT_FOUND.
pub async fn describe_consumer(
    cluster: &mut Cluster,
    coordinator: Node,
    name: &str,
) -> Result<Group, ClientError> {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
    let response = cluster.connect(&coordinator.address()).await?.ask(&request).await?;
    let found = only_group(response.checked()?.groups)?;
    let read = |all: consumer_group_describe::Assignment| {
        assignment(all.topic_partitions.into_iter().map(|it| (it.topic_name, it.partitions)))
    };
    let members = found.members.into_iter().map(|member| Member {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        is_classic: member.member_type == 0,
        assignment: read(member.assignment),
        epoch: Some(member.member_epoch),
        target: Some(read(member.target_assignment)),
    });
    let name = found.group_id;
    let state = found.group_state;
    let assignor = found.assignor_name;
    let epochs = Some((found.group_epoch, found.assignment_epoch));
    Ok(Group { name, state, assignor, coordinator, members: members.collect(), epochs })
}

/// Describes a classic or a consumer group. The error for a group that does not exist is GROUP_ID_NOT_FOUND.
pub async fn describe_group(cluster: &mut Cluster, name: &str) -> Result<Group, ClientError> {
    cluster.retry(async |cluster| describe_once(cluster, name).await).await
}

async fn describe_once(cluster: &mut Cluster, name: &str) -> Result<Group, ClientError> {
    let node = cluster.coordinator(CoordinatorKind::Group, name).await?;
    // Try ConsumerGroupDescribe first: it says why a group is not a consumer group.
    let mut why = None;
    if cluster.connect(&node.address()).await?.supports(ApiKey::ConsumerGroupDescribe) {
        match describe_consumer(cluster, node.clone(), name).await {
            // The group is classic, or does not exist.
            Err(ClientError::Api(error)) if error.code == ErrorCode::GroupIdNotFound => {
                why = error.message
            }
            Err(ClientError::Api(error)) if error.code == ErrorCode::UnsupportedVersion => {}
            found => return found,
        }
    }
    let missing = |message| Err(ClientError::api(ErrorCode::GroupIdNotFound.code(), message));
    match describe_classic(cluster, node, name).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && why.is_some() => {
            missing(why)
        }
        Ok(found) if found.state == "Dead" => missing(Some(format!("Group {name} not found."))),
        found => found,
    }
}

/// Deletes a group of any type.
pub async fn delete(cluster: &mut Cluster, group: &str) -> Result<(), ClientError> {
    let request =
        DeleteGroupsRequest { groups_names: vec![group.to_owned()], ..Default::default() };
    let results = cluster.group_coordinator(group).await?.ask(&request).await?.results;
    results.iter().try_for_each(|result| ClientError::check(result.error_code, None))
}

/// The start offset, or the error, of each partition of a share group. Retries until the deadline.
pub async fn share_offsets(
    cluster: &mut Cluster,
    group: &str,
) -> Result<Vec<(TopicPartition, DescribeShareGroupOffsetsResponsePartition)>, ClientError> {
    let group_id = group.to_owned();
    let asked =
        DescribeShareGroupOffsetsRequestGroup { group_id, topics: None, ..Default::default() };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![asked], ..Default::default() };
    let mut offsets = Vec::new();
    for topic in only_group(ask_group(cluster, group, &request).await?.groups)?.topics {
        let place = |index| TopicPartition::new(&topic.topic_name, index);
        offsets.extend(topic.partitions.into_iter().map(|one| (place(one.partition_index), one)));
    }
    Ok(offsets)
}

/// Sets start offsets of a share group. Retries until the deadline.
pub async fn alter_share_offsets(
    cluster: &mut Cluster,
    group: &str,
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> Result<Refused, ClientError> {
    let each = offsets.iter().map(|(place, &start_offset)| {
        let partition = AlterShareGroupOffsetsRequestPartition {
            partition_index: place.partition,
            start_offset,
            ..Default::default()
        };
        (place, partition)
    });
    let topics = by_topic(each).into_iter().map(|(topic, partitions)| {
        let topic_name = topic.to_owned();
        AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() }
    });
    let group_id = group.to_owned();
    let topics = topics.collect();
    let request = AlterShareGroupOffsetsRequest { group_id, topics, ..Default::default() };
    let mut refused = Refused::new();
    for topic in ask_group(cluster, group, &request).await?.responses {
        refused.extend(topic.partitions.into_iter().filter_map(|one| {
            let error = ClientError::check(one.error_code, one.error_message).err()?;
            Some((TopicPartition::new(&topic.topic_name, one.partition_index), error))
        }));
    }
    Ok(refused)
}
