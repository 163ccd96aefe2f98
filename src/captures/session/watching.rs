//! Watches the catalog, and doubts each table in which something has changed without an event.
//!
//! A listing every few seconds shows the catalog's present, which is compared with each table's
//! [`Definition`]. The stream may be in the past, and shows states that no listing has met. So its
//! descriptions are compared with the present too.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::Session;
use super::targets::Target;
use crate::definition::{Definition, Storage};
use crate::doubts::{Doubt, Flaw};
use crate::events::layout::Layout;
use crate::failure::{Failure, Result};
use crate::keys::Arrivals;
use crate::notes::TopicNotes;
use crate::postgres::catalog::{Publishable, TABLES_IN_QUERY, Table, Types};
use crate::postgres::listing::{Publication, Published};
use crate::postgres::pgoutput::Change;
use crate::postgres::{Lsn, Oid};
use crate::tables::column_checksum;

/// The ids of transactions can be compared only if they are not too far apart.
const XIDS_APART_MAX: u64 = 1 << 30;

#[derive(Default)]
pub(super) struct Watch {
    /// The publication, as it was last listed.
    pub(super) publication: Publication,
    /// Each chosen table as the catalog has last described it, with its [`Published::version`] then.
    /// Without that, the next listing describes it again.
    described: BTreeMap<Oid, (Option<u64>, Table)>,
    /// The table that the stream has described, unless a change has come since.
    pub(super) last_described: Option<Oid>,
    pub(super) arrivals: Arrivals,
}

