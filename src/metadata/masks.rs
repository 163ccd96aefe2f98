//! The topics with masked fields, as their settings describe them.

use crate::configs::{ConfigMap, ResourceType};
use crate::image::Image;
use vltava_config::NameStrategy;
use vltava_protocol::types::list_items;

/// The setting of topics that names the tags whose fields only some may read.
pub const MASKED_TAGS: &str = "masked.tags";

/// The tags in a topic's settings.
pub fn tags_in(settings: &ConfigMap) -> impl Iterator<Item = &str> + Clone {
    list_items(settings.get(MASKED_TAGS).map_or("", String::as_str))
}

/// The settings of `topic`, if it has masked tags.
pub fn settings_of<'a>(image: &'a Image, topic: &str) -> Option<&'a ConfigMap> {
    let settings = image.configs.topic(topic)?;
    tags_in(settings).next().map(|_| &**settings)
}

/// Each topic with masked tags, and its settings.
pub fn masked_topics(image: &Image) -> impl Iterator<Item = (&str, &ConfigMap)> {
    let all = image.configs.of_kind(ResourceType::TOPIC);
    all.map(|(name, settings)| (&**name, &**settings))
        .filter(|(_, settings)| tags_in(settings).next().is_some())
}

/// Whether a change of this setting can uncover fields: it names the tags, or the subjects that have them.
pub fn can_uncover(key: &str) -> bool {
    key == MASKED_TAGS || key.ends_with(".subject.name.strategy")
}

/// The rules for the subjects of keys and of values. They count also where schema ids are not validated.
pub fn strategies(settings: &ConfigMap) -> [NameStrategy; 2] {
    ["key", "value"].map(|side| {
        let of = |vendor: &str| {
            let name = settings.get(&format!("{vendor}.{side}.subject.name.strategy"))?;
            match name.trim().rsplit('.').next()? {
                "RecordNameStrategy" => Some(NameStrategy::Record),
                "TopicRecordNameStrategy" => Some(NameStrategy::TopicRecord),
                _ => None,
            }
        };
        of("confluent").or_else(|| of("redpanda")).unwrap_or(NameStrategy::Topic)
    })
}

/// Whether the schemas of `subject`, a name without its context, may decide which fields of `topic` are masked.
pub fn depends_on(topic: &str, settings: &ConfigMap, subject: &str) -> bool {
    let rest = subject.strip_prefix(topic).and_then(|rest| rest.strip_prefix('-'));
    strategies(settings).into_iter().any(|strategy| match strategy {
        NameStrategy::Topic => matches!(rest, Some("key" | "value")),
        NameStrategy::TopicRecord => rest.is_some(),
        NameStrategy::Record => true,
    })
}
