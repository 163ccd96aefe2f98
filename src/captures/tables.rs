//! What a capture remembers about each table of its publication, and which it has yet to read. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::doubts::Doubt;
use crate::events::layout::Layout;
use crate::hidden::Hidden;
use crate::keys;
use crate::mismatches::IsCopy;
use crate::notes::{Notes, TopicNotes};
use crate::postgres::catalog::{Column, Table};
use crate::postgres::listing::Published;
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
    /// The first of the table's doubts, if release 0.5.0 knows it. The [`Notes`] have all.
    doubt: Option<Doubt>,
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

impl Binding {
    /// That of rows with this `layout`, whose topic has this `id`.
    pub(crate) fn of(layout: &Layout, id: TopicId) -> Self {
        let keyed = layout.key_form.is_some();
        Self { name: layout.topic.clone(), id, key: layout.table.key.clone(), keyed }
    }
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

/// The occasion on which the publication's tables are listed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The capture begins.
    Start,
    /// It continues the work of a connector, which has read all tables.
    Takeover,
    /// It begins anew after a gap, so all tables are repaired.
    Gap,
    /// It runs.
    Later,
}

#[derive(Default)]
pub(crate) struct Tables {
    states: BTreeMap<Oid, TableState>,
    /// The publication's tables, as they were last listed.
    pub(crate) listed: BTreeMap<Oid, Published>,
    /// Those of them that stay out although the settings choose their names.
    pub(crate) withheld: BTreeSet<Oid>,
    pub(crate) hidden: Hidden,
    pub(crate) notes: Notes,
    /// The tables whose states are not stored yet.
    unsaved: BTreeSet<Oid>,
    /// The tables that are repaired only for new files, which a truncation may still explain.
    mended_for_files: BTreeSet<Oid>,
    /// The tables with a snapshot, in the order in which they are read.
    pub(crate) unread: VecDeque<Oid>,
    /// Whether a snapshot has begun, or begun again, since the session last reset this.
    pub(crate) has_new_snapshot: bool,
}

impl Tables {
    pub(crate) fn new(states: BTreeMap<Oid, TableState>, hidden: Hidden, notes: Notes) -> Self {
        let doubts = Vec::from_iter(states.iter().filter_map(|(oid, it)| Some((*oid, it.doubt?))));
        let mut tables = Self { states, hidden, notes, ..Self::default() };
        for (oid, doubt) in doubts {
            tables.doubt(oid, doubt);
        }
        tables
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
        !self.unsaved.is_empty() || self.notes.has_unsaved() || self.hidden.has_unsaved()
    }

    /// The states that have changed since the last call. A table that is gone has none.
    pub(crate) fn take_unsaved(&mut self) -> impl Iterator<Item = (Oid, Option<&TableState>)> {
        std::mem::take(&mut self.unsaved).into_iter().map(|oid| (oid, self.states.get(&oid)))
    }

    /// Takes a new `listing` of the publication, and begins the snapshots that it calls for. The
    /// stream has all rows of the tables that are `born_in_stream`.
    pub(crate) fn follow(
        &mut self,
        options: &Options,
        listing: Vec<Published>,
        occasion: Occasion,
        born_in_stream: &BTreeSet<Oid>,
    ) {
        self.listed = listing.iter().map(|table| (table.oid, table.clone())).collect();

        // After a gap the database may be a restored one, whose tables have other ids.
        let mut keyless_topics = BTreeSet::new();
        if occasion == Occasion::Gap {
            self.unsaved.extend(self.states.keys());
            self.notes.retain_tables(|_| false);
            let bindings = std::mem::take(&mut self.states).into_values().filter_map(|it| it.topic);
            keyless_topics.extend(bindings.filter(|it| !it.keyed).map(|it| it.name));
        }
        let gone = Vec::from_iter(
            self.states.keys().copied().filter(|oid| !self.listed.contains_key(oid)),
        );
        for oid in gone {
            self.states.remove(&oid);
            self.unsaved.insert(oid);
        }
        self.notes.retain_tables(|oid| self.states.get(&oid).is_some_and(|state| state.is_chosen));

        for table in &listing {
            if !self.follow_table(options, table, occasion) {
                continue;
            }
            let topic = options.topics.name(&table.schema, &table.name);
            let has_predecessor = self.notes.topics().contains_key(&topic);
            if has_predecessor || !born_in_stream.contains(&table.oid) {
                let was_keyless = keyless_topics.contains(&topic);
                self.catch_up(options, table.oid, occasion, has_predecessor, was_keyless);
            }
        }
        self.sort_unread(options);
    }

