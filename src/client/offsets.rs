//! The offsets of partitions, from their leaders, and the committed ones of groups, from their coordinators.

use std::collections::BTreeMap;

use crate::partition::{Target, no_leader};
use crate::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, TopicPartition, by_topic};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use vltava_protocol::wire::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponseGroup,
};

/// The timestamp that means the end of a partition.
pub const LATEST: Millis = -1;
/// The timestamp that means the start of a partition.
pub const EARLIEST: Millis = -2;
/// The last version of OffsetFetch that names topics.
const NAMED_VERSION_MAX: i16 = 9;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The metadata string that was committed with the offset.
    pub metadata: String,
    /// The leader epoch of the record before the committed offset; −1 if unknown.
    pub leader_epoch: i32,
}

/// Asks, as a consumer, for the offset of each partition at a time.
pub fn request<'a>(times: impl IntoIterator<Item = (Target<'a>, Millis)>) -> ListOffsetsRequest {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (at, timestamp) in times {
        topics.entry(at.topic).or_default().push(ListOffsetsPartition {
            partition_index: at.partition,
            current_leader_epoch: at.leader_epoch,
            timestamp,
            ..Default::default()
        });
    }
    let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    });
    ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() }
}

/// The offset or the error of each partition in a response.
pub fn listed(
    response: ListOffsetsResponse,
) -> impl Iterator<Item = (TopicPartition, Result<Offset, ClientError>)> {
    response.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let offset = ClientError::check(found.error_code, None).map(|()| found.offset);
            (TopicPartition::new(&topic.name, found.partition_index), offset)
        })
    })
}

/// The offset of the first record at or after a time, for each partition; −1 if there is no such record. Uses the
/// leaders in the latest metadata.
pub async fn list_offsets(
    cluster: &mut Cluster,
    times: &BTreeMap<TopicPartition, Millis>,
    isolation_level: i8,
) -> Result<BTreeMap<TopicPartition, Result<Offset, ClientError>>, ClientError> {
    let mut found = BTreeMap::new();
    let mut leaders: BTreeMap<NodeId, Vec<(Target<'_>, Millis)>> = BTreeMap::new();
    for (place, &time) in times {
        match cluster.leader(&place.topic, place.partition) {
            Some(leader) => leaders.entry(leader).or_default().push((place.into(), time)),
            None => drop(found.insert(place.clone(), Err(no_leader()))),
        }
    }
    for (leader, times) in leaders {
        let request = ListOffsetsRequest { isolation_level, timeout_ms: 30_000, ..request(times) };
        found.extend(listed(cluster.node(leader).await?.ask(&request).await?));
    }
    Ok(found)
}

/// As [`list_offsets`], for one partition.
pub async fn list_offset(
    cluster: &mut Cluster,
    place: &TopicPartition,
    time: Millis,
    isolation_level: i8,
) -> Result<Offset, ClientError> {
    let mut found = list_offsets(cluster, &[(place.clone(), time)].into(), isolation_level).await?;
    found.remove(place).ok_or_else(no_leader)?
}

/// The committed offsets of a group, of these partitions or of all. Partitions without one are left out.
pub async fn committed(
    cluster: &mut Cluster,
    group: &str,
    partitions: Option<&[TopicPartition]>,
) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
    cluster.retry(async |cluster| fetch_committed(cluster, group, partitions, false).await).await
}

/// Like [`committed`], for a member that starts to read. Fails with a retriable error while a transaction is about to
/// change one of the offsets (KIP-447), or the member would read the transaction's records again.
pub(crate) async fn stable_committed(
    cluster: &mut Cluster,
    group: &str,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
    fetch_committed(cluster, group, Some(partitions), true).await
}

async fn fetch_committed(
    cluster: &mut Cluster,
    group: &str,
    partitions: Option<&[TopicPartition]>,
    stable: bool,
) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
    let connection = cluster.group_coordinator(group).await?;
    let version = connection.version_up_to::<OffsetFetchRequest>(NAMED_VERSION_MAX)?;
    let mut request = offset_fetch(group, partitions, version);
    request.require_stable = stable && version >= 7;
    let answer = connection.send(&request, version).await?;
    ClientError::check(answer.error_code, None)?;
    let mut found = BTreeMap::new();
    for topic in answer.topics {
        for p in topic.partitions {
            ClientError::check(p.error_code, None)?;
            let metadata = p.metadata.unwrap_or_default();
            let offset = p.committed_offset;
            let leader_epoch = p.committed_leader_epoch;
            let place = TopicPartition::new(&topic.name, p.partition_index);
            found.insert(place, Committed { offset, metadata, leader_epoch });
        }
    }
    for group in answer.groups {
        ClientError::check(group.error_code, None)?;
        for (place, committed) in in_group(&group) {
            found.insert(place, committed?);
        }
    }
    found.retain(|_, committed| committed.offset >= 0);
    Ok(found)
}

