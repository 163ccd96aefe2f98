//! What a capture has last seen of a table in the catalog, and what a difference means. Pure.
//!
//! A row's record stays right for as long as none of these changes: the row, of which the stream
//! tells; the way by which the publication has the table; the topic; the form of the key; the columns;
//! the texts of their types; and the files that hold the rows. So each difference in one of them is a
//! doubt, unless it is proven harmless. The names and types of columns are compared in `tables`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::doubts::{Doubt, Flaw};
use crate::events::layout::Layout;
use crate::postgres::Oid;
use crate::postgres::catalog::{Table, Type, Types};
use crate::postgres::listing::{File, Publication, Published};
use vltava_protocol::wire::records::checksum;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Definition {
    pub(crate) topic: String,
    /// See [`Publication::version`] and [`Published::route`].
    pub(crate) publication: String,
    route: String,
    /// See [`Layout::key_checksum`].
    pub(crate) key: Option<u32>,
    pub(crate) flaw: Option<Flaw>,
    /// The numbers of the columns that the records of changes have.
    written: BTreeSet<i16>,
    /// For each type that has [`Type::parts`]: the id of the last one, and a checksum of all.
    types: BTreeMap<Oid, (Oid, u32)>,
    pub(crate) storage: Storage,
}

/// The files of a table, and what tells why one was replaced.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Storage {
    /// These three are those of [`Published`].
    pub(crate) files: BTreeMap<Oid, File>,
    columns_version: i64,
    pub(crate) last_column: i16,
    /// No transaction with a lower id has changed any of that since.
    pub(crate) horizon: u64,
}

/// What the catalog alone cannot prove harmless about the files of a table.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Suspicions {
    /// Whether rows have certainly come or gone with a partition.
    pub(crate) has_other_partitions: bool,
    /// The new partitions. Each is harmless if it came without rows.
    pub(crate) added: Vec<Oid>,
    /// The replaced files. Each is harmless if it has a row from before, since a truncation leaves none,
    /// and `ALTER TABLE` writes all rows anew.
    pub(crate) rewritten: Vec<Oid>,
}

impl Definition {
    /// `layout` is that of the table's changes, unless they cannot be written.
    pub(crate) fn new(
        publication: &Publication,
        published: &Published,
        topic: String,
        layout: Option<&Layout>,
        partitions: &[Table],
        types: &Types,
    ) -> Self {
        let columns = Vec::from_iter(layout.iter().flat_map(|layout| layout.written_columns()));
        let mut summaries = BTreeMap::new();
        for described in types_within(types, columns.iter().map(|it| it.type_oid).collect()) {
            if let Some((last, _)) = described.parts.last() {
                summaries.insert(described.oid, (*last, parts_checksum(described, *last)));
            }
        }

        Self {
            topic,
            publication: publication.version.clone(),
            route: published.route.clone(),
            key: layout.and_then(Layout::key_checksum),
            flaw: layout.and_then(|layout| flaw_of(published, layout, partitions)),
            written: columns.iter().map(|column| column.number).collect(),
            types: summaries,
            storage: Storage {
                files: published.files.clone(),
                columns_version: published.columns_version,
                last_column: published.last_column,
                horizon: publication.horizon,
            },
        }
    }

    /// The doubts that arise if the table is as `now`, with these `types`. Its files are left out.
    pub(crate) fn doubts(&self, now: &Self, types: &Types) -> Vec<Doubt> {
        // An enum's new label is in no older row.
        let has_altered_type = self.types.iter().any(|(oid, (last, sum))| {
            now.types.contains_key(oid)
                && types.get(oid).is_some_and(|it| parts_checksum(it, *last) != *sum)
        });
        let mut newly_written = now.written.difference(&self.written);
        let has_shown_column = newly_written.any(|number| *number <= self.storage.last_column);
        let has_other_route = self.publication != now.publication || self.route != now.route;
        let has_lost_flaw = self.flaw.is_some() && self.flaw != now.flaw;

        let doubts = [
            (has_other_route || has_lost_flaw, Doubt::MissedChanges),
            (self.topic != now.topic, Doubt::OtherTopic),
            // The key's schema is named after the topic.
            (self.topic == now.topic && self.key != now.key, Doubt::ChangedKey),
            (has_shown_column, Doubt::ChangedColumns),
            (has_altered_type, Doubt::ChangedType),
        ];
        doubts.into_iter().filter(|(holds, _)| *holds).map(|(_, doubt)| doubt).collect()
    }
}

impl Storage {
    /// Compares the files with those that `table` has now. `truncated_by` is the last transaction
    /// whose truncation of the table the stream has brought.
    pub(crate) fn suspicions(
        &self,
        publication: &Publication,
        table: &Published,
        truncated_by: Option<u32>,
    ) -> Suspicions {
        // The stream has no truncation of a single partition.
        let hides_truncations =
            table.is_partitioned || publication.lacking.iter().any(|letter| letter == "t");
        // A rewrite erases the sign that a new column had a default.
        let has_new_column = table.last_column != self.last_column;
        // A table that the publication names cannot have been unlogged for a while.
        let may_be_altered = table.columns_version != self.columns_version || table.membership == 0;

        let has_lost = self.files.keys().any(|oid| !table.files.contains_key(oid));
        let mut found = Suspicions { has_other_partitions: has_lost, ..Suspicions::default() };
        for (oid, file) in &table.files {
            let is_truncated = file.writer.is_some() && file.writer == truncated_by;
            match self.files.get(oid) {
                None if is_truncated => {}
                None if file.number == *oid => found.added.push(*oid),
                None => found.has_other_partitions = true,
                Some(before) if before.link != file.link => found.has_other_partitions = true,
                Some(before) if before.number == file.number || is_truncated => {}
                Some(before) => {
                    let keeps_toast = file.toast != 0 && file.toast == before.toast;
                    if hides_truncations || has_new_column || (may_be_altered && !keeps_toast) {
                        found.rewritten.push(*oid);
                    }
                }
            }
        }
        found
    }
}

