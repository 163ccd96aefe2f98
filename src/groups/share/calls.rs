//! Tracks the group coordinator's requests to the share coordinator that may still be in flight ("open").
//!
//! The share coordinator may carry out a request late: after the next one, or when another node coordinates the group
//! already. Three rules keep late requests away from partitions that members read:
//!
//! * Each request to initialize a partition's state has a higher epoch than the one before. The share coordinator
//!   refuses a lower one.
//! * Only the answer to the latest request counts.
//! * While a request may be open, no member gets the partition, and offsets are neither set nor deleted.
//!
//! Open requests are tracked only in memory. A new shard treats its predecessor's requests as still open.

use std::collections::BTreeMap;

use super::states::{Partitions, States};
use vltava_protocol::types::{Millis, PartitionId, TopicId};

/// How long a request may be open, in milliseconds. The persister tries for 15 s, and the last try takes some time.
pub(super) const OPEN_MS: Millis = 30_000;

/// The latest request to initialize the state of a partition.
#[derive(Clone, Copy)]
struct Begin {
    /// When the request was sent; none once it is answered.
    open_since: Option<Millis>,
    /// The request's state epoch; none if a previous shard sent it.
    epoch: Option<i32>,
}

/// The latest requests about the partitions of one group.
#[derive(Clone, Default)]
pub(crate) struct Calls {
    begins: BTreeMap<(TopicId, PartitionId), Begin>,
    /// The time at which the deletion of each topic's state was requested.
    deletions: BTreeMap<TopicId, Millis>,
    /// When the last request was sent that was superseded before its answer. Only this group's epochs fence it, so the
    /// group must not be deleted while it may be open.
    replaced: Option<Millis>,
    /// Whether the previous shard's requests have been taken over.
    is_complete: bool,
}

/// Whether a request sent at `since` may still be open. A clock that was set back ends the wait.
fn may_be_open(since: Millis, now: Millis) -> bool {
    (since..since.saturating_add(OPEN_MS)).contains(&now)
}

fn each(partitions: &Partitions) -> impl Iterator<Item = (TopicId, PartitionId)> {
    partitions.iter().flat_map(|(topic, ids)| ids.iter().map(|id| (*topic, *id)))
}

impl Calls {
    /// Treats the previous shard's requests as open from now on. Only the first call has an effect.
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
        // The previous shard may have sent more than one request.
        self.replaced = self.begins.values().next().map(|_| now);
    }

    /// Records a request to initialize the state of these partitions.
    pub(super) fn begin(&mut self, partitions: &Partitions, epoch: i32, now: Millis) {
        self.is_complete = true;
        let begin = Begin { open_since: Some(now), epoch: Some(epoch) };
        for partition in each(partitions) {
            let replaced = self.begins.insert(partition, begin);
            self.replaced = self.replaced.max(replaced.and_then(|replaced| replaced.open_since));
        }
    }

    /// Closes the requests of this epoch, and returns the partitions for which the answer counts. For requests of a
    /// previous shard, it counts only if its epoch is still `group_epoch`.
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

    /// Whether the share coordinator may still initialize the partition's state.
    pub(super) fn may_begin(&self, partition: (TopicId, PartitionId), now: Millis) -> bool {
        let since = self.begins.get(&partition).and_then(|begin| begin.open_since);
        since.is_some_and(|since| may_be_open(since, now))
    }

    /// Whether a request for one of these partitions has used this epoch, a higher one, or an unknown one.
    pub(super) fn had_epoch(&self, partitions: &Partitions, epoch: i32) -> bool {
        let mut known = each(partitions).filter_map(|partition| self.begins.get(&partition));
        known.any(|begin| begin.epoch.is_none_or(|latest| latest >= epoch))
    }

    /// Records a request to delete the state of these topics.
    pub(super) fn delete(&mut self, topics: impl Iterator<Item = TopicId>, now: Millis) {
        self.is_complete = true;
        self.deletions.extend(topics.map(|topic| (topic, now)));
    }

    /// Records that the share coordinator has answered the deletion of this topic's state.
    pub(super) fn deleted(&mut self, topic: TopicId) {
        self.deletions.remove(&topic);
    }

    /// Whether a request to delete state may still be in flight. The group itself may be deleted meanwhile.
    pub(super) fn may_delete(&self, now: Millis) -> bool {
        self.deletions.values().any(|since| may_be_open(*since, now))
    }

    /// Whether any request to the share coordinator may still be in flight.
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
