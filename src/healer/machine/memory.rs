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
    pub(super) fn add(&mut self, place: &TopicPartition, past: Past) {
        self.past.entry(place.clone()).or_default().push(past);
    }

    pub(super) fn rest(&mut self, place: &TopicPartition, now: Millis) {
        self.rests.insert(place.clone(), now + REST_MS);
    }

    pub(super) fn expire(&mut self, now: Millis) {
        self.rests.retain(|_, end| *end > now);
        self.past.retain(|_, moves| {
            moves.retain(|past| now - past.at < KEPT_MS);
            !moves.is_empty()
        });
    }

    pub(super) fn is_resting(&self, place: &TopicPartition) -> bool {
        self.rests.contains_key(place)
    }

    pub(super) fn of(&self, place: &TopicPartition) -> &[Past] {
        self.past.get(place).map_or(&[], Vec::as_slice)
    }

    pub(super) fn has_left(&self, place: &TopicPartition, id: NodeId) -> bool {
        self.of(place).iter().any(|past| past.left == id)
    }

    /// The moves that have ended after `since`, with their sources and targets.
    pub(super) fn latest(&self, since: Millis) -> Vec<(&TopicPartition, NodeId, NodeId)> {
        let mut latest: Vec<(&TopicPartition, NodeId, NodeId)> = Vec::new();
        for (place, moves) in &self.past {
            let recent = moves.iter().filter(|past| past.at > since);
            latest.extend(recent.filter_map(|past| Some((place, past.left, past.reached?))));
        }
        latest
    }
}
