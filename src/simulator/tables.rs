//! Iceberg tables in a run. In the end each must have every committed record of its topic once, and no other.
//! A table of last values must have those of the ledger's keys.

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
    /// Compares a partition's rows with the records that a consumer has `found` after all faults.
    pub(super) async fn check_table(
        &mut self,
        client: &mut Client,
        place: &TopicPartition,
        found: &BTreeMap<Offset, String>,
    ) {
        let mut flaw = String::new();
        for _ in 0..ATTEMPTS {
            // Further rows are right only if the writer says that it may have missed a tombstone.
            let all = vltava_client::tables::list(&mut client.cluster).await.unwrap_or_default();
            let is_stale = all.iter().flat_map(|it| &it.writer).any(|it| it.stale.is_some());
            match self
                .rows(place)
                .await
                .and_then(|rows| self.compare_rows(place, &rows, found, is_stale))
            {
                Ok(()) => return self.event_log.count(Event::TableRow, found.len()),
                Err(why) => flaw = why,
            }
            if self.event_log.counts().of(Event::OldCluster) > 0 {
                self.take_tables_back(client).await;
            }
            self.pass(PAUSE).await;
        }
        let all = vltava_client::tables::list(&mut client.cluster).await.unwrap_or_default();
        let problems = Vec::from_iter(all.into_iter().flat_map(|it| it.problems).map(|it| it.text));
        self.event_log
            .find(format!("the table of {place}: {flaw}. The writers report {problems:?}"));
    }

    /// A copy of the disks that knows a table's last commit goes on with it, and the cluster's own writer then stops.
    /// This is the manual's remedy, `vltava tables --register`.
    async fn take_tables_back(&self, client: &mut Client) {
        for table in vltava_client::tables::list(&mut client.cluster).await.unwrap_or_default() {
            let named =
                table.problems.iter().find_map(|it| it.text.split_once("metadata file is "));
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

    async fn rows(&self, place: &TopicPartition) -> Result<Vec<(Offset, String)>, String> {
        let image =
            self.homes.iter().find_map(|home| home.node.as_ref()).ok_or("no node runs")?.image();
        let entry = image.topics.id(&place.topic).and_then(|id| tables::of_topic(&image, id));
        let lake = Lake { store: self.bucket.store.store(), url: LOCATION.to_owned() };
        let all = read_table(&lake, &entry.ok_or("it has no entry")?.1).await;
        let own =
            all.map_err(|it| it.to_string())?.into_iter().filter(|row| row.0 == place.partition);
        Ok(own
            .map(|(_, offset, value)| {
                (offset, String::from_utf8_lossy(&value.unwrap_or_default()).into_owned())
            })
            .collect())
    }

    fn compare_rows(
        &self,
        place: &TopicPartition,
        rows: &[(Offset, String)],
        found: &BTreeMap<Offset, String>,
        is_stale: bool,
    ) -> Result<(), String> {
        if let Some(pair) = rows.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(format!("it has the offset {} twice", pair[0].0));
        }
        let rows = BTreeMap::from_iter(rows.iter().cloned());
        let nodes = || self.homes.iter().filter_map(|home| home.node.as_ref());
        if nodes().any(|it| tables::mode(&it.image(), &place.topic) == Some(tables::Mode::Last)) {
            let last = self.shared.ledger.borrow().last_values(&Vec::from_iter(found.clone()));
            let last = BTreeMap::from_iter(
                last.into_iter().map(|offset| (offset, found[&offset].clone())),
            );
            let has_all = last.iter().all(|(offset, value)| rows.get(offset) == Some(value));
            return if has_all && (rows.len() == last.len() || is_stale) {
                Ok(())
            } else {
                Err(format!("it has {rows:?}, and the last values are {last:?}"))
            };
        }
        // A table also has the records that were deleted or compacted after it got them.
        let is_compacted = place.topic == LEDGER;
        let mut kept =
            rows.range(self.shared.known.borrow().deleted(place)..).filter(|_| !is_compacted);
        if let Some((offset, value)) = kept.find(|(offset, value)| found.get(offset) != Some(value))
        {
            return Err(format!("it has {value} at {offset}, and the topic does not"));
        }
        let missing = found.keys().find(|offset| !rows.contains_key(offset));
        missing.map_or(Ok(()), |offset| Err(format!("it lacks the offset {offset}")))
    }
}