    /// Updates the state of a listed table. Returns whether the capture begins to follow it.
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
        is_chosen
    }

    /// Begins the snapshot of a table whose topic lacks rows, or notes why that cannot be done.
    /// `has_predecessor` says whether the capture has written that topic, be it for another table.
    fn catch_up(
        &mut self,
        options: &Options,
        oid: Oid,
        occasion: Occasion,
        has_predecessor: bool,
        was_keyless: bool,
    ) {
        let was_written = self.change(oid).has_records() || has_predecessor;
        let may_read = options.snapshots != Snapshots::Never || occasion == Occasion::Gap;

        if may_read && !was_keyless && self.can_read_again(options, oid) {
            self.begin_snapshot(oid, was_written || occasion == Occasion::Gap);
            if occasion == Occasion::Later {
                self.notes.change(oid).is_late = true;
            }
        } else if was_written || occasion == Occasion::Gap {
            self.doubt(oid, Doubt::MissedChanges);
        }
    }

    /// Whether a listed table can be read into its topic. Rows without a key would be there twice.
    pub(crate) fn can_read_again(&self, options: &Options, oid: Oid) -> bool {
        let Some(table) = self.listed.get(&oid) else { return false };
        let notes = self.notes.topics().get(&options.topics.name(&table.schema, &table.name));
        notes.is_none_or(|notes| notes.keyed)
    }

    /// Whether a `topic` has ever got records without a key.
    pub(crate) fn was_keyless(&self, topic: &str) -> bool {
        self.notes.topics().get(topic).is_some_and(|notes| notes.was_keyless)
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
        self.change_doubts(oid, BTreeSet::clear);
        self.mended_for_files.remove(&oid);
        if !was_unread {
            self.unread.push_back(oid);
        }
        self.has_new_snapshot = true;
    }

    pub(crate) fn end_snapshot(&mut self, oid: Oid) {
        self.change(oid).snapshot = None;
        if self.is_late(oid) {
            self.notes.change(oid).is_late = false;
        }
        self.mended_for_files.remove(&oid);
        if self.is_mending(oid) {
            self.notes.change(oid).mending.clear();
        }
        self.unread.retain(|other| *other != oid);
    }

    /// Repairs a table. If its records have no keys, nothing can replace them, and its doubt only ends.
    pub(crate) fn repair(&mut self, options: &Options, oid: Oid) {
        // Without the binding, a deleted topic is created again.
        self.change(oid).topic = None;
        self.notes.change(oid).mending.clear();
        self.change_doubts(oid, BTreeSet::clear);
        if self.can_read_again(options, oid) {
            self.begin_snapshot(oid, true);
        }
    }

    /// Repairs a table for its doubts, which are reported until that has ended.
    pub(crate) fn mend(&mut self, oid: Oid) {
        let is_for_files = self.progress(oid).is_none() && self.doubts(oid).eq([Doubt::Rewritten]);
        let notes = self.notes.change(oid);
        notes.mending.extend(&notes.doubts);
        self.begin_snapshot(oid, true);
        if is_for_files {
            self.mended_for_files.insert(oid);
        }
    }

    fn is_late(&self, oid: Oid) -> bool {
        self.notes.table(oid).is_some_and(|notes| notes.is_late)
    }

    pub(crate) fn is_mending(&self, oid: Oid) -> bool {
        self.notes.table(oid).is_some_and(|notes| !notes.mending.is_empty())
    }

    pub(crate) fn doubts(&self, oid: Oid) -> impl Iterator<Item = Doubt> {
        self.notes.table(oid).into_iter().flat_map(|notes| notes.doubts.iter().copied())
    }

    pub(crate) fn has_doubt(&self, oid: Oid, doubt: Doubt) -> bool {
        self.doubts(oid).any(|other| other == doubt)
    }

    /// Notes a reason why a topic may differ from its table.
    pub(crate) fn doubt(&mut self, oid: Oid, doubt: Doubt) {
        if self.get(oid).is_some() && !self.has_doubt(oid, doubt) {
            self.change_doubts(oid, |doubts| doubts.extend([doubt]));
        }
    }

    fn change_doubts(&mut self, oid: Oid, change: impl FnOnce(&mut BTreeSet<Doubt>)) {
        let mut doubts = BTreeSet::from_iter(self.doubts(oid));
        change(&mut doubts);
        if !doubts.iter().copied().eq(self.doubts(oid)) {
            self.change(oid).doubt = doubts.first().copied().filter(|it| *it < Doubt::ChangedKey);
            self.notes.change(oid).doubts = doubts;
        }
    }

    /// Notes that the records of a table so far may be outdated. That is no `doubt` if the table's
    /// snapshot can simply begin after the change.
    pub(crate) fn note_change(&mut self, options: &Options, oid: Oid, doubt: Doubt) {
        let Some(state) = self.get(oid) else { return };
        let has_records = state.has_records();
        match &state.snapshot {
            Some(progress) if progress.after.is_none() && !progress.is_read => {
                self.begin_snapshot(oid, progress.is_repair || has_records);
                self.notes.change(oid).is_late = true;
            }
            None if !has_records && self.can_read_again(options, oid) => {
                if options.snapshots != Snapshots::Never {
                    self.begin_snapshot(oid, false);
                    self.notes.change(oid).is_late = true;
                } else if doubt == Doubt::MissedChanges {
                    self.doubt(oid, doubt);
                }
            }
            _ => self.doubt(oid, doubt),
        }
    }

    /// Notes that the stream writes changes from before the beginning of a table's snapshot. If it may
    /// lack the deletion of such a row, a sweep must follow.
    pub(crate) fn note_earlier_changes(&mut self, oid: Oid) {
        let is_unbegun = self.progress(oid).is_some_and(|progress| progress.after.is_none());
        // The sweep would delete those records too.
        let has_older_records = self.has_doubt(oid, Doubt::OlderRecords);
        if self.is_late(oid)
            && is_unbegun
            && !has_older_records
            && let Some(progress) = &mut self.change(oid).snapshot
        {
            progress.is_repair = true;
        }
    }

    /// Notes that the transaction `xid` has truncated a table. A listing may have met its files first.
    pub(crate) fn follow_truncation(&mut self, oid: Oid, xid: u32) {
        let Some(definition) = self.notes.definition(oid) else { return };
        if definition.storage.files.values().all(|file| file.writer == Some(xid)) {
            self.change_doubts(oid, |doubts| doubts.retain(|doubt| *doubt != Doubt::Rewritten));
            // The repair has read nothing yet, since it waits for the stream.
            if self.mended_for_files.contains(&oid) {
                self.end_snapshot(oid);
            }
        }
        self.notes.change(oid).truncated_by = Some(xid);
    }

    /// Notes the `doubt` that a check has raised about a table, or that it has found the table equal.
    pub(crate) fn follow_check(&mut self, oid: Oid, doubt: Option<Doubt>) {
        // A repair that has begun since will mend the table. Other doubts name the cause, and so stay.
        const OF_CHECKS: [Doubt; 3] =
            [Doubt::DifferentRows, Doubt::DifferentTable, Doubt::LostValue];
        if self.get(oid).is_some_and(|state| state.snapshot.is_none()) {
            self.change_doubts(oid, |doubts| {
                doubts.retain(|doubt| !OF_CHECKS.contains(doubt));
                doubts.extend(doubt);
            });
        }
    }

    /// Whether the rows that a snapshot reads may be in the table's topic already.
    pub(crate) fn is_read_again(&self, oid: Oid) -> bool {
        self.progress(oid).is_some_and(|progress| progress.is_repair)
            || self.has_doubt(oid, Doubt::OlderRecords)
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

    /// Notes that a table, given by its schema and its name, is written to the topic of `binding`.
    pub(crate) fn note_topic(&mut self, table: (&str, &str), binding: &Binding) {
        let notes = TopicNotes {
            id: binding.id,
            partitions: self.notes.topics().get(&binding.name).and_then(|notes| notes.partitions),
            table: (table.0.to_owned(), table.1.to_owned()),
            key: binding.key.clone(),
            keyed: binding.keyed,
            was_keyless: !binding.keyed || self.was_keyless(&binding.name),
            is_dismissed: false,
        };
        self.notes.set_topic(&binding.name, notes);
    }

    /// Notes the topic with this `id`, if a connector has written the table of `layout` to it.
    pub(crate) fn note_inherited(&mut self, layout: &Layout, id: TopicId) {
        let table = &layout.table;
        if self.get(table.oid).is_some_and(|state| state.is_inherited) {
            self.note_topic((&table.schema, &table.name), &Binding::of(layout, id));
        }
    }

    /// Brings the notes on topics up to date, before a new `listing` is followed. They lack those that
    /// release 0.5.0 has written, or that `vltava undo` has brought back. `id_of` gives a topic's id.
    pub(crate) fn follow_topics(
        &mut self,
        options: &Options,
        listing: &[Published],
        id_of: impl Fn(&str) -> Option<TopicId>,
    ) {
        self.notes.forget_deleted_topics(&id_of);
        for Published { oid, schema, name, .. } in listing {
            let Some(binding) = self.get(*oid).and_then(|state| state.topic.as_ref()) else {
                continue;
            };
            if !self.notes.topics().contains_key(&binding.name)
                && id_of(&binding.name) == Some(binding.id)
                && options.topics.name(schema, name) == binding.name
            {
                self.note_topic((schema, name), &binding.clone());
            }
        }
    }

    /// The key with which a table, or its predecessor in the `topic`, was last written.
    pub(crate) fn known_key(&self, oid: Oid, topic: &str) -> Option<&[String]> {
        let of_topic = self.notes.topics().get(topic).map(|notes| notes.key.as_slice());
        of_topic.or_else(|| Some(self.get(oid)?.topic.as_ref()?.key.as_slice()))
    }

    /// Gives a `table` of the catalog the key of its records.
    pub(crate) fn choose_key(&self, options: &Options, table: &mut Table, is_copy: IsCopy<'_>) {
        let topic = options.topics.name(&table.schema, &table.name);
        let known = self.known_key(table.oid, &topic);
        keys::choose(options, table, known, is_copy(&topic));
    }

    /// A `table` of the catalog with its key, with the names that hide its columns, and with only the
    /// columns that a snapshot reads.
    pub(crate) fn as_read(
        &mut self,
        options: &Options,
        mut table: Table,
        is_copy: IsCopy<'_>,
    ) -> Table {
        self.hidden.apply(options, &mut table);
        self.choose_key(options, &mut table, is_copy);
        let published = self.listed.get(&table.oid);
        options.readable_part(table, published)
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
        let has_older_rows = !state.columns.is_empty();

        self.change(table.oid).columns = columns;
        if has_older_rows && (has_filled || has_altered) {
            self.note_change(options, table.oid, Doubt::ChangedColumns);
        }
    }
}

/// Changes with the name and the type of a column.
pub(crate) fn column_checksum(column: &Column) -> u32 {
    let Column { name, type_oid, modifier, .. } = column;
    let text = if TEXT_TYPES.contains(type_oid) {
        name.clone()
    } else {
        format!("{name} {type_oid} {modifier}")
    };
    checksum(text.as_bytes())
}

#[cfg(test)]
pub(crate) mod tests;
