//! Invariants of the replicas, seen from inside the nodes: replicas agree below the high watermark, a replica in sync
//! has everything that any leader has ever committed, and each leader epoch has one leader.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::counts::Event;
use crate::event_log::EventLog;
use crate::home::Machine;
use vltava_log::reference::Reference;
use vltava_log::view::PartitionView;
use vltava_metadata::Image;
use vltava_protocol::types::{LeaderEpoch, METADATA_TOPIC, NodeId, Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::records::split;

/// The most bytes that are compared at once.
const READ_BYTES: usize = 1 << 20;
/// A read returns its first batch even if that is larger than `READ_BYTES`.
const AT_LEAST_ONE_BATCH: bool = true;

/// A committed batch: its last offset, its leader epoch, and the checksum of its content unless that may change.
pub(super) type Committed = (Offset, LeaderEpoch, u32);

/// Checks the invariants of the replicas.
pub(super) struct Replicas {
    event_log: EventLog,
    committed: BTreeMap<TopicIdPartition, BTreeMap<Offset, Committed>>,
    /// How far each log was compared, by incarnation of its node.
    compared_up_to: BTreeMap<(Uuid, TopicIdPartition), Offset>,
    /// The log directory of each replica, by incarnation of its node.
    log_dirs: BTreeMap<(Uuid, TopicIdPartition), usize>,
    leaders: BTreeMap<(TopicIdPartition, LeaderEpoch), NodeId>,
    /// The offset of the newest metadata that any node has published.
    newest_metadata_offset: Offset,
    /// Whether all faults have ended, and all replicas are complete.
    have_faults_ended: bool,
    /// The topic whose committed records may be truncated now.
    exempt_topic_id: Option<Uuid>,
}

impl Replicas {
    pub(super) fn new(event_log: EventLog) -> Self {
        Self {
            event_log,
            committed: BTreeMap::new(),
            compared_up_to: BTreeMap::new(),
            log_dirs: BTreeMap::new(),
            leaders: BTreeMap::new(),
            newest_metadata_offset: -1,
            have_faults_ended: false,
            exempt_topic_id: None,
        }
    }

    /// Forgets the records of a topic that is about to lose some, and stops comparing them. `None`
    /// ends that.
    pub(super) fn exempt_topic(&mut self, topic: Option<Uuid>) {
        self.exempt_topic_id = topic;
        self.committed.retain(|id, _| Some(id.topic_id) != topic);
        self.compared_up_to.retain(|(_, id), _| Some(id.topic_id) != topic);
    }

    /// Forgets the metadata log, which an operator has replaced.
    pub(super) fn forget_metadata(&mut self) {
        self.committed.retain(|id, _| id.topic_id != Uuid::ONE);
        self.newest_metadata_offset = -1;
    }

    /// Compares all logs once more from their beginnings, after the end of all faults: earlier records may have been
    /// truncated and rewritten, and no committed record may be missing in the middle any more.
    pub(super) fn check_again(&mut self, machines: &[Machine]) {
        self.have_faults_ended = true;
        self.compared_up_to.clear();
        self.check(machines);
    }

    /// The committed batches of a partition that begin at these offsets.
    pub(super) fn committed(
        &self,
        id: &TopicIdPartition,
        offsets: Range<Offset>,
    ) -> Vec<(Offset, Committed)> {
        let batches =
            self.committed.get(id).into_iter().flat_map(|batches| batches.range(offsets.clone()));
        batches.map(|(offset, batch)| (*offset, *batch)).collect()
    }

    /// Checks the invariants in this file's header on all running nodes, for each open log and for
    /// the metadata log, and reports each violation.
    pub(super) fn check(&mut self, machines: &[Machine]) {
        for machine in machines {
            let Some(node) = &machine.node else { continue };
            let incarnation = node.incarnation_id();
            for replica in node.replicas().all() {
                let Some(view) = replica.open_view() else { continue };
                let is_compacted = replica.settings().log.compact;
                self.compare(
                    machine.id,
                    incarnation,
                    replica.id,
                    &view,
                    view.high_watermark(),
                    is_compacted,
                );

                // Count moves between log directories, to show that the run has exercised them.
                let log_dir = replica.log_dir();
                let previous_dir = self.log_dirs.insert((incarnation, replica.id), log_dir);
                if previous_dir.is_some_and(|previous| previous != log_dir) {
                    self.event_log.count(Event::Move, 1);
                }

                let (is_leader, _) = view.leadership();
                if is_leader {
                    self.check_sole_leader(machine.id, replica.id, &view);
                }
            }

            // The metadata log has the reserved topic id 1.
            if let Some(view) = node.quorum().view() {
                let id = TopicIdPartition { topic_id: Uuid::ONE, partition: 0 };
                let high_watermark = node.quorum().high_watermark();
                let is_compacted = false;
                self.compare(machine.id, incarnation, id, &view, high_watermark, is_compacted);
            }
        }

        // By the newest metadata, each in-sync replica must have all committed records.
        let images =
            machines.iter().filter_map(|machine| machine.node.as_ref()).map(|node| node.image());
        if let Some(image) = images.max_by_key(|image| image.provenance.offset) {
            self.check_candidates(machines, &image);
        }
    }

    /// Compares the batches that are newly committed in one log with those that any replica has
    /// shown at the same offsets. The first replica to show a batch defines it.
    fn compare(
        &mut self,
        node: NodeId,
        incarnation: Uuid,
        id: TopicIdPartition,
        view: &PartitionView,
        high_watermark: Offset,
        is_compacted: bool,
    ) {
        // Skip a topic whose committed records the scenario may truncate on purpose.
        if self.exempt_topic_id == Some(id.topic_id) {
            return;
        }
        let name = view.topic_partition();
        // Compaction rewrites a batch when it removes some of its records, so the checksums of such
        // logs are not compared. The coordinators' topics count as compacted.
        let is_compacted =
            is_compacted || (name.topic.starts_with("__") && name.topic != METADATA_TOPIC);

        // Continue where the last comparison of this log has ended, unless those records are
        // deleted.
        let from = self.compared_up_to.entry((incarnation, id)).or_default();
        *from = view.local_start_offset().max(*from);
        let committed = self.committed.entry(id).or_default();

        while *from < high_watermark {
            let read = view.read(*from, READ_BYTES, AT_LEAST_ONE_BATCH, high_watermark);
            // Read errors are skipped: they are faults that the simulation has injected.
            let Some(bytes) = read.ok().and_then(|data| data.to_vec().ok()) else { return };
            let before = *from;
            for batch in split(&bytes) {
                let Ok(batch) = batch else {
                    self.event_log.report_violation(format!(
                        "node {node} has damaged batches in {name} at {from}"
                    ));
                    return;
                };
                let header = batch.header();
                // After all faults, no committed batch may be missing before this one.
                let next = header.base_offset.max(*from);
                if self.have_faults_ended
                    && !is_compacted
                    && let Some((offset, _)) = committed.range(*from..next).next()
                {
                    self.event_log.report_violation(format!("node {node} lacks {name}@{offset}"));
                }

                let last = header.last_offset();
                let epoch = header.partition_leader_epoch;
                // A diskless log stores only a reference to the real batch. Use the real batch's
                // checksum, because remote and repaired segments have the real batch.
                let crc =
                    Reference::parse(&batch).ok().flatten().map_or(header.crc, |real| real.crc);
                let actual = (last, epoch, if is_compacted { 0 } else { crc });
                let expected = committed.entry(header.base_offset).or_insert(actual);
                if *expected != actual {
                    self.event_log.report_violation(format!(
                        "node {node} has {actual:?} in {name}@{}, and {expected:?} was committed",
                        header.base_offset
                    ));
                }
                *from = last + 1;
            }
            // Stop if the read has made no progress.
            if *from == before {
                return;
            }
        }
    }

    /// Records that a node leads a partition, and checks that the epoch has no other leader.
    fn check_sole_leader(&mut self, node: NodeId, id: TopicIdPartition, view: &PartitionView) {
        let name = view.topic_partition();
        let (_, epoch) = view.leadership();
        let first_seen = *self.leaders.entry((id, epoch)).or_insert(node);
        if first_seen != node {
            self.event_log.report_violation(format!(
                "{name} has leaders {first_seen} and {node} in epoch {epoch}"
            ));
        }
    }

    /// Checks that each replica that is in sync by `image`, the newest metadata of the running
    /// nodes, has all committed records. It must, because it may be elected at any time.
    fn check_candidates(&mut self, machines: &[Machine], image: &Image) {
        if image.provenance.offset < self.newest_metadata_offset {
            // The running nodes' metadata is outdated: only nodes that are down know the current in-sync sets.
            return;
        }
        self.newest_metadata_offset = image.provenance.offset;

        // A failing disk may lose records, and the controller learns of it only a little later. So
        // a node with such a disk is checked only after all faults have ended.
        for machine in
            machines.iter().filter(|machine| self.have_faults_ended || !machine.has_bad_disk)
        {
            let Some(node) = &machine.node else { continue };
            // Skip a restarted broker until the controller knows it: only its earlier incarnation
            // was in sync.
            let broker = image.cluster.broker(machine.id);
            if broker.is_none_or(|broker| broker.incarnation_id != node.incarnation_id()) {
                continue;
            }

            for replica in node.replicas().all() {
                let id = replica.id;
                let partition = image.topics.partition_by_id(id.topic_id, id.partition);
                if partition.is_none_or(|partition| !partition.is_in_sync(machine.id)) {
                    continue;
                }
                let committed = self.committed.get(&id).and_then(BTreeMap::last_key_value);
                let Some((_, (last, ..))) = committed else { continue };
                let Some(view) = replica.open_view() else { continue };
                let end = view.log_end_offset();
                if end <= *last {
                    self.event_log.report_violation(format!(
                        "{}: node {}, in sync, ends at {end}, and offset {last} was committed",
                        view.topic_partition(),
                        machine.id
                    ));
                }
            }
        }
    }
}
