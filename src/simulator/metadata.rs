//! Invariants of the metadata: each epoch of the quorum has one leader, and no node forgets an epoch; no node's
//! metadata goes back while it runs, and all nodes have the same metadata at one offset; only unfenced brokers lead
//! partitions, or share an in-sync set with others.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::event_log::EventLog;
use crate::home::Machine;
use vltava_metadata::Image;
use vltava_node::embedded::Node;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, TopicIdPartition, TopicPartition, Uuid};

/// Checks the invariants of the metadata.
pub(super) struct Metadata {
    event_log: EventLog,
    leaders: BTreeMap<LeaderEpoch, NodeId>,
    /// The newest epoch of the quorum that each node has shown.
    epochs: BTreeMap<NodeId, LeaderEpoch>,
    /// The offset of the newest image of each incarnation of a node.
    published_offsets: BTreeMap<Uuid, Offset>,
    /// The first image of each offset that a node has published.
    images: BTreeMap<Offset, Arc<Image>>,
    /// The offset of the newest metadata image of any node, and the state of each partition in it.
    newest_offset: Offset,
    partitions: BTreeMap<TopicIdPartition, String>,
}

impl Metadata {
    pub(super) fn new(event_log: EventLog) -> Self {
        Self {
            event_log,
            leaders: BTreeMap::new(),
            epochs: BTreeMap::new(),
            published_offsets: BTreeMap::new(),
            images: BTreeMap::new(),
            newest_offset: -1,
            partitions: BTreeMap::new(),
        }
    }

    /// Forgets the state of a node that has a new disk, and may start from scratch.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.epochs.remove(&node);
    }

    /// The leader of a partition in the newest metadata that any node has had.
    pub(super) fn leader(&self, tp: &TopicPartition) -> Option<NodeId> {
        self.newest()?.topics.partition(&tp.topic, tp.partition)?.leader()
    }

    /// The newest metadata that any node has had.
    pub(super) fn newest(&self) -> Option<&Image> {
        self.images.last_key_value().map(|(_, image)| &**image)
    }

    /// Checks the invariants in this file's header on all running nodes, and reports each
    /// violation.
    pub(super) fn check(&mut self, machines: &[Machine]) {
        for machine in machines {
            let Some(node) = &machine.node else { continue };
            self.check_epoch(machine, node);
            self.check_sole_leader(node);

            let offset = node.image().provenance.offset;
            let previous =
                self.published_offsets.insert(node.incarnation_id(), offset).unwrap_or(-1);
            if offset < previous {
                self.event_log.report_violation(format!(
                    "the metadata of node {} went back from {previous} to {offset}",
                    machine.id
                ));
            }
            // Check each image of a node only once.
            if offset > previous {
                self.check_partitions(machine.id, &node.image());
                // All nodes must have the same metadata at one offset.
                self.compare(machine.id, node.image());
            }
            // Log the changes of partitions, for the report of a failed run.
            if offset > self.newest_offset {
                self.newest_offset = offset;
                self.note_changes(&node.image());
            }
        }
    }

    /// Checks that the quorum's leader, as `node` knows it, is the only leader of its epoch.
    fn check_sole_leader(&mut self, node: &Node) {
        let leadership = node.quorum().leader_and_epoch();
        let Some(leader) = leadership.leader_id else { return };
        let first_seen = *self.leaders.entry(leadership.epoch).or_insert(leader);
        if first_seen != leader {
            self.event_log.report_violation(format!(
                "epoch {} of the quorum has leaders {first_seen} and {leader}",
                leadership.epoch
            ));
        }
    }

    /// Compares a node's metadata with the first image that any node published at the same offset. One of them may have
    /// been built from a snapshot, and the other from the log.
    fn compare(&mut self, node: NodeId, image: Arc<Image>) {
        let offset = image.provenance.offset;
        let first_image = self.images.entry(offset).or_insert_with(|| Arc::clone(&image));
        if Arc::ptr_eq(first_image, &image) {
            return;
        }

        let records = |image: &Image| image.to_records(image.features.metadata_version());
        let expected = records(first_image);
        let actual = records(&image);
        if expected != actual {
            let index = expected.iter().zip(&actual).take_while(|(a, b)| a == b).count();
            self.event_log.report_violation(format!(
                "the metadata of node {node} at {offset} have {:?}, and were {:?}",
                actual.get(index),
                expected.get(index)
            ));
        }
    }

    /// Writes a note for each partition whose leader, in-sync set or replicas have changed.
    fn note_changes(&mut self, image: &Image) {
        for topic in image.topics.iter() {
            for (id, partition) in topic.partitions.iter() {
                let key = TopicIdPartition { topic_id: topic.id, partition: id };
                let state = format!(
                    "{}-{id}: leader {} in epoch {}, in sync {:?}, eligible {:?}, of {:?}",
                    topic.name,
                    partition.leader,
                    partition.leader_epoch,
                    partition.isr,
                    partition.elr,
                    partition.replicas
                );
                if self.partitions.get(&key) != Some(&state) {
                    self.event_log.note(format!("  {state}"));
                    self.partitions.insert(key, state);
                }
            }
        }
    }

    /// Checks that no node forgets its quorum epoch, and so could vote twice. Skips nodes with a failing disk.
    fn check_epoch(&mut self, machine: &Machine, node: &Node) {
        if node.quorum().view().is_none() || machine.has_bad_disk {
            return;
        }
        let epoch = node.quorum().leader_and_epoch().epoch;
        let previous = self.epochs.insert(machine.id, epoch).unwrap_or(epoch);
        if epoch < previous {
            self.event_log.report_violation(format!(
                "node {} is in epoch {epoch} of the quorum, and was in {previous}",
                machine.id
            ));
        }
    }

    /// Checks that no fenced broker leads a partition, or shares an in-sync set, in the image of
    /// `node`.
    fn check_partitions(&self, node: NodeId, image: &Image) {
        for topic in image.topics.iter() {
            for (id, partition) in topic.partitions.iter() {
                if partition.leader().is_some_and(|leader| !image.cluster.is_alive(leader)) {
                    self.event_log.report_violation(format!(
                        "{}-{id} is led by {}, which is fenced, in the metadata of node {node}",
                        topic.name, partition.leader
                    ));
                }

                // The last replica stays in the in-sync set even if it is fenced: it has the data.
                if partition.isr.len() > 1
                    && partition.isr.iter().any(|member| !image.cluster.is_alive(*member))
                {
                    self.event_log.report_violation(format!(
                        "{}-{id} has {:?} in sync, and one of them is fenced, in the metadata of node {node}",
                        topic.name, partition.isr
                    ));
                }
            }
        }
    }
}
