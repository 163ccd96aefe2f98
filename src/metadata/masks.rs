//! The topics with masked fields, as their settings describe them.

use crate::configs::{ConfigMap, ResourceType};
use crate::image::Image;
use crate::tables::UNMASKED_TAGS;
use crate::{own_settings, undo};
use vltava_config::NameStrategy;
use vltava_protocol::types::{Millis, list_items};

/// The setting of topics that names the tags whose fields only some may read.
pub const MASKED_TAGS: &str = "masked.tags";

/// The setting that lists everything that readers of masked records get. The rest is masked.
pub const EXCEPT: &str = "masked.except";
/// The value of [`EXCEPT`] that hides nothing but the keys.
pub const ALL_BUT_KEYS: &str = "value.*,header.*";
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

/// The header of a dead letter that lists the tags whose fields are pseudonyms in its copy.
pub const LETTER_PSEUDONYMS: &str = "__dlq.errors.pseudonyms";
/// The item of that list which says that the whole key is a pseudonym. No tag has a slash.
pub const WHOLE_KEYS: &str = "/key";

/// The items of the list in the setting `key`; empty if it is not set.
pub fn listed<'a>(settings: &'a ConfigMap, key: &str) -> Vec<&'a str> {
    list_items(settings.get(key).map_or("", String::as_str)).collect()
}

/// Whether a topic has pseudonyms, or lists what its readers get.
pub fn has_details(settings: &ConfigMap) -> bool {
    [EXCEPT, PSEUDONYM_TAGS].iter().any(|key| !listed(settings, key).is_empty())
}

/// Whether a change of settings makes other pseudonyms than before. Whoever may make such a change
/// can have any guess hashed.
pub fn changes_pseudonyms(before: &ConfigMap, after: &ConfigMap) -> bool {
    !listed(after, SECRET).is_empty()
        && DETAILS.iter().any(|key| *key != EXCEPT && listed(before, key) != listed(after, key))
}

/// Returns the masked tags whose fields a change of settings may uncover.
pub fn uncovered_tags<'a>(before: &'a ConfigMap, after: &ConfigMap) -> Vec<&'a str> {
    let shown_before = listed(before, EXCEPT);
    let shown_after = listed(after, EXCEPT);
    let shows_more = !shown_before.is_empty()
        && (shown_after.is_empty()
            || shown_after.iter().any(|item| *item != "none" && !shown_before.contains(item)));
    let key_tag = listed(before, KEY_TAG);
    let changes_key_tag = !key_tag.is_empty() && key_tag != listed(after, KEY_TAG);
    // Another strategy finds other subjects, which may lack the tags.
    let changes_subjects = strategies(before) != strategies(after);

    let lifts_all = changes_subjects || shows_more || changes_key_tag;
    tags_in(before).filter(|tag| lifts_all || tags_in(after).all(|kept| kept != *tag)).collect()
}

/// Whether a change of settings replaces the pseudonyms of whole keys by the real keys, although it
/// neither lifts the mask of their tag nor approves them.
///
/// An approval from before the change does not count, because it has shown only pseudonyms.
pub fn reveals_keys(before: &ConfigMap, after: &ConfigMap) -> bool {
    let Some(key_tag) = listed(before, KEY_TAG).pop() else { return false };
    let is_still_masked = tags_in(after).any(|tag| tag == key_tag);
    if !is_still_masked || !listed(after, KEY_TAG).is_empty() {
        return false;
    }

    let approved_before = listed(before, EXCEPT);
    let approved_after = listed(after, EXCEPT);
    let is_about_keys = |item: &str| item == "key" || item.starts_with("key.");
    approved_after.is_empty()
        || approved_after.iter().any(|item| is_about_keys(item) && approved_before.contains(item))
}

/// The tags in a topic's settings.
pub fn tags_in(settings: &ConfigMap) -> impl Iterator<Item = &str> + Clone {
    list_items(settings.get(MASKED_TAGS).map_or("", String::as_str))
}

/// The settings of `topic`, if it has masked tags.
pub fn settings_of<'a>(image: &'a Image, topic: &str) -> Option<&'a ConfigMap> {
    let settings = image.configs.topic(topic)?;
    tags_in(settings).next().is_some().then_some(&**settings)
}