/// The offset or the error of each partition in the response for a group. The offset is −1 if none was committed.
pub fn in_group(
    group: &OffsetFetchResponseGroup,
) -> impl Iterator<Item = (TopicPartition, Result<Committed, ClientError>)> {
    group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|p| {
            let metadata = p.metadata.clone().unwrap_or_default();
            let offset = p.committed_offset;
            let leader_epoch = p.committed_leader_epoch;
            let committed = Committed { offset, metadata, leader_epoch };
            let place = TopicPartition::new(&topic.name, p.partition_index);
            (place, ClientError::check(p.error_code, None).map(|()| committed))
        })
    })
}

/// Builds an OffsetFetch request. From version 8 on it has a list of groups, even for a single one.
pub(crate) fn offset_fetch(
    group: &str,
    partitions: Option<&[TopicPartition]>,
    version: i16,
) -> OffsetFetchRequest {
    let topics = partitions.map(|all| by_topic(all.iter().map(|place| (place, place.partition))));
    let mut request = OffsetFetchRequest::default();
    if version >= 8 {
        let topics = topics.map(|topics| {
            let topics = topics.into_iter().map(|(name, partition_indexes)| {
                let name = name.to_owned();
                OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() }
            });
            topics.collect()
        });
        let group_id = group.to_owned();
        request.groups = vec![OffsetFetchRequestGroup { group_id, topics, ..Default::default() }];
    } else {
        request.group_id = group.to_owned();
        request.topics = topics.map(|topics| {
            let topics = topics.into_iter().map(|(name, partition_indexes)| {
                let name = name.to_owned();
                OffsetFetchRequestTopic { name, partition_indexes, ..Default::default() }
            });
            topics.collect()
        });
    }
    request
}

/// The identity under which offsets are committed: a group member, or a tool.
#[derive(Clone, Debug)]
pub struct Committer {
    /// The member's id; empty for a tool.
    pub member_id: String,
    /// The member's generation; −1 for a tool.
    pub generation_id: i32,
}

impl Default for Committer {
    fn default() -> Self {
        Self { member_id: String::new(), generation_id: -1 }
    }
}

/// Commits offsets for a group. Returns the error of the first rejected partition.
pub async fn commit(
    cluster: &mut Cluster,
    group: &str,
    committer: &Committer,
    offsets: &BTreeMap<TopicPartition, Offset>,
) -> Result<(), ClientError> {
    let positions =
        offsets.iter().map(|(place, offset)| (place.clone(), (*offset, -1))).collect_map();
    commit_positions(cluster, group, committer, &positions).await
}

/// Offsets, each with the leader epoch of the record before it, or −1. By the epoch a reader finds out that a log was
/// truncated (KIP-320).
pub type Positions = BTreeMap<TopicPartition, (Offset, LeaderEpoch)>;

/// As [`commit`], with leader epochs.
pub(crate) async fn commit_positions(
    cluster: &mut Cluster,
    group: &str,
    committer: &Committer,
    positions: &Positions,
) -> Result<(), ClientError> {
    commit_with_metadata(cluster, group, committer, positions, &BTreeMap::new()).await
}

/// Like [`commit`], with leader epochs, and with commit metadata for some of the partitions.
pub async fn commit_with_metadata(
    cluster: &mut Cluster,
    group: &str,
    committer: &Committer,
    positions: &Positions,
    metadata: &BTreeMap<TopicPartition, String>,
) -> Result<(), ClientError> {
    cluster
        .retry(async |cluster| {
            commit_once(cluster, group, committer, (positions, metadata), UnknownTags::default())
                .await
        })
        .await
}

/// One attempt to commit, with tagged fields.
pub async fn commit_once(
    cluster: &mut Cluster,
    group: &str,
    committer: &Committer,
    (positions, metadata): (&Positions, &BTreeMap<TopicPartition, String>),
    unknown_tags: UnknownTags,
) -> Result<(), ClientError> {
    use vltava_protocol::wire::messages::offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };
    let connection = cluster.group_coordinator(group).await?;
    let version = connection.version_up_to::<OffsetCommitRequest>(NAMED_VERSION_MAX)?;
    let each = positions.iter().map(|(place, &(committed_offset, committed_leader_epoch))| {
        let partition_index = place.partition;
        let partition = OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_leader_epoch,
            committed_metadata: Some(metadata.get(place).cloned().unwrap_or_default()),
            ..Default::default()
        };
        (place, partition)
    });
    let topics = by_topic(each).into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
        name: name.to_owned(),
        partitions,
        ..Default::default()
    });
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: committer.generation_id,
        member_id: committer.member_id.clone(),
        topics: topics.collect(),
        unknown_tags,
        ..Default::default()
    };
    let answer = connection.send(&request, version).await?;
    for topic in answer.topics {
        for partition in topic.partitions {
            ClientError::check(partition.error_code, None)?;
        }
    }
    Ok(())
}
