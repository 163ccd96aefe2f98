//! Tiered storage in a run: the store with its faults, and the invariants that look into its objects.
//!
//! The objects are read directly from the store, without the remote log metadata: a node's claims about them are not
//! trusted.
//!
//! A diskless topic writes its batches straight to *shared objects* in the store, and its logs have
//! only *references* to them. In some runs the store loses an object, whose records are then
//! *excused*.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::clients::topics;
use crate::counts::Event;
use crate::event_log::EventLog;
use crate::home::{BEGINNING, Machine, Site};
use crate::known::KnownRecords;
use crate::replicas::{Committed, Replicas};
use crate::world::World;
use vltava_log::reference::{ObjectId, Reference};
use vltava_log::view::PartitionView;
use vltava_objects::object_store::{Faults, Memory};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Offset, TopicIdPartition, TopicPartition, Uuid};
use vltava_protocol::wire::records::split;

/// How long the leaders may take to upload their closed segments after all faults.
const COPYING_MAX: Duration = Duration::from_secs(180);
/// The most bytes of diskless batch references that one check resolves against the object store.
const READ_BYTES: usize = 16 << 20;
/// A read returns its first batch even if that is larger than `READ_BYTES`.
const AT_LEAST_ONE_BATCH: bool = true;
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a node repeats a request to the store.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(3);

