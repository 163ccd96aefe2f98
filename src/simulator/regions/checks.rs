//! The checks in a run with two clusters, in which the *destination* mirrors a topic of the
//! *source*: of the mirror's state in the metadata, and of the logs of all replicas.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::orders::LINK;
use super::{PARTITIONS, Regions, TOPIC, topic_in};
use crate::counts::Event;
use crate::home::NODES;
use crate::replicas::Committed;
use crate::world::World;
use vltava_log::view::PartitionView;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::mirrors::link::FOLLOW_LOSSES;
use vltava_protocol::mirrors::state::{Phase, Stop, Stored};
use vltava_protocol::types::{
    NodeId, Offset, PartitionId, TopicId, TopicIdPartition, TopicPartition,
};
use vltava_protocol::wire::records::{BatchHeader, split};

/// The most bytes that are read at once.
const READ_BYTES: usize = 1 << 20;
/// A read returns its first batch even if that is larger than `READ_BYTES`.
const AT_LEAST_ONE_BATCH: bool = true;

/// The open logs of a partition, each with its node.
pub(super) fn views(world: &World, partition: PartitionId) -> Vec<(NodeId, Arc<PartitionView>)> {
    let tp = TopicPartition::new(topic_in(world), partition);
    let mut views = Vec::new();
    for machine in &world.machines {
        let Some(node) = &machine.node else { continue };
        for replica in node.replicas().all().iter().filter(|replica| replica.name == tp) {
            views.extend(replica.open_view().map(|view| (machine.id, view)));
        }
    }
    views
}

/// Whether these clusters are healthy, and all their replicas of a partition have the same end offset, and know it as
/// committed.
pub(super) fn are_caught_up(worlds: &[&World]) -> bool {
    worlds.iter().all(|world| world.is_fully_in_sync())
        && (0..PARTITIONS).all(|partition| is_partition_caught_up(worlds, partition))
}

fn is_partition_caught_up(worlds: &[&World], partition: PartitionId) -> bool {
    let replicas: Vec<_> = worlds.iter().flat_map(|world| views(world, partition)).collect();
    let end = replicas.iter().map(|(_, view)| view.log_end_offset()).max();
    replicas.len() == worlds.len() * NODES as usize
        && replicas.iter().all(|(_, view)| Some(view.high_watermark()) == end)
}

/// The highest offset that a replica knows as committed, by partition.
pub(super) fn ends(world: &World) -> Vec<Offset> {
    (0..PARTITIONS)
        .map(|partition| {
            views(world, partition).iter().map(|(_, view)| view.high_watermark()).max().unwrap_or(0)
        })
        .collect()
}

/// Whether a cluster has deleted the first records of a partition.
pub(super) fn has_deleted(world: &World) -> bool {
    (0..PARTITIONS)
        .flat_map(|partition| views(world, partition))
        .any(|(_, view)| view.log_start_offset() > 0)
}

/// The last committed batch of a partition.
pub(super) fn last_batch(world: &World, partition: PartitionId) -> Option<BatchHeader> {
    let (_, view) =
        views(world, partition).into_iter().max_by_key(|(_, view)| view.high_watermark())?;
    let end = view.high_watermark();
    let bytes = read_batches(&view, end - 1..end);
    split(&bytes).map_while(Result::ok).last().map(|batch| *batch.header())
}

/// Reads the committed batches of a log at these offsets. Stops at the first that cannot be read.
pub(super) fn read_batches(view: &PartitionView, offsets: Range<Offset>) -> Vec<u8> {
    let mut from = offsets.start.max(view.log_start_offset());
    let end = offsets.end;
    let mut batches = Vec::new();
    while from < end {
        let read = view.read(from, READ_BYTES, AT_LEAST_ONE_BATCH, view.high_watermark());
        let Some(bytes) = read.ok().and_then(|data| data.to_vec().ok()) else { break };
        let before = from;
        for batch in split(&bytes).map_while(Result::ok) {
            if batch.header().base_offset < end {
                batches.extend_from_slice(batch.bytes());
            }
            from = batch.header().next_offset();
        }
        if from == before {
            break;
        }
    }
    batches
}

/// The producer and the first offset of each transaction that has no marker in `batches`, the oldest first.
fn open_transactions(batches: &[u8]) -> Vec<(i64, Offset)> {
    let mut open = BTreeMap::new();
    for batch in split(batches).map_while(Result::ok) {
        let header = batch.header();
        if header.is_control() {
            open.remove(&header.producer_id);
        } else if header.is_transactional() {
            open.entry(header.producer_id).or_insert(header.base_offset);
        }
    }
    let mut open: Vec<_> = open.into_iter().collect();
    open.sort_unstable_by_key(|(_, first)| *first);
    open
}

