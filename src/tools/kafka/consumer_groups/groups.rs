//! Lists and describes groups: classic ones and consumer groups (KIP-848).

use std::collections::BTreeMap;

use crate::kafka::groups::every_group;
use crate::tool::log_error;
use vltava_client::cluster::{CoordinatorKind, Node};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::consumer_group_describe::{
    self, ConsumerGroupDescribeRequest,
};
use vltava_protocol::wire::messages::describe_groups::{
    DescribeGroupsRequest, DescribedGroup, DescribedGroupMember,
};
use vltava_protocol::wire::messages::list_groups::ListedGroup;
use vltava_protocol::wire::stored::consumer_protocol::ConsumerProtocolAssignment;

/// A group in a list.
pub(super) struct Listed {
    pub(super) name: String,
    /// `Classic` or `Consumer`.
    pub(super) kind: String,
    pub(super) state: String,
}

/// Partitions by topic.
pub(crate) type Assignment = BTreeMap<String, Vec<PartitionId>>;

/// A member of a group.
pub(crate) struct Member {
    pub(crate) id: String,
    pub(crate) instance_id: Option<String>,
    pub(crate) client_id: String,
    pub(crate) host: String,
    pub(crate) assignment: Assignment,
    pub(crate) epoch: Option<i32>,
    pub(crate) target: Option<Assignment>,
}

/// A group.
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) assignor: String,
    pub(crate) coordinator: Node,
    pub(crate) members: Vec<Member>,
    /// The epochs of the group and of its target assignment; none for a classic group.
    pub(crate) epochs: Option<(i32, i32)>,
}

impl Group {
    pub(super) fn is_inactive(&self) -> bool {
        matches!(self.state.as_str(), "Empty" | "Dead")
    }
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
    let connection = cluster.group_coordinator(name).await?;
    // The newer API knows more group types, and says why a group is not a consumer group.
    let mut why = None;
    if connection.supports(ApiKey::ConsumerGroupDescribe) {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
        let found = connection.ask(&request).await?.groups.into_iter().next();
        match found.map(|found| (ErrorCode::from_code(found.error_code), found)) {
            Some((Some(ErrorCode::None), found)) => return Ok(of_consumers(found, node)),
            // The group is classic, or does not exist.
            Some((Some(ErrorCode::GroupIdNotFound), found)) => why = found.error_message,
            Some((Some(ErrorCode::UnsupportedVersion), _)) | None => {}
            Some((Some(code), found)) if code.is_retriable() => {
                return Err(ClientError::api(code.code(), found.error_message));
            }
            Some((code, found)) => {
                let code = code.unwrap_or(ErrorCode::UnknownServerError);
                let what = format!(
                    "[AdminClient clientId=adminclient-1] `ConsumerGroupDescribe` request for group id {name} failed due to unexpected error {}.",
                    code.name()
                );
                log_error(
                    &what,
                    "org.apache.kafka.clients.admin.internals.DescribeConsumerGroupsHandler",
                );
                return Err(ClientError::api(found.error_code, found.error_message));
            }
        }
    }
    let request = DescribeGroupsRequest { groups: vec![name.to_owned()], ..Default::default() };
    let found = connection.ask(&request).await?.groups.into_iter().next();
    let found = found.ok_or(ClientError::Api(ErrorCode::GroupIdNotFound.into()))?;
    let is_missing = found.error_code == ErrorCode::GroupIdNotFound.code();
    let message = why.filter(|_| is_missing).or_else(|| found.error_message.clone());
    ClientError::check(found.error_code, message)?;
    if found.group_state == "Dead" {
        let message = format!("Group {name} not found.");
        return Err(ClientError::api(ErrorCode::GroupIdNotFound.code(), Some(message)));
    }
    Ok(classic(found, node))
}

fn classic(found: DescribedGroup, coordinator: Node) -> Group {
    let member = |member: DescribedGroupMember| {
        let assignment = ConsumerProtocolAssignment::decode_versioned(member.member_assignment);
        let topics = assignment.map(|(assignment, _)| assignment.assigned_partitions);
        let topics = topics.unwrap_or_default().into_iter();
        Member {
            id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            host: member.client_host,
            assignment: topics.map(|topic| (topic.topic, sorted(topic.partitions))).collect(),
            epoch: None,
            target: None,
        }
    };
    Group {
        name: found.group_id,
        state: found.group_state,
        assignor: found.protocol_data,
        coordinator,
        members: found.members.into_iter().map(member).collect(),
        epochs: None,
    }
}

fn of_consumers(found: consumer_group_describe::DescribedGroup, coordinator: Node) -> Group {
    let assignment = |assignment: consumer_group_describe::Assignment| -> Assignment {
        let topics = assignment.topic_partitions.into_iter();
        topics.map(|topic| (topic.topic_name, sorted(topic.partitions))).collect()
    };
    let member = |member: consumer_group_describe::Member| Member {
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        assignment: assignment(member.assignment),
        epoch: Some(member.member_epoch),
        target: Some(assignment(member.target_assignment)),
    };
    Group {
        name: found.group_id,
        state: found.group_state,
        assignor: found.assignor_name,
        coordinator,
        members: found.members.into_iter().map(member).collect(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
    }
}

fn sorted(mut partitions: Vec<PartitionId>) -> Vec<PartitionId> {
    partitions.sort_unstable();
    partitions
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
