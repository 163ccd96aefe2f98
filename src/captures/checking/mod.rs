//! Checks whether the topics and their Iceberg tables equal the database, while all of them change.
//!
//! A check runs beside its session, on the same thread and with connections of its own. It needs no
//! moment at which all three stand still. For each table, it
//!
//! 1. notes where the topic's partitions end,
//! 2. reads the rows of the database, and then those of the Iceberg table,
//! 3. waits until the capture has written all changes that these rows could show,
//! 4. reads the topic.
//!
//! A key without a record after the ends of step 1 has not changed in all that time, so the three
//! must agree about it. Any other key is left out. `table` takes these steps, and `verdict` compares.

mod table;
mod verdict;

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use self::table::Outcome;
use crate::destination::Destination;
use crate::doubts::{Doubt, Flaw};
use crate::failure::{Failure, Result};
use crate::hidden::Hidden;
use crate::mismatches::{self, Mismatch};
use crate::position;
use crate::postgres::Oid;
use crate::postgres::connection::Connection;
use crate::postgres::listing::{Publication, Published};
use crate::postgres::login::Purpose;
use crate::runner::Job;
use crate::sender::Committed;
use crate::settings::Options;
use crate::tables::Tables;
use vltava_protocol::captures::{Check, Order, Phase};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;

/// The content of the mark that a check writes to the database's log.
pub(crate) const MARK: &str = "check";
/// The most findings, and the most tables that were not compared, in a report.
const REPORTED_MAX: usize = 100;
/// The pause between two looks at something that the check waits for.
const PAUSE: Duration = Duration::from_millis(200);
/// A scheduled check that has not compared everything is repeated early: after this time, or after so
/// many times its duration. So a table that always fails does not keep the database busy.
const RETRY_MS: Millis = 10 * 60_000;
const RETRY_FACTOR: Millis = 10;

/// A check that has ended, on its way to the session, which stores what must outlast a restart.
pub(crate) struct Finished {
    pub(crate) check: Check,
    /// Whether it has been through all tables, so that the next scheduled check can wait.
    pub(crate) is_whole: bool,
    /// The tables that differ, and with `None` those that are proven equal.
    pub(crate) doubts: Vec<(Oid, Option<Doubt>)>,
}

struct Checker<'a> {
    job: &'a Job,
    options: &'a Options,
    destination: Destination,
    committed: watch::Receiver<Committed>,
    /// A copy of what the session has stored.
    tables: Tables,
    /// No further row or record is read before this time.
    rested_at: Instant,
}

/// Runs the check that an operator has ordered, unless `last_order` is its id, and then the scheduled
/// ones. `checked_at` is the end of the last check of all tables.
pub(crate) async fn run(
    job: &Job,
    options: &Options,
    (last_order, checked_at): (Option<String>, Option<Millis>),
    committed: watch::Receiver<Committed>,
    results: mpsc::Sender<Finished>,
) -> Infallible {
    let mut order =
        job.capture.check.as_ref().filter(|order| Some(&order.id) != last_order.as_ref());
    let checked_at = checked_at.or((!options.checks_at_once).then(|| job.now()));
    let mut due_at =
        options.check_interval_ms.map(|ms| checked_at.map_or(0, |at| at.saturating_add(ms)));

    loop {
        if order.is_none() {
            let Some(due_at) = due_at else { return std::future::pending().await };
            sleep(Duration::from_millis(due_at.saturating_sub(job.now()).max(0).unsigned_abs()))
                .await;
        }

        let mut checker = Checker {
            job,
            options,
            destination: Destination::new(&job.context, &job.name, &job.capture),
            committed: committed.clone(),
            tables: Tables::default(),
            rested_at: Instant::now(),
        };
        let finished = Box::pin(checker.check(order)).await;

        let was_scheduled = order.take().is_none();
        if let Some(interval_ms) = options.check_interval_ms {
            if finished.is_whole {
                due_at = Some(job.now().saturating_add(interval_ms));
            } else if was_scheduled {
                let duration_ms = finished.check.ended_at - finished.check.began_at;
                let retry_ms = RETRY_MS.max(RETRY_FACTOR * duration_ms);
                due_at = Some(job.now() + interval_ms.min(retry_ms));
            }
        }
        // The receiver lives as long as this future.
        let _ = results.send(finished).await;
    }
}

