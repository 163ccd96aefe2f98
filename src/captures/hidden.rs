//! Remembers the names under which the settings have hidden tables and columns. Pure.
//!
//! The settings hide by name, and the database may change any name. So a table is remembered by its
//! id, and a column by its number. It stays hidden for as long as the settings hide a name that it
//! has had. Nothing is remembered about a table of which nothing was ever hidden.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::postgres::Oid;
use crate::postgres::catalog::{Column, Table};
use crate::settings::Options;
use crate::settings::names::Expression;

/// No table has this id. Its empty entry shows that the entries of the others are complete.
const NO_TABLE: Oid = 0;

/// The full name of a table, and the name of a column.
type ColumnName = (String, String);

/// What is stored about one table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct SeenTable {
    /// The schemas and the names under which the whole table was excluded.
    excluded_as: BTreeSet<(String, String)>,
    /// The full names that it has had.
    names: BTreeSet<String>,
    /// Those of the tables that it is a partition or an heir of.
    ancestors: BTreeSet<String>,
    /// By their numbers. Dropped columns stay, since the stream may still have them.
    columns: BTreeMap<i16, SeenColumn>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct SeenColumn {
    name: String,
    former_names: BTreeSet<String>,
    /// The names under which it was left out, masked or tagged.
    hidden_as: BTreeSet<ColumnName>,
}

#[derive(Default)]
pub(crate) struct Hidden {
    tables: BTreeMap<Oid, SeenTable>,
    /// For the new name of a hidden column, the names that hide it. A column that takes its place is
    /// hidden too, as after a restore, or in the copy of a table that a migration swaps in.
    renamed: BTreeMap<ColumnName, BTreeSet<ColumnName>>,
    /// The tables whose entries are not stored yet.
    unsaved: BTreeSet<Oid>,
}

