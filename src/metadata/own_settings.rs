//! Duplicates of the Vltava-only settings of topics and groups, in a form that Kafka's nodes keep.
//!
//! Kafka drops the settings of topics and groups that it does not know, from its images and its snapshots. It keeps all
//! settings of brokers. So the controller writes each Vltava-only setting a second time, as a setting of all brokers:
//!
//! ```text
//! vltava.topic:encryption.key:<topic id>
//! vltava.group:share.filter:<group>
//! ```
//!
//! An image stores the duplicated settings separately, and restores a missing setting from its duplicate. Topics are
//! named by id: a Kafka controller leaves a deleted topic's duplicates, and the name may be reused.

use crate::configs::{ConfigResource, ResourceType};
use crate::image::Image;
use crate::own_entries::OwnEntry;
use vltava_config::keys::{self, Key, Mark};
use vltava_protocol::extensions::setting::{GROUP, TOPIC};
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::stored::metadata::ConfigRecord;

/// The setting of topics that names a master key.
pub const ENCRYPTION_KEY: &str = "encryption.key";

/// The master key of a topic whose setting was removed. It exists only as a duplicate, so that new replicas are
/// encrypted as the old ones are. [`NO_MASTER_KEY`] if the setting was deleted by name, which ends the encryption.
pub const FORMER_ENCRYPTION_KEY: &str = "former.encryption.key";

/// The start of the entries that remember the mask of a deleted topic. They are named by the topic's
/// name, because they are meant for the next topic of that name.
const FORMER_MASK: &str = "former.masked.";

/// The value that stands for unencrypted records.
pub const NO_MASTER_KEY: &str = "none";

fn table(kind: ResourceType) -> &'static [Key] {
    match kind {
        ResourceType::TOPIC => keys::TOPIC,
        ResourceType::GROUP => keys::GROUP,
        _ => &[],
    }
}

/// The Vltava-only settings of topics or of groups: those that `config::keys` marks as `Own`.
pub fn own_keys(kind: ResourceType) -> impl Iterator<Item = &'static str> {
    keys::marked(table(kind), Mark::Own)
}

/// Whether `key` is one of the [`own_keys`].
pub fn is_own(kind: ResourceType, key: &str) -> bool {
    keys::is_marked(table(kind), key, Mark::Own)
}

/// The name of the duplicate of a topic's setting.
pub fn topic_copy_name(key: &str, id: TopicId) -> String {
    format!("{TOPIC}{key}:{id}")
}

/// The `key` of the [`former_mask_name`] which remembers that a topic's keys were pseudonyms.
pub const HIDDEN_KEYS: &str = "masked.keys";

/// The name of the entry that remembers `key`, which is `masked.tags`, `masked.except` or
/// [`HIDDEN_KEYS`], of the last deleted topic with this name.
pub fn former_mask_name(key: &str, topic: &str) -> String {
    format!("{TOPIC}former.{key}:{topic}")
}

/// Whether `name` is a [`former_mask_name`].
pub(crate) fn is_former_mask(name: &str) -> bool {
    name.strip_prefix(TOPIC).is_some_and(|rest| rest.starts_with(FORMER_MASK))
}

/// The name of the duplicate of a group's setting; none if it is too long for a record.
pub fn group_copy_name(key: &str, group: &str) -> Option<String> {
    let name = format!("{GROUP}{key}:{group}");
    i16::try_from(name.len()).is_ok().then_some(name)
}

/// The record that sets a duplicate, or removes it.
pub fn record(name: String, value: Option<String>) -> ConfigRecord {
    ConfigRecord { resource_type: ResourceType::BROKER.0, name, value, ..Default::default() }
}

/// Whether a setting of all brokers with this name is one that only the controller writes.
pub fn is_reserved(name: &str) -> bool {
    OwnEntry::named(name).is_some()
}

/// Whether a record sets or removes a duplicate.
pub(super) fn is_copy(record: &ConfigRecord) -> bool {
    record.resource_type == ResourceType::BROKER.0
        && record.resource_name.is_empty()
        && is_reserved(&record.name)
}

/// The setting that the duplicate `name` stands for, if the image lacks it.
pub(super) fn missing<'a>(image: &Image, name: &'a str) -> Option<(ConfigResource, &'a str)> {
    let (resource, key) = match OwnEntry::named(name)? {
        OwnEntry::TopicSetting { key, topic } => {
            let topic = image.topics.by_id(topic)?;
            (ConfigResource::new(ResourceType::TOPIC, &*topic.name), key)
        }
        OwnEntry::GroupSetting { key, group } => {
            (ConfigResource::new(ResourceType::GROUP, group), key)
        }
        // No other kind is a duplicate.
        _ => return None,
    };
    image.configs.value(resource.kind, &resource.name, key).is_none().then_some((resource, key))
}

/// The master key that `topic` had when its setting was removed; see [`FORMER_ENCRYPTION_KEY`].
pub fn former_master_key<'a>(image: &'a Image, topic: &str) -> Option<&'a str> {
    let copies = image.configs.copies();
    if copies.is_empty() {
        return None;
    }
    copies.get(&topic_copy_name(FORMER_ENCRYPTION_KEY, image.topics.id(topic)?)).map(String::as_str)
}