impl Checker<'_> {
    async fn check(&mut self, order: Option<&Order>) -> Finished {
        let names = order.map_or(&[][..], |order| &order.tables);
        let check = Check { order: order.map(|order| order.id.clone()), ..Check::default() };
        let mut finished = Finished { check, is_whole: false, doubts: Vec::new() };
        let listed = self.tables_to_check().await;
        finished.check.began_at = self.job.now();

        match listed {
            Ok((mut tables, mut flawed)) => {
                for name in names {
                    let is_known = tables.iter().any(|table| table.full_name() == *name)
                        || flawed.iter().any(|mismatch| mismatch.name == *name);
                    if !is_known {
                        let why = format!("{}: the capture has no such table", OnOneLine(name));
                        finished.check.failures.push(why);
                    }
                }
                let is_meant = |name: &String| names.is_empty() || names.contains(name);
                tables.retain(|table| is_meant(&table.full_name()));
                flawed.retain(|mismatch| is_meant(&mismatch.name));

                for Mismatch { oid, name, flaw, .. } in flawed.iter().take(REPORTED_MAX) {
                    let why = flaw.map_or("", Flaw::words);
                    finished.check.skipped.push(format!("{}: it {why}", OnOneLine(name)));
                    tables.retain(|table| Some(table.oid) != *oid);
                }
                self.check_tables(&tables, &mut finished).await;
            }
            Err(failure) => finished.check.failures.push(format!("all tables: {failure}")),
        }

        finished.check.ended_at = self.job.now();
        finished.is_whole = names.is_empty() && finished.check.failures.is_empty();
        finished
    }

    /// Waits until no snapshot is under way, and returns the tables that the capture has by then.
    /// Also returns those that have no copy to compare.
    async fn tables_to_check(&mut self) -> Result<(Vec<Published>, Vec<Mismatch>)> {
        // The session's first commit has the snapshots of a new order to repair.
        let _ = self.committed.wait_for(|committed| committed.parcels > 0).await;

        self.tables = loop {
            // The snapshot of a table that is in trouble may never end.
            if self.job.report.lock().phase != Phase::Snapshot {
                let stored = position::load(&mut self.destination, &self.job.capture).await?;
                let is_stuck = |oid: &Oid| self.job.troubles.lock().is_stuck(*oid);
                if stored.tables.iter().all(|(oid, it)| it.snapshot.is_none() || is_stuck(oid)) {
                    break Tables::new(stored.tables, Hidden::new(stored.hidden), stored.notes);
                }
            }
            self.note_progress("waits for the end of the snapshot".to_owned());
            sleep(PAUSE).await;
        };

        let mut database = self.connect().await?;
        let (publication, mut tables) = self.list(&mut database).await?;
        // A table that the session has yet to notice has no rows in its topic, and that is no fault.
        tables.retain(|table| self.tables.get(table.oid).is_some_and(|state| state.follows(table)));
        tables.sort_by_cached_key(Published::full_name);
        self.tables.listed = tables.iter().map(|table| (table.oid, table.clone())).collect();

        let is_copy = |topic: &str| self.destination.as_copy(topic);
        let mut flawed = mismatches::find(self.options, &self.tables, &publication, &is_copy);
        flawed.retain(|it| it.flaw.is_some_and(|flaw| flaw == Flaw::Gone || flaw.bars_repair()));
        Ok((tables, flawed))
    }

    /// The publication, and its tables.
    async fn list(&self, database: &mut Connection) -> Result<(Publication, Vec<Published>)> {
        let name = &self.options.publication;
        let missing = || Failure::Refused(format!("the database has no publication {name}"));
        let publication = database.publication(name).await?.ok_or_else(missing)?;
        let tables = database.tables_of(&publication).await?;
        Ok((publication, tables))
    }

    async fn check_tables(&mut self, tables: &[Published], finished: &mut Finished) {
        let mut database = None;
        for table in tables {
            let name = OnOneLine(&table.full_name()).to_string();
            let check = &mut finished.check;

            match self.check_table(&mut database, table).await {
                Ok(Outcome::Compared(mut comparison)) => {
                    finished.doubts.extend(comparison.doubt().map(|doubt| (table.oid, doubt)));
                    check.tables += 1;
                    check.rows += comparison.rows;
                    check.changing += comparison.changing;
                    check.unproven += comparison.unproven;
                    check
                        .skipped
                        .extend(comparison.left_out.iter().map(|it| format!("{name}: {it}")));
                    check.findings.append(&mut comparison.findings);
                    check
                        .failures
                        .extend(comparison.table_failure.map(|why| format!("{name}: {why}")));
                }
                Ok(Outcome::Skipped(why)) => check.skipped.push(format!("{name}: {why}")),
                Err(failure) => check.failures.push(format!("{name}: {failure}")),
            }
            check.findings.truncate(REPORTED_MAX);
            check.skipped.truncate(REPORTED_MAX);
            check.failures.truncate(REPORTED_MAX);
        }
    }

    /// A failure may leave the connection in the middle of an answer, so `kept` then has none.
    async fn check_table(
        &mut self,
        kept: &mut Option<Connection>,
        table: &Published,
    ) -> Result<Outcome> {
        if self.tables.progress(table.oid).is_some() {
            return Err(Failure::Refused("its snapshot cannot go on".to_owned()));
        }
        let mut database = match kept.take() {
            Some(database) => database,
            None => self.connect().await?,
        };
        let outcome = table::check(self, &mut database, table).await?;
        *kept = Some(database);
        Ok(outcome)
    }

    async fn connect(&self) -> Result<Connection> {
        self.job.connect(self.options, Purpose::Queries).await
    }

    /// Reports `what` the check does now.
    fn note_progress(&self, what: String) {
        self.job.report.lock().checking = Some(what);
    }

    /// Keeps to `verify.rows.per.second`, after so many `rows` or records were read.
    async fn rest_after(&mut self, rows: usize) {
        let allowance =
            Duration::from_secs(rows as u64) / self.options.checked_rows_per_second.get();
        // Time in which nothing was read gives no credit.
        self.rested_at = (self.rested_at + allowance).max(Instant::now());
        sleep_until(self.rested_at).await;
    }
}
