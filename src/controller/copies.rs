//! Maintains the duplicates ("copies") of Vltava-only settings. Pure.
//!
//! Kafka's nodes drop the settings of topics and groups that they do not know, but keep all
//! settings of brokers. To survive in a mixed cluster, each Vltava-only setting is therefore
//! written a second time, as a setting of all brokers ([`vltava_metadata::own_settings`]).

use std::collections::HashMap;

use crate::additions::{self, may_be_outdated};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::own_entries::OwnEntry;
use vltava_metadata::own_settings::{
    self, ENCRYPTION_KEY, FORMER_ENCRYPTION_KEY, NO_MASTER_KEY, group_copy_name, is_own, own_keys,
    topic_copy_name,
};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::stored::metadata::{ConfigRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;

/// The name of a duplicated setting and its new value; none removes it.
pub(crate) type Change = (String, Option<String>);

/// The records for `changes`, without those that have no effect.
fn change_records(image: &Image, changes: Vec<Change>) -> impl Iterator<Item = VersionedRecord> {
    changes
        .into_iter()
        .filter(move |(name, value)| image.configs.copies().get(name) != value.as_ref())
        .map(|(name, value)| (MetadataRecord::Config(own_settings::record(name, value)), 0))
}

/// Returns the `records` of a decision on `image`, each followed by the records that update its
/// duplicates.
///
/// `deletes_by_name` says that the request names the settings that it deletes. AlterConfigs does
/// not: it also drops the settings that its client does not know.
pub(super) fn with_copies(
    image: &Image,
    records: Vec<VersionedRecord>,
    deletes_by_name: bool,
) -> Vec<VersionedRecord> {
    let affects_settings = records.iter().any(|(record, _)| {
        matches!(record, MetadataRecord::Config(_) | MetadataRecord::RemoveTopic(_))
    });
    if !affects_settings {
        return records;
    }

    let mut extended = Vec::with_capacity(records.len());
    // The ids of the topics that these records create, which are not in the image yet.
    let mut created = HashMap::new();
    for (record, version) in records {
        let changes = match &record {
            MetadataRecord::Topic(topic) => {
                created.insert(topic.name.clone(), topic.topic_id);
                Vec::new()
            }
            MetadataRecord::RemoveTopic(topic) => changes_for_removal(image, topic.topic_id),
            MetadataRecord::Config(config) => {
                changes_for_setting(image, &created, config, deletes_by_name)
            }
            _ => Vec::new(),
        };
        extended.push((record, version));
        extended.extend(change_records(image, changes));
    }
    extended
}

/// What the deletion of the topic `id` changes among the settings of all brokers: the copies of its
/// Vltava-only settings go, and what a later topic must know of it is remembered.
fn changes_for_removal(image: &Image, id: TopicId) -> Vec<Change> {
    own_keys(ResourceType::TOPIC)
        .chain([FORMER_ENCRYPTION_KEY])
        .map(|key| (topic_copy_name(key, id), None))
        .chain(additions::remembered_of_deleted(image, id))
        .collect()
}

/// The changes of duplicates that follow from one changed setting. Each is a duplicate's name and
/// its new value, where `None` removes the duplicate. Only Vltava's own settings (`is_own`) have
/// duplicates. Those of a topic's settings are named by its id, which is in `created` if the same
/// decision creates the topic.
fn changes_for_setting(
    image: &Image,
    created: &HashMap<String, TopicId>,
    config: &ConfigRecord,
    deletes_by_name: bool,
) -> Vec<Change> {
    let resource = &*config.resource_name;
    let key = &*config.name;
    let value = &config.value;
    let topic_id = || created.get(resource).copied().or_else(|| image.topics.id(resource));
    match ResourceType(config.resource_type) {
        ResourceType::GROUP if is_own(ResourceType::GROUP, key) => {
            group_copy_name(key, resource).map(|name| (name, value.clone())).into_iter().collect()
        }
        ResourceType::TOPIC if key == ENCRYPTION_KEY => {
            let Some(id) = topic_id() else { return Vec::new() };
            // A client that does not know this setting drops it when it uses AlterConfigs. That
            // must not turn encryption off. So besides the duplicate, a second entry holds the
            // *former* master key, with which new replicas are still encrypted.
            let old_key = image.configs.value(ResourceType::TOPIC, resource, key).map(str::trim);
            let former_key = match value {
                // The topic has a key again, so the former one is not needed.
                Some(_) => None,
                // The key is deleted on purpose, so encryption ends.
                None if deletes_by_name => Some(NO_MASTER_KEY),
                // The key may have been dropped by accident, so remember it.
                None => old_key.filter(|name| !matches!(*name, "" | NO_MASTER_KEY)),
            };
            let former_key_change =
                (topic_copy_name(FORMER_ENCRYPTION_KEY, id), former_key.map(str::to_owned));
            vec![(topic_copy_name(key, id), value.clone()), former_key_change]
        }
        ResourceType::TOPIC if is_own(ResourceType::TOPIC, key) => {
            topic_id().map(|id| (topic_copy_name(key, id), value.clone())).into_iter().collect()
        }
        _ => Vec::new(),
    }
}

/// The records that bring the duplicates back in line with the settings, after a controller that does not maintain them
/// was active.
pub(super) fn catch_up(image: &Image) -> Vec<VersionedRecord> {
    // Compute the value that each duplicate should have. Start with `None`, which removes it; the
    // loops below fill in those that are still needed.
    let mut wanted = image
        .configs
        .copies()
        .keys()
        .filter(|name| OwnEntry::named(name).is_some_and(|entry| may_be_outdated(image, entry)))
        .map(|name| (name.clone(), None))
        .collect_map();

    for topic in image.topics.iter() {
        // A topic that has lost its encryption key keeps the entry that remembers the key.
        let has_key =
            image.configs.value(ResourceType::TOPIC, &topic.name, ENCRYPTION_KEY).is_some();
        if !has_key && let Some(former) = own_settings::former_master_key(image, &topic.name) {
            wanted
                .insert(topic_copy_name(FORMER_ENCRYPTION_KEY, topic.id), Some(former.to_owned()));
        }
        let Some(settings) = image.configs.topic(&topic.name) else { continue };
        for (key, value) in settings.iter() {
            if is_own(ResourceType::TOPIC, key) {
                wanted.insert(topic_copy_name(key, topic.id), Some(value.clone()));
            }
        }
    }

    for (group, settings) in image.configs.resources(ResourceType::GROUP) {
        for key in own_keys(ResourceType::GROUP) {
            if let Some(name) = group_copy_name(key, group)
                && let Some(value) = settings.get(key)
            {
                wanted.insert(name, Some(value.clone()));
            }
        }
    }
    change_records(image, wanted.into_iter().collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::{Delta, masks};
    use vltava_protocol::types::Uuid;
    use vltava_protocol::wire::stored::metadata::{RemoveTopicRecord, TopicRecord};

    const DELAY: &str = "share.delivery.delay.ms";

    fn topic(id: u8) -> VersionedRecord {
        let name = "t".to_owned();
        let topic_id = Uuid::from_bytes([id; 16]);
        (MetadataRecord::Topic(TopicRecord { name, topic_id, ..Default::default() }), 0)
    }

    fn removal(id: u8) -> VersionedRecord {
        let topic_id = Uuid::from_bytes([id; 16]);
        (MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id, ..Default::default() }), 0)
    }

    fn set(kind: ResourceType, resource: &str, key: &str, value: Option<&str>) -> VersionedRecord {
        let record = ConfigRecord {
            resource_type: kind.0,
            resource_name: resource.to_owned(),
            name: key.to_owned(),
            value: value.map(str::to_owned),
            ..Default::default()
        };
        (MetadataRecord::Config(record), 0)
    }

    fn key(value: Option<&str>) -> VersionedRecord {
        set(ResourceType::TOPIC, "t", ENCRYPTION_KEY, value)
    }

    fn replayed(image: &Image, records: Vec<VersionedRecord>) -> Image {
        let mut delta = Delta::new(image);
        records.iter().for_each(|(record, _)| delta.replay(record).unwrap());
        delta.image().clone()
    }

    fn decided(image: &Image, records: Vec<VersionedRecord>) -> Image {
        replayed(image, with_copies(image, records, false))
    }

    /// The image after a round trip through a snapshot written by a Kafka node.
    fn through_kafka(image: &Image) -> Image {
        let is_kept = |record: &MetadataRecord| match record {
            MetadataRecord::Config(config) => config.resource_type == ResourceType::BROKER.0,
            _ => true,
        };
        let records = image.to_records(image.features.metadata_version());
        replayed(
            &Image::default(),
            records.into_iter().filter(is_kept).map(|one| (one, 0)).collect(),
        )
    }

    fn settings() -> Vec<VersionedRecord> {
        let validated =
            set(ResourceType::TOPIC, "t", "confluent.value.schema.validation", Some("true"));
        vec![topic(1), key(Some("k")), validated, set(ResourceType::GROUP, "a:b", DELAY, Some("5"))]
    }

    #[test]
    fn vltava_settings_survive_a_kafka_snapshot_and_are_not_broker_settings() {
        let image = decided(&Image::default(), settings());
        assert_eq!(through_kafka(&image).configs, image.configs);
        assert_eq!(image.configs.get(ResourceType::BROKER, ""), None);
        let image = decided(&image, vec![set(ResourceType::GROUP, "a:b", DELAY, None)]);
        assert_eq!(through_kafka(&image).configs.get(ResourceType::GROUP, "a:b"), None);
        assert!(decided(&image, vec![removal(1)]).configs.copies().is_empty());
    }

    #[test]
    fn a_new_controller_copies_the_settings_of_an_earlier_release() {
        let old = replayed(&Image::default(), settings());
        let image = replayed(&old, catch_up(&old));
        assert_eq!(image.configs, decided(&Image::default(), settings()).configs);
        assert!(catch_up(&image).is_empty());
    }

    #[test]
    fn a_new_controller_keeps_the_captures() {
        let entry = own_settings::record(vltava_metadata::captures::key("shop"), Some("{}".into()));
        let image = replayed(&Image::default(), vec![(MetadataRecord::Config(entry), 0)]);
        assert_eq!(image.configs.copies().len(), 1);
        assert!(catch_up(&image).is_empty());
    }

    #[test]
    fn a_new_controller_keeps_the_entries_of_a_later_release() {
        let of_topic = topic_copy_name("of.a.later.release", Uuid::from_bytes([1; 16]));
        let of_group = group_copy_name("of.a.later.release", "g").unwrap();
        let mut records = vec![topic(1)];
        for name in [of_topic, of_group] {
            records.push(set(ResourceType::BROKER, "", &name, Some("on")));
        }
        let image = replayed(&Image::default(), records);
        assert_eq!(image.configs.copies().len(), 2);
        assert!(catch_up(&image).is_empty());
    }

    #[test]
    fn a_new_topic_inherits_no_settings_from_one_that_kafka_deleted() {
        let image = decided(&Image::default(), vec![topic(1), key(Some("k"))]);
        let image = through_kafka(&replayed(&image, vec![removal(1), topic(2)]));
        assert_eq!(image.configs.topic("t"), None);
        assert!(replayed(&image, catch_up(&image)).configs.copies().is_empty());
    }

    #[test]
    fn a_deleted_topics_mask_is_remembered_until_a_namesake_without_one_is_deleted() {
        let mask = set(ResourceType::TOPIC, "t", masks::MASKED_TAGS, Some("PII"));
        let image = decided(&Image::default(), vec![topic(1), mask]);
        let image = through_kafka(&decided(&image, vec![removal(1)]));
        let remembered = own_settings::former_mask_name(masks::MASKED_TAGS, "t");
        assert_eq!(image.configs.copies().get(&remembered).map(String::as_str), Some("PII"));
        assert!(catch_up(&image).is_empty(), "a new controller keeps it");

        let image = decided(&decided(&image, vec![topic(2)]), vec![removal(2)]);
        assert!(image.configs.copies().is_empty());
    }

    #[test]
    fn deleting_the_key_by_name_is_recorded_as_turning_encryption_off() {
        let image = decided(&Image::default(), vec![topic(1), key(Some("k"))]);
        let image = through_kafka(&replayed(&image, with_copies(&image, vec![key(None)], true)));
        assert_eq!(image.configs.topic("t"), None);
        assert_eq!(own_settings::former_master_key(&image, "t"), Some(NO_MASTER_KEY));
        assert!(catch_up(&image).is_empty());
        let image = decided(&image, vec![key(Some("k"))]);
        assert_eq!(own_settings::former_master_key(&image, "t"), None);
    }

    #[test]
    fn a_removed_master_key_is_remembered_until_the_topic_has_a_setting_again() {
        let image = decided(&Image::default(), vec![topic(1), key(Some("k"))]);
        let image = through_kafka(&decided(&image, vec![key(None)]));
        assert_eq!(image.configs.topic("t"), None);
        assert_eq!(own_settings::former_master_key(&image, "t"), Some("k"));
        assert!(catch_up(&image).is_empty());
        let image = decided(&decided(&image, vec![key(Some("none"))]), vec![key(None)]);
        assert!(image.configs.copies().is_empty());
    }
}
