//! Tracks which partitions of a group have state at the share coordinator: initializing, initialized, or being deleted.
//!
//! ```text
//!              a member subscribes                the coordinator has it
//!   (nothing) ─────────────────────▶ initializing ───────────────────────▶ initialized
//!       ▲ ◀──────────────────────────────╯ it has refused                      │ offsets or the group are deleted
//!       ╰──────────────────────────────── deleting ◀───────────────────────────╯
//! ```
//!
//! Only initialized partitions are assigned. This module makes no decisions about members.

use std::collections::{BTreeMap, BTreeSet};

use vltava_metadata::Image;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::types::{OFFSETS_TOPIC, PartitionId, TopicId};

pub(crate) type Partitions = BTreeMap<TopicId, BTreeSet<PartitionId>>;

/// The partitions of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicState {
    pub(crate) name: String,
    pub(crate) partitions: BTreeSet<PartitionId>,
}

/// The partitions of a group with state at the share coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct States {
    /// The partitions whose initialization was requested.
    pub(crate) initializing: BTreeMap<TopicId, TopicState>,
    /// The partitions that have state.
    pub(crate) initialized: BTreeMap<TopicId, TopicState>,
    /// The names of topics whose state is to be deleted.
    pub(crate) deleting: BTreeMap<TopicId, String>,
}

impl States {
    /// The partitions of `topic` that are not initialized and for which `is_waiting` is false, or
    /// `None` if there are none.
    pub(crate) fn missing(
        &self,
        topic: &TopicImage,
        is_waiting: impl Fn(PartitionId) -> bool,
    ) -> Option<TopicState> {
        let initialized = self.initialized.get(&topic.id);
        let partitions: BTreeSet<PartitionId> = topic
            .partitions
            .iter()
            .map(|(id, _)| id)
            .filter(|id| {
                !initialized.is_some_and(|initialized| initialized.partitions.contains(id))
            })
            .filter(|id| !is_waiting(*id))
            .collect();
        let name = topic.name.as_ref().into();
        (!partitions.is_empty()).then_some(TopicState { name, partitions })
    }

    /// Whether any partition of the topic is initialized or initializing.
    pub(crate) fn knows_topic(&self, topic: TopicId) -> bool {
        self.initialized.contains_key(&topic) || self.initializing.contains_key(&topic)
    }

    /// Records a request to initialize the state of these partitions.
    pub(crate) fn mark_initializing(&mut self, topics: BTreeMap<TopicId, TopicState>) {
        for (id, topic) in topics {
            self.deleting.remove(&id);
            add(&mut self.initializing, id, topic);
        }
    }

    /// Marks these partitions as initialized. Those that were not initializing are left out: their state may have been
    /// deleted since.
    pub(crate) fn mark_initialized(&mut self, partitions: &Partitions) {
        for (id, partitions) in partitions {
            let Some(waiting) = self.initializing.get(id) else { continue };
            let initialized = waiting.partitions.intersection(partitions).copied().collect();
            let initialized = TopicState { name: waiting.name.clone(), partitions: initialized };
            if !initialized.partitions.is_empty() {
                add(&mut self.initialized, *id, initialized);
            }
        }
        self.stop_initializing(partitions);
    }

    /// Stops waiting for the initialization of these partitions.
    pub(crate) fn stop_initializing(&mut self, partitions: &Partitions) {
        for (id, partitions) in partitions {
            if let Some(topic) = self.initializing.get_mut(id) {
                topic.partitions.retain(|partition| !partitions.contains(partition));
            }
        }
        self.initializing.retain(|_, topic| !topic.partitions.is_empty());
    }

    /// Forgets deleted topics, and returns whether there were any. An image without the offsets topic is older than the
    /// group; then only topics that were in the image `before` count as deleted.
    pub(crate) fn forget_deleted(&mut self, before: &Image, image: &Image) -> bool {
        let is_old = image.topics.id(OFFSETS_TOPIC).is_none();
        let exists = |id: &TopicId| {
            image.topics.by_id(*id).is_some() || (is_old && before.topics.by_id(*id).is_none())
        };

        let count_before = self.topic_count();
        self.initializing.retain(|id, _| exists(id));
        self.initialized.retain(|id, _| exists(id));
        self.deleting.retain(|id, _| exists(id));
        self.topic_count() != count_before
    }

    fn topic_count(&self) -> usize {
        self.initializing.len() + self.initialized.len() + self.deleting.len()
    }

    /// For a group deletion: marks the state of all partitions as to be deleted, and returns those partitions.
    pub(crate) fn delete_all(&mut self, image: &Image) -> Partitions {
        let mut to_delete = Partitions::new();
        for (id, topic) in self.initialized.iter().chain(&self.initializing) {
            to_delete.entry(*id).or_default().extend(&topic.partitions);
        }
        // Only the names of topics in an unfinished deletion are stored, so take all their
        // partitions.
        for id in self.deleting.keys() {
            to_delete.entry(*id).or_default().extend(partitions_of(*id, image));
        }

        let with_state = std::mem::take(&mut self.initialized)
            .into_iter()
            .chain(std::mem::take(&mut self.initializing));
        self.deleting.extend(with_state.map(|(id, topic)| (id, topic.name)));
        to_delete.retain(|_, partitions| !partitions.is_empty());
        to_delete
    }

    /// Marks the state of a topic as to be deleted, and returns its partitions; none if it has no
    /// state.
    pub(crate) fn delete(
        &mut self,
        topic: TopicId,
        image: &Image,
    ) -> Option<BTreeSet<PartitionId>> {
        if let Some(mut state) = self.initialized.remove(&topic) {
            let waiting = self.initializing.remove(&topic);
            state.partitions.extend(waiting.into_iter().flat_map(|waiting| waiting.partitions));
            self.deleting.insert(topic, state.name);
            return Some(state.partitions);
        }
        self.deleting.contains_key(&topic).then(|| partitions_of(topic, image).collect())
    }
}

fn partitions_of(topic: TopicId, image: &Image) -> impl Iterator<Item = PartitionId> {
    image
        .topics
        .by_id(topic)
        .into_iter()
        .flat_map(|topic| topic.partitions.iter().map(|(id, _)| id))
}

fn add(topics: &mut BTreeMap<TopicId, TopicState>, id: TopicId, more: TopicState) {
    let topic = topics.entry(id).or_default();
    topic.name = more.name;
    topic.partitions.extend(more.partitions);
}
