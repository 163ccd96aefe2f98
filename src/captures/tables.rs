//! What a capture remembers about each table of its publication, and which it has yet to read. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::hidden::Hidden;
use crate::postgres::catalog::{Column, Partitions, Published, Table};
use crate::postgres::visibility::Visibility;
use crate::postgres::{Lsn, Oid};
use crate::settings::{Options, Snapshots};
use vltava_protocol::types::{Offset, TopicId};
use vltava_protocol::wire::records::checksum;

/// The types `text` and `varchar`. A change between them, or of a length, changes no record.
const TEXT_TYPES: [Oid; 2] = [25, 1043];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TableState {
    /// Whether the settings choose the table. The others have a state too, to tell them from new ones.
    pub(crate) is_chosen: bool,
    /// Whether a connector has written the table's rows before the capture took over.
    is_inherited: bool,
    /// See [`Published::membership`].
    membership: Oid,
    /// A checksum of the name and the type of each written column, by the column's number.
    columns: BTreeMap<i16, u32>,
    /// The topic that the table is written to.
    pub(crate) topic: Option<Binding>,
    /// How far the table's rows are read, until all are.
    pub(crate) snapshot: Option<Progress>,
    /// Set for a while after a table was read in one piece.
    pub(crate) copy: Option<WholeCopy>,
    /// Why the topic may differ from the table.
    pub(crate) doubt: Option<Doubt>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Binding {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    /// The table's key, for changes that arrive after the catalog has forgotten it.
    pub(crate) key: Vec<String>,
    /// Whether the records have keys, and so can replace each other.
    pub(crate) keyed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct Progress {
    /// Whether a sweep follows the snapshot.
    pub(crate) is_repair: bool,
    /// The end of each partition before a repair's first row. Keys that have no later record are swept.
    pub(crate) sweep_from: Option<Vec<Offset>>,
    /// The names and the types of the columns in whose order the table is read.
    pub(crate) order: Vec<(String, Oid)>,
    /// The values of these columns in the last row that is done.
    pub(crate) after: Option<Vec<String>>,
    /// Whether only the sweep is left.
    pub(crate) is_read: bool,
}

/// The stream has yet to bring changes that the copy of a table already shows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WholeCopy {
    /// The transactions that the copy shows.
    pub(crate) seen: Visibility,
    /// All of them were committed before this.
    pub(crate) until: Lsn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Doubt {
    ChangedColumns,
    DifferentRows,
    DifferentTable,
    MissedChanges,
    MissingValue,
    OlderRecords,
    OtherTopic,
    SkippedTruncation,
}

impl TableState {
    /// Whether rows of the table have been written.
    const fn has_records(&self) -> bool {
        self.topic.is_some() || self.is_inherited
    }

    /// Whether the capture writes the changes of `table`, as the publication has it now.
    pub(crate) const fn follows(&self, table: &Published) -> bool {
        self.is_chosen && self.membership == table.membership
    }
}

impl Doubt {
    /// Continues a sentence that begins with the table's name.
    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::ChangedColumns => "has other columns than when its older rows were written",
            Self::DifferentRows => "differs from its topic, as a check has found",
            Self::DifferentTable => "may differ from its Iceberg table, but not from its topic",
            Self::MissedChanges => "may have had changes that the capture has missed",
            Self::MissingValue => "has a placeholder for a large value",
            Self::OlderRecords => "has begun in a topic that already had records",
            Self::OtherTopic => "was renamed, or its topic was replaced",
            Self::SkippedTruncation => "was truncated, and the settings leave that out",
        }
    }
}

/// The occasion on which the publication's tables are listed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The capture begins.
    Start,
    /// It continues the work of a connector, which has read all tables.
    Takeover,
    /// It begins anew after a gap, so all tables are repaired.
    Gap,
    /// It runs. If the publication has all tables, the stream has each row of a new one.
    Later { has_all_tables: bool },
}

