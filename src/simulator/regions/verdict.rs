//! Reads the records of both clusters at the end of a run with a mirror, and compares them with the
//! `Book`, the model that has all acknowledged batches.

use std::path::{Path, PathBuf};

use super::checks::{read_batches, views};
use super::orders::operator;
use super::{PARTITIONS, Regions, TOPIC, topic_in};
use crate::clients::records;
use crate::compaction::committed_records;
use crate::counts::Event;
use crate::home::{DISKS, Machine};
use crate::world::World;
use vltava_log::files::Files;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};

impl Regions {
    /// Reads the committed records of a caught-up cluster as a consumer does, and compares them
    /// with the expected batches.
    pub(super) async fn read_back(&self, world: &World) -> Option<()> {
        let mut client = operator(world);
        for (partition, required) in (0..).zip(self.required_starts(world)) {
            let start = views(world, partition)
                .into_iter()
                .map(|(_, view)| view.log_start_offset())
                .max()
                .unwrap_or(0);
            let tp = TopicPartition::new(topic_in(world), partition);
            let found = world.read_from(&mut client, &tp, start, 0).await?;
            let book = self.book.borrow();
            if let Some(difference) = book.difference(partition, &found, required..Offset::MAX) {
                world.event_log.report_violation(difference);
            }
        }
        self.stop_on_finding()
    }

    /// Checks what each replica would show a `read_committed` consumer. It may lag, and end within a transaction.
    pub(super) fn check_replicas(&self, world: &World) -> Option<()> {
        for (partition, required) in (0..).zip(self.required_starts(world)) {
            for (node, view) in views(world, partition) {
                let end = view.last_stable_offset();
                let book = self.book.borrow();
                let Some(found) = committed_records(&view, end) else { continue };
                let found = found.into_iter().collect_map();
                if let Some(difference) = book.difference(partition, &found, required..end) {
                    world.event_log.report_violation(format!("on node {node}, {difference}"));
                }
            }
        }
        self.stop_on_finding()
    }

    /// Checks that each record that has left the topic without a request for its deletion is still
    /// readable: in a log of either cluster, or *set aside* in the files that a mirror saves before
    /// it truncates.
    pub(super) fn check_survivors(&self) {
        for partition in 0..PARTITIONS {
            let mut found = Vec::new();
            let mut aside = Vec::new();
            for world in [&self.source, &self.destination] {
                for (_, view) in views(world, partition) {
                    found.extend(values(&read_batches(&view, 0..view.high_watermark())));
                }
                let files = world
                    .machines
                    .iter()
                    .flat_map(|machine| read_set_aside_files(machine, partition));
                aside.extend(files.flat_map(|bytes| values(&bytes)));
            }

            let book = self.book.borrow();
            // The first comparison only serves to count the records that the saved files have
            // rescued.
            let missing_from_logs = book.missing(partition, &found).len();
            found.extend(aside);
            let missing = book.missing(partition, &found);
            self.event_log.count(Event::SetAside, missing_from_logs - missing.len());
            if let Some((offset, value)) = missing.first() {
                self.event_log.report_violation(format!(
                    "{value} of {TOPIC}-{partition}@{offset} is in neither cluster, and not set aside"
                ));
            }
        }
    }
}

/// The records of these batches, whatever has become of their transactions; none if they are damaged.
fn values(batches: &[u8]) -> Vec<(Offset, String)> {
    records::parse(batches, Vec::new(), 0).map(|(found, _)| found).unwrap_or_default()
}

/// The content of each file that a mirror has set aside on this machine, for a partition.
fn read_set_aside_files(machine: &Machine, partition: PartitionId) -> Vec<Vec<u8>> {
    let files = machine.files();
    let log = Path::new(DISKS[0]).join(format!("{TOPIC}-{partition}"));
    paths_in(files, &log)
        .into_iter()
        .filter(|dir| dir.file_stem().is_some_and(|stem| stem == "cut"))
        .flat_map(|dir| paths_in(files, &dir))
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .filter_map(|path| files.read(&path).ok())
        .collect()
}

fn paths_in(files: &dyn Files, dir: &Path) -> Vec<PathBuf> {
    files.list(dir).unwrap_or_default().into_iter().map(|entry| dir.join(entry.name)).collect()
}
