//! Keeps what the settings hide out of the topics, also after the database has renamed it. The names
//! are remembered in [`crate::hidden`].

use super::Session;
use crate::failure::{Failure, Result};
use crate::postgres::Oid;
use crate::postgres::catalog::Table;
use crate::postgres::listing::Published;
use crate::settings::unmatched_refusal;

impl Session<'_> {
    /// Fails if an expression has never hidden a column. It is misspelt, or the column got another
    /// name before the capture saw it.
    pub(super) fn check_expressions(&self) -> Result<()> {
        let mut expressions = self.options.hiding_expressions().into_iter();
        match expressions.find(|expression| !self.tables.hidden.has_matched(expression)) {
            Some(expression) => Err(Failure::Refused(unmatched_refusal(expression, "column"))),
            None => Ok(()),
        }
    }

    /// Finds the tables of a new `listing` that stay out although the settings choose their names.
    pub(super) fn withhold_tables(&mut self, listing: &[Published]) {
        self.tables.withheld.clear();
        for table in listing {
            if self.is_withheld(table.oid, &table.schema, &table.name, &table.roots) {
                self.tables.withheld.insert(table.oid);
            }
        }
    }

    /// Whether a table stays out because it was excluded under a former name, or because it is a
    /// partition of an excluded table. `roots` has the schemas and the names of the tables above it.
    pub(super) fn is_withheld(
        &mut self,
        oid: Oid,
        schema: &str,
        name: &str,
        roots: &[(String, String)],
    ) -> bool {
        let options = self.options;
        self.tables.hidden.note_table(options, oid, schema, name);
        for (schema, name) in roots {
            self.tables.hidden.note_table(options, oid, schema, name);
        }
        if !options.chooses(schema, name) {
            return false;
        }
        if roots.iter().any(|(schema, name)| options.excludes(schema, name)) {
            return true;
        }
        let Some(excluded) = self.tables.hidden.excluded_name(options, oid) else { return false };

        // A migration has built this table under an excluded name, to replace a captured one.
        if self.destination.topic(&options.topics.name(schema, name)).is_some() {
            return false;
        }
        self.note_omission(format!("the table {schema}.{name}, which is excluded as {excluded}"));
        true
    }

    /// Compares the columns of a `table` of the catalog with those that it had. A copy is written
    /// again if it has values that are hidden now.
    pub(super) fn follow_table_columns(&mut self, mut table: Table) {
        let hidden_before = self.tables.hidden.numbers(table.oid);
        self.tables.hidden.apply(self.options, &mut table);

        for column in &table.columns {
            let name = format!("{}.{}", table.full_name(), column.name);
            if self.options.columns.passes(&name) && !self.options.writes(&table, column) {
                let others = column.hidden_as.join(", ");
                self.note_omission(format!("the column {name}, which is left out as {others}"));
            }
        }

        let was_shown = self.tables.has_shown_hidden_column(self.options, &table, hidden_before);
        self.tables.follow_columns(self.options, &table);
        if was_shown && self.is_keyed_copy(table.oid) {
            self.tables.begin_snapshot(table.oid, true);
        }
    }
}
