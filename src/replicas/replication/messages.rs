//! The requests of a follower: Fetch (versions 12 to 17) and ListOffsets.

use std::collections::BTreeMap;

use super::position::{Followed, LeaderRange};
use super::session::Outline;
use vltava_config::Config;
use vltava_log::epochs::EpochEntry;
use vltava_log::removals::Removals;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Millis, NodeId, TopicIdPartition};
use vltava_protocol::wire::messages::fetch::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};

/// The newest version of Fetch that concerns partitions. Version 18 is for the metadata quorum.
pub(crate) const FETCH_VERSION_MAX: i16 = 17;

/// The timestamp that stands for the end of a log.
pub(crate) const LATEST: i64 = -1;
/// The timestamp that stands for the start of a log.
pub(crate) const EARLIEST: i64 = -2;

/// The identity and the limits of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Follower {
    pub node_id: NodeId,
    /// `replica.fetch.wait.max.ms`.
    pub max_wait_ms: i32,
    /// `replica.fetch.min.bytes`.
    pub min_bytes: i32,
    /// `replica.fetch.response.max.bytes`.
    pub max_bytes: i32,
    /// `replica.fetch.max.bytes`: for one partition.
    pub partition_max_bytes: i32,
}

impl Follower {
    /// Reads the follower's identity and fetch limits from the configuration.
    pub(crate) fn from_config(config: &Config) -> Self {
        Self {
            node_id: config.node_id(),
            max_wait_ms: config.replica_fetch_wait_max_ms(),
            min_bytes: config.replica_fetch_min_bytes(),
            max_bytes: config.replica_fetch_response_max_bytes(),
            partition_max_bytes: config.replica_fetch_max_bytes(),
        }
    }

    /// Builds a Fetch request in `version` for the session and the partitions in `outline`.
    /// `broker_epoch` tells the incarnations of this broker apart (KIP-903). The leader may wait
    /// for records as long as `max_wait_ms`.
    pub(crate) fn fetch(
        &self,
        outline: Outline,
        max_wait_ms: Millis,
        broker_epoch: i64,
        version: i16,
    ) -> FetchRequest {
        // From version 15 on, the follower's id is in `replica_state`.
        let (replica_id, replica_state) = if version < 15 {
            (self.node_id, ReplicaState::default())
        } else {
            (
                -1,
                ReplicaState {
                    replica_id: self.node_id,
                    replica_epoch: broker_epoch,
                    ..Default::default()
                },
            )
        };

        let mut topics: Vec<FetchTopic> = Vec::new();
        for (id, asked) in outline.asked {
            let partition = FetchPartition {
                partition: id.partition,
                current_leader_epoch: asked.leader_epoch,
                fetch_offset: asked.fetch_offset,
                last_fetched_epoch: asked.last_fetched_epoch,
                log_start_offset: asked.log_start_offset,
                partition_max_bytes: self.partition_max_bytes,
                ..Default::default()
            };
            // The leader fills its response in the order of the request. To keep that order, only
            // adjacent partitions share a topic entry.
            match topics.last_mut().filter(|last| last.topic_id == id.topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(FetchTopic {
                    // From version 13 on, a topic is named by its id alone.
                    topic: if version < 13 { asked.topic.to_string() } else { String::new() },
                    topic_id: id.topic_id,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }

        // The partitions that leave the fetch session.
        let mut forgotten: Vec<ForgottenTopic> = Vec::new();
        for (id, name) in outline.forgotten {
            match forgotten.last_mut().filter(|last| last.topic_id == id.topic_id) {
                Some(topic) => topic.partitions.push(id.partition),
                None => forgotten.push(ForgottenTopic {
                    topic: name.to_string(),
                    topic_id: id.topic_id,
                    partitions: vec![id.partition],
                    ..Default::default()
                }),
            }
        }

        FetchRequest {
            replica_id,
            replica_state,
            max_wait_ms: i32::try_from(max_wait_ms).unwrap_or(self.max_wait_ms),
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            session_id: outline.session_id,
            session_epoch: outline.session_epoch,
            topics,
            forgotten_topics_data: forgotten,
            ..Default::default()
        }
    }

    /// Asks the leader for one end of the logs of `partitions`: [`EARLIEST`] or [`LATEST`].
    pub(crate) fn list_offsets(
        &self,
        partitions: &[(TopicIdPartition, Followed)],
        timestamp: i64,
    ) -> ListOffsetsRequest {
        let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for (id, followed) in partitions {
            topics.entry(&followed.topic).or_default().push(ListOffsetsPartition {
                partition_index: id.partition,
                current_leader_epoch: followed.leader_epoch,
                timestamp,
                ..Default::default()
            });
        }

        let topics = topics
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic {
                name: name.to_owned(),
                partitions,
                ..Default::default()
            })
            .collect();
        ListOffsetsRequest { replica_id: self.node_id, topics, ..Default::default() }
    }
}

fn partition_in<'a>(
    response: &'a ListOffsetsResponse,
    id: &TopicIdPartition,
    followed: &Followed,
) -> Result<&'a ListOffsetsPartitionResponse, ErrorCode> {
    let topic = response.topics.iter().find(|topic| *topic.name == *followed.topic);
    let mut partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
    partitions
        .find(|partition| partition.partition_index == id.partition)
        .ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// The offset of one partition in a response to [`Follower::list_offsets`], with its leader epoch.
pub(super) fn read_offset(
    response: &ListOffsetsResponse,
    id: &TopicIdPartition,
    followed: &Followed,
) -> Result<EpochEntry, ErrorCode> {
    let partition = partition_in(response, id, followed)?;
    match partition.error_code {
        0 if partition.offset >= 0 => {
            Ok(EpochEntry { epoch: partition.leader_epoch, start_offset: partition.offset })
        }
        0 => Err(ErrorCode::UnknownServerError),
        code => Err(ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)),
    }
}

/// The offset range of one partition, from the responses for its earliest and latest offsets.
pub(crate) fn read_range(
    earliest: &ListOffsetsResponse,
    latest: &ListOffsetsResponse,
    id: &TopicIdPartition,
    followed: &Followed,
) -> Result<LeaderRange, ErrorCode> {
    let start = read_offset(earliest, id, followed)?.start_offset;
    let removals = read_removals(earliest, id, followed);
    Ok(LeaderRange { start, end: read_offset(latest, id, followed)?.start_offset, removals })
}

/// The reasons for the start of one partition, from the response for its earliest offset.
pub(super) fn read_removals(
    earliest: &ListOffsetsResponse,
    id: &TopicIdPartition,
    followed: &Followed,
) -> Option<Removals> {
    let partition = partition_in(earliest, id, followed).ok()?;
    Removals::decode(partition.unknown_tags.get(tag::REMOVALS)?)
}