#[derive(Default)]
pub(crate) struct Tables {
    states: BTreeMap<Oid, TableState>,
    /// The publication's tables, as they were last listed.
    pub(crate) listed: BTreeMap<Oid, Published>,
    /// Those of them that stay out although the settings choose their names.
    pub(crate) withheld: BTreeSet<Oid>,
    pub(crate) hidden: Hidden,
    /// The partitions of each partitioned table, as they were last listed.
    partitions: BTreeMap<Oid, Partitions>,
    unsaved_partitions: BTreeSet<Oid>,
    /// The tables whose states are not stored yet.
    unsaved: BTreeSet<Oid>,
    /// The tables with a snapshot, in the order in which they are read.
    pub(crate) unread: VecDeque<Oid>,
    /// Whether a snapshot has begun, or begun again, since the session last reset this.
    pub(crate) has_new_snapshot: bool,
}

impl Tables {
    pub(crate) fn new(
        states: BTreeMap<Oid, TableState>,
        hidden: Hidden,
        partitions: BTreeMap<Oid, Partitions>,
    ) -> Self {
        Self { states, hidden, partitions, ..Self::default() }
    }

    pub(crate) fn get(&self, oid: Oid) -> Option<&TableState> {
        self.states.get(&oid)
    }

    /// The state of a table, which is stored again with the next transaction.
    pub(crate) fn change(&mut self, oid: Oid) -> &mut TableState {
        self.unsaved.insert(oid);
        self.states.entry(oid).or_default()
    }

    pub(crate) fn progress(&self, oid: Oid) -> Option<&Progress> {
        self.get(oid)?.snapshot.as_ref()
    }

