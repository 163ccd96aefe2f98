//! Iceberg tables in a run. Brokers copy each topic into a table in the object store. In the end
//! each table must have every committed record of its topic once, and no other. The table of the
//! compacted topic, `LEDGER`, may instead be a *table of last values*, with one row for each key
//! that is not deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clients::{Client, LEDGER};
use crate::counts::Event;
use crate::world::World;
use vltava_client::admin::settings;
use vltava_metadata::tables;
use vltava_objects::lake::Lake;
use vltava_protocol::tables::{Entry, swap, version_in};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_tables::testing::read_table;

const LOCATION: &str = "file:///lake";
/// How often a table is read until it has caught up, and the pause between two attempts.
const ATTEMPTS: usize = 30;
const PAUSE: Duration = Duration::from_secs(3);

/// The settings of nodes with tables. The store in memory replaces the configured one.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("iceberg.location", LOCATION),
    ("iceberg.commit.interval.ms", "1500"),
    ("iceberg.snapshot.retention.ms", "6000"),
];

impl World {
    /// Waits until the table's rows for a partition match the records that a consumer has `found`
    /// after all faults, and reports a finding if they never do.
    pub(super) async fn check_table(
        &mut self,
        client: &mut Client,
        tp: &TopicPartition,
        found: &BTreeMap<Offset, String>,
    ) {
        let mut last_error = String::new();
        for _ in 0..ATTEMPTS {
            // A table of last values may have surplus rows only if the broker that writes it calls
            // it stale, which means that it may have missed a tombstone.
            let tables = vltava_client::tables::list(&mut client.cluster).await.unwrap_or_default();
            let is_stale =
                tables.iter().flat_map(|table| &table.writer).any(|writer| writer.stale.is_some());
            let rows = self.rows(tp).await;
            match rows.and_then(|rows| self.compare_rows(tp, &rows, found, is_stale)) {
                Ok(()) => return self.event_log.count(Event::TableRow, found.len()),
                Err(why) => last_error = why,
            }

            // A cluster that ran from old disks may have committed to the table. That stops the
            // table's present writer, until the operator registers the latest metadata file.
            if self.event_log.counts().get(Event::OldCluster) > 0 {
                self.take_tables_back(client).await;
            }
            self.run_for(PAUSE).await;
        }

        let tables = vltava_client::tables::list(&mut client.cluster).await.unwrap_or_default();
        let problems: Vec<_> = tables
            .into_iter()
            .flat_map(|table| table.problems)
            .map(|problem| problem.text)
            .collect();
        self.event_log.report_violation(format!(
            "the table of {tp}: {last_error}. The writers report {problems:?}"
        ));
    }

    /// Registers the latest metadata file of each table whose writer has stopped, as the manual's
    /// remedy `vltava tables --register` does. A writer stops when a cluster that ran from a copy
    /// of the disks has committed to its table.
    async fn take_tables_back(&self, client: &mut Client) {
        for table in vltava_client::tables::list(&mut client.cluster).await.unwrap_or_default() {
            let named = table
                .problems
                .iter()
                .find_map(|problem| problem.text.split_once("metadata file is "));
            let (Some(before), Some((_, file))) = (&table.entry, named) else { continue };
            let present = before.metadata.as_deref().unwrap_or_default();
            // Both have the same version if the cluster has stopped between a commit and its hint.
            if file != present && version_in(file) >= version_in(present) {
                let after = Entry { metadata: Some(file.to_owned()), ..before.clone() };
                let change = swap(&table.name, Some(before), Some(&after));
                let outcome = settings::alter(&mut client.cluster, change).await;
                self.event_log.note(format!("{file} replaces {present}: {outcome:?}"));
            }
        }
    }

    /// The offset and value of each row that the partition has in its topic's table.
    async fn rows(&self, tp: &TopicPartition) -> Result<Vec<(Offset, String)>, String> {
        let image = self
            .machines
            .iter()
            .find_map(|machine| machine.node.as_ref())
            .ok_or("no node runs")?
            .image();
        let entry = image.topics.id(&tp.topic).and_then(|id| tables::table_of_topic(&image, id));
        let lake = Lake { store: self.bucket.store.store(), url: LOCATION.to_owned() };
        let (_, entry) = entry.ok_or("it has no entry")?;
        let rows = read_table(&lake, &entry).await.map_err(|error| error.to_string())?;
        Ok(rows
            .into_iter()
            .filter(|(partition, ..)| *partition == tp.partition)
            .map(|(_, offset, value)| {
                (offset, String::from_utf8_lossy(&value.unwrap_or_default()).into_owned())
            })
            .collect())
    }

    /// Checks a table's `rows`, sorted by offset, against the records `found` in its partition. The
    /// error describes the first difference. A table of last values may have surplus rows if
    /// `is_stale`: its writer has said that it may have missed a tombstone.
    fn compare_rows(
        &self,
        tp: &TopicPartition,
        rows: &[(Offset, String)],
        found: &BTreeMap<Offset, String>,
        is_stale: bool,
    ) -> Result<(), String> {
        for ((offset, _), (next_offset, _)) in rows.iter().zip(rows.iter().skip(1)) {
            if offset == next_offset {
                return Err(format!("it has the offset {offset} twice"));
            }
        }
        let rows = BTreeMap::from_iter(rows.iter().cloned());

        let has_last_values = self
            .machines
            .iter()
            .filter_map(|machine| machine.node.as_ref())
            .any(|node| tables::mode(&node.image(), &tp.topic) == Some(tables::Mode::Last));
        if has_last_values {
            return self.compare_last_values(&rows, found, is_stale);
        }

        // A table also has the records that were deleted or compacted after it got them. So surplus
        // rows are wrong only from the log's start on, and never for the compacted topic.
        if tp.topic != LEDGER {
            let first_kept = self.shared.known.borrow().first_undeleted(tp);
            let wrong =
                rows.range(first_kept..).find(|(offset, value)| found.get(offset) != Some(value));
            if let Some((offset, value)) = wrong {
                return Err(format!("it has {value} at {offset}, and the topic does not"));
            }
        }
        let missing = found.keys().find(|offset| !rows.contains_key(offset));
        missing.map_or(Ok(()), |offset| Err(format!("it lacks the offset {offset}")))
    }

    /// Checks that `rows` has the last value of each key among the records `found`, and nothing
    /// else unless the table `is_stale`.
    fn compare_last_values(
        &self,
        rows: &BTreeMap<Offset, String>,
        found: &BTreeMap<Offset, String>,
        is_stale: bool,
    ) -> Result<(), String> {
        let offsets = self.shared.ledger.borrow().last_values(&Vec::from_iter(found.clone()));
        let last: BTreeMap<_, _> =
            offsets.into_iter().map(|offset| (offset, found[&offset].clone())).collect();
        let has_all = last.iter().all(|(offset, value)| rows.get(offset) == Some(value));
        if has_all && (rows.len() == last.len() || is_stale) {
            Ok(())
        } else {
            Err(format!("it has {rows:?}, and the last values are {last:?}"))
        }
    }
}
