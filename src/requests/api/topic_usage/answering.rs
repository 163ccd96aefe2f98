//! Tells a tool what this broker knows of the use of topics, and which topics its groups have.
//!
//! It asks each shard of the group coordinator once, and never a partition or a disk.

use std::collections::BTreeSet;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_protocol::topic_usage::{Group, Question, Report};
use vltava_protocol::types::{OFFSETS_TOPIC, PartitionId};

/// Answers a caller that may describe the cluster. The report leaves out the topics that the caller
/// may not describe. Groups that it may not describe only lose their names, so that their topics do
/// not seem unused.
pub(in crate::api) async fn answer(call: &Call, question: &Question) -> Report {
    let context = &call.context;
    context.update_topic_usage();
    let now = context.clock.now();
    let mut uses = context.topic_usage.ledger.lock().changes_after(0);

    let image = context.image();
    let mut names = BTreeSet::from_iter(image.topics.names().map(|name| &**name));
    if let Some(topic) = &question.topic {
        names.retain(|name| name == topic);
    }
    let hidden = call.denied(&permissions::USAGE_OF_TOPICS, names.iter().copied()).await;
    let is_shown = |name: &str| names.contains(name) && !hidden.contains(name);
    uses.topics.retain(|id, _| image.topics.name(*id).is_some_and(|name| is_shown(name)));

    let (mut groups, shards) = list_groups(call).await;
    for group in &mut groups {
        group.topics.retain(|name, _| is_shown(name));
    }
    groups.retain(|group| !group.topics.is_empty());
    let group_names = groups.iter().filter_map(|group| group.name.as_deref());
    let hidden_groups = call.denied(&permissions::USAGE_BY_GROUPS, group_names).await;
    for group in &mut groups {
        group.name.take_if(|name| hidden_groups.contains(name));
    }

    let shard_count = image.topics.by_name(OFFSETS_TOPIC).map_or(0, |it| it.partitions.len());
    Report { now, uses, groups, shards, shard_count }
}

/// The groups that this broker coordinates, and the shards that have answered.
async fn list_groups(call: &Call) -> (Vec<Group>, Vec<PartitionId>) {
    let coordinator = &call.context.groups;
    let mut groups = Vec::new();
    let mut shards = Vec::new();
    for shard in coordinator.led().into_keys() {
        let Ok(reply) = coordinator.send(shard, GroupRequest::ListTopics) else { continue };
        if let Ok(GroupReply::ListTopics(Ok(listed))) = reply.await {
            groups.extend(listed);
            shards.push(shard);
        }
    }
    (groups, shards)
}
