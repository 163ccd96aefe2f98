//! Looks up the large values that PostgreSQL leaves out of an update which has not changed them.
//!
//! The database has only the present value, which may be later than the update. But the stream will
//! then bring the later change too, so a copy ends with the right row. A topic that is no copy keeps
//! Debezium's placeholder, since there each record counts.

use super::Session;
use super::targets::Target;
use crate::doubts::Doubt;
use crate::failure::{Failure, Result};
use crate::postgres::connection::unexpected_answer;
use crate::postgres::visibility::Visibility;
use crate::postgres::wire::{Cell, Row};
use crate::statements;

pub(super) enum LookedUp {
    /// The row with all its values.
    Whole(Row),
    /// The row has left the table or its key since, and the stream will bring that change.
    Gone,
    /// The table must be repaired.
    Unknown,
}

impl Session<'_> {
    /// Completes the new `row` of an update by the transaction `xid`.
    pub(super) async fn look_up(
        &mut self,
        target: &Target,
        row: &Row,
        xid: u32,
    ) -> Result<LookedUp> {
        let oid = target.layout.table.oid;
        // The repair will bring all values, and each further attempt might wait for a lock.
        if self.tables.has_doubt(oid, Doubt::MissingValue) || !self.is_keyed_copy(oid) {
            return Ok(LookedUp::Unknown);
        }
        let row_filter = match self.row_filter(oid).await {
            Err(Failure::Database { .. } | Failure::Table(_)) => return Ok(LookedUp::Unknown),
            answer => answer?,
        };
        let Some(sql) =
            statements::look_up(&target.layout, &target.types, row, row_filter.as_deref())
        else {
            return Ok(LookedUp::Unknown);
        };

        if let Some(looked_up) = self.ask_for_values(&sql, row, xid).await? {
            return Ok(looked_up);
        }
        self.await_catalog().await?;
        Ok(self.ask_for_values(&sql, row, xid).await?.unwrap_or(LookedUp::Unknown))
    }

    /// Returns `None` if the query has not seen the transaction `xid` yet.
    async fn ask_for_values(&mut self, sql: &str, row: &Row, xid: u32) -> Result<Option<LookedUp>> {
        self.database.start(sql).await?;
        let mut answer = Row::new();
        loop {
            match self.database.next_row().await {
                Ok(Some(cells)) => answer = cells,
                Ok(None) => break,
                // The table is locked or was altered, or the user may not read it.
                Err(Failure::Database { .. }) => return Ok(Some(LookedUp::Unknown)),
                Err(failure) => return Err(failure),
            }
        }

        let [seen, is_same_table, is_found, values @ ..] = answer.as_slice() else {
            return Err(unexpected_answer());
        };
        let seen = seen.text()?.and_then(Visibility::parse).ok_or_else(unexpected_answer)?;
        if !seen.sees(xid) {
            return Ok(None);
        }
        if is_same_table.text()? != Some("t") || values.len() != row.len() {
            return Ok(Some(LookedUp::Unknown));
        }
        if is_found.text()? != Some("t") {
            return Ok(Some(LookedUp::Gone));
        }

        let whole = row.iter().zip(values).map(|(cell, value)| match cell {
            Cell::Unchanged => value.clone(),
            known => known.clone(),
        });
        Ok(Some(LookedUp::Whole(whole.collect())))
    }
}
