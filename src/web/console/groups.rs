//! Groups: the list, the members and offsets of one, and its end.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::topics::offsets;
use crate::client::Cluster;
use crate::client::offsets::{LATEST, committed};
use crate::types::{NodeId, TopicPartition, by_topic};
use crate::wire::message::Message;
use crate::wire::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use crate::wire::messages::delete_groups::DeleteGroupsRequest;
use crate::wire::messages::describe_groups::{DescribeGroupsRequest, DescribedGroupMember};
use crate::wire::messages::list_groups::{ListGroupsRequest, ListedGroup};
use crate::wire::messages::metadata::MetadataResponseTopic;
use crate::wire::stored::consumer_protocol::ConsumerProtocolAssignment;

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) group: String,
}

/// The groups of each broker, which is their coordinator.
pub(super) async fn listed(
    cluster: &mut Cluster,
) -> Result<BTreeMap<NodeId, Vec<ListedGroup>>, Fault> {
    let mut found = BTreeMap::new();
    for id in cluster.node_ids().await? {
        let answer = cluster.node(id).await?.ask(&ListGroupsRequest::default()).await?;
        check(answer.error_code, None)?;
        found.insert(id, answer.groups);
    }
    Ok(found)
}

/// The name of a topic in metadata.
pub(super) fn named(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

pub(super) async fn list(cluster: &mut Cluster) -> Result<Value, Fault> {
    let mut groups = Vec::new();
    for (coordinator, listed) in listed(cluster).await? {
        groups.extend(listed.into_iter().map(|group| {
            json!({
                "group": group.group_id,
                "type": group.group_type,
                "protocol": group.protocol_type,
                "state": group.group_state,
                "coordinator": coordinator,
            })
        }));
    }
    Ok(json!({"groups": groups}))
}

/// A member of a group of either protocol.
struct Member {
    id: String,
    client: String,
    host: String,
    instance: Option<String>,
    partitions: BTreeSet<TopicPartition>,
}

/// The state of a group, the name of its assignor, and its members.
type Described = (String, String, Vec<Member>);

async fn classic(cluster: &mut Cluster, group: &str) -> Result<Described, Fault> {
    let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
    let answer = cluster.group_coordinator(group).await?.ask(&request).await?;
    let found = answer.groups.into_iter().next();
    let found = found.ok_or_else(|| Fault::unknown("There is no such group."))?;
    check(found.error_code, found.error_message)?;
    let members = found.members.into_iter().map(classic_member);
    Ok((found.group_state, found.protocol_data, members.collect()))
}

fn classic_member(member: DescribedGroupMember) -> Member {
    // Members of other protocols than the consumers' have assignments that only they can read.
    let assigned = ConsumerProtocolAssignment::decode_versioned(member.member_assignment);
    let assigned = assigned.map(|(assignment, _)| assignment.assigned_partitions);
    let each = assigned.unwrap_or_default().into_iter().flat_map(|topic| {
        let name = topic.topic;
        topic.partitions.into_iter().map(move |one| TopicPartition::new(name.clone(), one))
    });
    Member {
        id: member.member_id,
        client: member.client_id,
        host: member.client_host,
        instance: member.group_instance_id,
        partitions: each.collect(),
    }
}

async fn modern(cluster: &mut Cluster, group: &str) -> Result<Described, Fault> {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let answer = cluster.group_coordinator(group).await?.ask(&request).await?;
    let found = answer.groups.into_iter().next();
    let found = found.ok_or_else(|| Fault::unknown("There is no such group."))?;
    check(found.error_code, found.error_message)?;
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
        }
    });
    Ok((found.group_state, found.assignor_name, members.collect()))
}

pub(super) async fn describe(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    let group = &*asked.group;
    let listed = listed(cluster).await?;
    let mut all =
        listed.iter().flat_map(|(node, groups)| groups.iter().map(move |one| (node, one)));
    let (coordinator, found) = all
        .find(|(_, one)| one.group_id == group)
        .ok_or_else(|| Fault::unknown("There is no such group."))?;
    let (state, assignor, members) = match &*found.group_type {
        "consumer" => modern(cluster, group).await?,
        _ => classic(cluster, group).await?,
    };
    let committed = committed(cluster, group, None).await?;
    let assigned = members.iter().flat_map(|member| &member.partitions);
    let places: BTreeSet<_> = committed.keys().chain(assigned).cloned().collect();
    let topics: BTreeSet<_> = places.iter().map(|place| place.topic.clone()).collect();
    cluster.metadata(Some(&topics.into_iter().collect::<Vec<_>>()), false).await?;
    let ends = offsets(cluster, places.iter().cloned(), LATEST).await?;
    let rows = places.iter().map(|place| {
        let (offset, end) = (committed.get(place).map(|one| one.offset), ends.get(place).copied());
        let owner = members.iter().find(|member| member.partitions.contains(place));
        json!({
            "topic": place.topic,
            "partition": place.partition,
            "committed": offset,
            "end": end,
            "lag": offset.zip(end).map(|(offset, end)| (end - offset).max(0)),
            "member": owner.map(|member| &member.id),
        })
    });
    Ok(json!({
        "group": group,
        "type": found.group_type,
        "state": state,
        "coordinator": coordinator,
        "assignor": assignor,
        "members": members.iter().map(shown).collect::<Vec<_>>(),
        "offsets": rows.collect::<Vec<_>>(),
    }))
}

fn shown(member: &Member) -> Value {
    json!({
        "id": member.id,
        "client": member.client,
        "host": member.host,
        "instance": member.instance,
        "partitions": by_topic(member.partitions.iter().map(|place| (place, place.partition))),
    })
}

pub(super) async fn delete(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    let request =
        DeleteGroupsRequest { groups_names: vec![asked.group.clone()], ..Default::default() };
    let answer = cluster.group_coordinator(&asked.group).await?.ask(&request).await?;
    for group in answer.results {
        check(group.error_code, None)?;
    }
    Ok(json!({}))
}