    /// The listed tables that the settings choose.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = (&Published, &TableState)> {
        let with_states =
            self.listed.values().filter_map(|table| Some((table, self.get(table.oid)?)));
        with_states.filter(|(_, state)| state.is_chosen)
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty() || !self.unsaved_partitions.is_empty() || self.hidden.has_unsaved()
    }

    /// The states that have changed since the last call. A table that is gone has none.
    pub(crate) fn take_unsaved(&mut self) -> impl Iterator<Item = (Oid, Option<&TableState>)> {
        std::mem::take(&mut self.unsaved).into_iter().map(|oid| (oid, self.states.get(&oid)))
    }

    /// Like [`Self::take_unsaved`], for the partitions.
    pub(crate) fn take_unsaved_partitions(
        &mut self,
    ) -> impl Iterator<Item = (Oid, Option<&Partitions>)> {
        let unsaved = std::mem::take(&mut self.unsaved_partitions);
        unsaved.into_iter().map(|oid| (oid, self.partitions.get(&oid)))
    }

    /// Notes the `partitions` of a table. Returns the former ones, if they are known and were others.
    pub(crate) fn replace_partitions(
        &mut self,
        oid: Oid,
        partitions: &Partitions,
    ) -> Option<Partitions> {
        if self.partitions.get(&oid) == Some(partitions) {
            return None;
        }
        self.unsaved_partitions.insert(oid);
        self.partitions.insert(oid, partitions.clone())
    }

    /// Returns whether the partitions of a table were known.
    pub(crate) fn forget_partitions(&mut self, oid: Oid) -> bool {
        let were_known = self.partitions.remove(&oid).is_some();
        if were_known {
            self.unsaved_partitions.insert(oid);
        }
        were_known
    }

    /// Takes a new `listing` of the publication, and begins the snapshots that it calls for.
    pub(crate) fn follow(
        &mut self,
        options: &Options,
        listing: Vec<Published>,
        occasion: Occasion,
    ) {
        self.listed = listing.iter().map(|table| (table.oid, table.clone())).collect();

        // After a gap the database may be a restored one, whose tables have other ids.
        let mut keyless_topics = BTreeSet::new();
        if occasion == Occasion::Gap {
            self.unsaved.extend(self.states.keys());
            let bindings = std::mem::take(&mut self.states).into_values().filter_map(|it| it.topic);
            keyless_topics.extend(bindings.filter(|it| !it.keyed).map(|it| it.name));
        }
        let gone = Vec::from_iter(
            self.states.keys().copied().filter(|oid| !self.listed.contains_key(oid)),
        );
        for oid in gone {
            self.states.remove(&oid);
            self.forget_partitions(oid);
            self.unsaved.insert(oid);
        }

        for table in &listing {
            if self.follow_table(options, table, occasion) {
                let is_keyless =
                    keyless_topics.contains(&options.topics.name(&table.schema, &table.name));
                self.forget_partitions(table.oid);
                self.catch_up(options, table.oid, occasion, is_keyless);
            }
        }
        self.sort_unread(options);
    }

    /// Updates the state of a listed table. Returns whether its topic lacks rows of it now.
    fn follow_table(&mut self, options: &Options, table: &Published, occasion: Occasion) -> bool {
        let is_chosen =
            options.chooses(&table.schema, &table.name) && !self.withheld.contains(&table.oid);
        let before = self.get(table.oid).map(|state| (state.is_chosen, state.membership));
        if before == Some((is_chosen, table.membership)) {
            return false;
        }

        let state = self.change(table.oid);
        state.is_chosen = is_chosen;
        state.membership = table.membership;
        if !is_chosen {
            state.snapshot = None;
        } else if occasion == Occasion::Takeover {
            state.is_inherited = true;
            return false;
        }
        let is_born_in_stream =
            before.is_none() && occasion == Occasion::Later { has_all_tables: true };
        is_chosen && !is_born_in_stream
    }

    /// Begins the snapshot of a table whose topic lacks rows, or notes why that cannot be done.
    fn catch_up(&mut self, options: &Options, oid: Oid, occasion: Occasion, was_keyless: bool) {
        let state = self.change(oid);
        let was_written = state.has_records() || occasion == Occasion::Gap;
        let is_keyless = was_keyless || state.topic.as_ref().is_some_and(|topic| !topic.keyed);
        let may_read = options.snapshots != Snapshots::Never || occasion == Occasion::Gap;

        // Rows without a key would be there twice.
        if may_read && !is_keyless {
            self.begin_snapshot(oid, was_written);
        } else if was_written {
            state.doubt = Some(Doubt::MissedChanges);
        }
    }

    /// Debezium reads tables in the order of `table.include.list`, and then of their names.
    fn sort_unread(&mut self, options: &Options) {
        let unread = self.listed.values().filter(|table| self.progress(table.oid).is_some());
        let mut unread = Vec::from_iter(unread);
        unread.sort_by_cached_key(|table| {
            let name = table.full_name();
            (options.tables.included.as_ref().and_then(|patterns| patterns.position(&name)), name)
        });
        self.unread = unread.into_iter().map(|table| table.oid).collect();
    }

    /// Reads a table from its beginning, whatever was read before.
    pub(crate) fn begin_snapshot(&mut self, oid: Oid, is_repair: bool) {
        let state = self.change(oid);
        let was_unread =
            state.snapshot.replace(Progress { is_repair, ..Progress::default() }).is_some();
        state.doubt = None;
        if !was_unread {
            self.unread.push_back(oid);
        }
        self.has_new_snapshot = true;
    }

    pub(crate) fn end_snapshot(&mut self, oid: Oid) {
        self.change(oid).snapshot = None;
        self.unread.retain(|other| *other != oid);
    }

    /// Repairs a table. If its records have no keys, nothing can replace them, and its doubt only ends.
    pub(crate) fn repair(&mut self, oid: Oid) {
        let state = self.change(oid);
        state.doubt = None;
        // Without the binding, a deleted topic is created again.
        let is_keyless = state.topic.take().is_some_and(|topic| !topic.keyed);
        if !is_keyless {
            self.begin_snapshot(oid, true);
        }
    }

    /// Notes a reason why a topic may differ from its table, unless it has one already.
    pub(crate) fn doubt(&mut self, oid: Oid, doubt: Doubt) {
        if self.get(oid).is_some_and(|state| state.doubt.is_none()) {
            self.change(oid).doubt = Some(doubt);
        }
    }

    /// Notes the `doubt` that a check has raised about a table, or that it has found the table equal.
    pub(crate) fn follow_check(&mut self, oid: Oid, doubt: Option<Doubt>) {
        // A repair that has begun since will mend the table. Other doubts name the cause, and so stay.
        let is_open = |state: &TableState| {
            state.snapshot.is_none()
                && matches!(state.doubt, None | Some(Doubt::DifferentRows | Doubt::DifferentTable))
        };
        if self.get(oid).is_some_and(|state| is_open(state) && state.doubt != doubt) {
            self.change(oid).doubt = doubt;
        }
    }

    /// Whether the rows that a snapshot reads may be in the table's topic already.
    pub(crate) fn is_read_again(&self, oid: Oid) -> bool {
        self.progress(oid).is_some_and(|progress| progress.is_repair)
            || self.get(oid).is_some_and(|state| state.doubt == Some(Doubt::OlderRecords))
    }

    /// Notes the topic that a table is written to. `has_records` says whether that had any when the
    /// table came to it.
    pub(crate) fn bind(&mut self, oid: Oid, binding: Binding, has_records: bool) {
        if self.get(oid).is_some_and(|state| state.topic.as_ref() == Some(&binding)) {
            return;
        }
        let state = self.change(oid);
        let is_other = state.topic.as_ref().is_some_and(|before| before.id != binding.id);
        let is_first = state.topic.replace(binding).is_none();

        match &state.snapshot {
            // The rows so far, and the offsets for the sweep, are those of the former topic.
            Some(_) if is_other => self.begin_snapshot(oid, true),
            None if is_other => self.doubt(oid, Doubt::OtherTopic),
            Some(progress) if progress.is_repair => {}
            _ if is_first && has_records && !state.is_inherited => {
                self.doubt(oid, Doubt::OlderRecords)
            }
            _ => {}
        }
    }

    /// Notes that a table's topic has the new `id`, if it had one of the `former_ids`.
    pub(crate) fn follow_restore(&mut self, oid: Oid, former_ids: &[TopicId], id: TopicId) {
        let bound = self.get(oid).and_then(|state| state.topic.as_ref());
        let was_restored = bound.is_some_and(|binding| former_ids.contains(&binding.id));
        if was_restored && let Some(binding) = &mut self.change(oid).topic {
            binding.id = id;
        }
    }

    /// Whether rows of `table` were written with the values of a column that is hidden now.
    /// `hidden_before` is what [`Hidden::numbers`] has returned before it saw `table`.
    pub(crate) fn has_shown_hidden_column(
        &self,
        options: &Options,
        table: &Table,
        hidden_before: Option<BTreeSet<i16>>,
    ) -> bool {
        let Some(state) = self.get(table.oid) else { return false };
        let mut written = table.columns.iter().filter(|it| state.columns.contains_key(&it.number));
        written.any(|column| {
            let was_clear = hidden_before.as_ref().is_some_and(|it| !it.contains(&column.number));
            !options.writes(table, column) || (was_clear && !column.hidden_as.is_empty())
        })
    }

    /// Compares a table's columns with those that it had. The database sends no event for a row
    /// whose values have changed that way.
    pub(crate) fn follow_columns(&mut self, options: &Options, table: &Table) {
        let written = Vec::from_iter(table.columns.iter().filter(|it| options.writes(table, it)));
        let columns =
            BTreeMap::from_iter(written.iter().map(|it| (it.number, column_checksum(it))));
        let Some(state) = self.get(table.oid).filter(|state| state.columns != columns) else {
            return;
        };

        // A new column without a default is null in all older rows, and so it is in their records.
        let last_number = state.columns.keys().next_back().copied().unwrap_or(i16::MAX);
        let is_filled = |column: &&Column| {
            let is_revealed = !column.hidden_as.is_empty()
                && !column.hidden_as.iter().any(|name| options.hides(name));
            column.is_filled || column.number < last_number || is_revealed
        };
        let has_filled =
            written.iter().any(|it| !state.columns.contains_key(&it.number) && is_filled(it));
        let has_altered =
            state.columns.iter().any(|(number, sum)| columns.get(number) != Some(sum));
        let has_older_rows = state.has_records() && !state.columns.is_empty();

        self.change(table.oid).columns = columns;
        if has_older_rows && (has_filled || has_altered) {
            self.doubt(table.oid, Doubt::ChangedColumns);
        }
    }
}

