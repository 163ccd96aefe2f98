//! Groups: the list, the members and offsets of one, and its deletion.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::topics::offsets;
use crate::members::{self, Member, listed};
use vltava_client::Cluster;
use vltava_client::offsets::{LATEST, committed};
use vltava_protocol::types::by_topic;
use vltava_protocol::wire::messages::delete_groups::DeleteGroupsRequest;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) group: String,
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

pub(super) async fn describe(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    let group = &*asked.group;
    let (coordinator, found) = members::find(cluster, group).await?;
    let (state, assignor, members) = members::describe(cluster, &found, true).await?;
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
