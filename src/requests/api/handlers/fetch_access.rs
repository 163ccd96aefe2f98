//! Finds the replicas for a fetch request, and the partitions that the fetching client may not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::api::context::Call;
use crate::api::fetch_session::{TopicRef, Wanted};
use crate::api::permissions;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicIdPartition, Uuid};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::turns::pause_if_due;

/// For each partition the error if the caller may not read it; empty without an authorizer. Checked once for each
/// topic, however long the request waits.
pub(super) async fn refused(
    call: &Call,
    wanted: &[Wanted],
    from_follower: bool,
) -> Vec<Option<ErrorCode>> {
    if !call.is_guarded() {
        return Vec::new();
    }
    if from_follower || call.is_table_writer() {
        let is_allowed = call.may_cluster(&permissions::FETCH_AS_FOLLOWER).await;
        return vec![(!is_allowed).then_some(permissions::FETCH.error); wanted.len()];
    }
    let image = call.context.image();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let names: Vec<Option<&str>> = wanted.iter().map(|wanted| topic_of(&image, wanted)).collect();
    for name in names.iter().flatten() {
        pause_if_due().await;
        *counts.entry(name).or_default() += 1;
    }
    call.look_ahead(&permissions::FETCH, counts.iter().map(|(name, count)| (*name, *count))).await;
    let mut denied = BTreeSet::new();
    for (name, count) in counts {
        pause_if_due().await;
        if !call.may_all(&permissions::FETCH, name, count).await {
            denied.insert(name);
        }
    }
    let refusal = |name: &Option<&str>| match name {
        Some(name) => denied.contains(name).then_some(permissions::FETCH.error),
        // The topic may have appeared meanwhile, and was not checked.
        None => Some(ErrorCode::UnknownTopicId),
    };
    names.iter().map(refusal).collect()
}

/// The topic's name, if the topic exists.
fn topic_of<'a>(image: &'a Image, wanted: &'a Wanted) -> Option<&'a str> {
    match &wanted.topic {
        TopicRef::Name(name) => Some(name),
        TopicRef::Id(id) => image.topics.name(*id).map(|name| &**name),
    }
}

/// The replica, if this node has it.
pub(super) fn find(
    call: &Call,
    wanted: &Wanted,
    is_follower: bool,
) -> Result<Arc<Replica>, ErrorCode> {
    let (topic_id, unknown) = match &wanted.topic {
        TopicRef::Id(id) => (*id, ErrorCode::UnknownTopicId),
        TopicRef::Name(name) => (
            call.context.image().topics.id(name).unwrap_or(Uuid::ZERO),
            ErrorCode::UnknownTopicOrPartition,
        ),
    };
    let id = TopicIdPartition { topic_id, partition: wanted.partition };
    if is_follower && let Some(replica) = call.context.partitions.get(&id) {
        // The replica may exist before this node publishes the metadata, and producers may already wait for this
        // follower.
        return Ok(replica);
    }
    call.context.replica(&id).map_err(|code| match code {
        ErrorCode::UnknownTopicOrPartition
            if call.context.image().topics.by_id(topic_id).is_none() =>
        {
            unknown
        }
        code => code,
    })
}
