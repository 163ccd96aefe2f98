//! Notices the rows of which the publication sends nothing: those of a partition that comes or goes
//! as a whole, and those of a table that the settings choose but the publication lacks.

use std::collections::BTreeSet;

use super::Session;
use crate::failure::{Failure, Result};
use crate::postgres::Oid;
use crate::postgres::catalog::Partitions;
use crate::tables::Doubt;

impl Session<'_> {
    /// Doubts each copy of a partitioned table whose partitions have changed its rows.
    pub(super) async fn follow_partitions(&mut self) -> Result<()> {
        let listed =
            self.tables.chosen().filter_map(|(it, _)| Some((it.oid, it.partitions.clone()?)));
        for (oid, partitions) in Vec::from_iter(listed) {
            let Some(before) = self.tables.replace_partitions(oid, &partitions) else { continue };
            if self.is_keyed_copy(oid) && self.have_rows_changed(&before, &partitions).await? {
                self.tables.doubt(oid, Doubt::MissedChanges);
            }
        }
        Ok(())
    }

    async fn have_rows_changed(&mut self, before: &Partitions, now: &Partitions) -> Result<bool> {
        // A truncation gives a partition another file.
        if before.iter().any(|partition| !now.contains(partition)) {
            return Ok(true);
        }
        let added = now.difference(before).map(|(oid, _)| *oid);
        match self.database.has_rows(Vec::from_iter(added)).await {
            // A partition is locked.
            Err(Failure::Database { .. }) => Ok(true),
            answer => answer,
        }
    }

    /// A truncation of a whole partitioned table is written, and makes up for what was missed before.
    pub(super) fn follow_truncation(&mut self, oid: Oid) {
        let was_partitioned = self.tables.forget_partitions(oid);
        let doubt = self.tables.get(oid).and_then(|state| state.doubt);
        if was_partitioned && doubt == Some(Doubt::MissedChanges) {
            self.tables.change(oid).doubt = None;
        }
    }

    /// The full names of the tables that `table.include.list` asks for, and that the publication lacks.
    pub(super) async fn unpublished_tables(&mut self) -> Result<Vec<String>> {
        if self.options.tables.included.is_none() {
            return Ok(Vec::new());
        }
        let mut published = BTreeSet::new();
        for table in self.tables.listed.values() {
            published.insert((table.schema.clone(), table.name.clone()));
            published.extend(table.roots.iter().cloned());
        }

        let mut tables = self.database.publishable_tables().await?;
        tables
            .retain(|table| !published.contains(table) && self.options.chooses(&table.0, &table.1));
        Ok(tables.iter().map(|(schema, name)| format!("{schema}.{name}")).collect())
    }
}
