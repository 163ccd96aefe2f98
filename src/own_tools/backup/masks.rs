//! Makes sure that a restored topic stays masked, and is read with its own schemas.
//!
//! Brokers can *mask* fields of a topic's records, which hides them from readers without a
//! permission. The topic's setting only names tags, and schemas in the registry put these tags on
//! fields. So a topic that is restored without its schemas could show the fields to every reader.

use std::ops::ControlFlow;

use super::manifest::{Manifest, Topic};
use super::place::Place;
use super::reading::{FETCH_BYTES, Reader, offset};
use super::restore::Wanted;
use super::schemas;
use super::writing::load;
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::admin::topics::metadata_with_hidden;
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

/// The name of the topic of the cluster's registry, or the default name if this user may not ask.
async fn registry_topic(cluster: &mut Cluster) -> String {
    const KEY: &str = "schema.registry.topic";
    let asking = async {
        let id = cluster.node_ids().await.ok()?.first()?.to_string();
        settings::values(cluster, BROKER, &id, &[KEY]).await.ok()?.remove(KEY)?
    };
    asking.await.unwrap_or_else(|| schemas::TOPIC.to_owned())
}

/// Applies records of the registry's topic to `state`, and returns the offset after them.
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
    let partition = TopicPartition::new(registry_topic(cluster).await, 0);
    let mut state = State::default();
    for topic in cluster.metadata(Some(std::slice::from_ref(&partition.topic)), false).await?.topics
    {
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Ok(state);
        }
        ClientError::check(topic.error_code, None)?;
    }

    let mut next = offset(cluster, &partition, EARLIEST).await?;
    let end = offset(cluster, &partition, LATEST).await?;
    let mut reader = Reader::new(&partition);
    while next < end {
        next = apply(&mut state, &reader.fetch(cluster, next, FETCH_BYTES).await?.chunk)?;
    }
    Ok(state)
}

fn add_lines(fingerprints: &mut Fingerprints, more: Fingerprints) {
    for (subject, lines) in more {
        fingerprints.entry(subject).or_default().extend(lines);
    }
}

/// The fingerprints of the schemas by which `topics` are masked; none if no topic is.
///
/// They include the schemas that a mirror could not copy. Brokers hold back mirrored records for
/// those, but a restored topic is not a mirror, so its restore must be refused.
pub(super) async fn fingerprints(
    cluster: &mut Cluster,
    topics: &[Topic],
    tell: &mut dyn FnMut(String),
) -> Result<Option<Fingerprints>, ClientError> {
    let masked: Vec<_> = topics.iter().filter(|topic| is_masked(topic)).collect();
    if masked.is_empty() {
        return Ok(None);
    }
    let state = registry(cluster).await?;
    let uncopied = state.uncopied(&|subject| is_needed(&masked, subject));
    for subject in uncopied.keys() {
        tell(format!(
            "{subject}: schemas of a mirror's source are missing, so a restore needs --trust-schemas"
        ));
    }

    let mut needed = state.fingerprints(&|subject| is_needed(&masked, subject));
    add_lines(&mut needed, uncopied);
    Ok(Some(needed))
}

/// Reads the registry from the backup of its topic `name`. Returns `None` if the backup lacks it.
async fn saved_registry(
    place: &Place,
    manifest: &Manifest,
    name: &str,
    wanted: &Wanted,
) -> Result<Option<State>, Exception> {
    let stored = manifest.topics.iter().find(|topic| topic.name == name);
    let Some(partition) = stored.and_then(|topic| topic.partitions.first()) else {
        return Ok(None);
    };

    let mut state = State::default();
    for file in &partition.files {
        let bytes = load(place, file, wanted).await?;
        apply(&mut state, &Chunk::new(TopicPartition::new(name, 0), partition.start, bytes))?;
    }
    Ok(Some(state))
}

