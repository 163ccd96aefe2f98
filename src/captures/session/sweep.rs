//! Deletes the keys that have left a table, after a repair's snapshot or a truncation.
//!
//! The database cannot tell which rows it once had, so the topic is read: a key whose last record is
//! older than the repair has neither been read nor changed since, and so is gone. The stream waits
//! meanwhile, so that no change can come between the reading and the deletion. A sweep that is
//! interrupted is simply repeated.
//!
//! An Iceberg table keeps a row after retention has deleted its record, so a repair reads its keys too.

use std::collections::HashSet;
use std::ops::ControlFlow;

use tokio::task::yield_now;

use super::Session;
use super::targets::Target;
use crate::doubts::Doubt;
use crate::events::envelope::{Record, Source};
use crate::failure::{Failure, Result};
use crate::outbox::{PREFIX_HEADER, is_foreign};
use crate::sender::Commit;
use crate::spill::{Id, Spill};
use vltava_protocol::extensions::header;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records;
use vltava_tables::LastValues;

/// The notes about a key in a [`Spill`]. Its last note decides whether it is deleted.
const DELETE: &[u8] = b"d";
const KEEP: &[u8] = b"k";

/// The sweep of one topic.
struct Sweep<'a> {
    target: &'a Target,
    /// For each partition: keys without a record from this offset on are deleted.
    from: Vec<Offset>,
    source: &'a Source,
    is_repair: bool,
}