/// Whether `batches`, which are sorted by offset, include one that starts at `offset`.
fn has_batch_at(batches: &[(Offset, Committed)], offset: Offset) -> bool {
    batches.binary_search_by_key(&offset, |(base_offset, _)| *base_offset).is_ok()
}

impl Regions {
    /// Keeps the newest metadata of each cluster. In a run with planned switches, checks that the
    /// topic does not take writes in both clusters.
    pub(super) fn note_images(&mut self) {
        for world in [&self.source, &self.destination] {
            let nodes = world.machines.iter().filter_map(|machine| machine.node.as_ref());
            let newest = &mut self.images[usize::from(world.site.subnet)];
            let images = nodes.map(|node| node.image()).chain(newest.take());
            *newest = images.max_by_key(|image| image.provenance.offset);
        }

        if self.story.is_planned
            && self.takes_writes(&self.source)
            && self.takes_writes(&self.destination)
        {
            self.event_log.report_violation(format!("{TOPIC} takes writes in both clusters"));
        }
    }

    /// Checks the invariants of each cluster, and those between them.
    pub(super) fn check_invariants(&mut self) -> Option<()> {
        self.source.check_invariants();
        self.destination.check_invariants();
        self.note_images();

        for (partition, stored) in self.stored().into_iter().enumerate() {
            if let Some(why) = stored.failure
                && !self.may_fail
            {
                self.destination
                    .event_log
                    .report_violation(format!("{TOPIC}-{partition} has failed: {why}"));
            }
        }
        for (partition, end) in (0..).zip(&self.common_ends) {
            self.check_prefix(partition, *end);
        }
        self.stop_on_finding()
    }

    /// Returns `None` if there is a finding, so that `?` ends the run.
    pub(super) fn stop_on_finding(&self) -> Option<()> {
        if self.event_log.has_findings() { None } else { Some(()) }
    }

    /// Checks that the mirror is an exact copy: compares the batches below the offset `end` that
    /// both clusters were seen to commit in `partition`.
    fn check_prefix(&self, partition: PartitionId, end: Offset) {
        // Skip the old records that were written before the mirror started: retention may have
        // deleted them before they were ever checked.
        let start = self.history_ends[partition as usize].min(end);
        let [mut in_source, mut in_mirror] = [&self.source, &self.destination].map(|world| {
            let id = self.topic_id(world).map(|topic_id| TopicIdPartition { topic_id, partition });
            id.map(|id| world.replicas.committed(&id, start..end)).unwrap_or_default()
        });

        // A *hub* is a destination that tiers the topic. It may upload and delete a batch between
        // two checks of its disks, so that the batch is never seen there. Such batches are left out
        // here; a consumer reads them all at the end of the run.
        if self.story.is_hub {
            in_source.retain(|(offset, _)| has_batch_at(&in_mirror, *offset));
        }
        // In a compacted topic only batches that both clusters have are compared: each compacts at
        // its own times.
        if self.story.is_compacted {
            in_source.retain(|(offset, _)| has_batch_at(&in_mirror, *offset));
            in_mirror.retain(|(offset, _)| has_batch_at(&in_source, *offset));
        }

        let difference =
            in_source.into_iter().zip(in_mirror).find(|(original, copy)| original != copy);
        if let Some((original, copy)) = difference {
            self.destination.event_log.report_violation(format!(
                "{TOPIC}-{partition} has the batch {copy:?}, and the other cluster has {original:?}"
            ));
        }
    }

    /// The newest metadata that a cluster has shown.
    pub(super) fn image(&self, world: &World) -> Option<&Image> {
        self.images[usize::from(world.site.subnet)].as_deref()
    }

    pub(super) fn topic_id(&self, world: &World) -> Option<TopicId> {
        self.image(world)?.topics.id(topic_in(world))
    }

    /// The phase of the destination's mirror.
    pub(super) fn phase(&self) -> Option<Phase> {
        let image = self.image(&self.destination)?;
        let id = self.topic_id(&self.destination)?;
        mirrors::mirror_of(image, id).map(|mirror| mirror.phase)
    }

    /// Whether the destination's mirror says that its stop has lost nothing.
    pub(super) fn is_in_order(&self) -> bool {
        let Some(image) = self.image(&self.destination) else { return false };
        let Some(id) = self.topic_id(&self.destination) else { return false };
        mirrors::mirror_of(image, id).is_some_and(|mirror| mirror.is_in_order)
    }

    /// Whether the destination's cluster link is set to truncate the mirror when the source loses records.
    pub(super) fn follows_losses(&self) -> bool {
        let link = self.image(&self.destination).and_then(|image| mirrors::link(image, LINK));
        link.is_some_and(|link| link.is_on(FOLLOW_LOSSES))
    }

