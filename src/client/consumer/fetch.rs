//! Fetch requests, and their responses as chunks.
//!
//! Each request carries the leader epochs and the epochs of the last fetched records. So a former leader rejects it,
//! and a leader whose log was truncated says where to resume (KIP-320).

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::positions::Position;
use super::{Chunk, Consumer, ConsumerError};
use crate::offsets::Positions;
use crate::{ClientError, fetch, partition};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::{FetchRequest, FetchResponse, PartitionData};

/// The first version of Fetch with the epoch of the last record.
const LAST_EPOCH_VERSION_MIN: i16 = 12;

/// The response to a fetch, with the node that sent it.
pub(super) type Fetched = (NodeId, Result<FetchResponse, ClientError>);

impl Consumer {
    /// Starts a fetch at each leader that has none under way, for all its partitions whose offset is
    /// known. Does nothing while enough records are buffered, or before partitions are assigned.
    pub(super) async fn start_fetches(&mut self) -> Result<(), ConsumerError> {
        if self.buffered_bytes >= self.settings.buffered_bytes_max || !self.assigned {
            return Ok(());
        }

        let mut positions_by_leader: BTreeMap<NodeId, Positions> = BTreeMap::new();
        for (partition, position) in &self.positions {
            // Only a position `At` has an offset. It comes with the epoch of the record before it.
            if let Position::At(offset, epoch) = *position
                && let Some(leader) = self.cluster.leader(&partition.topic, partition.partition)
                && !self.fetching.contains_key(&leader)
            {
                positions_by_leader
                    .entry(leader)
                    .or_default()
                    .insert(partition.clone(), (offset, epoch));
            }
        }

        for (leader, positions) in positions_by_leader {
            match self.start_fetch(leader, &positions).await {
                Ok(()) => {
                    self.fetching.insert(leader, positions);
                }
                // After a transient error, leave these partitions until the metadata names their
                // leaders again. Any other error is returned.
                Err(error) => self.skip_until_refresh(positions.keys(), error)?,
            }
        }
        Ok(())
    }

    async fn start_fetch(&mut self, leader: NodeId, asked: &Positions) -> Result<(), ClientError> {
        let limit = partition::version_max(
            asked.keys().map(|partition| self.cluster.target(partition).topic_id),
        );
        let connection = self.cluster.node(leader).await?;
        let version = connection.version_up_to::<FetchRequest>(limit)?;
        let answer = connection.start(&self.request(asked, version), version)?;
        self.fetches.spawn(async move {
            // Dropping the connection would end the fetch.
            let _connection = connection;
            (leader, answer.wait().await)
        });
        Ok(())
    }

    /// Builds the Fetch request for the positions `asked`.
    fn request(&self, asked: &Positions, version: i16) -> FetchRequest {
        // A broker fills its response in this order: busy partitions must not keep the others waiting.
        let mut partitions: Vec<_> = asked.iter().collect();
        partitions.sort_by_key(|(place, _)| self.last_records_at.get(*place));
        let wanted = partitions.into_iter().map(|(place, &(offset, epoch))| {
            let target = self.cluster.target(place).in_epoch(self.cluster.leader_epoch(place));
            let (target, mut partition) = target.read_from(offset, self.settings.partition_bytes);
            // Ask for a truncation check only after a leader change. A re-created topic must give "out of range".
            if epoch < target.leader_epoch && version >= LAST_EPOCH_VERSION_MIN {
                partition.last_fetched_epoch = epoch;
            }
            (target, partition)
        });
        FetchRequest {
            max_wait_ms: self.settings.max_wait_ms,
            min_bytes: self.settings.min_bytes,
            max_bytes: self.settings.fetch_bytes,
            isolation_level: i8::from(self.settings.committed_only),
            ..fetch::request(wanted)
        }
    }

    /// Buffers the response to a fetch from the positions `asked`.
    pub(super) fn buffer_response(
        &mut self,
        asked: &Positions,
        answer: FetchResponse,
    ) -> Result<(), ConsumerError> {
        ClientError::check(answer.error_code, None)?;
        for (place, partition) in fetch::named_partitions(&self.cluster, asked.keys(), answer) {
            // After a change of leader, the other leader's response may have moved the position.
            if let Some(&(offset, epoch)) = asked.get(&place)
                && self.positions.get(&place) == Some(&Position::At(offset, epoch))
            {
                self.buffer_partition(place, offset, partition)?;
            }
        }
        Ok(())
    }

    /// Handles one partition of a fetch response, which was fetched at `offset`: buffers its
    /// records and advances its position, or moves the position after a truncation or if it is out
    /// of range.
    fn buffer_partition(
        &mut self,
        topic_partition: TopicPartition,
        offset: Offset,
        partition: PartitionData,
    ) -> Result<(), ConsumerError> {
        if partition.error_code == ErrorCode::OffsetOutOfRange.code() {
            let why = format!("Offset {offset} is out of range in {topic_partition}");
            // Fails if `auto.offset.reset` is `none`.
            self.require_reset(ConsumerError::OutOfRange(why))?;
            let reset = Position::Time(self.reset_timestamp(&topic_partition)?);
            self.seek(topic_partition, reset);
            return Ok(());
        }

        if let Err(error) = ClientError::check(partition.error_code, None) {
            // After a transient error, leave the partition until the metadata names its leader
            // again.
            return self.skip_until_refresh([&topic_partition], error);
        }

        // The leader's log has other records from some offset on than those already read (KIP-320).
        let diverging = &partition.diverging_epoch;
        if diverging.end_offset >= 0 {
            return self.follow_truncation(
                topic_partition,
                offset,
                diverging.end_offset,
                diverging.epoch,
            );
        }

        // Only with `read_committed` are the records of aborted transactions skipped.
        let aborted = partition.aborted_transactions.unwrap_or_default();
        let aborted = self.settings.committed_only.then_some(aborted);
        let chunk = Chunk::new(topic_partition, offset, partition.records.unwrap_or_default());
        let end = chunk.end()?;
        if end > offset {
            self.positions
                .insert(chunk.partition.clone(), Position::At(end, chunk.epoch_before(end)));
            // The next fetch lists first the partitions that have gone longest without records.
            self.last_records_at.insert(chunk.partition.clone(), Instant::now());
            self.buffered_bytes += chunk.size();
            self.buffer.push_back(chunk.without(aborted));
        }
        Ok(())
    }

    /// Moves the position back from `offset` to where the leader's log diverges from the records already read.
    fn follow_truncation(
        &mut self,
        place: TopicPartition,
        offset: Offset,
        end: Offset,
        epoch: LeaderEpoch,
    ) -> Result<(), ConsumerError> {
        if end < offset {
            let why =
                format!("The log of {place} was truncated to {end}, below the position {offset}");
            tracing::warn!("{why}");
            self.require_reset(ConsumerError::Truncated(why))?;
        }
        self.seek(place, Position::At(end.min(offset), epoch));
        Ok(())
    }

    /// Fails with `error` if `auto.offset.reset` is `none`.
    fn require_reset(&self, error: ConsumerError) -> Result<(), ConsumerError> {
        if self.settings.reset.is_some() { Ok(()) } else { Err(error) }
    }
}
