//! The SQL with which snapshots, checks and look-ups read a table. Pure.

use std::collections::BTreeSet;

use crate::events::layout::Layout;
use crate::failure::Result;
use crate::postgres::catalog::{Table, Types};
use crate::postgres::connection::unexpected_answer;
use crate::postgres::wire::{Cell, Row};
use crate::postgres::{identifier, literal};

/// The prefix of the messages with which a capture marks places in the database's log.
pub(crate) const MARK_PREFIX: &str = "vltava";

/// Begins a transaction that reads `table`, and asks which transactions it sees.
///
/// The lock comes before the first query. A table that is rewritten after that would look empty.
pub(crate) fn begin_reading(table: &Table) -> String {
    format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; LOCK TABLE {} IN ACCESS SHARE MODE;
         SELECT pg_current_snapshot()",
        table.as_source()
    )
}

/// Reads only the columns that are written, and only the rows that pass the publication's `row_filter`.
pub(crate) fn select(layout: &Layout, row_filter: Option<&str>) -> String {
    let columns = layout.table.columns.iter().enumerate().map(|(index, column)| {
        if layout.uses(index) { identifier(&column.name) } else { "NULL".to_owned() }
    });
    format!(
        "SELECT {} FROM {} WHERE ({})",
        Vec::from_iter(columns).join(", "),
        layout.table.as_source(),
        row_filter.unwrap_or("true")
    )
}

/// Narrows a [`select`] to the first `limit` rows whose [`Layout::row_key`] comes `after` these values.
pub(crate) fn chunk(
    select: &str,
    layout: &Layout,
    types: &Types,
    after: Option<&[String]>,
    limit: usize,
) -> String {
    let names = layout.row_key.iter().map(|index| identifier(&layout.table.columns[*index].name));
    let names = Vec::from_iter(names).join(", ");
    let range = after.map(|values| {
        let values = Vec::from_iter(values.iter().map(|value| literal(value)));
        format!("AND ({names}) > ({})", values.join(", "))
    });

    format!(
        "{}; {select} {} ORDER BY {names} LIMIT {limit}",
        set_search_path(types),
        range.unwrap_or_default(),
    )
}

/// `>` and `=` must be the operators that sort a key. For a type of an extension, such as `citext`,
/// PostgreSQL finds these only if the extension's schema is in the search path.
fn set_search_path(types: &Types) -> String {
    let schemas = BTreeSet::from_iter(types.values().map(|it| identifier(&it.schema)));
    format!("SET LOCAL search_path = pg_catalog, {}", Vec::from_iter(schemas).join(", "))
}

/// Reads the values that the stream has left out of `row`. `None` if `row` does not tell which it is.
///
/// The answer is one row: the transactions that the query sees, whether the names still mean the same
/// table and columns, whether the row was found, and then a cell for each column.
pub(crate) fn look_up(
    layout: &Layout,
    types: &Types,
    row: &Row,
    row_filter: Option<&str>,
) -> Option<String> {
    let table = &layout.table;
    // A partition may log less than the whole rows that its table claims.
    let has_only_key = table.identity.is_empty() && table.is_key_strict;
    let identity = if has_only_key { &table.key } else { &table.identity };
    let mut values = Vec::new();
    let mut conditions = Vec::new();
    let mut used = Vec::new();
    for (index, (column, cell)) in table.columns.iter().zip(row).enumerate() {
        let name = identifier(&column.name);
        let is_wanted = *cell == Cell::Unchanged && layout.uses(index);
        let is_identity = identity.contains(&column.name);
        if is_identity {
            conditions.push(format!("{name} = {}", literal(cell.text().ok()??)));
        }
        if is_wanted || is_identity {
            used.push(format!(
                "({}, {}, {})",
                column.number,
                literal(&column.name),
                column.type_oid
            ));
        }
        values.push(if is_wanted { name } else { "NULL".to_owned() });
    }
    if conditions.is_empty() {
        return None;
    }

    Some(format!(
        "{}; SELECT pg_current_snapshot(), same.is_same, found.* FROM (
             SELECT count(*) = {} AS is_same FROM pg_attribute
             WHERE attrelid = {} AND attrelid = {}::regclass AND (attnum, attname, atttypid) IN ({})) same
         LEFT JOIN (SELECT true, {} FROM {} WHERE {} AND ({})) found ON true",
        set_search_path(types),
        used.len(),
        table.oid,
        literal(&table.quoted_name()),
        used.join(", "),
        values.join(", "),
        table.as_source(),
        conditions.join(" AND "),
        row_filter.unwrap_or("true"),
    ))
}

/// The values of `row` after which the next [`chunk`] begins.
pub(crate) fn key_texts(row: &Row, row_key: &[usize]) -> Result<Vec<String>> {
    row_key
        .iter()
        .map(|index| Ok(row[*index].text()?.ok_or_else(unexpected_answer)?.to_owned()))
        .collect()
}

/// Writes a `mark` to the log, and asks for a position between it and its commit. The stream brings the
/// mark when its transaction ends.
///
/// The function's own result is not used, since on Aurora that may be no place in the log.
pub(crate) fn emit_mark(mark: &str) -> String {
    format!(
        "SELECT pg_current_wal_insert_lsn() FROM pg_logical_emit_message(true, '{MARK_PREFIX}', '{mark}'::text)"
    )
}
