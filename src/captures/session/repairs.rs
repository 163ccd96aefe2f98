//! Begins repairs: those that an operator has ordered, and those of tables in doubt.

use std::collections::BTreeSet;

use super::Session;
use crate::doubts::{Doubt, Flaw};
use crate::failure::Result;
use crate::mismatches::{self, Mismatch};
use crate::notes::TopicNotes;
use crate::postgres::Oid;
use crate::settings::Snapshots;

impl Session<'_> {
    /// The tables whose topics may differ from them.
    pub(super) fn mismatches(&self) -> Vec<Mismatch> {
        let is_copy = |topic: &str| self.destination.as_copy(topic);
        mismatches::find(self.options, &self.tables, &self.upkeep.watch.publication, &is_copy)
    }

    /// Whether a table's topic is meant to be a copy, and has records that can replace each other.
    pub(super) fn is_keyed_copy(&self, oid: Oid) -> bool {
        let binding = self.tables.get(oid).and_then(|state| state.topic.as_ref());
        binding.is_some_and(|topic| topic.keyed && self.destination.is_copy(&topic.name))
    }

    /// Repairs the tables with these full `names`, or all if there are none.
    pub(super) async fn repair_as_ordered(&mut self, names: &[String]) -> Result<()> {
        let is_meant = |name: &String| names.is_empty() || names.contains(name);
        let mut barred = BTreeSet::new();
        for mismatch in self.mismatches().into_iter().filter(|mismatch| is_meant(&mismatch.name)) {
            match mismatch.flaw {
                Some(Flaw::Gone) => self.dismiss(&mismatch.topic).await?,
                Some(flaw) if flaw.bars_repair() => barred.extend(mismatch.oid),
                _ => {}
            }
        }

        let meant = self.tables.chosen().filter(|(table, _)| is_meant(&table.full_name()));
        for oid in Vec::from_iter(meant.map(|(table, _)| table.oid)) {
            if !barred.contains(&oid) {
                self.tables.repair(self.options, oid);
            }
        }
        Ok(())
    }

    /// Ends the report on the `topic` of a table that is gone, unless the database has a table of that
    /// name. Its readers would take the topic for a copy of that.
    async fn dismiss(&mut self, topic: &str) -> Result<()> {
        let Some(notes) = self.tables.notes.topics().get(topic).cloned() else { return Ok(()) };
        let is_dismissed = !self.database.has_table(&notes.table.0, &notes.table.1).await?;
        self.tables.notes.set_topic(topic, TopicNotes { is_dismissed, ..notes });
        Ok(())
    }

    /// Begins the repairs that the settings leave to the capture, and that are due.
    pub(super) fn repair_doubted_tables(&mut self) {
        self.upkeep.pace.retain(|oid| self.tables.get(oid).is_some());
        for mismatch in self.mismatches() {
            let Some(oid) = mismatch.oid else { continue };
            let is_wanted = mismatch.doubts.iter().any(|doubt| self.is_mended(*doubt));
            // A repair is not begun again, or a table whose doubts return would never be through.
            let is_possible = !mismatch.flaw.is_some_and(Flaw::bars_repair)
                && self.tables.can_read_again(self.options, oid)
                && !self.awaits_operator(oid, &mismatch.topic)
                && !self.tables.progress(oid).is_some_and(|progress| progress.is_repair);

            if is_wanted && is_possible && self.upkeep.pace.try_begin(oid, self.job.now()) {
                let reason = mismatch.text();
                tracing::info!(capture = self.job.name, reason, "the capture repairs a table");
                self.tables.mend(oid);
            }
        }
    }

    /// Whether only an operator has a table read into its `topic` again: that is deleted, or has
    /// records without keys. The notes forget the latter when a topic is deleted and brought back.
    fn awaits_operator(&self, oid: Oid, topic: &str) -> bool {
        let binding = self.tables.get(oid).and_then(|state| state.topic.as_ref());
        let binding = binding.filter(|binding| binding.name == topic);
        binding.is_some_and(|binding| !binding.keyed || self.destination.topic(topic).is_none())
    }

    /// Whether the capture repairs a table for a `doubt` by itself.
    fn is_mended(&self, doubt: Doubt) -> bool {
        // The capture has written the placeholder itself.
        let is_own = doubt == Doubt::MissingValue && self.options.snapshots != Snapshots::Never;
        is_own || (self.options.repairs_by_itself && doubt.is_mendable())
    }

    /// Lets a table rest whose snapshot has ended.
    pub(super) fn note_rest(&mut self, oid: Oid) {
        let has_helped = !self.tables.doubts(oid).any(|doubt| self.is_mended(doubt));
        self.upkeep.pace.note_end(oid, self.job.now(), has_helped);
    }
}
