//! The state of one share partition: the contents of its records, and the coordinator's own counters.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use super::batches::{Batch, combine};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, PartitionId, TopicId};
use vltava_protocol::wire::codec::UnknownTags;

/// A partition of a topic as one share group reads it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SharePartition {
    pub topic_id: TopicId,
    /// The number of the partition.
    pub partition: PartitionId,
    pub group_id: Arc<str>,
}

/// The key by which its coordinator is found: `group:topic id:partition`.
impl fmt::Display for SharePartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group_id, self.topic_id, self.partition)
    }
}

/// The error for a text that is not the key of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoSharePartition;

impl FromStr for SharePartition {
    type Err = NoSharePartition;

    fn from_str(key: &str) -> Result<Self, NoSharePartition> {
        // Split from the right, because the group id may contain colons.
        let mut parts = key.rsplitn(3, ':');
        let partition =
            parts.next().and_then(|partition| partition.parse().ok()).ok_or(NoSharePartition)?;
        let topic_id =
            parts.next().and_then(|topic_id| topic_id.parse().ok()).ok_or(NoSharePartition)?;
        let group_id = parts
            .next()
            .filter(|group| !group.is_empty())
            .map(Arc::from)
            .ok_or(NoSharePartition)?;
        Ok(Self { topic_id, partition, group_id })
    }
}

/// A snapshot record: the complete state of a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Counts the snapshots.
    pub snapshot_epoch: i32,
    /// Rises each time that the group initializes the partition again.
    pub state_epoch: i32,
    /// The leader epoch of the partition's leader that has read the state last.
    pub leader_epoch: LeaderEpoch,
    /// The start offset, before which all records are done; −1 until the leader has chosen it.
    pub start_offset: Offset,
    /// How many records from the start offset on are done; −1 if that is unknown.
    pub complete_count: i32,
    /// The records from the start offset on that were delivered.
    pub batches: Vec<Batch>,
    /// The time of the last snapshot that a request has caused.
    pub created_ms: Millis,
    /// The time of this snapshot.
    pub written_ms: Millis,
    /// The partition's leader epoch when the start offset was set, while the group has made no
    /// progress since. Such an offset may be beyond the log's end although the log has lost nothing.
    pub set_in_epoch: Option<LeaderEpoch>,
}

impl Snapshot {
    /// What is left of `set_in_epoch` after a change with this start offset and these ranges.
    pub(super) fn set_in_epoch_after(
        &self,
        start: Offset,
        batches: &[Batch],
    ) -> Option<LeaderEpoch> {
        let has_moved = start != Offset::from(NONE) && start != self.start_offset;
        if has_moved || !batches.is_empty() { None } else { self.set_in_epoch }
    }
}

/// The tagged fields that carry [`Snapshot::set_in_epoch`].
pub(super) fn set_in_epoch_tags(epoch: Option<LeaderEpoch>) -> UnknownTags {
    let mut tags = UnknownTags::default();
    if let Some(epoch) = epoch {
        tags.push(tag::SET_IN_EPOCH, &epoch.to_be_bytes());
    }
    tags
}

/// Reads [`Snapshot::set_in_epoch`] from tagged fields.
pub(crate) fn set_in_epoch(tags: &UnknownTags) -> Option<LeaderEpoch> {
    let bytes = tags.get(tag::SET_IN_EPOCH)?.try_into().ok()?;
    Some(LeaderEpoch::from_be_bytes(bytes))
}

/// An update record: an incremental change on top of a share partition's latest snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The epoch of the snapshot that the update applies to.
    pub snapshot_epoch: i32,
    /// The leader epoch; −1 if it is the same.
    pub leader_epoch: LeaderEpoch,
    /// The start offset; −1 if it is the same.
    pub start_offset: Offset,
    /// How many records from the start offset on are done; −1 if that is unknown.
    pub complete_count: i32,
    /// The record ranges whose delivery state has changed.
    pub batches: Vec<Batch>,
}

/// A share partition as its coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// The current state: the latest snapshot, with the later updates applied.
    pub now: Snapshot,
    /// The highest leader epoch that was ever written. Initializing the partition again does not lower it.
    pub leader_epoch_max: LeaderEpoch,
    /// The highest state epoch that was ever written.
    pub state_epoch_max: i32,
    /// The number of update records that count towards the next snapshot.
    pub updates: i32,
    /// The offset of the latest snapshot. Earlier records about the partition are redundant.
    pub snapshot_at: Offset,
}

impl ShareState {
    /// The state after the first snapshot of a share partition, at `offset` of the shard's log.
    pub(crate) fn new(snapshot: Snapshot, offset: Offset) -> Self {
        Self {
            leader_epoch_max: snapshot.leader_epoch,
            state_epoch_max: snapshot.state_epoch,
            updates: 0,
            snapshot_at: offset,
            now: snapshot,
        }
    }

    /// Applies a later snapshot. `updates_max` is the number of updates after which a snapshot is due.
    pub(crate) fn replace(&mut self, snapshot: Snapshot, offset: Offset, updates_max: i32) {
        self.leader_epoch_max = self.leader_epoch_max.max(snapshot.leader_epoch);
        self.state_epoch_max = self.state_epoch_max.max(snapshot.state_epoch);
        if self.updates >= updates_max {
            self.updates = 0;
        }
        self.snapshot_at = offset;
        self.now = snapshot;
    }

    /// Applies an update.
    pub(crate) fn update(&mut self, update: &Update) {
        let current = &mut self.now;
        current.set_in_epoch = current.set_in_epoch_after(update.start_offset, &update.batches);
        if update.start_offset != Offset::from(NONE) {
            current.start_offset = update.start_offset;
        }
        if update.leader_epoch != NONE {
            current.leader_epoch = update.leader_epoch;
        }
        current.complete_count = update.complete_count;
        current.batches = combine(&current.batches, &update.batches, current.start_offset);

        self.leader_epoch_max = self.leader_epoch_max.max(update.leader_epoch);
        self.updates = self.updates.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_group_topic_and_partition() {
        let key = "a:b:AAAAAAAAAAAAAAAAAAAAAQ:7";
        let one: SharePartition = key.parse().unwrap();
        assert_eq!((&*one.group_id, one.partition), ("a:b", 7));
        assert_eq!(one.to_string(), key);
        for wrong in ["", "g", "g:AAAAAAAAAAAAAAAAAAAAAQ", ":AAAAAAAAAAAAAAAAAAAAAQ:7", "g:x:7"] {
            assert_eq!(wrong.parse::<SharePartition>(), Err(NoSharePartition), "{wrong}");
        }
    }
}