/// Fails unless, after the restore, the cluster will have all schemas that define the masks of
/// `topics`. `--trust-schemas` skips the check.
pub(super) async fn check(
    cluster: &mut Cluster,
    place: &Place,
    manifest: &Manifest,
    topics: &[&Topic],
    wanted: &Wanted,
) -> Result<(), Exception> {
    if wanted.trusts_schemas {
        return Ok(());
    }
    let masked: Vec<_> = topics.iter().copied().filter(|topic| is_masked(topic)).collect();
    let Some(first_masked) = masked.first() else { return Ok(()) };
    let registry_name = registry_topic(cluster).await;
    let refusal = |topic: &Topic, why: String| {
        Exception::plain(format!(
            "nothing is restored: {} has masked fields, which every reader might see, because {why}.\nRestore {registry_name} \
             too, or import the schemas with their ids. --trust-schemas restores all the same",
            topic.name
        ))
    };

    // The schema registry as the backup has it, if the backup includes the registry's topic.
    let saved = saved_registry(place, manifest, &registry_name, wanted).await?;

    // The needed schemas are those that the manifest lists, or else those in the backup's registry.
    let mut needed = match (&manifest.schemas, &saved) {
        (Some(listed), _) => listed.clone(),
        (None, Some(state)) => state.fingerprints(&|subject| is_needed(&masked, subject)),
        (None, None) => {
            return Err(refusal(
                first_masked,
                "the backup does not say which schemas it had".to_owned(),
            ));
        }
    };
    // The manifests of earlier releases do not list what a mirror could not copy.
    if let Some(state) = &saved {
        add_lines(&mut needed, state.uncopied(&|subject| is_needed(&masked, subject)));
    }

    // Compare with the registry that the cluster will have: the restored one, or else its own.
    let restores_registry = topics.iter().any(|topic| topic.name == registry_name);
    let state = match saved {
        Some(restored) if restores_registry => restored,
        _ => registry(cluster).await.map_err(|error| {
            refusal(first_masked, format!("{registry_name} cannot be read: {error}"))
        })?,
    };

    // The manifest may list subjects for topics that are not being restored. Those do not matter.
    for (subject, missing_versions) in state.lacking(needed) {
        if let Some(topic) = masked.iter().find(|topic| is_needed(&[topic], &subject))
            && let Some(missing) = missing_versions.first()
        {
            return Err(refusal(topic, format!("the registry would lack {missing}")));
        }
    }
    Ok(())
}

/// Fails if `topics` are restored into another cluster whose registry has schemas, but not theirs.
/// The ids in their records would there stand for other schemas. `--trust-schemas` skips the check.
pub(super) async fn check_other_schemas(
    cluster: &mut Cluster,
    place: &Place,
    manifest: &Manifest,
    topics: &[&Topic],
    wanted: &Wanted,
) -> Result<(), Exception> {
    let has_registry = manifest.topics.iter().any(schemas::is_registry_topic);
    let restores_registry = topics.iter().any(|topic| schemas::is_registry_topic(topic));
    if wanted.trusts_schemas
        || !has_registry
        || restores_registry
        || metadata_with_hidden(cluster).await?.cluster_id == manifest.cluster_id
    {
        return Ok(());
    }
    let Some(saved) = saved_registry(place, manifest, schemas::TOPIC, wanted).await? else {
        return Ok(());
    };
    let needed = saved.fingerprints(&|subject| is_needed(topics, subject));
    if needed.is_empty() {
        return Ok(());
    }

    let why = match registry(cluster).await {
        Ok(present) if present.fingerprints(&|_| true).is_empty() => return Ok(()),
        Ok(present) => {
            let mut lacking = present.lacking(needed).into_values().flatten();
            let Some(missing) = lacking.next() else { return Ok(()) };
            format!("the registry has other schemas, and lacks {missing}")
        }
        Err(error) => format!("the registry cannot be read: {error}"),
    };
    Err(Exception::plain(format!(
        "nothing is restored: readers might decode the records wrongly, because {why}.\nImport the schemas with \
         their ids. --trust-schemas restores all the same"
    )))
}
