//! The topics with masked fields, as their settings describe them.

use crate::configs::{ConfigMap, ResourceType};
use crate::image::Image;
use crate::tables::UNMASKED_TAGS;
use crate::undo;
use vltava_config::NameStrategy;
use vltava_protocol::types::{Millis, list_items};

/// The setting of topics that names the tags whose fields only some may read.
pub const MASKED_TAGS: &str = "masked.tags";

/// The setting that lists all that readers of masked records get.
pub const EXCEPT: &str = "masked.except";
/// The setting that names the masked tags whose fields become pseudonyms.
pub const PSEUDONYM_TAGS: &str = "pseudonym.tags";
/// The setting that gives one of these tags to keys without a schema.
pub const KEY_TAG: &str = "pseudonym.key.tag";
/// The setting that says whether such keys are numbers.
pub const KEY_TYPE: &str = "pseudonym.key.type";
/// The setting that names the master key for pseudonyms.
pub const SECRET: &str = "pseudonym.secret";
/// The settings that say how a topic with masked tags is masked.
pub const DETAILS: [&str; 5] = [EXCEPT, PSEUDONYM_TAGS, KEY_TAG, KEY_TYPE, SECRET];

/// The items of one of these settings.
pub fn listed<'a>(settings: &'a ConfigMap, key: &str) -> Vec<&'a str> {
    list_items(settings.get(key).map_or("", String::as_str)).collect()
}

/// Whether a topic has pseudonyms, or lists what its readers get.
pub fn has_details(settings: &ConfigMap) -> bool {
    [EXCEPT, PSEUDONYM_TAGS].iter().any(|key| !listed(settings, key).is_empty())
}

/// Whether a change makes other pseudonyms than before. Who may do that can hash any guess.
pub fn changes_pseudonyms(before: &ConfigMap, after: &ConfigMap) -> bool {
    !listed(after, SECRET).is_empty()
        && DETAILS.iter().any(|key| *key != EXCEPT && listed(before, key) != listed(after, key))
}

/// The tags whose readers a change of settings may show more than before.
pub fn lifted<'a>(before: &'a ConfigMap, after: &ConfigMap) -> Vec<&'a str> {
    let shown = listed(before, EXCEPT);
    let key_tag = listed(before, KEY_TAG);
    let is_new = |item: &&str| *item != "none" && !shown.contains(item);
    // Other subjects may lack the tags.
    let lifts_all = strategies(before) != strategies(after)
        || (!shown.is_empty()
            && (listed(after, EXCEPT).is_empty() || listed(after, EXCEPT).iter().any(is_new)))
        || (!key_tag.is_empty() && key_tag != listed(after, KEY_TAG));
    tags_in(before).filter(|tag| lifts_all || tags_in(after).all(|it| it != *tag)).collect()
}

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

/// The masked topics, and the deleted ones that were masked and can still return: those deleted from `since` on.
pub fn guarded_topics(image: &Image, since: Millis) -> Vec<(String, ConfigMap)> {
    let mut all = Vec::from_iter(
        masked_topics(image).map(|(name, settings)| (name.to_owned(), settings.clone())),
    );
    for (topic, act) in undo::deleted_with(image, MASKED_TAGS) {
        let can_return = topic.obstacle.is_none() && act.time >= since;
        let is_back = || {
            undo::sources(image).any(|source| source.topic_id == topic.id && source.since.is_none())
        };
        if can_return && tags_in(&topic.settings).next().is_some() && !is_back() {
            all.push((topic.name, topic.settings));
        }
    }
    all
}

/// Whether a change of this setting can uncover fields: it names the tags, or the subjects that have them.
pub fn can_uncover(key: &str) -> bool {
    key == MASKED_TAGS
        || DETAILS.contains(&key)
        || key == UNMASKED_TAGS
        || key.ends_with(".subject.name.strategy")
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
