//! The check of one table. The header of the folder has its steps.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::verdict::{Circumstances, Facts, Record, Sighting, Verdict};
use super::{Checker, MARK, PAUSE};
use crate::destination::{Scan, Topic};
use crate::doubts::Doubt;
use crate::events::fingerprints::{Content, Fingerprints};
use crate::events::layout::Layout;
use crate::events::unwrap::Deletions;
use crate::failure::{Failure, Result};
use crate::outbox::{PREFIX_HEADER, is_foreign};
use crate::postgres::catalog::{Table, Types};
use crate::postgres::connection::{Connection, unexpected_answer};
use crate::postgres::listing::Published;
use crate::postgres::parse_lsn;
use crate::postgres::wire::Row;
use crate::settings::Options;
use crate::spill::{Id, Spill};
use crate::statements;
use vltava_client::consumer::Chunk;
use vltava_client::partitioner::partition_of;
use vltava_protocol::captures::{Difference, DifferingRow, Finding};
use vltava_protocol::extensions::header;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records;
use vltava_tables::LastValues;

/// The rows that one transaction of the database reads.
const CHUNK_ROWS: usize = 10_000;
/// After so many rows the session gets a turn.
const ROWS_IN_TURN: usize = 256;
/// How long the check waits for a transaction of the database, or for an Iceberg table to catch up.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);
/// How often the records are read that a partition has got while it was being read.
const TAILS_MAX: usize = 3;
/// How often the check looks whether a column of the Iceberg table has got its name back.
const SPLIT_LOOKS: usize = 4;
/// The most rows that a finding names, and the most characters of a key.
const NAMED_MAX: usize = 100;
const KEY_CHARACTERS_MAX: usize = 200;
/// The fingerprint of a record that has no row. Any other has this one by a chance of 1 in 2⁶⁴.
const UNREADABLE: u64 = 0;

