//! The moves of the last day, which keep partitions from going back and forth.

use std::collections::BTreeMap;

use vltava_protocol::types::{Millis, NodeId, TopicPartition};

/// How long a move is remembered.
const KEPT_MS: Millis = 24 * 3_600_000;
/// How long a partition stays as it is after a person has cancelled its move, or the controller has refused it.
const REST_MS: Millis = 600_000;

/// A move that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Past {
    pub(super) at: Millis,
    /// The broker that lost the replica, or that could not take it.
    pub(super) left: NodeId,
    /// The broker that received the replica, if any.
    pub(super) reached: Option<NodeId>,
}

/// The recent moves of each partition.
#[derive(Debug, Default)]
pub(super) struct Memory {
    past: BTreeMap<TopicPartition, Vec<Past>>,
    /// Until when each partition must not be moved.
    rests: BTreeMap<TopicPartition, Millis>,
}

impl Memory {
    pub(super) fn add(&mut self, topic_partition: &TopicPartition, past: Past) {
        self.past.entry(topic_partition.clone()).or_default().push(past);
    }

    /// Keeps the partition from being moved for `REST_MS`.
    pub(super) fn rest(&mut self, topic_partition: &TopicPartition, now: Millis) {
        self.rests.insert(topic_partition.clone(), now + REST_MS);
    }

    pub(super) fn expire(&mut self, now: Millis) {
        self.rests.retain(|_, end| *end > now);
        self.past.retain(|_, moves| {
            moves.retain(|past| now - past.at < KEPT_MS);
            !moves.is_empty()
        });
    }

    pub(super) fn is_resting(&self, topic_partition: &TopicPartition) -> bool {
        self.rests.contains_key(topic_partition)
    }

    /// The partition's moves of the last day, the oldest first.
    pub(super) fn past_moves(&self, topic_partition: &TopicPartition) -> &[Past] {
        self.past.get(topic_partition).map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_left(&self, topic_partition: &TopicPartition, id: NodeId) -> bool {
        self.past_moves(topic_partition).iter().any(|past| past.left == id)
    }

    /// The moves that have ended after `since`, with their sources and targets.
    pub(super) fn latest(&self, since: Millis) -> Vec<(&TopicPartition, NodeId, NodeId)> {
        let mut latest: Vec<(&TopicPartition, NodeId, NodeId)> = Vec::new();
        for (topic_partition, moves) in &self.past {
            let recent = moves.iter().filter(|past| past.at > since);
            latest.extend(
                recent.filter_map(|past| Some((topic_partition, past.left, past.reached?))),
            );
        }
        latest
    }
}
