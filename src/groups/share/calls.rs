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
struct Initialization {
    /// When the request was sent; none once it is answered.
    open_since: Option<Millis>,
    /// The request's state epoch; none if a previous shard sent it.
    epoch: Option<i32>,
}

/// The latest requests about the partitions of one group.
#[derive(Clone, Default)]
pub(crate) struct Calls {
    initializations: BTreeMap<(TopicId, PartitionId), Initialization>,
    /// The time at which the deletion of each topic's state was requested.
    deletions: BTreeMap<TopicId, Millis>,
    /// The send time of the latest request that was superseded before it was answered. Only this
    /// group's epochs fence such a request, so the group must not be deleted while it may be open.
    replaced: Option<Millis>,
    /// Whether the previous shard's requests have been taken over.
    has_inherited: bool,
}

/// Whether a request sent at `since` may still be open. A clock that was set back ends the wait.
fn may_be_open(since: Millis, now: Millis) -> bool {
    (since..since.saturating_add(OPEN_MS)).contains(&now)
}

fn flatten_partitions(partitions: &Partitions) -> impl Iterator<Item = (TopicId, PartitionId)> {
    partitions.iter().flat_map(|(topic, ids)| ids.iter().map(|id| (*topic, *id)))
}

impl Calls {
    /// Treats the previous shard's requests as open from now on. Only the first call has an effect.
    pub(super) fn inherit(&mut self, states: &States, now: Millis) {
        if std::mem::replace(&mut self.has_inherited, true) {
            return;
        }

        let request = Initialization { open_since: Some(now), epoch: None };
        for (topic, state) in &states.initializing {
            for id in &state.partitions {
                self.initializations.entry((*topic, *id)).or_insert(request);
            }
        }
        for topic in states.deleting.keys() {
            self.deletions.entry(*topic).or_insert(now);
        }

        // The previous shard may have sent more than one request.
        self.replaced = if self.initializations.is_empty() { None } else { Some(now) };
    }

    /// Records a request to initialize the state of these partitions.
    pub(super) fn record_initialization(
        &mut self,
        partitions: &Partitions,
        epoch: i32,
        now: Millis,
    ) {
        self.has_inherited = true;
        let request = Initialization { open_since: Some(now), epoch: Some(epoch) };
        for partition in flatten_partitions(partitions) {
            let replaced = self.initializations.insert(partition, request);
            self.replaced = self.replaced.max(replaced.and_then(|replaced| replaced.open_since));
        }
    }

    /// Records the answer to the initialization of `partitions` in `epoch`, and returns those
    /// partitions for which it was the latest request. For requests of a previous shard, whose
    /// epoch is unknown, the answer counts only if `epoch` is still the group's.
    pub(super) fn answered(
        &mut self,
        mut partitions: Partitions,
        epoch: i32,
        group_epoch: i32,
    ) -> Partitions {
        for (topic, ids) in &mut partitions {
            ids.retain(|id| match self.initializations.get_mut(&(*topic, *id)) {
                Some(request) if request.epoch.unwrap_or(group_epoch) == epoch => {
                    *request = Initialization { open_since: None, epoch: Some(epoch) };
                    true
                }
                _ => false,
            });
        }
        partitions.retain(|_, ids| !ids.is_empty());
        partitions
    }

    /// Whether this shard still waits for the answer to its request to initialize the partition.
    /// The wait ends after `retry_ms`, but not while the request may be open.
    pub(super) fn awaits(
        &self,
        partition: (TopicId, PartitionId),
        retry_ms: Millis,
        now: Millis,
    ) -> bool {
        let request =
            self.initializations.get(&partition).filter(|request| request.epoch.is_some());
        let since = request.and_then(|request| request.open_since);
        since.is_some_and(|since| {
            (since..since.saturating_add(retry_ms.max(OPEN_MS))).contains(&now)
        })
    }

    /// Whether the share coordinator may still initialize the partition's state.
    pub(super) fn may_be_initializing(
        &self,
        partition: (TopicId, PartitionId),
        now: Millis,
    ) -> bool {
        let since = self.initializations.get(&partition).and_then(|request| request.open_since);
        since.is_some_and(|since| may_be_open(since, now))
    }

    /// Whether a request for one of these partitions has used this epoch, a higher one, or an unknown one.
    pub(super) fn had_epoch(&self, partitions: &Partitions, epoch: i32) -> bool {
        let mut requests = flatten_partitions(partitions)
            .filter_map(|partition| self.initializations.get(&partition));
        requests.any(|request| request.epoch.is_none_or(|latest| latest >= epoch))
    }

    /// Records a request to delete the state of these topics.
    pub(super) fn record_deletion(&mut self, topics: impl Iterator<Item = TopicId>, now: Millis) {
        self.has_inherited = true;
        self.deletions.extend(topics.map(|topic| (topic, now)));
    }

    /// Records that the share coordinator has answered the deletion of this topic's state.
    pub(super) fn deletion_answered(&mut self, topic: TopicId) {
        self.deletions.remove(&topic);
    }

    /// Whether a request to delete state may still be in flight. The group itself may be deleted meanwhile.
    pub(super) fn may_be_deleting(&self, now: Millis) -> bool {
        self.deletions.values().any(|since| may_be_open(*since, now))
    }

    /// Whether any request to the share coordinator may still be in flight.
    pub(super) fn may_be_in_flight(&self, now: Millis) -> bool {
        let initializations = self.initializations.values().filter_map(|begin| begin.open_since);
        initializations
            .chain(self.deletions.values().copied())
            .chain(self.replaced)
            .any(|since| may_be_open(since, now))
    }

    /// Forgets topics that do not exist.
    pub(super) fn retain_topics(&mut self, exists: impl Fn(TopicId) -> bool) {
        self.initializations.retain(|(topic, _), _| exists(*topic));
        self.deletions.retain(|topic, _| exists(*topic));
    }
}
