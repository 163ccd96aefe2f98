//! Chooses the index whose columns are the key of a table's records. Pure.
//!
//! Debezium takes the primary key, or else the unique index with the first name. That index may let
//! two rows have the same values, and any new index may take its place. So a table keeps the key that
//! it has, and a copy gets only a key that tells all rows apart.

use std::collections::HashSet;

use crate::postgres::catalog::{Table, UniqueIndex};
use crate::postgres::wire::Row;
use crate::postgres::{Lsn, Oid};
use crate::settings::Options;

/// The most keys that [`Arrivals`] remembers.
const ARRIVALS_MAX: usize = 100_000;

/// Sets the key of `table`. `known` is the one with which its rows were written so far. `is_copy`
/// says whether its topic is a copy, if that exists.
pub(crate) fn choose(
    options: &Options,
    table: &mut Table,
    known: Option<&[String]>,
    is_copy: Option<bool>,
) {
    // The consumers of a connector expect Debezium's keys.
    let is_free = !options.is_connector;
    let wants_copy = options.topics.makes_copy(&options.topics.name(&table.schema, &table.name));
    let prefers_strict = is_free && is_copy.unwrap_or(wants_copy);

    let is_usable = |index: &&UniqueIndex| match known {
        _ if !is_free || index.is_primary || index.names == table.identity => true,
        Some([]) => false,
        Some(known) => index.is_strict || !prefers_strict || index.names == known,
        None => index.is_strict || !wants_copy || is_copy == Some(true),
    };
    let best = table.indexes.iter().filter(is_usable).min_by_key(|index| {
        let merits = [
            index.is_primary,
            prefers_strict && index.is_strict,
            known == Some(index.names.as_slice()),
            is_free && index.names == table.identity,
        ];
        std::cmp::Reverse(merits)
    });

    // A migration may drop a key, and add the next one only later.
    let has_column = |name: &String| table.columns.iter().any(|column| column.name == *name);
    let former = known.filter(|names| names.iter().all(has_column)).unwrap_or_default();
    let former = UniqueIndex { names: former.to_vec(), ..UniqueIndex::default() };
    let chosen = best.cloned().unwrap_or(former);
    table.use_key(chosen);
}

/// The deferrable keys that rows have got in the stream's present transaction.
///
/// Within a transaction a row may take the key of another, which gives it up only later. The record of
/// that deletion then removes the wrong row.
#[derive(Default)]
pub(crate) struct Arrivals {
    /// Names the transaction by the position of its commit.
    transaction: Lsn,
    /// Checksums of the keys, with the ids of their tables.
    keys: HashSet<(Oid, u32)>,
    /// Whether there were further keys.
    has_lost_count: bool,
    /// The tables whose rows may have got keys in changes that somebody else has written.
    unseen_tables: HashSet<Oid>,
}

impl Arrivals {
    /// Notes a new row of `table` that an earlier session or a connector has written.
    pub(crate) fn note_unseen(&mut self, transaction: Lsn, table: Oid) {
        self.enter(transaction);
        self.unseen_tables.insert(table);
    }

    fn enter(&mut self, transaction: Lsn) {
        if self.transaction != transaction {
            *self = Self { transaction, ..Self::default() };
        }
    }

    /// Notes a change. Returns whether it gives up a key that another row may have.
    pub(crate) fn note(
        &mut self,
        transaction: Lsn,
        table: &Table,
        old: Option<&Row>,
        new: Option<&Row>,
    ) -> bool {
        self.enter(transaction);
        let [left, taken] = [old, new].map(|row| row.map(|row| (table.oid, key_sum(table, row))));
        if left == taken {
            return false;
        }

        self.has_lost_count |= self.keys.len() >= ARRIVALS_MAX;
        if !self.has_lost_count {
            self.keys.extend(taken);
        }
        let is_unknown = self.has_lost_count || self.unseen_tables.contains(&table.oid);
        left.is_some_and(|key| is_unknown || self.keys.contains(&key))
    }
}

fn key_sum(table: &Table, row: &Row) -> u32 {
    let cells = table.columns.iter().zip(row).filter(|(it, _)| table.key.contains(&it.name));
    let texts = Vec::from_iter(cells.map(|(_, cell)| cell.text().ok().flatten().unwrap_or("")));
    vltava_protocol::wire::records::checksum(texts.join("\0").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::catalog::Column;
    use crate::postgres::wire::Cell;
    use crate::testing::{options, table};

    const COMPACT: (&str, &str) = ("topic.creation.default.cleanup.policy", "compact");
    const CONNECTOR: (&str, &str) =
        ("connector.class", "io.debezium.connector.postgresql.PostgresConnector");

    fn with_columns(names: &[&str]) -> Table {
        let column = |name: &&str| Column { name: (*name).to_owned(), ..Column::default() };
        Table { identity: Vec::new(), ..table("people", names.iter().map(column).collect()) }
    }

    /// The key of a table with these `indexes`, of which only `loose` is not strict.
    fn key(settings: &[(&str, &str)], indexes: &[&str], known: Option<&[&str]>) -> String {
        let mut table = with_columns(&["loose", "a", "b"]);
        table.indexes = Vec::from_iter(indexes.iter().map(|name| UniqueIndex {
            names: vec![(*name).to_owned()],
            is_strict: *name != "loose",
            ..UniqueIndex::default()
        }));
        let known = known.map(|names| Vec::from_iter(names.iter().map(|it| (*it).to_owned())));
        choose(&options(settings), &mut table, known.as_deref(), None);
        table.key.join(" ")
    }

    #[test]
    fn a_new_copy_gets_only_a_key_that_tells_all_rows_apart() {
        assert_eq!(key(&[COMPACT], &["loose"], None), "");
        assert_eq!(key(&[COMPACT], &["loose", "a", "b"], None), "a");
        assert_eq!(key(&[], &["loose", "a"], None), "loose");
        assert_eq!(key(&[COMPACT, CONNECTOR], &["loose", "a"], None), "loose");
    }

    #[test]
    fn neither_a_new_index_nor_a_dropped_one_changes_the_key() {
        assert_eq!(key(&[COMPACT], &["a", "b"], Some(&["b"])), "b");
        assert_eq!(key(&[COMPACT], &["a"], Some(&[])), "");
        assert_eq!(key(&[COMPACT], &[], Some(&["b"])), "b");
        assert_eq!(key(&[COMPACT], &[], Some(&["dropped"])), "");
    }

    #[test]
    fn a_key_is_in_doubt_if_a_row_leaves_it_after_one_has_taken_it() {
        let table = with_columns(&["place"]);
        let mut arrivals = Arrivals::default();
        let mut shift = |transaction, old: &'static str, new: &'static str| {
            let [old, new] = [old, new].map(|text| vec![Cell::Text(text.into())]);
            arrivals.note(transaction, &table, Some(&old), Some(&new))
        };
        assert!(!shift(1, "1", "2"));
        assert!(!shift(1, "2", "2"));
        assert!(shift(1, "2", "3"));
        assert!(!shift(2, "3", "4"));
    }

    #[test]
    fn the_written_part_of_a_transaction_puts_only_its_own_tables_in_doubt() {
        let table = with_columns(&["place"]);
        let row = vec![Cell::Text("1".into())];
        let mut arrivals = Arrivals::default();
        arrivals.note_unseen(1, table.oid + 1);
        assert!(!arrivals.note(1, &table, Some(&row), None));
        arrivals.note_unseen(1, table.oid);
        assert!(arrivals.note(1, &table, Some(&row), None));
        assert!(!arrivals.note(2, &table, Some(&row), None));
    }
}