pub(super) enum Outcome {
    Compared(Comparison),
    /// The table's topic is not meant to equal it, for this reason.
    Skipped(&'static str),
}

#[derive(Default)]
pub(super) struct Comparison {
    /// See the fields of these names in [`Check`](vltava_protocol::captures::Check).
    pub(super) rows: u64,
    pub(super) changing: u64,
    pub(super) unproven: u64,
    pub(super) findings: Vec<Finding>,
    /// Why the Iceberg table is not proven equal, if no finding says so.
    pub(super) table_failure: Option<String>,
    /// What else was not compared, with the reason.
    pub(super) left_out: Vec<String>,
    /// Whether a row has a value that its record cannot hold.
    has_lost_value: bool,
}

/// A check of a table that is under way.
struct TableCheck<'a, 'c> {
    checker: &'a mut Checker<'c>,
    database: &'a mut Connection,
    /// The table with all its columns, as the catalog has described it at the beginning.
    described: &'a Table,
    layout: &'a Layout,
    topic: Topic,
    /// Where each partition has ended at the beginning.
    ends: Vec<Offset>,
    fingerprints: Fingerprints<'a>,
    sightings: Sightings,
    circumstances: Circumstances,
    comparison: Comparison,
}

struct Sightings {
    spill: Spill,
    buffer: Vec<u8>,
}

impl Sightings {
    fn push(&mut self, partition: PartitionId, key: &[u8], sighting: Sighting) -> Result<()> {
        sighting.write(&mut self.buffer);
        self.spill.push(partition, key, &self.buffer)
    }
}

impl Comparison {
    /// The table's doubt from now on; `None` if the comparison has not settled that.
    pub(super) fn doubt(&self) -> Option<Option<Doubt>> {
        match self.findings.first() {
            Some(Finding { iceberg_table: None, .. }) => Some(Some(Doubt::DifferentRows)),
            Some(_) => Some(Some(Doubt::DifferentTable)),
            None if self.has_lost_value => Some(Some(Doubt::LostValue)),
            None => (self.unproven == 0 && self.table_failure.is_none()).then_some(None),
        }
    }
}

pub(super) async fn check(
    checker: &mut Checker<'_>,
    database: &mut Connection,
    published: &Published,
) -> Result<Outcome> {
    let options = checker.options;
    let described = database.table(published.oid).await?.ok_or_else(changed_meanwhile)?;
    let is_copy = |topic: &str| checker.destination.as_copy(topic);
    let mut table = checker.tables.as_read(options, described.clone(), &is_copy);
    // The records of changes lack these.
    let has_generated =
        table.columns.iter().any(|it| it.is_generated && options.writes(&table, it));
    table.columns.retain(|column| !column.is_generated);
    let types = database.types(table.columns.iter().map(|column| column.type_oid)).await?;
    let mut layout = Layout::new(options, table, &types)?;

    if leaves_changes_out(options) {
        return Ok(Outcome::Skipped("the settings leave changes out"));
    }
    let Some(key_form) = &mut layout.key_form else {
        return Ok(Outcome::Skipped("its records have no keys"));
    };
    let Some(topic) = checker.destination.topic(&layout.topic) else {
        // A table that was created while the capture ran gets its topic with its first row.
        let select = statements::select(&layout, database.row_filter(published).await?.as_deref());
        if database.value(&format!("SELECT EXISTS ({select})")).await? == "f" {
            return Ok(Outcome::Compared(Comparison::default()));
        }
        return Err(Failure::Refused(format!("there is no topic {}", layout.topic)));
    };
    // That gives the id which the capture's keys have.
    let subject = format!("{}-key", layout.topic);
    checker.destination.register(key_form, &subject, options.compatibility.as_deref()).await?;

    let mut check = TableCheck {
        sightings: Sightings { spill: checker.job.spill(), buffer: Vec::new() },
        checker,
        database,
        described: &described,
        layout: &layout,
        topic,
        ends: Vec::new(),
        fingerprints: Fingerprints::new(options, &layout),
        circumstances: Circumstances::default(),
        comparison: Comparison::default(),
    };
    check.run(published, &types).await?;

    let mut comparison = check.comparison;
    for column in &layout.omitted {
        comparison
            .left_out
            .push(format!("the column {}, whose type is not known", OnOneLine(column)));
    }
    if has_generated {
        comparison.left_out.push("its generated columns, which changes lack".to_owned());
    }
    if comparison.has_lost_value {
        comparison
            .left_out
            .push("values that records cannot hold, such as a numeric NaN".to_owned());
    }
    Ok(Outcome::Compared(comparison))
}

fn leaves_changes_out(options: &Options) -> bool {
    let drops_deletions = options.unwrap.as_ref().is_some_and(|it| it.deletions == Deletions::Drop);
    drops_deletions || ["c", "u", "d"].iter().any(|letter| options.skips(letter))
}

/// After a repair, a column gets its name back with the commit after that of the last rows.
async fn stays_split(table: &LastValues) -> std::result::Result<bool, String> {
    for _ in 0..SPLIT_LOOKS {
        if !table.has_split_column().await? {
            return Ok(false);
        }
        sleep(5 * PAUSE).await;
    }
    Ok(true)
}

fn changed_meanwhile() -> Failure {
    Failure::Refused("the table or its topic was altered or truncated during the check".to_owned())
}

impl TableCheck<'_, '_> {
    async fn run(&mut self, published: &Published, types: &Types) -> Result<()> {
        for partition in self.partitions() {
            self.ends.push(self.checker.destination.end_offset(&partition).await?);
        }
        self.await_running_transactions().await?;
        self.read_database(published, types).await?;

        let iceberg_table = match self.read_iceberg_table().await {
            Ok(name) => name,
            Err(failure) => {
                self.comparison.table_failure = Some(format!("its Iceberg table: {failure}"));
                None
            }
        };
        self.circumstances.has_table = iceberg_table.is_some();

        self.await_capture().await?;
        self.read_topic().await?;
        self.compare(iceberg_table).await?;

        // Either change would let rows change without a record in the topic that was read.
        if !self.comparison.findings.is_empty() {
            let (_, listed) = self.checker.list(self.database).await?;
            let topic = self.checker.destination.topic(&self.layout.topic);
            if !listed.contains(published) || topic != Some(self.topic) {
                return Err(changed_meanwhile());
            }
        }
        Ok(())
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let numbers = 0..self.topic.partitions as PartitionId;
        numbers.map(|number| TopicPartition::new(&self.layout.topic, number)).collect()
    }