/// The settings of nodes with tiered storage.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("remote.log.storage.system.enable", "true"),
    ("remote.log.storage.manager.class.name", "io.aiven.kafka.tieredstorage.RemoteStorageManager"),
    // The in-memory store replaces the configured one.
    (
        "rsm.config.storage.backend.class",
        "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    ),
    ("rsm.config.storage.root", "/bucket"),
    ("rsm.config.chunk.size", "65536"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
    ("rlmm.config.remote.log.metadata.consume.wait.ms", "10000"),
    ("remote.log.manager.task.interval.ms", "1500"),
    ("remote.log.manager.task.retry.backoff.max.ms", "3000"),
    ("diskless.linger.ms", "20"),
    ("diskless.cache.bytes", "200000"),
    ("diskless.sweep.interval.ms", "1500"),
    ("log.initial.task.delay.ms", "2000"),
    ("log.retention.check.interval.ms", "3000"),
];

/// The object store of a run, and how far the replicas were compared with it.
pub(super) struct Bucket {
    event_log: EventLog,
    pub(super) store: Memory,
    cluster_id: String,
    /// The local log start offset of each replica at its last check, by incarnation of its node.
    checked_local_starts: BTreeMap<(Uuid, TopicIdPartition), Offset>,
    /// The offset up to which each replica's diskless batch references were checked, by incarnation of its node.
    references_checked_up_to: BTreeMap<(Uuid, TopicIdPartition), Offset>,
}

impl Bucket {
    /// An empty store.
    pub(super) fn new(event_log: EventLog, site: &Site) -> Self {
        let store = Memory::new(Clock::simulated(BEGINNING, 0));
        let cluster_id = site.cluster_id.clone();
        Self {
            event_log,
            store,
            cluster_id,
            checked_local_starts: BTreeMap::new(),
            references_checked_up_to: BTreeMap::new(),
        }
    }

    /// Makes the next check begin with the first records again.
    pub(super) fn forget(&mut self) {
        self.checked_local_starts.clear();
        self.references_checked_up_to.clear();
    }

    /// The key of a shared object.
    pub(super) fn key_of(&self, object: ObjectId) -> String {
        format!("diskless/{}/{}", self.cluster_id, object.path())
    }

    /// Whether the object store has the batch that a diskless log's reference points to.
    fn has(&self, reference: &Reference) -> bool {
        self.store.object(&self.key_of(reference.object)).is_some_and(|object| {
            let bytes = object.get(reference.position as usize..).unwrap_or_default();
            split(bytes).flatten().next().is_some_and(|batch| batch.header().crc == reference.crc)
        })
    }

    /// Checks that the records that have left the disks since the last check are in complete remote
    /// segments, and that no log starts later than was asked for. With `is_final`, checks all
    /// records again.
    pub(super) fn check(
        &mut self,
        machines: &[Machine],
        replicas: &Replicas,
        known: &KnownRecords,
        is_final: bool,
    ) {
        if is_final {
            self.forget();
        }
        self.check_references(machines, known, is_final);

        for machine in machines {
            let Some(node) = &machine.node else { continue };
            for replica in node.replicas().all().iter().filter(|replica| replica.is_tiered()) {
                let Some(view) = replica.open_view() else { continue };
                let name = &replica.name;
                let first_undeleted = known.first_undeleted(&replica.name);
                let start = view.log_start_offset();
                let local_start = view.local_start_offset();
                if start > first_undeleted {
                    let id = machine.id;
                    self.event_log.report_violation(format!(
                        "{name} starts at {start} on node {id}, and {first_undeleted} was asked for"
                    ));
                }

                // The records from `from` to `local_start` have left this disk since the last
                // check.
                let previous_local_start = self
                    .checked_local_starts
                    .insert((node.incarnation_id(), replica.id), local_start);
                let from = previous_local_start.unwrap_or(0).max(first_undeleted);
                if from >= local_start {
                    continue;
                }

                self.event_log.count_if(Event::LocalDeletion, previous_local_start.is_some());
                let uploaded = self.batches(&view, replica.id, from);
                // A committed batch that has left the disk must be in a complete remote segment.
                let lost = replicas
                    .committed(&replica.id, from..local_start)
                    .into_iter()
                    .filter(|batch| !uploaded.contains(batch))
                    .find(|(offset, _)| !known.is_excused(name, *offset));
                if let Some((offset, _)) = lost {
                    let id = machine.id;
                    self.event_log.report_violation(format!(
                        "{name}@{offset} is neither on node {id} nor in a whole copy"
                    ));
                }
            }
        }
    }

    /// Checks that each new committed diskless reference leads to its batch, unless the records are deleted, in the
    /// lost object, or in a complete remote segment.
    fn check_references(&mut self, machines: &[Machine], known: &KnownRecords, is_final: bool) {
        for node in machines.iter().filter_map(|machine| machine.node.as_ref()) {
            for replica in node.replicas().all().iter().filter(|replica| replica.is_diskless()) {
                let Some(view) = replica.open_view() else { continue };
                let key = (node.incarnation_id(), replica.id);
                let name = &replica.name;
                // Continue where the last check has ended, but skip records that are deleted.
                let from = self
                    .references_checked_up_to
                    .get(&key)
                    .copied()
                    .unwrap_or(0)
                    .max(view.local_start_offset())
                    .max(known.first_undeleted(name));

                // Read errors are skipped: they are faults that the simulation has injected.
                let read =
                    view.read(from, READ_BYTES, AT_LEAST_ONE_BATCH, view.high_watermark()).ok();
                let bytes = read.and_then(|data| data.to_vec().ok()).unwrap_or_default();
                for batch in split(&bytes).flatten() {
                    let offset = batch.header().base_offset;
                    self.references_checked_up_to.insert(key, batch.header().next_offset());
                    let Ok(Some(reference)) = Reference::parse(&batch) else { continue };
                    self.event_log.count_if(Event::Reference, is_final);
                    let is_copied = || {
                        self.batches(&view, replica.id, offset)
                            .iter()
                            .any(|(base, _)| *base == offset)
                    };
                    if !self.has(&reference) && !known.is_excused(name, offset) && !is_copied() {
                        let path = reference.object.path();
                        self.event_log.report_violation(format!(
                            "{name}@{offset} refers to {path}, which is missing"
                        ));
                        return;
                    }
                }
            }
        }
    }

    /// Reads the intact batches from the offset `from` on in the complete remote segments of a
    /// partition. Returns the base offset of each, with its last offset, leader epoch and checksum.
    fn batches(
        &self,
        view: &PartitionView,
        id: TopicIdPartition,
        from: Offset,
    ) -> Vec<(Offset, Committed)> {
        let folder = format!("{}-{}/{}/", view.topic_partition().topic, id.topic_id, id.partition);
        let keys = self.store.keys();
        // A segment is complete once it has its manifest. Its files differ only in their endings.
        let stems = keys
            .iter()
            .filter(|key| key.starts_with(&folder))
            .filter_map(|key| key.strip_suffix(".rsm-manifest"));

        let mut batches = Vec::new();
        for bytes in stems.filter_map(|stem| self.store.object(&format!("{stem}.log"))) {
            for batch in split(&bytes).filter_map(Result::ok) {
                let header = batch.header();
                if header.last_offset() >= from && batch.check_crc().is_ok() {
                    let content = (header.last_offset(), header.partition_leader_epoch, header.crc);
                    batches.push((header.base_offset, content));
                }
            }
        }
        batches
    }
}

impl World {
    /// Makes the object store slow, busy or unavailable, lose its responses, or respond and store
    /// nothing: for one node or for all, until the faults are next repaired.
    pub(super) fn inject_store_fault(&mut self) {
        let kinds = [
            Faults { delay_max: Duration::from_millis(2_500), ..Faults::default() },
            Faults { busy_percent: 60, ..Faults::default() },
            Faults { lost_percent: 60, ..Faults::default() },
            Faults { is_away: true, ..Faults::default() },
            Faults { forgetful_percent: 30, ..Faults::default() },
            Faults { forgetful_percent: 100, ..Faults::default() },
        ];
        let faults = *self.random.choose(&kinds);
        // In half of the cases the fault hits one node, and otherwise all.
        let count = self.machines.len();
        let drawn = self.random.below(2 * count);
        let hits_one_node = drawn < count;
        let machines =
            if hits_one_node { &self.machines[drawn..=drawn] } else { &self.machines[..] };
        for machine in machines {
            self.event_log.note(format!("the store of node {} has {faults:?}", machine.id));
            machine.set_store_faults(faults);
        }
        self.event_log.count(Event::StoreFault, 1);
        self.event_log.count_if(Event::ForgetfulStore, faults.forgetful_percent > 0);
    }

    /// The log of the replica that leads a partition.
    pub(super) fn leader_view(&self, tp: &TopicPartition) -> Option<Arc<PartitionView>> {
        let nodes = self.machines.iter().filter_map(|machine| machine.node.as_ref());
        let mut replicas = nodes.filter_map(|node| node.replicas().find(tp));
        replicas.find(|replica| replica.leads())?.open_view()
    }

    /// Waits until the leaders have uploaded the segments that are closed now, and reports a
    /// violation if that takes too long. A partition whose upload is blocked by a lost object is
    /// skipped.
    pub(super) async fn wait_for_copies(&mut self) {
        for tp in topics::partitions(&self.site) {
            if !topics::is_tiered(&self.site, &tp.topic) || self.cannot_copy(&tp) {
                continue;
            }
            let active_start =
                self.leader_view(&tp).and_then(|view| Some(view.segments().last()?.base_offset()));
            let Some(closed_end) = active_start else { continue };

            let mut waited = Duration::ZERO;
            while self.uploaded_end(&tp) < Some(closed_end) && !self.event_log.has_findings() {
                self.run_for(CHECK_INTERVAL).await;
                waited += CHECK_INTERVAL;
                if waited >= COPYING_MAX {
                    self.event_log.report_violation(format!(
                        "{tp} is not uploaded up to {closed_end} after all faults"
                    ));
                }
            }
        }

        let manifests =
            self.bucket.store.keys().into_iter().filter(|key| key.ends_with(".rsm-manifest"));
        self.event_log.count(Event::Copy, manifests.count());
    }

    /// The offset up to which the leader of a partition has uploaded or deleted its records. `None`
    /// without a leader, or before its first upload.
    fn uploaded_end(&self, tp: &TopicPartition) -> Option<Offset> {
        let view = self.leader_view(tp)?;
        let last_uploaded = view.highest_remote_offset()?;
        Some(view.log_start_offset().max(last_uploaded + 1))
    }
}