fn column_checksum(column: &Column) -> u32 {
    let Column { name, type_oid, modifier, .. } = column;
    let text = if TEXT_TYPES.contains(type_oid) {
        name.clone()
    } else {
        format!("{name} {type_oid} {modifier}")
    };
    checksum(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::options;

    const RUNNING: Occasion = Occasion::Later { has_all_tables: false };

    fn published(oid: Oid, name: &str) -> Published {
        Published { oid, schema: "public".to_owned(), name: name.to_owned(), ..Default::default() }
    }

    fn binding(name: &str, keyed: bool) -> Binding {
        Binding { name: format!("shop.public.{name}"), id: TopicId::ONE, key: Vec::new(), keyed }
    }

    /// The tables of a capture that has read `orders`, and `notes`, which has no key.
    fn after_snapshot() -> Tables {
        let mut tables = Tables::default();
        tables.follow(
            &options(&[]),
            vec![published(1, "orders"), published(2, "notes")],
            Occasion::Start,
        );
        assert_eq!(tables.unread, [2, 1]);
        for (oid, name, keyed) in [(1, "orders", true), (2, "notes", false)] {
            tables.bind(oid, binding(name, keyed), false);
            tables.end_snapshot(oid);
        }
        tables
    }

    #[test]
    fn a_table_that_joins_is_read_unless_the_stream_has_all_its_rows() {
        let listing = || vec![published(1, "orders"), published(3, "later")];
        let mut tables = after_snapshot();
        tables.follow(&options(&[]), listing(), RUNNING);
        assert_eq!(tables.unread, [3]);
        assert!(!tables.progress(3).unwrap().is_repair);

        let mut tables = after_snapshot();
        tables.follow(&options(&[]), listing(), Occasion::Later { has_all_tables: true });
        assert!(tables.unread.is_empty());
    }

    #[test]
    fn a_table_that_was_left_out_for_a_while_is_repaired() {
        let mut tables = after_snapshot();
        let without_orders = options(&[("table.exclude.list", "public.orders")]);
        tables.follow(&without_orders, vec![published(1, "orders")], RUNNING);
        tables.follow(&options(&[]), vec![published(1, "orders")], RUNNING);
        assert!(tables.progress(1).unwrap().is_repair);

        let mut tables = after_snapshot();
        tables.follow(
            &options(&[]),
            vec![Published { membership: 9, ..published(1, "orders") }],
            RUNNING,
        );
        assert!(tables.progress(1).unwrap().is_repair);
    }

    #[test]
    fn after_a_gap_rows_without_keys_are_not_written_again() {
        let mut tables = after_snapshot();
        tables.follow(
            &options(&[]),
            vec![published(11, "orders"), published(12, "notes")],
            Occasion::Gap,
        );
        assert_eq!(tables.unread, [11]);
        assert_eq!(tables.get(12).unwrap().doubt, Some(Doubt::MissedChanges));
    }

    #[test]
    fn a_repair_begins_again_in_a_replaced_topic() {
        let mut tables = after_snapshot();
        tables.repair(1);
        tables.bind(1, binding("orders", true), true);
        tables.change(1).snapshot.as_mut().unwrap().sweep_from = Some(vec![7]);

        tables.bind(1, Binding { id: TopicId::ZERO, ..binding("orders", true) }, false);
        assert_eq!(tables.progress(1).unwrap().sweep_from, None);
    }

    #[test]
    fn only_changes_of_columns_that_reach_older_rows_are_a_doubt() {
        let column = |number, name: &str, type_oid, is_filled| Column {
            number,
            name: name.to_owned(),
            type_oid,
            is_filled,
            ..Default::default()
        };
        let doubt_after = |columns: Vec<Column>| {
            let mut tables = after_snapshot();
            for columns in [vec![column(1, "note", 1043, false)], columns] {
                tables.follow_columns(&options(&[]), &crate::testing::table("orders", columns));
            }
            tables.get(1).unwrap().doubt
        };

        assert_eq!(
            doubt_after(vec![column(1, "note", 25, false), column(2, "new", 23, false)]),
            None
        );
        let changed = Some(Doubt::ChangedColumns);
        assert_eq!(
            doubt_after(vec![column(1, "note", 1043, false), column(2, "new", 23, true)]),
            changed
        );
        assert_eq!(doubt_after(vec![column(1, "renamed", 1043, false)]), changed);
        assert_eq!(doubt_after(vec![column(2, "note", 1043, false)]), changed);
    }
}