    fn note_progress(&self, what: &str) {
        self.checker.note_progress(format!("{}: {what}", OnOneLine(&self.described.full_name())));
    }

    /// The stream may bring a transaction before queries see it, for example while that waits for a
    /// standby. The rows that are read must not be older than the topic's records so far.
    async fn await_running_transactions(&mut self) -> Result<()> {
        let barrier = self.database.value("SELECT pg_current_xact_id()").await?;
        let barrier: u64 = barrier.parse().map_err(|_| unexpected_answer())?;
        let began = Instant::now();
        loop {
            let oldest = self.database.visibility().await?.xmin;
            if oldest > barrier {
                return Ok(());
            }
            if began.elapsed() > WAIT_MAX {
                return Err(Failure::Refused(format!(
                    "the database's transaction {oldest} does not end"
                )));
            }
            if began.elapsed() > PAUSE {
                self.note_progress(&format!(
                    "waits for the end of the database's transaction {oldest}"
                ));
            }
            sleep(PAUSE / 10).await;
        }
    }

    async fn read_database(&mut self, published: &Published, types: &Types) -> Result<()> {
        self.note_progress("reads the database");
        let layout = self.layout;
        let select =
            statements::select(layout, self.database.row_filter(published).await?.as_deref());
        if layout.row_key.is_empty() {
            return self.read_rows(&select).await.map(drop);
        }

        // A transaction should not stay open for more than a second.
        let limit = CHUNK_ROWS.min(self.checker.options.checked_rows_per_second.get() as usize);
        let mut after = None;
        loop {
            let sql = statements::chunk(&select, layout, types, after.as_deref(), limit);
            let Some(last_row) = self.read_rows(&sql).await? else { return Ok(()) };
            after = Some(statements::key_texts(&last_row, &layout.row_key)?);
        }
    }

    /// Reads the rows of `sql` in a transaction of their own, and returns the last one.
    async fn read_rows(&mut self, sql: &str) -> Result<Option<Row>> {
        self.database.query(&statements::begin_reading(self.described)).await?;
        if self.database.table(self.described.oid).await?.as_ref() != Some(self.described) {
            return Err(changed_meanwhile());
        }
        self.database.start(&format!("{sql}; COMMIT")).await?;

        let mut last_row = None;
        let mut unpaid_rows = 0;
        while let Some(row) = self.database.next_row().await? {
            if row.len() != self.layout.table.columns.len() {
                return Err(unexpected_answer());
            }
            let (key, fingerprint) =
                self.fingerprints.of_row(&row).map_err(|misfit| self.layout.failure(&misfit))?;
            let partition = partition_of(key, self.topic.partitions) as PartitionId;
            let sighting = fingerprint.map_or(Sighting::Incomparable, Sighting::InDatabase);
            self.sightings.push(partition, key, sighting)?;
            self.comparison.has_lost_value |= self.layout.loses_value(&row);
            last_row = Some(row);

            self.comparison.rows += 1;
            unpaid_rows += 1;
            if unpaid_rows > CHUNK_ROWS {
                self.checker.rest_after(std::mem::take(&mut unpaid_rows)).await;
            } else if unpaid_rows.is_multiple_of(ROWS_IN_TURN) {
                yield_now().await;
            }
        }
        self.checker.rest_after(unpaid_rows).await;
        Ok(last_row)
    }

