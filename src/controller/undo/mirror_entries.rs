//! Keeps the mirror entries of a deleted topic for as long as it may return, and gives them to the
//! restored topic. Pure.
//!
//! The entries say which records a stopped mirror has brought from another cluster, and whether the
//! topic is fenced. Without them, a restored topic would read those records with this cluster's
//! schema ids, or would take writes beside the cluster that has replaced it.

use std::collections::BTreeSet;

use super::entry_record;
use vltava_metadata::{Image, mirrors, undo};
use vltava_protocol::types::TopicId;
use vltava_protocol::undo::Source;
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_raft::events::VersionedRecord;

/// The records that remove the mirror entries of the topics that can no longer return: those that
/// a `decision` deletes for good, and those whose deletion the records of its `acts` remove.
pub(crate) fn settle_mirror_entries(
    image: &Image,
    decision: &[VersionedRecord],
    acts: &[VersionedRecord],
) -> Vec<VersionedRecord> {
    let mut gone = BTreeSet::new();
    for (record, _) in decision {
        if let MetadataRecord::RemoveTopic(removal) = record {
            gone.insert(removal.topic_id);
        }
    }

    for (record, _) in acts {
        let MetadataRecord::Config(entry) = record else { continue };
        let Some(id) = undo::topic_in_key(&entry.name) else { continue };
        if entry.value.is_none() {
            gone.insert(id);
        } else if image.topics.name(id).is_some_and(|name| undo::obstacle(image, name).is_none()) {
            gone.remove(&id);
        }
    }

    gone.into_iter()
        .flat_map(|id| mirrors::keys_of_topic(image, id))
        .filter(|key| image.configs.copies().contains_key(key))
        .map(|key| entry_record(key, None))
        .collect()
}

/// The records that give the restored topic `id` the mirror entries of the deleted one. Under
/// another `name` it is another topic, which no cluster has replaced or mirrored.
pub(super) fn inherit_mirror_entries(
    image: &Image,
    source: &Source,
    name: &str,
    id: TopicId,
) -> Vec<VersionedRecord> {
    if source.since.is_some() || source.topic != name {
        return Vec::new();
    }

    let mut records = Vec::new();
    for key in mirrors::keys_of_topic(image, source.topic_id) {
        if let Some(value) = image.configs.copies().get(&key) {
            let new_key = key.replace(&source.topic_id.to_string(), &id.to_string());
            records.push(entry_record(new_key, Some(value.clone())));
        }
    }
    records
}
