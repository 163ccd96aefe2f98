//! The destructive changes (*acts*) that `vltava undo` can reverse. Each is stored as a setting of
//! all brokers, which Kafka's nodes keep and ignore:
//!
//! ```text
//! vltava.undo:topic:<topic id>             a deleted topic
//! vltava.undo:limits:<offset>:<number>     a changed retention or cleanup policy
//! vltava.undo:acls:<offset>:<number>       removed ACLs; many take several settings
//! vltava.undo:source:<topic id>            the kept records with which this topic has begun
//! ```

use std::collections::BTreeSet;

use crate::configs::ResourceType;
use crate::image::Image;
use crate::mirrors;
use crate::own_settings::{ENCRYPTION_KEY, former_master_key};
use crate::topics::TopicImage;
use vltava_config::{DISKLESS_ENABLE, is_true};
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::json::decode;
use vltava_protocol::types::{TopicId, TopicIdPartition, is_internal_topic};
use vltava_protocol::undo::{Change, DestructiveChange, Limits, Obstacle, Source, Topic};

/// The key of a deleted topic.
pub fn topic_key(id: TopicId) -> String {
    format!("{UNDO}topic:{id}")
}

/// The deleted topic whose [`topic_key`] this is.
pub fn topic_in_key(key: &str) -> Option<TopicId> {
    key.strip_prefix(UNDO)?.strip_prefix("topic:")?.parse().ok()
}

/// The key of a restored topic.
pub fn source_key(id: TopicId) -> String {
    format!("{UNDO}source:{id}")
}

/// The acts of one kind, such as `limits`, with their keys. An empty `kind` stands for all kinds.
/// Acts that cannot be decoded are left out: see [`crate::unreadable`].
pub fn acts<'a>(
    image: &'a Image,
    kind: &str,
) -> impl Iterator<Item = (&'a String, DestructiveChange)> + use<'a> {
    let prefix = format!("{UNDO}{kind}");
    image
        .configs
        .copies()
        .range(prefix.clone()..)
        .take_while(move |(key, _)| key.starts_with(&prefix))
        .filter_map(|(key, value)| Some((key, decode(value).ok()?)))
}

pub fn act(image: &Image, key: &str) -> Option<DestructiveChange> {
    decode(image.configs.copies().get(key)?).ok()
}

/// The deleted topic with this id, and the act that has deleted it.
pub fn deleted(image: &Image, id: TopicId) -> Option<(Topic, DestructiveChange)> {
    let act = act(image, &topic_key(id))?;
    let Change::Topic(topic) = &act.change else { return None };
    Some((topic.clone(), act))
}

/// Whether the deletion of a topic is stored, even if the act cannot be read.
pub fn has_deletion(image: &Image, id: TopicId) -> bool {
    image.configs.copies().contains_key(&topic_key(id))
}

/// Whether a deleted topic may return, perhaps only by a release that can read its act.
pub fn may_return(image: &Image, id: TopicId) -> bool {
    has_deletion(image, id) && deleted(image, id).is_none_or(|(topic, _)| topic.obstacle.is_none())
}

/// The deleted topics whose act mentions `setting`, each with that act.
pub(crate) fn deleted_with<'a>(
    image: &'a Image,
    setting: &'a str,
) -> impl Iterator<Item = (Topic, DestructiveChange)> {
    // Search the text first, so that most acts need not be decoded.
    image
        .configs
        .copies()
        .iter()
        .filter(move |(key, value)| {
            key.starts_with(UNDO) && key.contains(":topic:") && value.contains(setting)
        })
        .filter_map(|(key, _)| deleted(image, key.rsplit(':').next()?.parse().ok()?))
}

/// The kept records with which a topic begins.
pub fn source(image: &Image, id: TopicId) -> Option<Source> {
    match act(image, &source_key(id))?.change {
        Change::Restored(_, source) => Some(source),
        _ => None,
    }
}

/// The kept records with which a partition begins. One that was added after the restore has none.
pub fn partition_source(image: &Image, id: TopicIdPartition) -> Option<Source> {
    source(image, id.topic_id).filter(|source| source.covers(id.partition))
}

/// The ids that the topic `name` has had before `id`, the latest first. `vltava undo` brings a topic
/// back with the same records and offsets but a new id, perhaps more than once.
pub fn former_ids(image: &Image, name: &str, id: TopicId) -> Vec<TopicId> {
    /// Ends the search if the metadata should ever have a cycle.
    const RESTORES_MAX: usize = 1_000;

    let former_id = |id: &TopicId| {
        let source = source(image, *id)?;
        // Only the restore of a whole topic under its own name counts.
        (source.since.is_none() && source.topic == name).then_some(source.topic_id)
    };
    std::iter::successors(former_id(&id), former_id).take(RESTORES_MAX).collect()
}