impl Session<'_> {
    /// Stores where the partitions end before a repair writes its first row.
    pub(super) async fn begin_sweep(&mut self, target: &Target) -> Result<()> {
        let ends = self.end_offsets(target).await?;
        self.progress(target.layout.table.oid).sweep_from = Some(ends);
        Ok(())
    }

    /// The ends of a topic's partitions, after all records so far.
    async fn end_offsets(&mut self, target: &Target) -> Result<Vec<Offset>> {
        self.commit().await;
        let mut ends = Vec::new();
        for partition in target.partitions() {
            ends.push(self.destination.end_offset(&partition).await?);
        }
        Ok(ends)
    }

    /// Finishes the repair of a table whose rows are all written.
    pub(super) async fn sweep_and_end(&mut self, target: &Target) -> Result<()> {
        let oid = target.layout.table.oid;
        let from = self.progress(oid).sweep_from.clone().unwrap_or_default();
        // A transaction that is open now may bring a key back, and must not seem older than its deletion.
        let lsn = if self.history.read_at > 0 { self.history.read_at } else { self.lsn() };
        let source = Source { micros: self.job.now() * 1_000, lsn, ..Source::default() };
        self.commit().await;
        Box::pin(self.sweep(&Sweep { target, from, source: &source, is_repair: true })).await?;

        // The sweep may have begun the snapshot again.
        if self.progress(oid).is_read {
            self.end_snapshot(oid);
        }
        Ok(())
    }

    /// Applies a truncation, whose place in the database's log is `source`.
    pub(super) async fn delete_all_keys(&mut self, target: &Target, source: &Source) -> Result<()> {
        let from = self.end_offsets(target).await?;
        Box::pin(self.sweep(&Sweep { target, from, source, is_repair: false })).await
    }

    async fn sweep(&mut self, sweep: &Sweep<'_>) -> Result<()> {
        let Target { layout, topic, .. } = sweep.target;
        if layout.key_form.is_none() {
            return Ok(());
        }
        // The offsets would mean other records in another topic of this name.
        if self.destination.topic(&layout.topic) != Some(*topic) {
            return Err(Failure::Refused(format!("the topic {} has just changed", layout.topic)));
        }

        let mut keys = self.job.spill();
        // An Iceberg table that cannot be read must not hold up the topics.
        if sweep.is_repair
            && let Err(why) = self.note_iceberg_keys(sweep, &mut keys).await
        {
            tracing::warn!(
                capture = self.job.name,
                topic = layout.topic,
                why,
                "a repair leaves out an Iceberg table"
            );
            self.tables.doubt(layout.table.oid, Doubt::DifferentTable);
            keys = self.job.spill();
        }
        let has_iceberg_keys = !keys.is_empty();

        for (partition, from) in sweep.target.partitions().zip(&sweep.from) {
            self.note_topic_keys(partition, *from, &mut keys).await?;
        }
        if has_iceberg_keys {
            self.check_retention(sweep).await?;
        }
        self.delete_keys(sweep, &keys).await
    }

    /// Notes the keys of the rows in the topic's table of last values that are older than the repair.
    /// Any record of such a key in the topic overrules this note.
    async fn note_iceberg_keys(
        &mut self,
        sweep: &Sweep<'_>,
        keys: &mut Spill,
    ) -> Result<(), String> {
        let table = LastValues::of_topic(&self.job.context, sweep.target.topic.id)?;
        let Some(table) = table.filter(|table| !table.has_masked_keys()) else { return Ok(()) };
        self.check_retention(sweep).await.map_err(|failure| failure.to_string())?;

        let own_prefix = self.options.topics.prefix.as_bytes();
        let reading = table.read(PREFIX_HEADER, |row| {
            let is_own = row.header.is_none_or(|prefix| prefix == own_prefix);
            let is_old =
                sweep.from.get(row.partition as usize).is_some_and(|from| row.offset < *from);
            if is_own && is_old {
                keys.push(row.partition, row.key, DELETE)?;
            }
            Ok(())
        });
        reading.await.map(drop)
    }

    /// Fails if the topic has lost records of the repair itself. A key without a record may then still
    /// have its row.
    async fn check_retention(&mut self, sweep: &Sweep<'_>) -> Result<()> {
        for (partition, from) in sweep.target.partitions().zip(&sweep.from) {
            if self.destination.scan(partition.clone()).await?.position() > *from {
                return Err(Failure::Refused(format!(
                    "retention has deleted records of the repair from {partition}"
                )));
            }
        }
        Ok(())
    }

    /// Notes for each record of a partition whether it is a row from before the offset `from`.
    async fn note_topic_keys(
        &mut self,
        partition: TopicPartition,
        from: Offset,
        keys: &mut Spill,
    ) -> Result<()> {
        let mut note = |record: &records::Record<'_>| {
            if header::is_masked(record) {
                let why =
                    format!("the brokers need the right to read {} unmasked", partition.topic);
                return Err(Failure::Refused(why));
            }
            let Some(key) = record.key else { return Ok(()) };
            let is_own = !is_foreign(record, &self.options.topics.prefix);
            let is_stale = is_own && record.offset < from && record.value.is_some();
            keys.push(partition.partition, key, if is_stale { DELETE } else { KEEP })
        };

        let mut scan = self.destination.scan(partition.clone()).await?;
        while let Some(chunk) = scan.next(&mut self.destination).await? {
            let mut outcome = Ok(());
            chunk.records(|_, record| {
                outcome = note(record);
                if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            outcome?;
        }
        Ok(())
    }

    /// Writes a deletion and a tombstone for each of the `keys` whose last note asks for that.
    async fn delete_keys(&mut self, sweep: &Sweep<'_>, keys: &Spill) -> Result<()> {
        for part in keys.parts() {
            let mut gone: HashSet<Box<Id>> = HashSet::new();
            keys.read(part, |id, note| {
                if note == DELETE {
                    gone.insert(id.into());
                } else {
                    gone.remove(id);
                }
            })?;

            for id in gone {
                let (partition, key) = keys.key_of(&id);
                self.delete_key(sweep, partition, &key);
                self.make_room(Commit::IfDue).await;
            }
            // The database must go on hearing from the capture.
            yield_now().await;
        }
        self.commit().await;
        Ok(())
    }

    fn delete_key(&mut self, sweep: &Sweep<'_>, partition: PartitionId, key: &[u8]) {
        let target = sweep.target;
        let layout = &target.layout;

        // A key of an earlier schema, or in another partition, may stand for a row that still exists.
        // A reader that compares keys by their fields would lose that row, so all are written again.
        let has_present_form =
            layout.key_form.as_ref().is_some_and(|form| form.could_have_written(key))
                && target.partition_of(key) == partition;
        if sweep.is_repair && !has_present_form && self.progress(layout.table.oid).is_read {
            self.tables.begin_snapshot(layout.table.oid, true);
        }

        // The tombstone is written whatever the settings say, or the next sweep would find the key again.
        let now = self.job.now();
        let event = self.encoder.deletion(layout, sweep.source, now * 1_000);
        let own_header = sweep.is_repair.then_some((header::REPAIR, b"true".as_slice()));
        for value in event.map(Some).into_iter().chain([None]) {
            let record = Record { key: Some(key), value, header: own_header, added_headers: &[] };
            self.outbox.push(&target.address(partition), &record, now);
        }
    }
}
