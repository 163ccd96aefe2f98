//! Fetch requests, and their responses as chunks.
//!
//! Each request carries the leader epochs and the epochs of the last fetched records. So a former leader rejects it,
//! and a leader whose log was truncated says where to resume (KIP-320).

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::positions::Position;
use super::{Chunk, Consumer, ConsumerError};
use crate::ClientError;
use crate::offsets::Positions;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};

/// The last version of Fetch that names topics.
const NAMED_VERSION_MAX: i16 = 12;
/// The first version of Fetch with the epoch of the last record.
const LAST_EPOCH_VERSION_MIN: i16 = 12;

/// The response to a fetch, with the node that sent it.
pub(super) type Fetched = (NodeId, Result<FetchResponse, ClientError>);

impl Consumer {
    /// Fetches from every leader without a fetch under way, unless enough is buffered.
    pub(super) async fn start_fetches(&mut self) -> Result<(), ConsumerError> {
        if self.buffered_bytes >= self.settings.buffered_bytes_max || !self.assigned {
            return Ok(());
        }
        let mut leaders: BTreeMap<NodeId, Positions> = BTreeMap::new();
        for (place, position) in &self.positions {
            if let Position::At(offset, epoch) = *position
                && let Some(leader) = self.cluster.leader(&place.topic, place.partition)
                && !self.fetching.contains_key(&leader)
            {
                leaders.entry(leader).or_default().insert(place.clone(), (offset, epoch));
            }
        }
        for (leader, asked) in leaders {
            match self.start_fetch(leader, &asked).await {
                Ok(()) => drop(self.fetching.insert(leader, asked)),
                Err(error) => self.skip(asked.keys(), error)?,
            }
        }
        Ok(())
    }

    async fn start_fetch(&mut self, leader: NodeId, asked: &Positions) -> Result<(), ClientError> {
        let is_named = asked.keys().any(|place| self.cluster.topic_id(&place.topic).is_none());
        let limit = if is_named { NAMED_VERSION_MAX } else { i16::MAX };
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

    fn request(&self, asked: &Positions, version: i16) -> FetchRequest {
        let partition = |&(place, &(fetch_offset, epoch)): &(&TopicPartition, &(Offset, _))| {
            let current_leader_epoch = self.cluster.leader_epoch(place);
            // Only a newer leader can have truncated the log. A re-created topic must respond with "out of range".
            let is_checked = epoch < current_leader_epoch && version >= LAST_EPOCH_VERSION_MIN;
            FetchPartition {
                partition: place.partition,
                current_leader_epoch,
                fetch_offset,
                last_fetched_epoch: if is_checked { epoch } else { -1 },
                partition_max_bytes: self.settings.partition_bytes,
                ..Default::default()
            }
        };
        // A broker fills its response in this order: busy partitions must not keep the others waiting.
        let mut places: Vec<_> = asked.iter().collect();
        places.sort_by_key(|(place, _)| self.served.get(*place));
        let topics = places.chunk_by(|one, next| one.0.topic == next.0.topic).filter_map(|run| {
            let topic = &run.first()?.0.topic;
            Some(FetchTopic {
                topic: topic.clone(),
                topic_id: self.cluster.topic_id(topic).unwrap_or_default(),
                partitions: run.iter().map(partition).collect(),
                ..Default::default()
            })
        });
        FetchRequest {
            max_wait_ms: self.settings.max_wait_ms,
            min_bytes: self.settings.min_bytes,
            max_bytes: self.settings.fetch_bytes,
            isolation_level: i8::from(self.settings.committed_only),
            topics: topics.collect(),
            ..Default::default()
        }
    }

    /// Buffers the response to a fetch from the positions `asked`.
    pub(super) fn buffer_response(
        &mut self,
        asked: &Positions,
        answer: FetchResponse,
    ) -> Result<(), ConsumerError> {
        ClientError::check(answer.error_code, None)?;
        for topic in answer.responses {
            // Topics have names before version 13, and ids from then on.
            let named = |place: &&TopicPartition| {
                place.topic == topic.topic
                    || (topic.topic.is_empty()
                        && self.cluster.topic_id(&place.topic) == Some(topic.topic_id))
            };
            let Some(name) = asked.keys().find(named).map(|place| &place.topic) else { continue };
            for partition in topic.partitions {
                let place = TopicPartition::new(name.clone(), partition.partition_index);
                // After a change of leader, the other leader's response may have moved the position.
                if let Some(&(offset, epoch)) = asked.get(&place)
                    && self.positions.get(&place) == Some(&Position::At(offset, epoch))
                {
                    self.buffer_partition(place, offset, partition)?;
                }
            }
        }
        Ok(())
    }

    fn buffer_partition(
        &mut self,
        place: TopicPartition,
        offset: Offset,
        partition: PartitionData,
    ) -> Result<(), ConsumerError> {
        if partition.error_code == ErrorCode::OffsetOutOfRange.code() {
            let why = format!("Fetch position {offset} is out of range for partition {place}");
            self.require_reset(ConsumerError::OutOfRange(why))?;
            let reset = Position::Time(self.reset_of(&place)?);
            self.seek(place, reset);
            return Ok(());
        }
        if let Err(error) = ClientError::check(partition.error_code, None) {
            return self.skip([&place], error);
        }
        let diverging = &partition.diverging_epoch;
        if diverging.end_offset >= 0 {
            return self.follow_truncation(place, offset, (diverging.end_offset, diverging.epoch));
        }
        let aborted = partition.aborted_transactions.unwrap_or_default();
        let aborted = self.settings.committed_only.then_some(aborted);
        let chunk = Chunk::new(place, offset, partition.records.unwrap_or_default());
        let end = chunk.end()?;
        if end > offset {
            self.positions.insert(chunk.place.clone(), Position::At(end, chunk.epoch_before(end)));
            self.served.insert(chunk.place.clone(), Instant::now());
            self.buffered_bytes += chunk.size();
            self.buffer.push_back(chunk.without(aborted));
        }
        Ok(())
    }

    /// Goes back from `offset` to where the leader's log differs from the records that were read.
    fn follow_truncation(
        &mut self,
        place: TopicPartition,
        offset: Offset,
        (end, epoch): (Offset, LeaderEpoch),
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
