//! The operations on a share partition's state: initialize, read, write and delete.
//!
//! The checks come in Kafka's order, because it decides which error the caller gets.

use super::batches::{Batch, combine};
use super::machine::ShareMachine;
use super::records;
use super::request::Refusal;
use super::state::{SharePartition, ShareState, Snapshot, Update};
use vltava_coordinator::Decision;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset};
use vltava_protocol::wire::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};

const NEGATIVE_PARTITION: Refusal = Refusal::invalid("the partition number is negative");
const NEGATIVE_LEADER_EPOCH: Refusal = Refusal::invalid("a leader epoch is negative");
const NEGATIVE_STATE_EPOCH: Refusal = Refusal::invalid("a state epoch is negative");
const UNKNOWN: Refusal =
    Refusal::invalid("the share partition has no state: it must be initialized first");

/// The state change that a write request carries.
struct Change {
    leader_epoch: LeaderEpoch,
    start_offset: Offset,
    complete_count: i32,
    batches: Vec<Batch>,
}

impl ShareMachine {
    /// Initializes a partition's state, or replaces it with a higher state epoch.
    pub(super) fn initialize(
        &self,
        of: &SharePartition,
        wanted: &initialize::PartitionData,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<initialize::PartitionResult, Refusal> {
        let known = self.states.get(of);
        require(of.partition >= 0, NEGATIVE_PARTITION)?;
        require(wanted.state_epoch >= 0, NEGATIVE_STATE_EPOCH)?;
        let is_old = known.is_some_and(|known| known.state_epoch_max > wanted.state_epoch);
        require(!is_old, ErrorCode::FencedStateEpoch)?;
        self.require_topic(of)?;
        let has_start = wanted.start_offset != Offset::from(NONE);
        let state = Snapshot {
            snapshot_epoch: known.map_or(0, |known| known.now.snapshot_epoch.saturating_add(1)),
            state_epoch: wanted.state_epoch,
            start_offset: wanted.start_offset,
            complete_count: if has_start { 0 } else { NONE },
            created_ms: now,
            written_ms: now,
            ..Default::default()
        };
        self.put(records::snapshot(of, &state), out)?;
        Ok(initialize::PartitionResult { partition: of.partition, ..Default::default() })
    }

    /// Reads a partition's state for its leader. From then on, earlier leaders are refused.
    pub(super) fn read(
        &self,
        of: &SharePartition,
        wanted: &read::PartitionData,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<read::PartitionResult, Refusal> {
        let leader_epoch = wanted.leader_epoch;
        require(of.partition >= 0, NEGATIVE_PARTITION)?;
        require(leader_epoch >= 0, NEGATIVE_LEADER_EPOCH)?;
        let known = self.states.get(of).ok_or(UNKNOWN)?;
        require(known.leader_epoch_max <= leader_epoch, ErrorCode::FencedLeaderEpoch)?;
        self.require_topic(of)?;
        if known.leader_epoch_max != leader_epoch {
            let Snapshot { start_offset, complete_count, .. } = known.now;
            let batches = Vec::new();
            let change = Change { leader_epoch, start_offset, complete_count, batches };
            self.change(of, known, change, now, out)?;
        }
        let batch = |batch: &Batch| read::StateBatch {
            first_offset: batch.first,
            last_offset: batch.last,
            delivery_state: batch.state,
            delivery_count: batch.count,
            ..Default::default()
        };
        Ok(read::PartitionResult {
            partition: of.partition,
            state_epoch: known.now.state_epoch,
            start_offset: known.now.start_offset,
            state_batches: known.now.batches.iter().map(batch).collect(),
            ..Default::default()
        })
    }

    /// Changes a partition's state for its leader.
    pub(super) fn write(
        &self,
        of: &SharePartition,
        change: &write::PartitionData,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<write::PartitionResult, Refusal> {
        require(of.partition >= 0, NEGATIVE_PARTITION)?;
        require(change.leader_epoch >= 0, NEGATIVE_LEADER_EPOCH)?;
        require(change.state_epoch >= 0, NEGATIVE_STATE_EPOCH)?;
        let known = self.states.get(of).ok_or(UNKNOWN)?;
        require(known.leader_epoch_max <= change.leader_epoch, ErrorCode::FencedLeaderEpoch)?;
        require(known.state_epoch_max <= change.state_epoch, ErrorCode::FencedStateEpoch)?;
        self.require_topic(of)?;
        let now_known = &known.now;
        // The start offset never goes back, and a completed-record count is valid only with its own start offset.
        let complete_count = match change.start_offset.cmp(&now_known.start_offset) {
            std::cmp::Ordering::Less => now_known.complete_count,
            std::cmp::Ordering::Equal => {
                change.delivery_complete_count.max(now_known.complete_count)
            }
            std::cmp::Ordering::Greater => change.delivery_complete_count,
        };
        let batch = |batch: &write::StateBatch| Batch {
            first: batch.first_offset,
            last: batch.last_offset,
            state: batch.delivery_state,
            count: batch.delivery_count,
        };
        let change = Change {
            leader_epoch: now_known.leader_epoch,
            start_offset: change.start_offset.max(now_known.start_offset),
            complete_count,
            batches: change.state_batches.iter().map(batch).collect(),
        };
        self.change(of, known, change, now, out)?;
        Ok(write::PartitionResult { partition: of.partition, ..Default::default() })
    }

    /// Deletes a partition's state. It is no error if there is none.
    pub(super) fn delete(
        &self,
        of: &SharePartition,
        out: &mut Decision<Self>,
    ) -> Result<delete::PartitionResult, Refusal> {
        require(of.partition >= 0, NEGATIVE_PARTITION)?;
        self.require_topic(of)?;
        if self.states.contains_key(of) {
            self.put(records::tombstone(of), out)?;
        }
        Ok(delete::PartitionResult { partition: of.partition, ..Default::default() })
    }

    /// Tells where a partition starts. It is no error if there is no state.
    pub(super) fn summary(&self, of: &SharePartition) -> Result<summary::PartitionResult, Refusal> {
        require(of.partition >= 0, NEGATIVE_PARTITION)?;
        self.require_topic(of)?;
        let partition = of.partition;
        let start_offset = Offset::from(NONE);
        let none = summary::PartitionResult { partition, start_offset, ..Default::default() };
        Ok(self.states.get(of).map_or(none, |known| summary::PartitionResult {
            partition,
            state_epoch: known.now.state_epoch,
            leader_epoch: known.now.leader_epoch,
            start_offset: known.now.start_offset,
            delivery_complete_count: known.now.complete_count,
            ..Default::default()
        }))
    }

    /// Writes a change: as an update, or as a snapshot if there were many updates.
    fn change(
        &self,
        of: &SharePartition,
        known: &ShareState,
        change: Change,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<(), Refusal> {
        self.metrics.writes.add(1);
        let Change { leader_epoch, start_offset, complete_count, batches } = change;
        let record = if known.updates >= self.settings.updates_max {
            let state = Snapshot {
                snapshot_epoch: known.now.snapshot_epoch.saturating_add(1),
                state_epoch: known.now.state_epoch,
                leader_epoch,
                start_offset,
                complete_count,
                batches: combine(&known.now.batches, &batches, start_offset),
                created_ms: now,
                written_ms: now,
            };
            records::snapshot(of, &state)
        } else {
            let update = Update {
                snapshot_epoch: known.now.snapshot_epoch,
                leader_epoch,
                start_offset,
                complete_count,
                batches: combine(&[], &batches, start_offset),
            };
            records::update(of, &update)
        };
        self.put(record, out)
    }

    fn require_topic(&self, of: &SharePartition) -> Result<(), Refusal> {
        let partition = self.image.topics.partition_by_id(of.topic_id, of.partition);
        require(partition.is_some(), ErrorCode::UnknownTopicOrPartition)
    }
}

fn require(is: bool, otherwise: impl Into<Refusal>) -> Result<(), Refusal> {
    if is { Ok(()) } else { Err(otherwise.into()) }
}
