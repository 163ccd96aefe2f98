//! Judges the replica identity of a table, so that no printed statement makes its updates fail. Pure.
//!
//! PostgreSQL refuses the updates and deletions of a published table if the table, or the partition
//! with the row, has no replica identity, or has one with a column that a publication leaves out.

use crate::postgres::catalog::{Column, Table};
use vltava_protocol::advice::Sql;

/// What the database's publications do with a table and its partitions.
#[derive(Clone, Copy, Default)]
pub(super) struct Publishing {
    /// Whether any publication has a list of its columns.
    pub(super) has_column_list: bool,
    /// Whether a generated column counts as left out, as it does from PostgreSQL 18 on.
    pub(super) minds_generated: bool,
    /// Whether the capture's publication has the stored generated columns, or can be created so.
    pub(super) may_have_generated: bool,
    /// Whether that exists, and all publications have them.
    pub(super) all_have_generated: bool,
}

/// A table with the partitions that have its rows.
#[derive(Clone, Copy)]
pub(super) struct Family<'a> {
    pub(super) table: &'a Table,
    pub(super) partitions: &'a [Table],
    pub(super) publishing: Publishing,
}

impl<'a> Family<'a> {
    fn members(self) -> impl Iterator<Item = &'a Table> {
        self.partitions.iter().chain([self.table])
    }

    /// The table or a partition that has no replica identity.
    pub(super) fn without_identity(self) -> Option<&'a Table> {
        self.members().find(|table| !table.has_identity())
    }

    /// The generated columns in the replica identities, where a publication must have them.
    pub(super) fn generated_in_identity(self) -> impl Iterator<Item = &'a Column> {
        self.members().filter(move |_| self.publishing.minds_generated).flat_map(|table| {
            let is_logged = |name: &String| table.logs_whole_rows || table.identity.contains(name);
            table.columns.iter().filter(move |it| it.is_generated && is_logged(&it.name))
        })
    }

    /// Why publishing the table would make its updates fail, with the remedy.
    pub(super) fn why_unpublishable(self) -> Option<String> {
        let table = self.table;
        // A new partition gets the table's primary key, but never its replica identity.
        let has_primary_key = table.indexes.iter().any(|it| it.is_primary && !it.is_deferrable);
        let may_log_rows = !table.is_partitioned && self.why_not_whole_rows().is_none();
        let remedy =
            if may_log_rows { "Give it one, or REPLICA IDENTITY FULL" } else { "Give it one" };
        let harm = "so publishing it would make its updates fail";

        if !has_primary_key && (table.is_partitioned || !table.has_identity()) {
            let is_deferrable = table.indexes.iter().any(|index| index.is_primary);
            let kind = if is_deferrable { " that is not deferrable" } else { "" };
            return Some(format!("it has no primary key{kind}, {harm}. {remedy}"));
        }
        if let Some(member) = self.without_identity() {
            let name = Sql::Table(&member.schema, &member.name);
            return Some(format!(
                "{name} has no replica identity, {harm}. Give it the default one"
            ));
        }
        let mut generated = self.generated_in_identity();
        let column = generated.find(|it| it.is_virtual || !self.publishing.may_have_generated)?;
        Some(format!(
            "its replica identity has the generated column {}, which the publication lacks, {harm}. \
             Give it a primary key of other columns, and the default replica identity",
            column.name
        ))
    }

    /// Why `REPLICA IDENTITY FULL` would make the updates of the published table fail.
    pub(super) fn why_not_whole_rows(self) -> Option<&'static str> {
        let Publishing { has_column_list, minds_generated, all_have_generated, .. } =
            self.publishing;
        let is_left_out = |it: &Column| it.is_generated && (it.is_virtual || !all_have_generated);
        if has_column_list {
            Some("a publication has a list of its columns")
        } else if minds_generated && self.members().flat_map(|it| &it.columns).any(is_left_out) {
            Some("it has a generated column that is not published")
        } else {
            None
        }
    }

    /// The statements after which whole rows are logged. That of a table does not reach its partitions.
    pub(super) fn logging_whole_rows(self) -> impl Iterator<Item = String> {
        self.members().filter(|table| !table.logs_whole_rows).map(|table| {
            format!("ALTER TABLE {} REPLICA IDENTITY FULL;", Sql::Table(&table.schema, &table.name))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::table;

    /// A table with a generated column, and with `REPLICA IDENTITY FULL` if it `logs_whole_rows`.
    fn with_generated(logs_whole_rows: bool) -> Table {
        let id = Column { name: "id".to_owned(), ..Column::default() };
        let size = Column { name: "size".to_owned(), is_generated: true, ..Column::default() };
        Table { logs_whole_rows, ..table("notes", vec![id, size]) }
    }

    #[test]
    fn whole_rows_are_not_advised_where_a_publication_lacks_a_column() {
        let table = with_generated(false);
        let is_harmful = |publishing| {
            Family { table: &table, partitions: &[], publishing }.why_not_whole_rows().is_some()
        };
        let minding = Publishing { minds_generated: true, ..Publishing::default() };
        assert!(!is_harmful(Publishing::default()));
        assert!(is_harmful(Publishing { has_column_list: true, ..Publishing::default() }));
        assert!(is_harmful(minding));
        assert!(!is_harmful(Publishing { all_have_generated: true, ..minding }));
    }

    #[test]
    fn a_table_is_not_published_if_its_updates_would_then_fail() {
        let is_harmful = |table: &Table, publishing| {
            Family { table, partitions: &[], publishing }.why_unpublishable().is_some()
        };
        let minding = Publishing { minds_generated: true, ..Publishing::default() };
        assert!(!is_harmful(&with_generated(false), minding));
        assert!(is_harmful(&with_generated(true), minding));
        assert!(!is_harmful(
            &with_generated(true),
            Publishing { may_have_generated: true, ..minding }
        ));

        let partitioned = Table { is_partitioned: true, ..with_generated(true) };
        assert!(is_harmful(&partitioned, Publishing::default()));
    }
}
