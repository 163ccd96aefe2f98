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
        self.assignment.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |partition| TopicPartition::new(topic, *partition))
        })
    }

    /// Whether a partition is assigned to this member.
    pub fn owns(&self, partition: &TopicPartition) -> bool {
        self.assignment
            .get(&partition.topic)
            .is_some_and(|assigned| assigned.binary_search(&partition.partition).is_ok())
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
    pub members: Vec<Member>,
    /// The epochs of the group and of its target assignment; none for a classic group.
    pub epochs: Option<(i32, i32)>,
}

/// Lists the groups that each broker coordinates.
pub async fn listed(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Vec<ListedGroup>>, ClientError> {
    let request = ListGroupsRequest::default();
    let mut groups = BTreeMap::new();
    for id in cluster.node_ids().await? {
        let response =
            cluster.ask_coordinators_of(id, &request, |response| response.error_code).await?;
        ClientError::check(response.error_code, None)?;
        groups.insert(id, response.groups);
    }
    Ok(groups)
}

/// All groups of all types, sorted by name. Retries until the deadline.
pub async fn every_group(cluster: &mut Cluster) -> Result<Vec<ListedGroup>, ClientError> {
    let mut groups: Vec<_> = cluster.retry(listed).await?.into_values().flatten().collect();
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    Ok(groups)
}

/// Sends a request to the coordinator of a group. Retries until the deadline.
pub async fn ask_group<R: Request<Response: Checked>>(
    cluster: &mut Cluster,
    group: &str,
    request: &R,
) -> Result<R::Response, ClientError> {
    cluster
        .retry(async |cluster| {
            cluster.group_coordinator(group).await?.ask(request).await?.checked()
        })
        .await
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
    for partitions in assignment.values_mut() {
        partitions.sort_unstable();
    }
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
    let group = only_group(response.checked()?.groups)?;

    let members = group.members.into_iter().map(|member| {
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

    let name = group.group_id;
    let state = group.group_state;
    // In a consumer group, the name of the chosen protocol is that of the assignor.
    let assignor = group.protocol_data;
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
    let group = only_group(response.checked()?.groups)?;

    let members = group.members.into_iter().map(|member| Member {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        // 0 stands for the classic protocol.
        is_classic: member.member_type == 0,
        assignment: read_assignment(member.assignment),
        epoch: Some(member.member_epoch),
        target: Some(read_assignment(member.target_assignment)),
    });

    let name = group.group_id;
    let state = group.group_state;
    let assignor = group.assignor_name;
    let epochs = Some((group.group_epoch, group.assignment_epoch));
    Ok(Group { name, state, assignor, coordinator, members: members.collect(), epochs })
}

fn read_assignment(sent: consumer_group_describe::Assignment) -> Assignment {
    assignment(sent.topic_partitions.into_iter().map(|topic| (topic.topic_name, topic.partitions)))
}

/// Describes a classic or a consumer group. The error for a group that does not exist is GROUP_ID_NOT_FOUND.
pub async fn describe_group(cluster: &mut Cluster, name: &str) -> Result<Group, ClientError> {
    cluster.retry(async |cluster| describe_once(cluster, name).await).await
}

/// Makes one attempt to describe a group, first as a consumer group and then as a classic group.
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
            group => return group,
        }
    }

    let missing = |message| Err(ClientError::api(ErrorCode::GroupIdNotFound.code(), message));
    match describe_classic(cluster, node, name).await {
        // Prefer the message of ConsumerGroupDescribe.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && why.is_some() => {
            missing(why)
        }
        // Before version 6, DescribeGroups reports a missing group as dead.
        Ok(group) if group.state == "Dead" => missing(Some(format!("Group {name} not found."))),
        described => described,
    }
}

/// Deletes a group of any type.
pub async fn delete(cluster: &mut Cluster, group: &str) -> Result<(), ClientError> {
    let request =
        DeleteGroupsRequest { groups_names: vec![group.to_owned()], ..Default::default() };
    let results = cluster.group_coordinator(group).await?.ask(&request).await?.results;
    results
        .into_iter()
        .try_for_each(|result| ClientError::check(result.error_code, result.error_message))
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
        offsets.extend(topic.partitions.into_iter().map(|partition| {
            (TopicPartition::new(&topic.topic_name, partition.partition_index), partition)
        }));
    }
    Ok(offsets)
}

/// Sets start offsets of a share group, and returns the partitions that were refused. Retries until
/// the deadline.
pub async fn alter_share_offsets(
    cluster: &mut Cluster,
    group: &str,
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> Result<Refused, ClientError> {
    let partitions = offsets.iter().map(|(key, &start_offset)| {
        let partition = AlterShareGroupOffsetsRequestPartition {
            partition_index: key.partition,
            start_offset,
            ..Default::default()
        };
        (key, partition)
    });
    let topics = by_topic(partitions).into_iter().map(|(topic, partitions)| {
        let topic_name = topic.to_owned();
        AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() }
    });
    let group_id = group.to_owned();
    let topics = topics.collect();
    let request = AlterShareGroupOffsetsRequest { group_id, topics, ..Default::default() };

    let mut refused = Refused::new();
    for topic in ask_group(cluster, group, &request).await?.responses {
        refused.extend(topic.partitions.into_iter().filter_map(|result| {
            let error = ClientError::check(result.error_code, result.error_message).err()?;
            Some((TopicPartition::new(&topic.topic_name, result.partition_index), error))
        }));
    }
    Ok(refused)
}
