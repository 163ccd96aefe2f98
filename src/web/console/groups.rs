//! Groups: the list, the members and offsets of one, and its deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::lacks::Lacks;
use super::progress::{self, is_share};
use super::topics::offsets;
use crate::members;
use vltava_client::Cluster;
use vltava_client::admin::groups::{self, Group, Member};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_operations::why;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::list_groups::ListedGroup;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) group: String,
}

pub(super) fn topic_name(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// Lists the groups of each coordinator that answers.
pub(super) async fn listed(
    cluster: &mut Cluster,
    lacks: &mut Lacks,
) -> Result<BTreeMap<NodeId, Vec<ListedGroup>>, Fault> {
    lacks.add_offline_groups();
    let mut by_coordinator = BTreeMap::new();
    for id in cluster.node_ids().await? {
        match members::listed_by(cluster, id).await {
            Ok(groups) => {
                by_coordinator.insert(id, groups);
            }
            Err(error) => {
                let why = crate::message_of(&error);
                lacks.add(format!("The groups of broker {id} are missing: {why}"));
            }
        }
    }
    Ok(by_coordinator)
}

pub(super) async fn list(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
    let mut groups = Vec::new();
    for (coordinator, listed) in listed(cluster, lacks).await? {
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

/// Describes a group: its members, and its committed offset, lag and owner in each partition of
/// the topics that it has committed in or is assigned.
pub(super) async fn describe(
    cluster: &mut Cluster,
    asked: &Named,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let group = &*asked.group;
    let found = members::find(cluster, group).await;
    let (coordinator, listed) = found.inspect_err(|_| lacks.add_offline_groups())?;
    let with_partitions = true;
    let Group { state, assignor, members, .. } =
        members::describe(cluster, &listed, with_partitions).await?;
    let progress = progress::of_group(cluster, group, is_share(&listed)).await?;

    let assigned = members.iter().flat_map(Member::partitions);
    let mut places: BTreeSet<_> = progress.offsets.keys().cloned().chain(assigned).collect();
    // The other partitions of these topics count too: a member may have ended before its first commit there.
    let mut names = progress.topics.clone();
    names.extend(places.iter().map(|place| place.topic.clone()));
    for topic in cluster.metadata(Some(&Vec::from_iter(names)), false).await?.topics {
        for partition in &topic.partitions {
            places.insert(TopicPartition::new(topic_name(&topic), partition.partition_index));
        }
    }

    let starts = offsets(cluster, places.iter().cloned(), EARLIEST, lacks).await;
    let ends = offsets(cluster, places.iter().cloned(), LATEST, lacks).await;
    let rows = places.iter().map(|place| {
        let offset = progress.offsets.get(place);
        let end = ends.get(place).copied();
        let lag = progress.lag(place, starts.get(place).copied(), end);
        let owner = members.iter().find(|member| member.owns(place));
        json!({
            "topic": place.topic,
            "partition": place.partition,
            "committed": offset,
            "end": end,
            "lag": lag.map(|lag| lag.records),
            // The records that were deleted before the group read them.
            "deleted": lag.map(|lag| lag.deleted),
            "member": owner.map(|member| &member.id),
        })
    });
    Ok(json!({
        "group": group,
        "type": listed.group_type,
        "state": state,
        "coordinator": coordinator,
        "assignor": assignor,
        "members": members.iter().map(member_to_json).collect::<Vec<_>>(),
        "offsets": rows.collect::<Vec<_>>(),
    }))
}

/// The answer of `vltava why lag`, after a watch that is short enough for a page.
pub(super) async fn explain(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    let (_, listed) = members::find(cluster, &asked.group).await?;
    let group = members::describe(cluster, &listed, true).await?;
    Ok(Box::pin(why::lag(cluster, &group, Duration::ZERO..=Duration::from_secs(1))).await?.json())
}

fn member_to_json(member: &Member) -> Value {
    json!({
        "id": member.id,
        "client": member.client_id,
        "host": member.host,
        "instance": member.instance_id,
        "partitions": member.assignment,
    })
}

pub(super) async fn delete(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    cluster.retry(async |cluster| groups::delete(cluster, &asked.group).await).await?;
    Ok(json!({}))
}