/// The settings by which copies of the records of `topic` are masked, also after its deletion.
pub fn of_copies(image: &Image, topic: &str) -> Option<ConfigMap> {
    if image.topics.id(topic).is_some() {
        return settings_of(image, topic).cloned();
    }

    let former = |key| image.configs.copies().get(&own_settings::former_mask_name(key, topic));
    let mut settings = ConfigMap::from([(MASKED_TAGS.to_owned(), former(MASKED_TAGS)?.clone())]);
    // The details of the mask are gone, so a topic that had any shows nothing.
    if former(EXCEPT).is_some() || former(own_settings::HIDDEN_KEYS).is_some() {
        settings.insert(EXCEPT.to_owned(), "none".to_owned());
    }
    Some(settings)
}

/// Whether any topic has masked tags, or had some when it was deleted.
pub fn any_was_masked(image: &Image) -> bool {
    masked_topics(image).next().is_some()
        || image.configs.copies().keys().any(|name| own_settings::is_former_mask(name))
}

/// The value of [`LETTER_PSEUDONYMS`] for a copy from `topic` that is masked now.
pub fn pseudonyms_in_copies(image: &Image, topic: &str) -> String {
    let Some(settings) = settings_of(image, topic) else { return String::new() };
    let mut items = listed(settings, PSEUDONYM_TAGS);
    if !listed(settings, KEY_TAG).is_empty() {
        items.push(WHOLE_KEYS);
    }
    items.join(",")
}

/// Each topic with masked tags, and its settings.
pub fn masked_topics(image: &Image) -> impl Iterator<Item = (&str, &ConfigMap)> {
    image
        .configs
        .resources(ResourceType::TOPIC)
        .map(|(name, settings)| (&**name, &**settings))
        .filter(|(_, settings)| tags_in(settings).next().is_some())
}

/// The masked topics, and the deleted ones that were masked and can still return: those deleted from `since` on.
pub fn guarded_topics(image: &Image, since: Millis) -> Vec<(String, ConfigMap)> {
    let mut guarded: Vec<_> =
        masked_topics(image).map(|(name, settings)| (name.to_owned(), settings.clone())).collect();
    for (topic, act) in undo::deleted_with(image, MASKED_TAGS) {
        let can_return = topic.obstacle.is_none() && act.time >= since;
        if !can_return || tags_in(&topic.settings).next().is_none() {
            continue;
        }

        let is_restored = undo::sources(image)
            .any(|source| source.topic_id == topic.id && source.since.is_none());
        if !is_restored {
            guarded.push((topic.name, topic.settings));
        }
    }
    guarded
}

/// Whether a change of this setting can uncover fields: it names the tags, or the subjects that have them.
pub fn can_uncover(key: &str) -> bool {
    key == MASKED_TAGS
        || DETAILS.contains(&key)
        || key == UNMASKED_TAGS
        || key.ends_with(".subject.name.strategy")
}

/// The subject name strategies for keys and for values. They count also where schema ids are not
/// validated.
pub fn strategies(settings: &ConfigMap) -> [NameStrategy; 2] {
    ["key", "value"].map(|side| {
        configured_strategy(settings, "confluent", side)
            .or_else(|| configured_strategy(settings, "redpanda", side))
            .unwrap_or(NameStrategy::Topic)
    })
}

/// The strategy that a vendor's setting names for keys or values, unless it is the default one.
fn configured_strategy(settings: &ConfigMap, vendor: &str, side: &str) -> Option<NameStrategy> {
    let name = settings.get(&format!("{vendor}.{side}.subject.name.strategy"))?;
    match name.trim().rsplit('.').next()? {
        "RecordNameStrategy" => Some(NameStrategy::Record),
        "TopicRecordNameStrategy" => Some(NameStrategy::TopicRecord),
        _ => None,
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(tags: &str, key_tag: &str, approved: &str) -> ConfigMap {
        let pairs = [(MASKED_TAGS, tags), (KEY_TAG, key_tag), (EXCEPT, approved)];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn real_keys_replace_pseudonyms_only_if_the_change_says_so() {
        for (approved_before, after, is_revealed) in [
            ("", settings("ID,PII", "", ""), true),
            ("value.a", settings("ID,PII", "", ""), true),
            ("key,value.a", settings("ID,PII", "", "key,value.a"), true),
            ("key.*", settings("ID,PII", "", "key.*"), true),
            ("", settings("ID,PII", "ID", ""), false),
            ("", settings("PII", "", ""), false),
            ("", settings("ID,PII", "", ALL_BUT_KEYS), false),
            ("value.a", settings("ID,PII", "", "value.a"), false),
            ("value.a", settings("ID,PII", "", "key,value.a"), false),
        ] {
            let before = settings("ID,PII", "ID", approved_before);
            assert_eq!(reveals_keys(&before, &after), is_revealed, "{before:?} {after:?}");
        }
    }
}
