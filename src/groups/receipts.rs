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

/// The receipts that a loading shard has read: the offsets of each deleted topic, by group. A group with an
/// unreadable receipt has an entry without topic and offsets, and so has its note.
pub(super) type Receipts = BTreeMap<Option<TopicId>, BTreeMap<String, Vec<Position>>>;

/// The receipt for a lost offset. It has no room for metadata of more than some kilobytes.
pub(super) fn receipt(group_id: &str, mut position: Position) -> StoredRecord {
    if !records::is_writable(&format!("{UNDO}{}", encode(&position))) {
        position.metadata.clear();
    }
    records::offset_tombstone(group_id, &format!("{UNDO}{}", encode(&position)), position.partition)
}

impl GroupMachine {
    /// Whether `vltava undo` can bring this deleted topic back.
    pub(super) fn can_return(&self, id: TopicId) -> bool {
        undo::may_return(&self.image, id)
    }

    /// Remembers a replayed tombstone if it is a receipt.
    pub(super) fn read_receipt(&mut self, group: String, topic: &str) {
        let Some(text) = topic.strip_prefix(UNDO).filter(|_| self.is_loading) else { return };
        let position = decode::<Position>(text).inspect_err(
            |why| tracing::warn!(group, %why, "cannot read an offset that is kept for undo"),
        );
        let id = position.as_ref().ok().map(|position| position.topic_id);
        self.receipts.entry(id).or_default().entry(group).or_default().extend(position);
    }

    /// Has the receipts that were read written into a note.
    pub(super) fn note_receipts(&mut self) {
        let all = std::mem::take(&mut self.receipts).into_iter();
        let lost = |(group, positions)| LostOffsets {
            group,
            how: How::WithTopic,
            who: String::new(),
            positions,
            undoes: None,
        };
        let current = all.filter(|(id, _)| id.is_none_or(|id| self.can_return(id)));
        self.hand_on(current.flat_map(|(_, groups)| groups).map(lost).collect());
    }
}