impl Hidden {
    pub(crate) fn new(stored: BTreeMap<Oid, SeenTable>) -> Self {
        let mut hidden = Self::default();
        for (oid, seen) in stored {
            hidden.remember(oid, seen);
        }
        hidden.unsaved.clear();
        hidden
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// The entries that have changed since the last call.
    pub(crate) fn take_unsaved(&mut self) -> impl Iterator<Item = (Oid, &SeenTable)> {
        std::mem::take(&mut self.unsaved).into_iter().map(|oid| (oid, &self.tables[&oid]))
    }

    /// Notes that all captured tables have been through [`Self::apply`].
    pub(crate) fn note_complete(&mut self) {
        self.remember(NO_TABLE, SeenTable::default());
    }

    /// The numbers of the columns of a table that have ever been hidden. `None` if that is not known,
    /// because the capture is new, or release 0.5.0 has run it so far.
    pub(crate) fn numbers(&self, oid: Oid) -> Option<BTreeSet<i16>> {
        self.tables.get(&NO_TABLE)?;
        let columns = self.tables.get(&oid).into_iter().flat_map(|seen| &seen.columns);
        Some(
            columns.filter(|(_, it)| !it.hidden_as.is_empty()).map(|(number, _)| *number).collect(),
        )
    }

    /// Whether `expression` matches a name under which a column was hidden.
    pub(crate) fn has_matched(&self, expression: &Expression) -> bool {
        let columns = self.tables.values().flat_map(|seen| seen.columns.values());
        columns.flat_map(|column| &column.hidden_as).any(|name| expression.matches(&joined(name)))
    }

    /// Notes a name of a table, if the settings exclude it.
    pub(crate) fn note_table(&mut self, options: &Options, oid: Oid, schema: &str, name: &str) {
        if options.excludes(schema, name)
            && self.tables.entry(oid).or_default().excluded_as.insert((schema.into(), name.into()))
        {
            self.unsaved.insert(oid);
        }
    }

    /// A name that the table has had, and that the settings exclude.
    pub(crate) fn excluded_name(&self, options: &Options, oid: Oid) -> Option<String> {
        let mut names = self.tables.get(&oid)?.excluded_as.iter();
        names.find(|(schema, name)| options.excludes(schema, name)).map(joined)
    }

    /// Notes a `table` of the catalog, and gives each of its columns the names that hide it.
    pub(crate) fn apply(&mut self, options: &Options, table: &mut Table) {
        let seen = self.with_columns_of(options, table);
        for column in &mut table.columns {
            column.hidden_as = seen.columns[&column.number].hidden_as.iter().map(joined).collect();
        }
        self.remember_if_hidden(table.oid, seen);
    }

    /// Like [`Self::apply`], for a `table` as the stream describes it. The catalog has the `present` one.
    pub(crate) fn apply_to_stream(
        &mut self,
        options: &Options,
        table: &mut Table,
        present: Option<&Table>,
    ) {
        let mut seen = match present {
            Some(present) => self.with_columns_of(options, present),
            None => self.tables.get(&table.oid).cloned().unwrap_or_default(),
        };
        let own_name = table.full_name();
        seen.names.insert(own_name.clone());

        let ranges = possible_numbers(&seen, &table.columns);
        for (column, numbers) in table.columns.iter_mut().zip(ranges) {
            let mut names = self.hiding_names(options, &seen, &own_name, &column.name);
            if !names.is_empty() {
                // The catalog may never have shown this name.
                let unseen = || SeenColumn { name: column.name.clone(), ..SeenColumn::default() };
                let entry = seen.columns.entry(*numbers.start()).or_insert_with(unseen);
                entry.hidden_as.extend(names.clone());
            }
            for (_, candidate) in seen.columns.range(numbers) {
                names.extend(candidate.hidden_as.iter().cloned());
            }
            column.hidden_as = names.iter().map(joined).collect();
        }
        self.remember_if_hidden(table.oid, seen);
    }

    /// The entry of a `table` of the catalog, with its present names.
    fn with_columns_of(&self, options: &Options, table: &Table) -> SeenTable {
        let own_name = table.full_name();
        let mut seen = self.tables.get(&table.oid).cloned().unwrap_or_default();
        seen.names.insert(own_name.clone());
        seen.ancestors.extend(table.ancestors.iter().cloned());

        for column in &table.columns {
            let names = self.hiding_names(options, &seen, &own_name, &column.name);
            let entry = seen.columns.entry(column.number).or_default();
            entry.hidden_as.extend(names);
            let former_name = std::mem::replace(&mut entry.name, column.name.clone());
            if !former_name.is_empty() && former_name != column.name {
                entry.former_names.insert(former_name);
            }
        }
        seen
    }

    /// The names that hide a `column` of a table which is now called `own_name`, whatever its number.
    fn hiding_names(
        &self,
        options: &Options,
        seen: &SeenTable,
        own_name: &str,
        column: &str,
    ) -> BTreeSet<ColumnName> {
        let mut names = BTreeSet::new();
        for table in seen.names.union(&seen.ancestors) {
            let name = (table.clone(), column.to_owned());
            names.extend(self.renamed.get(&name).into_iter().flatten().cloned());

            // A list of included columns need not have the other names of the table.
            let full_name = joined(&name);
            let is_left_out = table == own_name && !options.columns.passes(&full_name);
            if is_left_out || options.hides(&full_name) {
                names.insert(name);
            }
        }
        names
    }

    fn remember_if_hidden(&mut self, oid: Oid, seen: SeenTable) {
        if seen.columns.values().any(|column| !column.hidden_as.is_empty()) {
            self.remember(oid, seen);
        }
    }

    fn remember(&mut self, oid: Oid, seen: SeenTable) {
        if self.tables.get(&oid) == Some(&seen) {
            return;
        }
        for column in seen.columns.values() {
            for hiding in &column.hidden_as {
                // What hides a column of one partition alone does not count for the others.
                let is_inherited = !seen.names.contains(&hiding.0);
                let ancestors = seen.ancestors.iter().filter(|_| is_inherited);
                for table in seen.names.iter().chain(ancestors) {
                    let name = (table.clone(), column.name.clone());
                    if name != *hiding {
                        self.renamed.entry(name).or_default().insert(hiding.clone());
                    }
                }
            }
        }
        self.tables.insert(oid, seen);
        self.unsaved.insert(oid);
    }
}

fn joined((outer, inner): &(String, String)) -> String {
    format!("{outer}.{inner}")
}

/// The numbers that each of the stream's `columns` can have. The stream has them in the order of their
/// numbers, but tells only their names, and may have names that the catalog has never shown.
fn possible_numbers(seen: &SeenTable, columns: &[Column]) -> Vec<RangeInclusive<i16>> {
    // The place of each column whose name is known, and the number that this name has.
    let mut named: Vec<(i16, i16)> = Vec::new();
    for (place, column) in (0..).zip(columns) {
        let numbers_of = |has_name: &dyn Fn(&SeenColumn) -> bool| {
            Vec::from_iter(seen.columns.iter().filter(|(_, it)| has_name(it)).map(|(key, _)| *key))
        };
        let mut numbers = numbers_of(&|it| it.name == column.name);
        if numbers.is_empty() {
            numbers = numbers_of(&|it| it.former_names.contains(&column.name));
        }
        let previous = named.last().map_or(0, |(_, number)| *number);
        let number = numbers.iter().find(|number| **number > previous).or(numbers.last());
        named.extend(number.map(|number| (place, *number)));
    }

    // A name that is out of order has belonged to another column at the time.
    let is_in_order = |(place, number): &&(i16, i16)| {
        named.iter().all(|(other_place, other)| other_place.cmp(place) == other.cmp(number))
    };
    let certain = BTreeMap::from_iter(named.iter().filter(is_in_order).copied());

    let range_at = |place: i16| {
        let counted_from = |(at, number): (&i16, &i16)| number + (place - at);
        let lowest = certain.range(..=place).next_back().map_or(place + 1, counted_from);
        let highest = certain.range(place..).next().map_or(i16::MAX, counted_from);
        lowest..=highest.max(lowest)
    };
    (0..).take(columns.len()).map(range_at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{options, table};
    use vltava_protocol::json::{encode, has_all};

    const EXCLUDED: (&str, &str) = ("column.exclude.list", "public.people.ssn");

    /// A table whose columns are numbered from 1 on. `-` stands for a dropped one.
    fn with_columns(name: &str, columns: &str) -> Table {
        let live = (1..).zip(columns.split(' ')).filter(|(_, name)| *name != "-");
        let column =
            |(number, name): (i16, &str)| Column { number, name: name.into(), ..Column::default() };
        table(name, live.map(column).collect())
    }

    /// The columns that are neither left out nor masked.
    fn shown(options: &Options, table: &Table) -> String {
        let is_shown = |column: &&Column| {
            let names = table.names_of(column);
            options.writes(table, column) && options.masks.of_column(&names, None).is_none()
        };
        Vec::from_iter(table.columns.iter().filter(is_shown).map(|it| it.name.as_str())).join(" ")
    }

    /// What is shown of the last of these versions of the catalog, with a restart after each.
    fn shown_after(setting: (&str, &str), versions: Vec<Table>) -> String {
        let options = options(&[setting]);
        let mut stored = BTreeMap::new();
        let mut last = String::new();
        for mut version in versions {
            let mut hidden = Hidden::new(stored.clone());
            hidden.apply(&options, &mut version);
            stored.extend(hidden.take_unsaved().map(|(oid, seen)| (oid, seen.clone())));
            last = shown(&options, &version);
        }
        last
    }

    #[test]
    fn a_hidden_column_stays_hidden_under_any_new_name() {
        let first = || with_columns("people", "id ssn note");
        for setting in [
            EXCLUDED,
            ("column.mask.with.4.chars", "public.people.ssn"),
            ("column.mask.hash.SHA-256.with.salt.x", "public.people.ssn"),
            ("column.truncate.to.2.chars", "public.people.ssn"),
            ("column.include.list", ".*\\.(id|note|tax)"),
        ] {
            for renamed in [
                with_columns("people", "id tax note"),
                with_columns("clients", "id ssn note"),
                Table { schema: "old".to_owned(), ..with_columns("people", "id tax note") },
            ] {
                assert_eq!(shown_after(setting, vec![first(), renamed]), "id note", "{setting:?}");
            }
        }
        let exchanged = with_columns("people", "id note ssn");
        assert_eq!(shown_after(EXCLUDED, vec![first(), exchanged]), "id");
    }

    #[test]
    fn a_column_that_replaces_a_hidden_one_is_hidden() {
        let after_rename = |last| {
            let versions = ["id ssn note", "id tax note"].map(|it| with_columns("people", it));
            shown_after(EXCLUDED, versions.into_iter().chain([last]).collect())
        };
        assert_eq!(after_rename(with_columns("people", "id - note tax")), "id note");
        let restored = Table { oid: 9, ..with_columns("people", "id note tax") };
        assert_eq!(after_rename(restored), "id note");
        assert_eq!(after_rename(Table { oid: 9, ..with_columns("rates", "id tax") }), "id tax");
    }

    #[test]
    fn a_partition_hides_what_its_table_hides() {
        let partition = |oid, columns| Table {
            oid,
            ancestors: vec!["public.people".to_owned()],
            ..with_columns(&format!("people_{oid}"), columns)
        };
        let versions = vec![partition(1, "id ssn"), partition(1, "id tax"), partition(2, "id tax")];
        assert_eq!(shown_after(EXCLUDED, versions), "id");
    }

    #[test]
    fn a_stream_that_lags_shows_no_hidden_column_under_a_passing_name() {
        let options = options(&[EXCLUDED]);
        let shown_in = |streamed: &str, present: Option<&str>| {
            let mut hidden = Hidden::default();
            hidden.apply(&options, &mut with_columns("people", "id ssn note"));
            let mut table = with_columns("people", streamed);
            let present = present.map(|columns| with_columns("people", columns));
            hidden.apply_to_stream(&options, &mut table, present.as_ref());
            shown(&options, &table)
        };
        assert_eq!(shown_in("id passing note", Some("id tax note")), "id note");
        assert_eq!(shown_in("id passing note", Some("id - note")), "id note");
        assert_eq!(shown_in("id passing note", None), "id note");
        assert_eq!(shown_in("id note ssn", Some("id ssn note")), "id");
        assert_eq!(shown_in("id ssn passing", Some("key tax remark")), "id passing");
        assert_eq!(shown_in("id note later", Some("id - note later")), "id note later");
    }

    #[test]
    fn only_the_settings_end_the_hiding() {
        let mut hidden = Hidden::default();
        let before = options(&[EXCLUDED, ("table.exclude.list", "public.wages")]);
        hidden.apply(&before, &mut with_columns("people", "id ssn"));
        hidden.note_table(&before, 2, "public", "wages");
        hidden.note_table(&before, 2, "public", "salaries");
        assert_eq!(hidden.excluded_name(&before, 2).as_deref(), Some("public.wages"));

        let after = options(&[]);
        let mut renamed = with_columns("people", "id tax");
        hidden.apply(&after, &mut renamed);
        assert_eq!(shown(&after, &renamed), "id tax");
        assert_eq!(hidden.excluded_name(&after, 2), None);
    }

    #[test]
    fn the_stored_values_of_all_releases_are_read() {
        let again = |json: &str| encode(&serde_json::from_str::<SeenTable>(json).unwrap());
        vltava_testing::json::check_json("capture-hidden", again, has_all);
    }
}