fn flaw_of(published: &Published, layout: &Layout, partitions: &[Table]) -> Option<Flaw> {
    let mut tables = partitions.iter().chain([&layout.table]);
    if tables.any(|table| layout.key_outside_identity_of(table).is_some()) {
        Some(Flaw::UntoldKey)
    } else if layout.has_key_of_table() && !layout.table.is_key_strict {
        Some(Flaw::LooseKey)
    } else if !published.is_logged {
        Some(Flaw::UnloggedPartition)
    } else {
        None
    }
}

/// The types with the ids in `unvisited`, and all that they are made of.
fn types_within(types: &Types, mut unvisited: Vec<Oid>) -> impl Iterator<Item = &Type> {
    let mut found = BTreeMap::new();
    while let Some(oid) = unvisited.pop() {
        if let Some(described) = types.get(&oid)
            && found.insert(oid, described).is_none()
        {
            unvisited.extend([described.base, described.element]);
            unvisited.extend(&described.fields);
        }
    }
    found.into_values()
}

/// A checksum of the parts of a type, up to that with the id `last`.
fn parts_checksum(described: &Type, last: Oid) -> u32 {
    let parts = described.parts.iter().filter(|(id, _)| *id <= last);
    checksum(String::from_iter(parts.map(|(id, text)| format!("{id} {text}\0"))).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::catalog::Column;
    use crate::testing::{options, table};

    const KEY_ENUM: Oid = 20;
    const OTHER_ENUM: Oid = 21;

    /// Two enums, each with these labels.
    fn enums(labels: [&str; 2]) -> Types {
        let described = |(oid, labels): (Oid, &str)| {
            let labels = Vec::from_iter(labels.split(' ').map(str::to_owned));
            let parts = (100..).zip(labels.clone()).collect();
            (oid, Type { oid, labels: Some(labels), parts, ..Type::default() })
        };
        [KEY_ENUM, OTHER_ENUM].into_iter().zip(labels).map(described).collect()
    }

    fn definition(types: &Types) -> Definition {
        let columns = [(1, "kind", KEY_ENUM), (2, "state", OTHER_ENUM)];
        let columns = columns.map(|(number, name, type_oid)| Column {
            number,
            name: name.to_owned(),
            type_oid,
            ..Column::default()
        });
        let layout = Layout::new(&options(&[]), table("orders", columns.into()), types).unwrap();
        let publication = Publication::default();
        let published = Published::default();
        Definition::new(&publication, &published, String::new(), Some(&layout), &[], types)
    }

    #[test]
    fn a_new_label_is_harmless_unless_the_key_has_its_enum() {
        let doubts = |labels| {
            let types = enums(labels);
            definition(&enums(["a b", "a b"])).doubts(&definition(&types), &types)
        };
        assert_eq!(doubts(["a b", "a b c"]), []);
        assert_eq!(doubts(["a b c", "a b"]), [Doubt::ChangedKey]);
        assert_eq!(doubts(["a b", "b a"]), [Doubt::ChangedType]);
    }

    /// What is suspected of a table that the publication names, after its file was replaced by the
    /// transaction 9, and after a further `change`.
    fn after_rewrite(change: impl Fn(&mut Published), truncated_by: Option<u32>) -> Suspicions {
        let file = File { number: 1, toast: 2, ..File::default() };
        let before = Storage { files: [(1, file)].into(), ..Storage::default() };
        let mut table = Published { membership: 7, ..Published::default() };
        table.files.insert(1, File { number: 3, toast: 4, writer: Some(9), link: String::new() });
        change(&mut table);
        before.suspicions(&Publication::default(), &table, truncated_by)
    }

    #[test]
    fn a_new_file_is_suspect_unless_the_catalog_or_the_stream_explains_it() {
        let is_suspect = |change: fn(&mut Published)| after_rewrite(change, None).rewritten == [1];
        assert!(!is_suspect(|_| {}));
        assert!(is_suspect(|table| table.columns_version = 1));
        assert!(is_suspect(|table| table.membership = 0));
        assert!(is_suspect(|table| table.is_partitioned = true));
        assert!(!is_suspect(|table| {
            table.columns_version = 1;
            table.files.entry(1).or_default().toast = 2;
        }));

        let partitioned = |table: &mut Published| table.is_partitioned = true;
        assert_eq!(after_rewrite(partitioned, Some(9)), Suspicions::default());
        assert_eq!(after_rewrite(partitioned, Some(8)).rewritten, [1]);
    }

    #[test]
    fn a_partition_that_has_left_counts_even_if_it_is_back() {
        assert!(after_rewrite(|table| table.files.clear(), None).has_other_partitions);
        let attach_again = |table: &mut Published| table.files.entry(1).or_default().link.push('9');
        assert!(after_rewrite(attach_again, None).has_other_partitions);
    }
}
