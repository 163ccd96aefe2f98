//! Keeps track of the notes and of the entries in the metadata that this broker cannot read. It never waits for a disk.

use super::Limit;
use crate::partition::table::PartitionTable;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::unreadable::{is_unreadable, mentioning, time_of};
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::Millis;
use vltava_protocol::undo::Limits;

/// Checks the entries that have changed since the image `before`.
pub(super) fn follow(table: &PartitionTable, before: &Image, image: &Image) {
    for key in image.configs.differing_copies(&before.configs) {
        if !is_unreadable(image, key) {
            table.unreadable.lock().remove(key);
        } else if table.unreadable.lock().insert(key.clone()) {
            tracing::warn!(
                key,
                "this release cannot read an entry of the metadata, and leaves it as it is"
            );
        }
    }
}

/// The changes of limits that cannot be read. They may have hit any topic, so each counts as a
/// change of all brokers' settings.
pub(super) fn limits(image: &Image) -> impl Iterator<Item = Limit> {
    mentioning(image, &format!("{UNDO}limits:"), "").into_iter().filter_map(|key| {
        // No topic has a value of its own under this name.
        let values = [(key.clone(), (None, None))].into();
        let limits =
            Limits { resource_type: ResourceType::BROKER.0, resource: String::new(), values };
        Some((key.clone(), time_of(image, key)?, limits))
    })
}

/// The folders with unreadable notes, and the keys of unreadable entries, without the acts from before `since`.
pub fn unreadable(table: &PartitionTable, logs: &LogManager, since: Millis) -> Vec<String> {
    let image = table.image.load();
    let mut keys = table.unreadable.lock().clone();
    keys.retain(|key| {
        is_unreadable(&image, key) && time_of(&image, key).is_none_or(|time| time >= since)
    });
    let folders = logs.kept().into_iter().filter(|kept| kept.is_unreadable);
    folders.map(|kept| kept.path.display().to_string()).chain(keys).collect()
}
