//! Keeps the offsets of a deleted topic in the shard's own log, so that `vltava undo` does not depend on one disk.
//!
//! A *receipt* is the tombstone of an offset that never existed, with the lost offset in the place of the topic's name.
//! It is replicated with the real tombstone, no later commit replaces it, and compaction removes it after
//! `delete.retention.ms`. Kafka and earlier releases replay it without any effect. Each shard that is loaded writes
//! the receipts of topics that can still return into a note on its own disk, where the tool looks for them.

use std::collections::BTreeMap;

use crate::machine::GroupMachine;
use crate::records;
use vltava_coordinator::StoredRecord;
use vltava_metadata::undo;
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::TopicId;
use vltava_protocol::undo::{How, LostOffsets, Position};

/// The receipts that a loading shard has read: the lost offsets by deleted topic and group. A group
/// with an unreadable receipt is listed under `None` without offsets, and so appears in the note.
pub(super) type Receipts = BTreeMap<Option<TopicId>, BTreeMap<String, Vec<Position>>>;

/// Builds the receipt for a lost offset. The commit's metadata is dropped if the key would be too
/// long.
pub(super) fn receipt(group_id: &str, mut position: Position) -> StoredRecord {
    if !records::is_writable(&format!("{UNDO}{}", encode(&position))) {
        position.metadata.clear();
    }
    records::offset_tombstone(group_id, &format!("{UNDO}{}", encode(&position)), position.partition)
}

impl GroupMachine {
    /// Whether `vltava undo` can bring this deleted topic back.
    pub(super) fn can_restore_topic(&self, id: TopicId) -> bool {
        undo::may_return(&self.image, id)
    }

    /// Remembers a replayed tombstone if it is a receipt.
    pub(super) fn read_receipt(&mut self, group: String, topic: &str) {
        if !self.is_loading {
            return;
        }
        let Some(text) = topic.strip_prefix(UNDO) else { return };

        let position = decode::<Position>(text).inspect_err(
            |why| tracing::warn!(group, %why, "cannot read an offset that is kept for undo"),
        );
        let id = position.as_ref().ok().map(|position| position.topic_id);
        self.receipts.entry(id).or_default().entry(group).or_default().extend(position);
    }

    /// Passes the receipts that were read while loading to the undo store, except those of topics
    /// that can no longer be restored.
    pub(super) fn store_receipts(&mut self) {
        let losses = std::mem::take(&mut self.receipts)
            .into_iter()
            .filter(|(id, _)| id.is_none_or(|id| self.can_restore_topic(id)))
            .flat_map(|(_, groups)| groups)
            .map(|(group, positions)| LostOffsets {
                group,
                how: How::WithTopic,
                who: String::new(),
                positions,
                undoes: None,
            })
            .collect();
        self.store_losses(losses);
    }
}
