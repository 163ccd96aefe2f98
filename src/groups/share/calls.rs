//! The requests to the share coordinator that may still be open, as the group's coordinator knows them.
//!
//! The share coordinator may carry out a request late: after the next one, or when another node coordinates the group
//! already. Three rules keep late requests away from partitions that members read:
//!
//! * Each request to begin a partition's state has a higher epoch than the one before. The share coordinator refuses a
//!   lower one.
//! * Only the answer to the latest request counts.
//! * While a request may be open, no member gets the partition, and offsets are neither set nor deleted.
//!
//! Nothing of this is written. A new shard takes what its predecessor has asked for as open.

use std::collections::BTreeMap;

use super::states::{Partitions, States};
use vltava_protocol::types::{Millis, PartitionId, TopicId};

/// How long a request may be open, in milliseconds. The persister tries for 15 s, and the last try takes some time.
pub(super) const OPEN_MS: Millis = 30_000;

/// The latest request to begin the state of a partition.
#[derive(Clone, Copy)]
struct Begin {
    /// When it was sent; none after its answer.
    open_since: Option<Millis>,
    /// Its epoch; none if a former shard has sent it.
    epoch: Option<i32>,
}

/// The latest requests about the partitions of one group.
#[derive(Clone, Default)]
pub(crate) struct Calls {
    begins: BTreeMap<(TopicId, PartitionId), Begin>,
    /// When the deletion of a topic's state was asked for.
    deletions: BTreeMap<TopicId, Millis>,
    /// When the last request was sent that another has replaced before its answer. Only the epochs of this group keep
    /// it from doing harm, so the group must outlive it.
    replaced: Option<Millis>,
    /// Whether it is known what a former shard has asked for.
    is_complete: bool,
}

/// Whether a request of the time `since` may be open. A clock that was set back ends the wait.
fn may_be_open(since: Millis, now: Millis) -> bool {
    (since..since.saturating_add(OPEN_MS)).contains(&now)
}

fn each(partitions: &Partitions) -> impl Iterator<Item = (TopicId, PartitionId)> {
    partitions.iter().flat_map(|(topic, ids)| ids.iter().map(|id| (*topic, *id)))
}

impl Calls {
    /// Takes what a former shard has asked for as open from now on. Only the first call has an effect.
    pub(super) fn inherit(&mut self, states: &States, now: Millis) {
        if std::mem::replace(&mut self.is_complete, true) {
            return;
        }
        let begin = Begin { open_since: Some(now), epoch: None };
        for (topic, state) in &states.initializing {
            for id in &state.partitions {
                self.begins.entry((*topic, *id)).or_insert(begin);
            }
        }
        for topic in states.deleting.keys() {
            self.deletions.entry(*topic).or_insert(now);
        }
        // It may have asked more than once.
        self.replaced = self.begins.values().next().map(|_| now);
    }

    /// The share coordinator is asked to begin the state of these partitions.
    pub(super) fn begin(&mut self, partitions: &Partitions, epoch: i32, now: Millis) {
        self.is_complete = true;
        let begin = Begin { open_since: Some(now), epoch: Some(epoch) };
        for partition in each(partitions) {
            let replaced = self.begins.insert(partition, begin);
            self.replaced = self.replaced.max(replaced.and_then(|replaced| replaced.open_since));
        }
    }

    /// The partitions for which the answer to a request of this epoch counts. They are open no longer. Whether a former
    /// shard has sent others after it follows from the group's present epoch, `group_epoch`.
    pub(super) fn answered(
        &mut self,
        mut partitions: Partitions,
        epoch: i32,
        group_epoch: i32,
    ) -> Partitions {
        for (topic, ids) in &mut partitions {
            ids.retain(|id| match self.begins.get_mut(&(*topic, *id)) {
                Some(begin) if begin.epoch.unwrap_or(group_epoch) == epoch => {
                    *begin = Begin { open_since: None, epoch: Some(epoch) };
                    true
                }
                _ => false,
            });
        }
        partitions.retain(|_, ids| !ids.is_empty());
        partitions
    }

    /// Whether this shard waits for an answer about the partition. It asks again after `retry_ms`, but not while the
    /// first request may be open.
    pub(super) fn awaits(
        &self,
        partition: (TopicId, PartitionId),
        retry_ms: Millis,
        now: Millis,
    ) -> bool {
        let begin = self.begins.get(&partition).filter(|begin| begin.epoch.is_some());
        let since = begin.and_then(|begin| begin.open_since);
        since.is_some_and(|since| {
            (since..since.saturating_add(retry_ms.max(OPEN_MS))).contains(&now)
        })
    }

    /// Whether the share coordinator may still begin the partition's state.
    pub(super) fn may_begin(&self, partition: (TopicId, PartitionId), now: Millis) -> bool {
        let since = self.begins.get(&partition).and_then(|begin| begin.open_since);
        since.is_some_and(|since| may_be_open(since, now))
    }

    /// Whether a request for one of these partitions has had this epoch, or an unknown one.
    pub(super) fn had_epoch(&self, partitions: &Partitions, epoch: i32) -> bool {
        let mut known = each(partitions).filter_map(|partition| self.begins.get(&partition));
        known.any(|begin| begin.epoch.is_none_or(|latest| latest >= epoch))
    }

    /// The share coordinator is asked to delete the state of these topics.
    pub(super) fn delete(&mut self, topics: impl Iterator<Item = TopicId>, now: Millis) {
        self.is_complete = true;
        self.deletions.extend(topics.map(|topic| (topic, now)));
    }

    /// The share coordinator has answered.
    pub(super) fn deleted(&mut self, topic: TopicId) {
        self.deletions.remove(&topic);
    }

    /// Whether the share coordinator may still delete state. The group itself may be deleted then.
    pub(super) fn may_delete(&self, now: Millis) -> bool {
        self.deletions.values().any(|since| may_be_open(*since, now))
    }

    /// Whether any request may be open.
    pub(super) fn are_open(&self, now: Millis) -> bool {
        let begins = self.begins.values().filter_map(|begin| begin.open_since);
        let mut all = begins.chain(self.deletions.values().copied()).chain(self.replaced);
        all.any(|since| may_be_open(since, now))
    }

    /// Forgets topics that do not exist.
    pub(super) fn keep(&mut self, exists: impl Fn(TopicId) -> bool) {
        self.begins.retain(|(topic, _), _| exists(*topic));
        self.deletions.retain(|topic, _| exists(*topic));
    }
}
