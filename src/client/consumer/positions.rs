//! Finds the start offsets of a consumer's partitions. Each is looked up independently: an unresponsive leader delays
//! no other partition, and is retried.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::settings::{Start, Subject};
use super::{Chunk, Consumer, ConsumerError, RETRY, is_transient};
use crate::ClientError;
use crate::offsets::{LATEST, list_offsets, stable_committed};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartition};

/// The start of a partition's next fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The group's committed offset, or the `auto.offset.reset` position if none is committed.
    Committed,
    /// The first record at or after this timestamp. The offset is looked up at the leader.
    Time(Millis),
    /// An offset, and the leader epoch of the record before it, or −1.
    At(Offset, LeaderEpoch),
}

impl From<Start> for Position {
    fn from(start: Start) -> Self {
        match start {
            Start::At(offset) => Self::At(offset, -1),
            Start::Time(time) => Self::Time(time),
        }
    }
}

impl Consumer {
    /// Seeks a partition to `start`. Returns false if the partition is not assigned.
    pub fn seek_to(&mut self, partition: &TopicPartition, start: Start) -> bool {
        if !self.positions.contains_key(partition) {
            return false;
        }
        self.buffer.retain(|chunk| chunk.partition != *partition);
        self.buffered_bytes = self.buffer.iter().map(Chunk::size).sum();
        self.seek(partition.clone(), start.into());
        true
    }

    /// Starts tracking partitions that were just assigned, at their initial position.
    pub(super) fn add_partitions(&mut self, partitions: &[TopicPartition]) {
        let position = match self.settings.subject {
            Subject::Partition(_, _, start) | Subject::Whole(_, start) => start.into(),
            _ => Position::Committed,
        };
        self.positions.extend(partitions.iter().map(|partition| (partition.clone(), position)));
    }

    /// Moves a partition's position without reading. Auto-commit stores the new offset even if no record follows:
    /// otherwise the group would reset to the end again and skip the records written in between.
    pub(super) fn seek(&mut self, partition: TopicPartition, position: Position) {
        match position {
            Position::At(offset, epoch) if self.settings.auto_commit => {
                self.consumed.insert(partition.clone(), (offset, epoch))
            }
            _ => self.consumed.remove(&partition),
        };
        self.positions.insert(partition, position);
    }

    /// Looks up the offset of each position that has none yet: first the group's committed offsets,
    /// then the timestamps. A partition whose leader fails for a moment stays unresolved, and is tried
    /// again after the next metadata refresh.
    pub(super) async fn find_positions(&mut self) -> Result<(), ConsumerError> {
        self.find_committed().await?;

        // One request for each leader: a lost leader must not delay the others.
        let mut times_by_leader: BTreeMap<Option<NodeId>, BTreeMap<TopicPartition, Millis>> =
            BTreeMap::new();
        for (partition, position) in &self.positions {
            if let Position::Time(time) = position {
                let leader = self.cluster.leader(&partition.topic, partition.partition);
                times_by_leader.entry(leader).or_default().insert(partition.clone(), *time);
            }
        }

        // 1 is `read_committed` on the wire.
        let isolation = i8::from(self.settings.committed_only);
        for times in times_by_leader.into_values() {
            let offsets = match list_offsets(&mut self.cluster, &times, isolation).await {
                Ok(offsets) => offsets,
                Err(error) => {
                    self.skip_until_refresh(times.keys(), error)?;
                    continue;
                }
            };
            for (partition, offset) in offsets {
                match offset {
                    // A negative offset: no record is as recent as the timestamp, so start at the log's end.
                    Ok(..0) => self.seek(partition, Position::Time(LATEST)),
                    // The leader epoch of the record before this offset is unknown, hence -1.
                    Ok(offset) => self.seek(partition, Position::At(offset, -1)),
                    Err(error) => self.skip_until_refresh([&partition], error)?,
                }
            }
        }
        Ok(())
    }

    /// Replaces each [`Position::Committed`] with the group's committed offset, or with the
    /// timestamp of `auto.offset.reset` if there is none.
    async fn find_committed(&mut self) -> Result<(), ConsumerError> {
        let unresolved: Vec<_> = self
            .positions
            .iter()
            .filter(|(_, position)| **position == Position::Committed)
            .map(|(partition, _)| partition.clone())
            .collect();
        if unresolved.is_empty() {
            return Ok(());
        }

        let committed_offsets = match &self.settings.group {
            // This fails with a retriable error while a transaction is about to change an offset.
            Some(group) => stable_committed(&mut self.cluster, group, &unresolved).await?,
            None => BTreeMap::new(),
        };
        for partition in unresolved {
            let position = match committed_offsets.get(&partition) {
                Some(committed) => Position::At(committed.offset, committed.leader_epoch),
                None => Position::Time(self.reset_timestamp(&partition)?),
            };
            self.seek(partition, position);
        }
        Ok(())
    }

    /// The ListOffsets timestamp for the `auto.offset.reset` policy.
    pub(super) fn reset_timestamp(
        &self,
        partition: &TopicPartition,
    ) -> Result<Millis, ConsumerError> {
        let time = self.settings.reset.map(|reset| reset.time(Clock::System.now()));
        time.ok_or_else(|| ConsumerError::NoOffset(partition.clone()))
    }

    /// Skips `partitions` until fresh metadata names their leaders. Returns `error` unless it is
    /// transient.
    pub(super) fn skip_until_refresh<'a>(
        &mut self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        error: ClientError,
    ) -> Result<(), ConsumerError> {
        // The leader may have left the cluster since metadata named it.
        let leader_may_be_gone = matches!(
            error.code(),
            Some(ErrorCode::BrokerNotAvailable | ErrorCode::UnknownServerError)
        );
        if !is_transient(&error) && !leader_may_be_gone {
            return Err(error.into());
        }

        tracing::debug!(%error, "skipping partitions until the next metadata refresh");
        for partition in partitions {
            self.cluster.forget_leader(partition);
        }
        self.next_refresh = self.next_refresh.min(Instant::now() + RETRY);
        Ok(())
    }
}
