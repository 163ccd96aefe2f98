//! Keeps the trouble of one table from holding up the others.
//!
//! A row that cannot be written is left out. Its table is then in doubt, and the report says why.
//!
//! With `errors.tolerance=none`, that is done only if nothing is lost for good: the topic is a copy,
//! which a repair makes equal again, or the table has yet to be read. Otherwise the capture waits,
//! until the trouble is removed or an operator orders a repair.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use super::targets::Target;
use crate::doubts::Doubt;
use crate::events::envelope::{Operation, Source};
use crate::failure::{Failure, Result};
use crate::postgres::Oid;
use crate::postgres::listing::Published;
use crate::postgres::wire::{Cell, Row};
use crate::sender::TOO_LARGE;
use crate::settings::Snapshots;
use vltava_protocol::text::OnOneLine;

/// After a table's target could not be made, its changes do without further attempts for so long.
const BARRED_FOR: Duration = Duration::from_secs(5);
/// A record is measured before it is written if its row has more than this part of the topic's limit.
const MEASURED_PART: usize = 4;

impl Session<'_> {
    /// Like [`Self::target`]. An attempt that fails takes several queries, so not each change makes one.
    pub(super) async fn target_unless_barred(&mut self, oid: Oid) -> Result<Option<Rc<Target>>> {
        if let Some((until, why)) = self.barred.get(&oid)
            && Instant::now() < *until
        {
            return Err(Failure::Table(why.clone()));
        }
        let target = self.target(oid).await;
        if let Err(Failure::Table(why)) = &target {
            self.barred.insert(oid, (Instant::now() + BARRED_FOR, why.clone()));
        }
        target
    }

    /// Like [`Self::write`], but fails for a record that its topic would refuse for its size.
    pub(super) async fn write_measured(
        &mut self,
        target: &mut Rc<Target>,
        operation: Operation<'_>,
        source: &Source,
    ) -> Result<bool> {
        let bytes_max = target.address(0).batch_bytes_max;
        if self.measures_all_records || row_bytes(operation) > bytes_max / MEASURED_PART {
            Box::pin(self.check_size(target, operation, source)).await?;
        }
        self.write(target, operation, source).await
    }

    async fn check_size(
        &mut self,
        target: &Target,
        operation: Operation<'_>,
        source: &Source,
    ) -> Result<()> {
        let bytes_max = target.address(0).batch_bytes_max;
        let now_micros = self.job.now() * 1_000;
        let mut largest = 0;
        // A row that does not fit the layout fails again when it is written.
        let _ = self.encoder.encode(&target.layout, operation, source, now_micros, |record| {
            largest = largest.max(self.outbox.size_alone(&record, bytes_max));
        });

        // The limit may have been raised since the target was made.
        if largest > bytes_max
            && largest
                > self.destination.topic_settings(&target.layout.topic).await?.batch_bytes_max
        {
            return Err(Failure::Table(TOO_LARGE.to_owned()));
        }
        Ok(())
    }

    /// Leaves out the stream's change of a table, which cannot be written for the reason `why`. Fails
    /// if that would lose the change for good, and the settings forbid that.
    pub(super) fn leave_change_out(&mut self, oid: Oid, why: String) -> Result<()> {
        self.inherited_records = 0;
        let relation = self.relation(oid)?;
        let name = format!("{}.{}", relation.schema, relation.name);
        let topic = self.options.topics.name(&relation.schema, &relation.name);

        let is_unread = self.tables.progress(oid).is_some();
        let is_new = self.tables.get(oid).is_some_and(|state| state.topic.is_none())
            && self.destination.topic(&topic).is_none();
        let is_ordered = self.is_covered_by_repair(&name);

        if is_ordered && is_unread {
            // The repair has yet to read the row.
            return Ok(());
        } else if is_new && self.options.snapshots != Snapshots::Never {
            if !is_unread {
                self.tables.begin_snapshot(oid, false);
            }
        } else if self.options.tolerates_errors || is_ordered || self.destination.is_copy(&topic) {
            self.tables.doubt(oid, Doubt::MissedChanges);
        } else {
            let repair = self.job.repair_command().option("--tables", &name);
            let name = OnOneLine(&name);
            return Err(Failure::Table(format!(
                "{name} cannot be written: {why}. Or let `{repair}` leave the change out"
            )));
        }
        self.note_reason(oid, why);
        Ok(())
    }

    /// Notes why a table lacks rows. The log keeps that after a repair has ended the report.
    fn note_reason(&self, oid: Oid, why: String) {
        let before = self.job.troubles.lock().reasons.insert(oid, why.clone());
        if before.is_none() {
            let table = self.tables.listed.get(&oid).map(Published::full_name);
            tracing::warn!(
                capture = self.job.name,
                table,
                reason = why,
                "the capture leaves out rows that it cannot write"
            );
        }
    }

    /// Whether an operator has ordered a repair of the table `name` after the stream's transaction.
    fn is_covered_by_repair(&self, name: &str) -> bool {
        let (Some(transaction), Some(repair)) = (&self.transaction, &self.job.capture.repair)
        else {
            return false;
        };
        let is_meant = repair.tables.is_empty() || repair.tables.iter().any(|it| it == name);
        is_meant && transaction.begin.commit_lsn < self.history.repair_until
    }

    /// Leaves out a row of a snapshot, which cannot be written for the reason `why`.
    pub(super) fn leave_row_out(&mut self, oid: Oid, why: String) {
        // A sweep would delete the row's key, and so is given no partitions.
        if let Some(ends) = &mut self.progress(oid).sweep_from {
            ends.clear();
        }
        self.tables.doubt(oid, Doubt::MissedChanges);
        self.note_reason(oid, why);
    }

    /// Writes a `row` of a table that is read in one piece. That happens only once, so a row that is
    /// left out is lost for good.
    pub(super) async fn write_row_of_whole(
        &mut self,
        target: &mut Rc<Target>,
        row: &Row,
        source: &Source,
    ) -> Result<()> {
        match self.write_measured(target, Operation::Read(row), source).await {
            Err(Failure::Table(why)) if self.options.tolerates_errors => {
                self.leave_row_out(target.layout.table.oid, why);
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }

    /// A line for the report about each table that is in trouble.
    pub(super) fn trouble_lines(&self) -> Vec<String> {
        let troubles = self.job.troubles.lock();
        let lines = self.tables.chosen().filter_map(|(table, _)| {
            let why = troubles.reasons.get(&table.oid)?;
            Some(OnOneLine(&format!("{} lacks rows, because {why}", table.full_name())).to_string())
        });
        lines.collect()
    }

    /// Whether a snapshot is under way that can end without somebody's help.
    pub(super) fn is_in_snapshot(&self) -> bool {
        let troubles = self.job.troubles.lock();
        self.tables.unread.iter().any(|oid| !troubles.is_stuck(*oid))
    }
}

/// The size of the values of an `operation`, as the database has sent them.
fn row_bytes(operation: Operation<'_>) -> usize {
    let bytes = |row: &[Cell]| row.iter().map(Cell::size).sum::<usize>();
    match operation {
        Operation::Read(row) | Operation::Create(row) | Operation::Delete(row) => bytes(row),
        Operation::Update { old, new } => old.map_or(0, bytes) + bytes(new),
        Operation::Truncate => 0,
    }
}