/// The sources of all topics that have begun with kept records, also of those deleted since.
pub fn sources(image: &Image) -> impl Iterator<Item = Source> {
    acts(image, "source").filter_map(|(_, act)| match act.change {
        Change::Restored(_, source) => Some(source),
        _ => None,
    })
}

/// The topics that have begun with a deleted topic's records since the image `before`, each with its source.
pub fn restored_since<'a>(before: &Image, image: &'a Image) -> Vec<(&'a TopicImage, Source)> {
    let prefix = format!("{UNDO}source:");
    image
        .configs
        .copies()
        .range(prefix.clone()..)
        .map_while(|(key, _)| key.strip_prefix(&prefix)?.parse::<TopicId>().ok())
        .filter(|id| before.topics.by_id(*id).is_none())
        .filter_map(|id| Some((&**image.topics.by_id(id)?, source(image, id)?)))
        .filter(|(_, source)| source.since.is_none())
        .collect()
}

/// The topics that have given way to a restored one, and have not returned under their new name yet. Nobody has asked
/// for their deletion, so their records stay.
pub fn displaced(image: &Image) -> BTreeSet<TopicId> {
    let sources = Vec::from_iter(sources(image));
    let mut ids = BTreeSet::from_iter(sources.iter().filter_map(|source| source.namesake));
    for source in sources.iter().filter(|source| source.since.is_none()) {
        ids.remove(&source.topic_id);
    }
    ids
}

/// The reason why nothing is kept when this topic is deleted; none if it can be restored.
pub fn obstacle(image: &Image, topic: &str) -> Option<Obstacle> {
    let is_set = |key| image.configs.value(ResourceType::TOPIC, topic, key).is_some_and(is_true);
    let kinds = [
        (is_internal_topic(topic), Obstacle::Internal),
        (is_set(DISKLESS_ENABLE), Obstacle::Diskless),
        (is_set("remote.storage.enable"), Obstacle::Tiered),
        (mirrors::is_mirrored(image, topic), Obstacle::Mirrored),
    ];
    kinds.into_iter().find(|(applies, _)| *applies).map(|(_, obstacle)| obstacle)
}

/// Describes an existing topic with all that is needed to create it again after its deletion.
pub fn describe(image: &Image, topic: &TopicImage) -> Topic {
    let mut settings =
        image.configs.topic(&topic.name).map(|settings| (**settings).clone()).unwrap_or_default();
    settings.retain(|key, _| !key.ends_with(".throttled.replicas"));
    if let Some(former) = former_master_key(image, &topic.name) {
        settings.entry(ENCRYPTION_KEY.to_owned()).or_insert_with(|| former.to_owned());
    }

    let first = topic.partition(0);
    Topic {
        name: topic.name.to_string(),
        id: topic.id,
        partitions: topic.partitions.len(),
        factor: first.map_or(1, |first| first.replication_factor()),
        settings,
        obstacle: obstacle(image, &topic.name),
    }
}

/// The names of the changed `limits` that apply to a topic on the broker `node`, as the topic's settings.
pub fn applying<'a>(limits: &'a Limits, image: &Image, topic: &str, node: &str) -> Vec<&'a str> {
    let keys = limits.values.keys().map(|key| key.trim_start_matches("log."));
    let is_inherited = |key: &&str| image.configs.value(ResourceType::TOPIC, topic, key).is_none();
    match (ResourceType(limits.resource_type), limits.resource.as_str()) {
        (ResourceType::TOPIC, name) if name == topic => keys.collect(),
        (ResourceType::BROKER, id) if id.is_empty() || id == node => {
            keys.filter(is_inherited).collect()
        }
        _ => Vec::new(),
    }
}

/// The existing topics that an undo has filled with records of a topic `name`, also by way of each other.
pub fn restored_copies(image: &Image, name: &str) -> BTreeSet<String> {
    let mut restorations = Vec::new();
    for (key, act) in acts(image, "source") {
        if let Change::Restored(copy, source) = act.change
            && let Some(id) = image.topics.id(&copy)
            && former_ids(image, &copy, id).into_iter().chain([id]).any(|id| source_key(id) == *key)
        {
            restorations.push((source.topic, copy));
        }
    }

    let mut copies = BTreeSet::new();
    let mut origins = vec![name];
    while let Some(origin) = origins.pop() {
        for (from, copy) in &restorations {
            if from == origin && copy != name && copies.insert(copy.clone()) {
                origins.push(copy.as_str());
            }
        }
    }
    copies
}