impl Session<'_> {
    /// The new tables of a `listing` whose rows are all in the stream, as they were written.
    pub(super) async fn born_in_stream(&mut self, listing: &[Published]) -> Result<BTreeSet<Oid>> {
        let publication = &self.upkeep.watch.publication;
        let is_same = self.tables.notes.publication() == Some(publication.version.as_str());
        let new = listing.iter().map(|table| table.oid).filter(|it| self.tables.get(*it).is_none());
        let new = Vec::from_iter(new);
        if !publication.has_all_tables || !is_same || new.is_empty() {
            return Ok(BTreeSet::new());
        }

        let pasts = self.database.pasts(&new).await?.into_iter();
        Ok(pasts.filter(|past| past.has_stayed && past.is_unaltered).map(|past| past.oid).collect())
    }

    /// Describes the chosen tables that have changed since the last listing, and judges them.
    pub(super) async fn follow_definitions(&mut self) -> Result<()> {
        let watch = &mut self.upkeep.watch;
        let versions =
            BTreeMap::from_iter(self.tables.chosen().map(|(it, _)| (it.oid, it.version)));
        watch.described.retain(|oid, _| versions.contains_key(oid));

        let mut changed = Vec::new();
        for (oid, version) in versions {
            let is_same = watch.described.get(&oid).is_some_and(|(it, _)| *it == Some(version));
            if is_same && self.tables.notes.definition(oid).is_some() {
                self.tables.notes.confirm(oid, watch.publication.horizon);
            } else {
                changed.push(oid);
            }
        }

        for oids in changed.chunks(TABLES_IN_QUERY) {
            let tables = self.database.tables(oids).await?;
            let columns = tables.iter().flat_map(|table| &table.columns);
            let type_oids = BTreeSet::from_iter(columns.map(|column| column.type_oid));
            let types = self.database.types(type_oids).await?;
            for table in tables {
                self.follow_definition(table, &types).await?;
            }
        }

        let bound = self
            .tables
            .chosen()
            .filter_map(|(table, state)| Some((table.oid, state.topic.as_ref()?.name.clone())));
        for (oid, topic) in Vec::from_iter(bound) {
            self.follow_partition_count(oid, &topic);
        }
        Ok(())
    }

    async fn follow_definition(&mut self, described: Table, types: &Types) -> Result<()> {
        let oid = described.oid;
        let Some(published) = self.tables.listed.get(&oid).cloned() else { return Ok(()) };
        let partitions = self.database.partitions(&described).await?;

        // Only the partitions have rows, and so know that a new column had a default.
        let mut table = described.clone();
        let of_partitions = partitions.iter().flat_map(|partition| &partition.columns);
        let filled =
            BTreeSet::from_iter(of_partitions.filter(|it| it.is_filled).map(|it| &it.name));
        for column in &mut table.columns {
            column.is_filled |= filled.contains(&column.name);
        }
        self.follow_table_columns(table.clone());

        let topic = self.options.topics.name(&published.schema, &published.name);
        let layout = Layout::new(self.options, self.as_streamed(table), types).ok();
        let publication = &self.upkeep.watch.publication;
        let mut now =
            Definition::new(publication, &published, topic, layout.as_ref(), &partitions, types);

        let mut version = Some(published.version);
        let doubts = match self.tables.notes.definition(oid).cloned() {
            None => self.adopt(oid, &now.topic, layout.as_ref()),
            Some(before) => {
                let mut doubts = before.doubts(&now, types);
                match self.judge_files(&published, &described, &before.storage).await {
                    Ok(doubt) => doubts.extend(doubt),
                    // A migration is at work, and the next listing asks again.
                    Err(failure) if failure.is_lock() => {
                        now.storage = before.storage;
                        version = None;
                    }
                    Err(Failure::Database { .. }) => doubts.push(Doubt::Rewritten),
                    Err(failure) => return Err(failure),
                }
                doubts
            }
        };

        for doubt in doubts {
            self.tables.note_change(self.options, oid, doubt);
        }
        self.tables.notes.change(oid).definition = Some(now);
        self.upkeep.watch.described.insert(oid, (version, described));
        // The stream does not describe a table again when only a type has changed.
        self.targets.remove(&oid);
        if self.reading.target().is_some_and(|target| target.layout.table.oid == oid) {
            self.reading.forget_target();
        }
        Ok(())
    }

    /// Takes on a table without a definition, whose rows a connector or release 0.5.0 may have written.
    /// Returns the doubts that its binding allows.
    fn adopt(&mut self, oid: Oid, topic: &str, layout: Option<&Layout>) -> Vec<Doubt> {
        // That release has not stored whether it has created the topic for records without a key.
        if let Some(notes) = self.tables.notes.topics().get(topic).cloned()
            && self.destination.has_table_of_all_records(topic)
            && !self.destination.is_copy(topic)
        {
            self.tables.notes.set_topic(topic, TopicNotes { was_keyless: true, ..notes });
        }

        let binding = self.tables.get(oid).and_then(|state| state.topic.as_ref());
        match (binding, layout) {
            (Some(binding), _) if binding.name != topic => vec![Doubt::OtherTopic],
            (Some(binding), Some(layout)) if binding.key != layout.table.key => {
                vec![Doubt::ChangedKey]
            }
            (None, Some(layout)) => {
                if let Some(found) = self.destination.topic(topic) {
                    self.tables.note_inherited(layout, found.id);
                }
                Vec::new()
            }
            _ => Vec::new(),
        }
    }

    /// The doubt about a table whose files were as `before`, if there is one.
    async fn judge_files(
        &mut self,
        published: &Published,
        table: &Table,
        before: &Storage,
    ) -> Result<Option<Doubt>> {
        let publication = &self.upkeep.watch.publication;
        let truncated_by = self.tables.notes.table(table.oid).and_then(|notes| notes.truncated_by);
        let suspicions = before.suspicions(publication, published, truncated_by);
        let is_recent = publication.horizon.abs_diff(before.horizon) < XIDS_APART_MAX;
        if suspicions.has_other_partitions {
            return Ok(Some(Doubt::ChangedPartitions));
        }

        if !suspicions.added.is_empty() {
            let pasts = self.database.pasts(&suspicions.added).await?;
            for oid in suspicions.added {
                let is_born_here = pasts.iter().any(|past| past.oid == oid && past.has_stayed);
                if !is_born_here && !self.database.is_blank(oid).await? {
                    return Ok(Some(Doubt::ChangedPartitions));
                }
            }
        }

        let new_columns = table.columns.iter().filter(|column| column.number > before.last_column);
        let new_columns = Vec::from_iter(new_columns.map(|column| column.name.as_str()));
        let xid = before.horizon as u32;
        for oid in suspicions.rewritten {
            if !is_recent || !self.database.has_older_row(oid, xid, &new_columns).await? {
                return Ok(Some(Doubt::Rewritten));
            }
        }
        Ok(None)
    }

    /// A `table` of the catalog with its key, and with the columns that a snapshot reads.
    pub(super) fn as_read(&mut self, table: Table) -> Table {
        self.tables.as_read(self.options, table, &|topic| self.destination.as_copy(topic))
    }

    /// Like [`Self::as_read`], with the columns that the stream has.
    fn as_streamed(&mut self, table: Table) -> Table {
        let mut table = self.as_read(table);
        table.columns.retain(|column| !column.is_generated);
        table
    }

    /// Lists the tables at once if the catalog has a `present` one that the last listing has not met.
    /// So no change is written under a definition that might pass unnoticed.
    pub(super) async fn catch_up_with(&mut self, present: Option<&Table>) -> Result<()> {
        let Some(present) = present else { return Ok(()) };
        let described = self.upkeep.watch.described.get(&present.oid);
        if described.is_some_and(|(_, table)| table != present) {
            self.look_again_at(present.oid).await?;
        }
        Ok(())
    }

    async fn look_again_at(&mut self, oid: Oid) -> Result<()> {
        self.upkeep.watch.described.remove(&oid);
        Box::pin(self.list_tables(None)).await
    }

    /// Doubts the tables whose topics would get outdated records by the stream's `layout`.
    pub(super) fn compare_with_present(&mut self, layout: &Layout) {
        let oid = layout.table.oid;
        let definition = self.tables.notes.definition(oid);
        if definition.is_none_or(|definition| definition.topic != layout.topic) {
            // The table has left this topic since, and another one may have come to it.
            let is_concerned = |other: &Oid| {
                let definition = self.tables.notes.definition(*other);
                definition.is_some_and(|it| *other == oid || it.topic == layout.topic)
            };
            for other in Vec::from_iter(self.tables.listed.keys().copied().filter(is_concerned)) {
                self.tables.note_change(self.options, other, Doubt::OtherTopic);
            }
            return;
        }
        let has_other_key = definition.is_some_and(|it| it.key != layout.key_checksum());
        let had_untold_key = layout.key_outside_identity_of(&layout.table).is_some()
            && definition.is_some_and(|it| it.flaw != Some(Flaw::UntoldKey));
        if has_other_key || had_untold_key {
            self.tables.note_change(self.options, oid, Doubt::ChangedKey);
        }

        let Some((_, present)) = self.upkeep.watch.described.get(&oid).cloned() else { return };
        let present = self.as_streamed(present);
        let streamed = BTreeSet::from_iter(layout.table.columns.iter().map(column_checksum));
        let remaining = BTreeSet::from_iter(present.columns.iter().map(column_checksum));
        let has_altered =
            layout.written_columns().any(|it| !remaining.contains(&column_checksum(it)));
        let has_filled = present.columns.iter().any(|column| {
            column.is_filled
                && self.options.writes(&present, column)
                && !streamed.contains(&column_checksum(column))
        });
        if has_altered || has_filled {
            self.tables.note_change(self.options, oid, Doubt::ChangedColumns);
        }
    }

    /// Doubts a table whose `topic` has got more partitions. The records of a key then go to another one,
    /// where they do not replace its older records.
    pub(super) fn follow_partition_count(&mut self, oid: Oid, topic: &str) {
        let partitions = self.destination.topic(topic).map(|topic| topic.partitions);
        let notes = self.tables.notes.topics().get(topic);
        let Some(notes) = notes.filter(|notes| notes.partitions < partitions).cloned() else {
            return;
        };
        if notes.keyed && notes.partitions.is_some() {
            self.tables.note_change(self.options, oid, Doubt::MovedKeys);
        }
        self.tables.notes.set_topic(topic, TopicNotes { partitions, ..notes });
    }

    /// Before the first change of a partition, the stream describes its table and then the partition.
    /// That may have come and gone between two listings.
    pub(super) async fn follow_partition_of(&mut self, oid: Oid) -> Result<()> {
        let Some(partition) = self.upkeep.watch.last_described.take() else { return Ok(()) };
        let lacks_partition = |session: &Self| {
            let table = session.tables.listed.get(&oid);
            table.is_some_and(|table| table.is_partitioned && !table.files.contains_key(&partition))
        };
        if partition == oid || self.tables.notes.definition(oid).is_none() || !lacks_partition(self)
        {
            return Ok(());
        }

        self.await_catalog().await?;
        self.look_again_at(oid).await?;
        if lacks_partition(self) {
            self.tables.note_change(self.options, oid, Doubt::ChangedPartitions);
        }
        Ok(())
    }

    /// Looks at a `change` of the transaction that commits at `commit_lsn`, before it is written. That
    /// may replace the `target`.
    pub(super) async fn inspect(
        &mut self,
        target: &mut Rc<Target>,
        change: &Change,
        commit_lsn: Lsn,
    ) -> Result<()> {
        let oid = change.table;
        let new = change.new.as_ref();
        let table = &target.layout.table;
        if table.is_key_deferrable
            && target.layout.has_key_of_table()
            && self.upkeep.watch.arrivals.note(commit_lsn, table, change.old.as_ref(), new)
        {
            self.tables.doubt(oid, Doubt::SharedKey);
        }

        // The label is new, or it was renamed since. No listing need have met it in either case.
        let has_unknown_label =
            |it: &Target| new.is_some_and(|row| it.layout.has_unknown_label(row));
        if target.is_outdated.get() || !has_unknown_label(target) {
            return Ok(());
        }
        self.await_catalog().await?;
        self.look_again_at(oid).await?;
        self.targets.remove(&oid);
        if let Some(fresh) = self.target(oid).await? {
            *target = fresh;
        }
        if has_unknown_label(target) {
            target.is_outdated.set(true);
            self.tables.note_change(self.options, oid, Doubt::ChangedType);
        }
        Ok(())
    }

    /// The tables that `table.include.list` asks for and the publication lacks, as omissions.
    pub(super) async fn unpublished_tables(&mut self) -> Result<Vec<String>> {
        if self.options.tables.included.is_none() {
            return Ok(Vec::new());
        }
        let tables = self.database.publishable_tables().await?;

        let mut published = BTreeSet::new();
        for table in self.tables.listed.values() {
            published.insert((&table.schema, &table.name));
            // Changes that come under the name of a partition count only if that is chosen too.
            if self.options.chooses(&table.schema, &table.name) {
                published.extend(table.roots.iter().map(|(schema, name)| (schema, name)));
            }
        }
        let mut omissions = Vec::new();
        for Publishable { schema, name, has_identity } in &tables {
            if !published.contains(&(schema, name)) && self.options.chooses(schema, name) {
                let why = if *has_identity {
                    "the publication lacks"
                } else {
                    "needs a primary key before it is published"
                };
                omissions.push(format!("the table {schema}.{name}, which {why}"));
            }
        }
        Ok(omissions)
    }
}
