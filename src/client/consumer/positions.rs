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
    pub fn seek_to(&mut self, place: &TopicPartition, start: Start) -> bool {
        if !self.positions.contains_key(place) {
            return false;
        }
        self.buffer.retain(|chunk| chunk.place != *place);
        self.buffered_bytes = self.buffer.iter().map(Chunk::size).sum();
        self.seek(place.clone(), start.into());
        true
    }

    /// Adds partitions that were just assigned.
    pub(super) fn begin(&mut self, places: &[TopicPartition]) {
        let position = match self.settings.subject {
            Subject::Partition(_, _, start) | Subject::Whole(_, start) => start.into(),
            _ => Position::Committed,
        };
        self.positions.extend(places.iter().map(|place| (place.clone(), position)));
    }

    /// Moves a partition's position without reading. Auto-commit stores the new offset even if no record follows:
    /// otherwise the group would reset to the end again and skip the records written in between.
    pub(super) fn seek(&mut self, place: TopicPartition, position: Position) {
        match position {
            Position::At(offset, epoch) if self.settings.auto_commit => {
                self.consumed.insert(place.clone(), (offset, epoch))
            }
            _ => self.consumed.remove(&place),
        };
        self.positions.insert(place, position);
    }

    /// Asks for the offsets of positions that have none yet.
    pub(super) async fn find_positions(&mut self) -> Result<(), ConsumerError> {
        self.find_committed().await?;
        // One request for each leader: a lost leader must not delay the others.
        let mut times: BTreeMap<Option<NodeId>, BTreeMap<TopicPartition, Millis>> = BTreeMap::new();
        for (place, position) in &self.positions {
            if let Position::Time(time) = position {
                let leader = self.cluster.leader(&place.topic, place.partition);
                times.entry(leader).or_default().insert(place.clone(), *time);
            }
        }
        let isolation = i8::from(self.settings.committed_only);
        for times in times.into_values() {
            match list_offsets(&mut self.cluster, &times, isolation).await {
                Ok(found) => {
                    for (place, offset) in found {
                        match offset {
                            // No record is as recent as the requested timestamp: start at the end of the log.
                            Ok(..0) => self.seek(place, Position::Time(LATEST)),
                            Ok(offset) => self.seek(place, Position::At(offset, -1)),
                            Err(error) => self.skip([&place], error)?,
                        }
                    }
                }
                Err(error) => self.skip(times.keys(), error)?,
            }
        }
        Ok(())
    }

    async fn find_committed(&mut self) -> Result<(), ConsumerError> {
        let open: Vec<_> = self
            .positions
            .iter()
            .filter(|(_, position)| **position == Position::Committed)
            .map(|(place, _)| place.clone())
            .collect();
        if open.is_empty() {
            return Ok(());
        }
        let found = match &self.settings.group {
            Some(group) => stable_committed(&mut self.cluster, group, &open).await?,
            None => BTreeMap::new(),
        };
        for place in open {
            let position = match found.get(&place) {
                Some(committed) => Position::At(committed.offset, committed.leader_epoch),
                None => Position::Time(self.reset_of(&place)?),
            };
            self.seek(place, position);
        }
        Ok(())
    }

    /// The ListOffsets timestamp for the `auto.offset.reset` policy.
    pub(super) fn reset_of(&self, place: &TopicPartition) -> Result<Millis, ConsumerError> {
        let time = self.settings.reset.map(|reset| reset.time(Clock::System.now()));
        time.ok_or_else(|| ConsumerError::NoOffset(place.clone()))
    }

    /// Skips partitions until fresh metadata names their leaders, if `error` is transient.
    pub(super) fn skip<'a>(
        &mut self,
        places: impl IntoIterator<Item = &'a TopicPartition>,
        error: ClientError,
    ) -> Result<(), ConsumerError> {
        // The leader may have left the cluster since metadata named it.
        let may_pass = [ErrorCode::BrokerNotAvailable, ErrorCode::UnknownServerError];
        if !is_transient(&error) && !error.code().is_some_and(|code| may_pass.contains(&code)) {
            return Err(error.into());
        }
        tracing::debug!(%error, "skipping partitions until the next metadata refresh");
        for place in places {
            self.cluster.forget_leader(place);
        }
        self.next_refresh = self.next_refresh.min(Instant::now() + RETRY);
        Ok(())
    }
}