    /// Reads the topic's table of last values, once that has all records from before the check.
    /// Returns its name, or `None` if there is none.
    async fn read_iceberg_table(&mut self) -> Result<Option<String>> {
        let context = &self.checker.job.context;
        let Some(table) = LastValues::of_topic(context, self.topic.id).map_err(Failure::Refused)?
        else {
            return Ok(None);
        };
        if table.has_masked_keys() {
            self.comparison.left_out.push("its Iceberg table, which has masked keys".to_owned());
            return Ok(None);
        }

        self.note_progress("waits for the Iceberg table");
        let began = Instant::now();
        while !table.has_reached(&self.ends).await.map_err(Failure::Refused)? {
            if began.elapsed() > WAIT_MAX {
                return Err(Failure::Refused("it does not catch up with its topic".to_owned()));
            }
            sleep(5 * PAUSE).await;
        }

        // Its rows are compared by the records that they were made of, which says nothing of the columns' names.
        if stays_split(&table).await.map_err(Failure::Refused)? {
            let why = "its Iceberg table: a column whose type has changed has its values in two columns, until a repair";
            self.comparison.table_failure = Some(why.to_owned());
        }

        self.note_progress("reads the Iceberg table");
        let own_prefix = self.checker.options.topics.prefix.as_bytes();
        let reading = table.read(PREFIX_HEADER, |row| {
            if row.header.is_some_and(|prefix| prefix != own_prefix) {
                return Ok(());
            }
            let sighting = Sighting::InTable { offset: row.offset, has_error: row.has_error };
            Ok(self.sightings.push(row.partition, row.key, sighting)?)
        });
        reading.await.map_err(Failure::Refused)
    }

    /// Waits until the topic has each change that the database has committed so far.
    async fn await_capture(&mut self) -> Result<()> {
        self.note_progress("waits for the capture to catch up");
        let lsn = self.database.value(&statements::emit_mark(MARK)).await?;
        let lsn = parse_lsn(&lsn).ok_or_else(unexpected_answer)?;
        // If the sender fails, the session ends, and this check with it.
        if self.checker.committed.wait_for(|committed| committed.lsn >= lsn).await.is_err() {
            std::future::pending::<()>().await;
        }
        Ok(())
    }

    async fn read_topic(&mut self) -> Result<()> {
        self.note_progress("reads the topic");
        let settings = self.checker.destination.topic_settings(&self.layout.topic).await?;

        for (partition, end) in self.partitions().into_iter().zip(self.ends.clone()) {
            let mut scan = self.checker.destination.scan(partition.clone()).await?;
            if scan.position() > end {
                return Err(Failure::Refused(
                    "retention has deleted records during the check".to_owned(),
                ));
            }
            self.circumstances.has_lost_records |=
                scan.position() > 0 && !settings.is_only_compacted;
            self.read_records(&mut scan, end).await?;

            // Compaction may have removed a record before it was read, in favour of an even later one.
            for _ in 0..TAILS_MAX {
                scan.extend(&mut self.checker.destination).await?;
                self.read_records(&mut scan, end).await?;
            }
        }
        Ok(())
    }

    /// Reads the rest of `scan`. Its partition has had this `end` at the beginning.
    async fn read_records(&mut self, scan: &mut Scan, end: Offset) -> Result<()> {
        while let Some(mut chunk) = scan.next(&mut self.checker.destination).await? {
            let mut count = 0;
            while let Some((offset, id)) = self.take_chunk(&chunk, end, &mut count)? {
                self.learn_schema(id).await?;
                chunk.position = offset;
            }
            self.checker.rest_after(count).await;
        }
        Ok(())
    }

