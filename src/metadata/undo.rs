//! The destructive acts in the metadata. Each is a setting of all brokers, which Kafka's nodes keep and ignore:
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
use vltava_protocol::types::{TopicId, is_internal_topic};
use vltava_protocol::undo::{Act, Change, Limits, Obstacle, Source, Topic};

/// The key of a deleted topic.
pub fn topic_key(id: TopicId) -> String {
    format!("{UNDO}topic:{id}")
}

/// The key of a restored topic.
pub fn source_key(id: TopicId) -> String {
    format!("{UNDO}source:{id}")
}

/// The acts of one kind, such as `limits`, or of all kinds, with their keys. [`crate::unreadable`] has the rest.
pub fn acts<'a>(image: &'a Image, kind: &str) -> impl Iterator<Item = (&'a String, Act)> + use<'a> {
    let prefix = format!("{UNDO}{kind}");
    let later = image.configs.copies().range(prefix.clone()..);
    let all = later.take_while(move |(key, _)| key.starts_with(&prefix));
    all.filter_map(|(key, value)| Some((key, decode(value).ok()?)))
}

/// The act with this key.
pub fn act(image: &Image, key: &str) -> Option<Act> {
    decode(image.configs.copies().get(key)?).ok()
}

/// A deleted topic, and the act.
pub fn deleted(image: &Image, id: TopicId) -> Option<(Topic, Act)> {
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

/// The deleted topics that had a setting, each with its act.
pub(crate) fn deleted_with<'a>(
    image: &'a Image,
    setting: &'a str,
) -> impl Iterator<Item = (Topic, Act)> {
    // Most acts need not be decoded.
    let named = image
        .configs
        .copies()
        .iter()
        .filter(move |(key, value)| key.starts_with(UNDO) && value.contains(setting));
    named.filter_map(|(key, _)| {
        deleted(image, key.rsplit(':').next()?.parse().ok()?).filter(|_| key.contains(":topic:"))
    })
}

/// The kept records with which a topic begins.
pub fn source(image: &Image, id: TopicId) -> Option<Source> {
    match act(image, &source_key(id))?.change {
        Change::Restored(_, source) => Some(source),
        _ => None,
    }
}

/// All topics that have begun with kept records, also deleted ones, each with its source.
pub fn sources(image: &Image) -> impl Iterator<Item = Source> {
    acts(image, "source").filter_map(|(_, act)| match act.change {
        Change::Restored(_, source) => Some(source),
        _ => None,
    })
}

/// The topics that have begun with a deleted topic's records since the image `before`, each with its source.
pub fn restored_since<'a>(before: &Image, image: &'a Image) -> Vec<(&'a TopicImage, Source)> {
    let prefix = format!("{UNDO}source:");
    let keys = image.configs.copies().range(prefix.clone()..);
    let ids = keys.map_while(|(key, _)| key.strip_prefix(&prefix)?.parse::<TopicId>().ok());
    let new = ids.filter(|id| before.topics.by_id(*id).is_none());
    let each = new.filter_map(|id| Some((&**image.topics.by_id(id)?, source(image, id)?)));
    each.filter(|(_, source)| source.since.is_none()).collect()
}

/// The topics that have given way to a restored one, and have not returned under their new name yet. Nobody has asked
/// for their deletion, so their records stay.
pub fn displaced(image: &Image) -> BTreeSet<TopicId> {
    let all = Vec::from_iter(sources(image));
    let mut ids = BTreeSet::from_iter(all.iter().filter_map(|source| source.namesake));
    for source in all.iter().filter(|source| source.since.is_none()) {
        ids.remove(&source.topic_id);
    }
    ids
}

/// The kind of a topic for which nothing is kept.
pub fn obstacle(image: &Image, topic: &str) -> Option<Obstacle> {
    let is_set = |key| image.configs.value(ResourceType::TOPIC, topic, key).is_some_and(is_true);
    let kinds = [
        (is_internal_topic(topic), Obstacle::Internal),
        (is_set(DISKLESS_ENABLE), Obstacle::Diskless),
        (is_set("remote.storage.enable"), Obstacle::Tiered),
        (mirrors::is_mirrored(image, topic), Obstacle::Mirrored),
    ];
    kinds.into_iter().find_map(|(is, kind)| is.then_some(kind))
}

/// An existing topic, as far as its return needs it.
pub fn describe(image: &Image, topic: &TopicImage) -> Topic {
    let mut settings =
        image.configs.topic(&topic.name).map(|it| (**it).clone()).unwrap_or_default();
    settings.retain(|key, _| !key.ends_with(".throttled.replicas"));
    if let Some(former) = former_master_key(image, &topic.name) {
        settings.entry(ENCRYPTION_KEY.to_owned()).or_insert_with(|| former.to_owned());
    }
    let first = topic.partition(0);
    Topic {
        name: topic.name.to_string(),
        id: topic.id,
        partitions: topic.partitions.len(),
        factor: first.map_or(1, |it| it.replicas.len().saturating_sub(it.adding_replicas.len())),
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
