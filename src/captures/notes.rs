//! What a capture stores about its tables and topics beside the states that release 0.5.0 reads. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::definition::Definition;
use crate::doubts::Doubt;
use crate::postgres::Oid;
use vltava_protocol::json::encode;
use vltava_protocol::types::TopicId;

/// What follows the capture's id in the keys of the topic of positions.
const OF_TABLE: &str = "/notes/";
const OF_TOPIC: &str = "/topic/";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TableNotes {
    /// Set while the settings choose the table.
    pub(crate) definition: Option<Definition>,
    /// Why its topic may differ from it.
    pub(crate) doubts: BTreeSet<Doubt>,
    /// The doubts for which the capture is repairing it by itself.
    pub(crate) mending: BTreeSet<Doubt>,
    /// The last transaction whose truncation of it the stream has brought.
    pub(crate) truncated_by: Option<u32>,
    /// Whether the stream may have some changes from before its first snapshot, and not all.
    pub(crate) is_late: bool,
}

/// A topic outlasts its table, which may be dropped, swapped, or restored with another id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TopicNotes {
    pub(crate) id: TopicId,
    /// The number of its partitions, once that was looked at.
    pub(crate) partitions: Option<u32>,
    /// The schema and the name of the table that was last written to it.
    pub(crate) table: (String, String),
    /// These two are those of a [`Binding`](crate::tables::Binding).
    pub(crate) key: Vec<String>,
    pub(crate) keyed: bool,
    /// Whether it has ever got records without a key.
    pub(crate) was_keyless: bool,
    /// Whether an operator has acknowledged that the table is gone.
    pub(crate) is_dismissed: bool,
}

#[derive(Default)]
pub(crate) struct Notes {
    tables: BTreeMap<Oid, TableNotes>,
    topics: BTreeMap<String, TopicNotes>,
    unsaved_tables: BTreeSet<Oid>,
    unsaved_topics: BTreeSet<String>,
}

impl Notes {
    /// Takes a stored value, if the end of its `key` is one of the notes.
    pub(crate) fn load(&mut self, key: &str, json: &[u8]) -> serde_json::Result<()> {
        if let Some(oid) = key.strip_prefix(OF_TABLE).and_then(|oid| oid.parse().ok()) {
            self.tables.insert(oid, serde_json::from_slice(json)?);
        } else if let Some(name) = key.strip_prefix(OF_TOPIC) {
            self.topics.insert(name.to_owned(), serde_json::from_slice(json)?);
        }
        Ok(())
    }

    /// The keys of all notes of the capture with this `id`.
    pub(crate) fn keys(&self, id: &str) -> impl Iterator<Item = String> {
        let of_tables = self.tables.keys().map(move |oid| format!("{id}{OF_TABLE}{oid}"));
        of_tables.chain(self.topics.keys().map(move |name| format!("{id}{OF_TOPIC}{name}")))
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved_tables.is_empty() || !self.unsaved_topics.is_empty()
    }

    /// The keys and the values that have changed since the last call.
    pub(crate) fn take_unsaved(&mut self, id: &str) -> Vec<(String, Option<String>)> {
        let mut unsaved = Vec::new();
        for oid in std::mem::take(&mut self.unsaved_tables) {
            unsaved.push((format!("{id}{OF_TABLE}{oid}"), self.tables.get(&oid).map(encode)));
        }
        for name in std::mem::take(&mut self.unsaved_topics) {
            unsaved.push((format!("{id}{OF_TOPIC}{name}"), self.topics.get(&name).map(encode)));
        }
        unsaved
    }

    pub(crate) fn table(&self, oid: Oid) -> Option<&TableNotes> {
        self.tables.get(&oid)
    }

    pub(crate) fn definition(&self, oid: Oid) -> Option<&Definition> {
        self.table(oid)?.definition.as_ref()
    }

    /// The notes of a table, which are stored again with the next transaction.
    pub(crate) fn change(&mut self, oid: Oid) -> &mut TableNotes {
        self.unsaved_tables.insert(oid);
        self.tables.entry(oid).or_default()
    }

    /// Notes that a table's files were unchanged at this `horizon`. That alone is not worth storing.
    pub(crate) fn confirm(&mut self, oid: Oid, horizon: u64) {
        if let Some(definition) = self.tables.get_mut(&oid).and_then(|it| it.definition.as_mut()) {
            definition.storage.horizon = horizon;
        }
    }

    /// The version of the publication when it was last listed, if it had a chosen table.
    pub(crate) fn publication(&self) -> Option<&str> {
        self.tables.values().find_map(|notes| Some(notes.definition.as_ref()?.publication.as_str()))
    }

    pub(crate) fn retain_tables(&mut self, is_kept: impl Fn(Oid) -> bool) {
        self.unsaved_tables.extend(self.tables.keys().filter(|oid| !is_kept(**oid)));
        self.tables.retain(|oid, _| is_kept(*oid));
    }

    pub(crate) const fn topics(&self) -> &BTreeMap<String, TopicNotes> {
        &self.topics
    }

    pub(crate) fn set_topic(&mut self, name: &str, notes: TopicNotes) {
        if self.topics.get(name) != Some(&notes) {
            self.topics.insert(name.to_owned(), notes);
            self.unsaved_topics.insert(name.to_owned());
        }
    }

    /// Forgets the topics that were deleted or replaced. `id_of` gives the present id of a topic.
    pub(crate) fn forget_deleted_topics(&mut self, id_of: impl Fn(&str) -> Option<TopicId>) {
        self.topics.retain(|name, notes| {
            let exists = id_of(name) == Some(notes.id);
            if !exists {
                self.unsaved_topics.insert(name.clone());
            }
            exists
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::has_all;
    use vltava_testing::json::check_json;

    #[test]
    fn the_stored_notes_of_all_releases_are_read() {
        let table = |json: &str| encode(&serde_json::from_str::<TableNotes>(json).unwrap());
        check_json("capture-notes", table, has_all);
        let topic = |json: &str| encode(&serde_json::from_str::<TopicNotes>(json).unwrap());
        check_json("capture-topic", topic, has_all);
    }
}
