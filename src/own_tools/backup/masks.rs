//! Keeps a restored topic masked. Its setting only names tags: the registry must also have the schemas with them.

use std::ops::ControlFlow;

use super::manifest::{Manifest, Topic};
use super::place::Place;
use super::reading::{FETCH_BYTES, Reader, offset};
use super::restore::Wanted;
use super::schemas;
use super::writing::load;
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster};
use vltava_metadata::masks::{depends_on, tags_in};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_registry::{Fingerprints, State};
use vltava_tools::options::Exception;

/// The most memory for the schemas of one registry.
const STATE_BYTES_MAX: usize = 1 << 30;

pub(super) fn is_masked(topic: &Topic) -> bool {
    tags_in(&topic.configs).next().is_some()
}

fn is_needed(topics: &[&Topic], subject: &str) -> bool {
    topics.iter().any(|topic| depends_on(&topic.name, &topic.configs, subject))
}

/// The topic of the cluster's registry; the usual one if this user may not ask.
async fn registry_topic(cluster: &mut Cluster) -> String {
    const KEY: &str = "schema.registry.topic";
    let asking = async {
        let id = cluster.node_ids().await.ok()?.first()?.to_string();
        settings::values(cluster, BROKER, &id, &[KEY]).await.ok()?.remove(KEY)?
    };
    asking.await.unwrap_or_else(|| schemas::TOPIC.to_owned())
}

fn apply(state: &mut State, chunk: &Chunk) -> Result<Offset, ClientError> {
    if state.bytes() > STATE_BYTES_MAX {
        return Err(ClientError::Protocol(format!(
            "the schemas take more than {STATE_BYTES_MAX} bytes"
        )));
    }
    chunk.records(|_, record| {
        // Brokers skip the records that they cannot read, too.
        let _ = state.apply(record.key.unwrap_or_default(), record.value, record.timestamp);
        ControlFlow::Continue(())
    })
}

/// Reads the cluster's registry from its topic.
pub(super) async fn registry(cluster: &mut Cluster) -> Result<State, ClientError> {
    let at = TopicPartition::new(registry_topic(cluster).await, 0);
    let mut state = State::default();
    for topic in cluster.metadata(Some(std::slice::from_ref(&at.topic)), false).await?.topics {
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(state);
        }
        ClientError::check(topic.error_code, None)?;
    }
    let mut next = offset(cluster, &at, EARLIEST).await?;
    let end = offset(cluster, &at, LATEST).await?;
    let mut reader = Reader::new(&at);
    while next < end {
        next = apply(&mut state, &reader.fetch(cluster, next, FETCH_BYTES).await?.chunk)?;
    }
    Ok(state)
}

/// The fingerprints of the schemas by which `topics` are masked; none if no topic is.
pub(super) async fn fingerprints(
    cluster: &mut Cluster,
    topics: &[Topic],
) -> Result<Option<Fingerprints>, ClientError> {
    let masked: Vec<_> = topics.iter().filter(|topic| is_masked(topic)).collect();
    if masked.is_empty() {
        return Ok(None);
    }
    Ok(Some(registry(cluster).await?.fingerprints(&|subject| is_needed(&masked, subject))))
}

/// Fails unless the cluster will have all schemas by which `topics` were masked.
pub(super) async fn check(
    cluster: &mut Cluster,
    (place, manifest): (&Place, &Manifest),
    topics: &[&Topic],
    wanted: &Wanted,
) -> Result<(), Exception> {
    let masked: Vec<_> = topics.iter().copied().filter(|topic| is_masked(topic)).collect();
    let Some(first) = masked.first().filter(|_| !wanted.trusts_schemas) else { return Ok(()) };
    let name = registry_topic(cluster).await;
    let mut saved = None;
    let refusal = |topic: &Topic, why: String| {
        Exception::plain(format!(
            "nothing is restored: {} has masked fields, which every reader might see, because {why}.\nRestore {name} \
             too, or import the schemas with their ids. --trust-schemas restores all the same",
            topic.name
        ))
    };
    let stored = manifest.topics.iter().find(|topic| topic.name == name);
    if let Some(partition) = stored.and_then(|topic| topic.partitions.first()) {
        let state = saved.insert(State::default());
        for file in &partition.files {
            let bytes = load(place, file, wanted).await?;
            apply(state, &Chunk::new(TopicPartition::new(&name, 0), partition.start, bytes))?;
        }
    }
    let of_saved =
        || saved.as_ref().map(|it| it.fingerprints(&|subject| is_needed(&masked, subject)));
    let needed =
        manifest.schemas.clone().or_else(of_saved).ok_or_else(|| {
            refusal(first, "the backup does not say which schemas it had".to_owned())
        })?;
    let state = match saved.filter(|_| topics.iter().any(|topic| topic.name == name)) {
        Some(restored) => restored,
        None => registry(cluster)
            .await
            .map_err(|error| refusal(first, format!("{name} cannot be read: {error}")))?,
    };
    for (subject, lines) in state.lacking(needed) {
        if let Some((topic, line)) =
            masked.iter().find(|it| is_needed(&[it], &subject)).zip(lines.first())
        {
            return Err(refusal(topic, format!("the registry would lack {line}")));
        }
    }
    Ok(())
}