    /// Takes the records of `chunk`, and adds them to `count`. If the schema of one is not known,
    /// stops there, and returns its offset and the schema's id.
    fn take_chunk(
        &mut self,
        chunk: &Chunk,
        end: Offset,
        count: &mut usize,
    ) -> Result<Option<(Offset, i32)>> {
        let mut outcome = Ok(None);
        chunk.records(|_, record| {
            outcome = match record.value.and_then(|value| self.fingerprints.unknown_schema(value)) {
                Some(id) => Ok(Some((record.offset, id))),
                None => self.take_record(chunk.partition.partition, record, end).map(|()| None),
            };
            *count += 1;
            if matches!(outcome, Ok(None)) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        outcome
    }

    fn take_record(
        &mut self,
        partition: PartitionId,
        record: &records::Record<'_>,
        end: Offset,
    ) -> Result<()> {
        if header::is_masked(record) {
            let why = format!("the brokers need the right to read {} unmasked", self.layout.topic);
            return Err(Failure::Refused(why));
        }
        let is_new = record.offset >= end;
        let is_foreign = is_foreign(record, &self.checker.options.topics.prefix);

        let Some(key) = record.key else {
            if !is_foreign && self.fingerprints.of_record(record.value) == Content::Truncation {
                if is_new {
                    return Err(changed_meanwhile());
                }
                let truncated_at = &mut self.circumstances.truncated_at;
                *truncated_at = (*truncated_at).max(Some(record.timestamp));
            }
            return Ok(());
        };
        if is_new {
            return self.sightings.push(partition, key, Sighting::Changing);
        }

        // Another writer's record takes the place of this table's row, and is no row of this table.
        let row = match self.fingerprints.of_record(record.value.filter(|_| !is_foreign)) {
            Content::Row(fingerprint) => Some(fingerprint),
            Content::Deletion => None,
            Content::Truncation | Content::Unreadable => Some(UNREADABLE),
        };
        let seen = Record { offset: record.offset, timestamp: record.timestamp, row };
        self.sightings.push(partition, key, Sighting::InTopic(seen))
    }

    async fn learn_schema(&mut self, id: i32) -> Result<()> {
        let text = self.checker.destination.schema(id).await?;
        self.fingerprints.learn(id, text.as_deref());
        Ok(())
    }

    /// Judges each key that was met.
    async fn compare(&mut self, iceberg_table: Option<String>) -> Result<()> {
        self.note_progress("compares");
        let mut in_topic = Finding {
            table: self.described.full_name(),
            topic: self.layout.topic.clone(),
            ..Finding::default()
        };
        let mut in_table = Finding { iceberg_table, ..in_topic.clone() };

        for part in self.sightings.spill.parts() {
            let mut keys: HashMap<Box<Id>, Facts> = HashMap::new();
            let spill = &self.sightings.spill;
            spill.read(part, |id, note| {
                keys.entry(id.into()).or_default().add(Sighting::read(note))
            })?;

            for (id, facts) in keys {
                match facts.judge(self.circumstances) {
                    Verdict::Changing => self.comparison.changing += 1,
                    Verdict::Unproven => self.comparison.unproven += 1,
                    Verdict::Compared { topic, table } => {
                        self.note_difference(&mut in_topic, &id, topic).await?;
                        self.note_difference(&mut in_table, &id, table).await?;
                    }
                }
            }
            yield_now().await;
        }

        for mut finding in [in_topic, in_table].into_iter().filter(|it| !it.rows.is_empty()) {
            finding.rows.sort();
            self.comparison.findings.push(finding);
        }
        Ok(())
    }

    async fn note_difference(
        &mut self,
        finding: &mut Finding,
        id: &Id,
        difference: Option<Difference>,
    ) -> Result<()> {
        let Some(difference) = difference else { return Ok(()) };
        match difference {
            Difference::Missing => finding.missing += 1,
            Difference::Extra => finding.extra += 1,
            Difference::Changed => finding.changed += 1,
        }
        if finding.rows.len() == NAMED_MAX {
            return Ok(());
        }

        let (_, key) = self.sightings.spill.key_of(id);
        if let Some(schema_id) = self.fingerprints.unknown_schema(&key) {
            self.learn_schema(schema_id).await?;
        }
        let key = self.fingerprints.show_key(&key).chars().take(KEY_CHARACTERS_MAX).collect();
        finding.rows.push(DifferingRow { difference, key });
        Ok(())
    }
}
