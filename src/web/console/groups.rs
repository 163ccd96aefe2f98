//! Groups: the list, the members and offsets of one, and its deletion.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::topics::offsets;
use crate::members;
use vltava_client::Cluster;
use vltava_client::admin::groups::{self, Group, Member, listed};
use vltava_client::admin::topics;
use vltava_client::offsets::{LATEST, committed};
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
    let Group { state, assignor, members, .. } = members::describe(cluster, &found, true).await?;
    let committed = committed(cluster, group, None).await?;
    let assigned = members.iter().flat_map(Member::partitions);
    let places: BTreeSet<_> = committed.keys().cloned().chain(assigned).collect();
    topics::refresh(cluster, &places).await?;
    let ends = offsets(cluster, places.iter().cloned(), LATEST).await?;
    let rows = places.iter().map(|place| {
        let (offset, end) = (committed.get(place).map(|one| one.offset), ends.get(place).copied());
        let owner = members.iter().find(|member| member.owns(place));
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
        "client": member.client_id,
        "host": member.host,
        "instance": member.instance_id,
        "partitions": member.assignment,
    })
}

pub(super) async fn delete(cluster: &mut Cluster, asked: &Named) -> Result<Value, Fault> {
    groups::delete(cluster, &asked.group).await?;
    Ok(json!({}))
}