    /// The stored mirror state of each partition in the destination cluster; empty without the topic.
    pub(super) fn stored(&self) -> Vec<Stored> {
        let Some(image) = self.image(&self.destination) else { return Vec::new() };
        let Some(id) = self.topic_id(&self.destination) else { return Vec::new() };
        (0..PARTITIONS).map(|partition| mirrors::stored(image, id, partition)).collect()
    }

    pub(super) fn is_fully_in_sync(&self) -> bool {
        self.source.is_fully_in_sync() && self.destination.is_fully_in_sync()
    }

    /// Whether both links and the source's topic exist, and the destination's topic if the operator
    /// creates it.
    pub(super) fn is_set_up(&self) -> bool {
        let has_link = |world: &World| {
            self.image(world).is_some_and(|image| mirrors::link(image, LINK).is_some())
        };
        has_link(&self.source)
            && has_link(&self.destination)
            && self.topic_id(&self.source).is_some()
            && self.topic_id(&self.destination).is_some() == self.story.standby_settings().is_some()
    }

    /// Whether the mirror runs, and its replicas have truncated all records of their own.
    pub(super) fn is_aligned(&self) -> bool {
        self.phase() == Some(Phase::Mirroring)
            && self.stored().iter().all(|stored| stored.keep.is_none())
    }

    /// Whether all replicas of both clusters have the same end, and the source has no open transaction.
    pub(super) fn is_fully_caught_up(&self) -> bool {
        are_caught_up(&[&self.source, &self.destination])
            && (0..PARTITIONS).flat_map(|partition| views(&self.source, partition)).all(
                |(_, view)| !view.is_leader() || view.last_stable_offset() == view.high_watermark(),
            )
    }

    /// Records the end offset of each replica.
    pub(super) fn note_ends(&self) {
        for world in [&self.source, &self.destination] {
            for (node, view) in (0..PARTITIONS).flat_map(|partition| views(world, partition)) {
                let ends =
                    [view.last_stable_offset(), view.high_watermark(), view.log_end_offset()];
                world.event_log.note(format!(
                    "node {node}, {}: stable, committed and written up to {ends:?}, leadership {:?}",
                    view.topic_partition(),
                    view.leadership()
                ));
            }
        }
    }

    /// Checks how stopping the mirror has treated the transactions that were open at that moment:
    /// `stop` must list exactly those as aborted, and none may be open afterwards. The
    /// destination's replicas must be caught up.
    pub(super) fn check_transactions(&self, partition: PartitionId, stop: &Stop) {
        let event_log = &self.destination.event_log;
        for (node, view) in views(&self.destination, partition) {
            let name = view.topic_partition();
            let end = view.high_watermark();
            if end < stop.at.offset {
                event_log.report_violation(format!(
                    "node {node} ends at {end} in {name}, before {stop:?}"
                ));
            }

            let open = open_transactions(&read_batches(&view, 0..stop.at.offset));
            // In a compacted topic the aborted records may be gone already, so `stop` may list
            // more.
            let are_listed = if self.story.is_compacted {
                open.iter()
                    .all(|(id, _)| stop.aborted.iter().any(|(aborted_id, _)| aborted_id == id))
            } else {
                open == stop.aborted && open.len() == stop.aborted_count
            };
            if !are_listed {
                event_log.report_violation(format!(
                    "{name} had the open transactions {open:?} at {stop:?}"
                ));
            }

            if let Some((id, first)) = open_transactions(&read_batches(&view, 0..end)).first() {
                event_log.report_violation(format!(
                    "the transaction of producer {id} at {name}@{first} hangs"
                ));
            }
        }
    }

    /// Checks that all replicas of both clusters, once caught up, have the same bytes after the old records.
    pub(super) fn compare_bytes(&self) {
        for (partition, start) in (0..).zip(&self.history_ends) {
            let mut first: Option<Vec<u8>> = None;
            for world in [&self.source, &self.destination] {
                for (node, view) in views(world, partition) {
                    let bytes = read_batches(&view, *start..view.high_watermark());
                    let expected = first.get_or_insert_with(|| bytes.clone());
                    if *expected != bytes {
                        let at = expected.iter().zip(&bytes).take_while(|(a, b)| a == b).count();
                        world.event_log.report_violation(format!(
                            "node {node} differs from the source in {TOPIC}-{partition}, at byte {at}"
                        ));
                    }
                }
            }
            self.event_log.count_if(Event::EqualLogs, first.is_some_and(|bytes| !bytes.is_empty()));
        }
    }
}
