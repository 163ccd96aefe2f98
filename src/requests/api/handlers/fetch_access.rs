//! Finds the replicas for a fetch request, and the partitions that the fetching client may not read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fetch_read::Read;
use crate::api::context::Call;
use crate::api::fetch_session::{TopicRef, Wanted};
use crate::api::permissions;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicIdPartition, Uuid};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::turns::pause_if_due;

/// Checks whether the caller may read the partitions in `wanted`. Returns for each partition its
/// error, or `None` if it may be read. The list is empty if the node has no authorizer.
///
/// A consumer is checked once for each topic.
pub(super) async fn check_permissions(
    call: &Call,
    wanted: &[Wanted],
    from_follower: bool,
) -> Vec<Option<ErrorCode>> {
    if !call.has_authorizer() {
        return Vec::new();
    }

    // Brokers need one permission on the cluster, whatever they read. That holds for followers, and
    // for a broker that reads a topic to write it into an Iceberg table.
    if from_follower || call.is_table_writer() {
        let is_allowed = call.may_cluster(&permissions::FETCH_AS_FOLLOWER).await;
        return vec![(!is_allowed).then_some(permissions::FETCH.error); wanted.len()];
    }

    // Like Kafka's, the authorizer's log tells how often a request names each topic.
    let image = call.context.image();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let names: Vec<Option<&str>> = wanted.iter().map(|wanted| topic_name(&image, wanted)).collect();
    for name in names.iter().flatten() {
        pause_if_due().await;
        *counts.entry(name).or_default() += 1;
    }

    // With a policy server, all questions are sent at once, before the checks wait for them.
    call.prefetch_decisions(
        &permissions::FETCH,
        counts.iter().map(|(name, count)| (*name, *count)),
    )
    .await;
    let mut denied = BTreeSet::new();
    for (name, count) in counts {
        pause_if_due().await;
        if !call.may_with_references(&permissions::FETCH, name, count).await {
            denied.insert(name);
        }
    }

    names
        .iter()
        .map(|name| match name {
            Some(name) => denied.contains(name).then_some(permissions::FETCH.error),
            // The id was unknown, so nothing was checked. The topic may have appeared since, and
            // must not be read.
            None => Some(ErrorCode::UnknownTopicId),
        })
        .collect()
}

/// Refuses the records of encrypted topics to a mirror that would store them unencrypted. It may have
/// those of the topics in `exempt_ids`, which has 16 bytes for each.
///
/// This is checked after the read, so that no record leaves that was written after the key was set.
pub(super) fn withhold_encrypted(
    call: &Call,
    wanted: &[Wanted],
    reads: &mut [Read],
    exempt_ids: &[u8],
) {
    for (read, wanted) in reads.iter_mut().zip(wanted) {
        if read.bytes() == 0 {
            continue;
        }
        let id = TopicIdPartition { topic_id: read.topic, partition: wanted.partition };
        let replica = call.context.partitions.get(&id);
        let is_encrypted =
            replica.is_some_and(|replica| replica.settings().log.encryption_key.is_some());
        if is_encrypted && !exempt_ids.chunks(16).any(|exempt| exempt == id.topic_id.as_bytes()) {
            *read = Read::failed(wanted.partition, ErrorCode::PolicyViolation);
        }
    }
}

/// The name of the partition's topic, or `None` if the request gives an id that `image` does not
/// have.
fn topic_name<'a>(image: &'a Image, wanted: &'a Wanted) -> Option<&'a str> {
    match &wanted.topic {
        TopicRef::Name(name) => Some(name),
        TopicRef::Id(id) => image.topics.name(*id).map(|name| &**name),
    }
}

/// Finds this node's replica of a partition.
///
/// # Errors
/// `NOT_LEADER_OR_FOLLOWER` if other nodes have the replicas. `UNKNOWN_TOPIC_ID` for an unknown id,
/// and `UNKNOWN_TOPIC_OR_PARTITION` for an unknown name or partition.
pub(super) fn find_replica(
    call: &Call,
    wanted: &Wanted,
    is_follower: bool,
) -> Result<Arc<Replica>, ErrorCode> {
    let (topic_id, unknown_topic_error) = match &wanted.topic {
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
            unknown_topic_error
        }
        code => code,
    })
}
