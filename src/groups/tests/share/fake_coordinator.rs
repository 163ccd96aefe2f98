//! A share coordinator for random histories. It carries out requests in any order, within the time for which they may
//! be open, and its answers may get lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::share::initialize::Outcome;
use crate::share::states::Partitions;
use vltava_metadata::Image;
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, PartitionId, TopicId};
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;

/// How long a request may be open, in milliseconds.
const OPEN_MS: Millis = 25_000;

pub(super) type Partition = (TopicId, PartitionId);

#[derive(Debug)]
pub(super) enum Call {
    Begin {
        epoch: i32,
        partitions: BTreeSet<Partition>,
    },
    /// A request to delete state, for the deletion of offsets or of the whole group.
    Delete {
        partitions: BTreeSet<Partition>,
        is_whole: bool,
    },
}

/// The fake share coordinator's response to a request.
#[derive(Debug)]
pub(super) enum Answer {
    Begun(Outcome),
    Deleted { topics: Vec<TopicId>, is_whole: bool },
}

/// A fake share coordinator, which tracks the state epoch of each partition of one group.
#[derive(Debug, Default)]
pub(super) struct FakeShareCoordinator {
    pub(super) states: BTreeMap<Partition, i32>,
    open: Vec<(Millis, Call)>,
}

impl FakeShareCoordinator {
    pub(super) fn begin(&mut self, request: &InitializeShareGroupStateRequest, now: Millis) {
        let topics = request.topics.iter();
        let each =
            topics.flat_map(|topic| topic.partitions.iter().map(|one| (topic.topic_id, one)));
        let partitions = each.clone().map(|(topic, one)| (topic, one.partition)).collect();
        let epoch = each.map(|(_, one)| one.state_epoch).max().expect("a partition");
        self.open.push((now, Call::Begin { epoch, partitions }));
    }

    pub(super) fn delete(
        &mut self,
        request: &DeleteShareGroupStateRequest,
        is_whole: bool,
        now: Millis,
    ) {
        let topics = request.topics.iter();
        let each = topics
            .flat_map(|topic| topic.partitions.iter().map(|one| (topic.topic_id, one.partition)));
        self.open.push((now, Call::Delete { partitions: each.collect(), is_whole }));
    }

    /// Forgets requests whose time is over, and the states of deleted topics.
    pub(super) fn tidy(&mut self, image: &Image, now: Millis) {
        // A deleted topic never comes back, but in these histories another one may have its id.
        let exists = |(topic, _): &Partition| image.topics.by_id(*topic).is_some();
        for (_, call) in &mut self.open {
            let (Call::Begin { partitions, .. } | Call::Delete { partitions, .. }) = call;
            partitions.retain(exists);
        }
        self.open.retain(|(since, _)| now - since < OPEN_MS);
        self.states.retain(|partition, _| exists(partition));
    }

    /// Carries out one of the open requests. `is_used` tells whether a member has a partition.
    pub(super) fn work(
        &mut self,
        image: &Image,
        is_used: impl Fn(&Partition) -> bool,
        dice: &mut Random,
    ) -> Option<Answer> {
        if self.open.is_empty() {
            return None;
        }
        let (_, call) = self.open.remove(dice.below(self.open.len()));
        let exists = |(topic, id): &Partition| image.topics.partition_by_id(*topic, *id).is_some();
        match call {
            Call::Begin { epoch, partitions } => {
                let mut outcome = Outcome { epoch, ..Outcome::default() };
                for partition in partitions {
                    let known = self.states.get(&partition).copied();
                    let is_fenced = known.is_some_and(|known| known > epoch);
                    let is_begun = !is_fenced && exists(&partition);
                    if is_begun {
                        assert!(!is_used(&partition), "a state is replaced that members use");
                        self.states.insert(partition, epoch);
                    }
                    outcome.fenced_by = outcome.fenced_by.max(known.filter(|_| is_fenced));
                    let into =
                        if is_begun { &mut outcome.initialized } else { &mut outcome.refused };
                    add(into, partition);
                }
                Some(Answer::Begun(outcome))
            }
            Call::Delete { partitions, is_whole } => {
                for partition in &partitions {
                    assert!(!is_used(partition), "a state is deleted that members use");
                    self.states.remove(partition);
                }
                let topics: BTreeSet<TopicId> =
                    partitions.iter().map(|(topic, _)| *topic).collect();
                Some(Answer::Deleted { topics: topics.into_iter().collect(), is_whole })
            }
        }
    }
}

fn add(partitions: &mut Partitions, (topic, id): Partition) {
    partitions.entry(topic).or_default().insert(id);
}
