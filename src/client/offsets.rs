//! The offsets of partitions, from their leaders, and the committed ones of groups, from their coordinators.

use std::collections::BTreeMap;

use crate::consumer::is_transient;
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
    for (target, timestamp) in times {
        topics.entry(target.topic).or_default().push(ListOffsetsPartition {
            partition_index: target.partition,
            current_leader_epoch: target.leader_epoch,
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
        topic.partitions.into_iter().map(move |partition| {
            let offset = ClientError::check(partition.error_code, None).map(|()| partition.offset);
            (TopicPartition::new(&topic.name, partition.partition_index), offset)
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
    let mut offsets = BTreeMap::new();
    let mut leaders: BTreeMap<NodeId, Vec<(Target<'_>, Millis)>> = BTreeMap::new();
    for (partition, &time) in times {
        match cluster.leader(&partition.topic, partition.partition) {
            Some(leader) => leaders.entry(leader).or_default().push((partition.into(), time)),
            None => {
                offsets.insert(partition.clone(), Err(no_leader()));
            }
        }
    }

    for (leader, times) in leaders {
        let request = ListOffsetsRequest { isolation_level, timeout_ms: 30_000, ..request(times) };
        offsets.extend(listed(cluster.node(leader).await?.ask(&request).await?));
    }
    Ok(offsets)
}

/// As [`list_offsets`], for one partition.
pub async fn list_offset(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    time: Millis,
    isolation_level: i8,
) -> Result<Offset, ClientError> {
    let mut offsets =
        list_offsets(cluster, &[(partition.clone(), time)].into(), isolation_level).await?;
    offsets.remove(partition).ok_or_else(no_leader)?
}

/// As [`list_offset`], but finds the leader, and retries until the deadline.
pub async fn offset_at(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    time: Millis,
    isolation_level: i8,
) -> Result<Offset, ClientError> {
    cluster
        .retry_if(is_transient, async |cluster| {
            cluster.find_leader(partition).await?;
            let offset = list_offset(cluster, partition, time, isolation_level).await;
            offset.inspect_err(|_| cluster.forget_leader(partition))
        })
        .await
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

/// Makes one attempt to fetch a group's committed offsets, of `partitions` or of all. With
/// `stable`, it fails while a transaction is about to change one, if the broker supports that.
async fn fetch_committed(
    cluster: &mut Cluster,
    group: &str,
    partitions: Option<&[TopicPartition]>,
    stable: bool,
) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
    let connection = cluster.group_coordinator(group).await?;
    let version = connection.version_up_to::<OffsetFetchRequest>(NAMED_VERSION_MAX)?;
    let mut request = offset_fetch(group, partitions, version);
    // `require_stable` exists from version 7 on (KIP-447).
    request.require_stable = stable && version >= 7;
    let answer = connection.send(&request, version).await?;
    ClientError::check(answer.error_code, None)?;

    let mut offsets = BTreeMap::new();
    // Depending on the version, the offsets are in `topics` or in `groups`.
    for topic in answer.topics {
        for partition in topic.partitions {
            ClientError::check(partition.error_code, None)?;
            let metadata = partition.metadata.unwrap_or_default();
            let offset = partition.committed_offset;
            let leader_epoch = partition.committed_leader_epoch;
            let key = TopicPartition::new(&topic.name, partition.partition_index);
            offsets.insert(key, Committed { offset, metadata, leader_epoch });
        }
    }
    for group in answer.groups {
        ClientError::check(group.error_code, None)?;
        for (key, committed) in in_group(&group) {
            offsets.insert(key, committed?);
        }
    }

    // The offset -1 means that none is committed.
    offsets.retain(|_, committed| committed.offset >= 0);
    Ok(offsets)
}

/// The offset or the error of each partition in the response for a group. The offset is −1 if none was committed.
pub fn in_group(
    group: &OffsetFetchResponseGroup,
) -> impl Iterator<Item = (TopicPartition, Result<Committed, ClientError>)> {
    group.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let metadata = partition.metadata.clone().unwrap_or_default();
            let offset = partition.committed_offset;
            let leader_epoch = partition.committed_leader_epoch;
            let committed = Committed { offset, metadata, leader_epoch };
            let key = TopicPartition::new(&topic.name, partition.partition_index);
            (key, ClientError::check(partition.error_code, None).map(|()| committed))
        })
    })
}

/// Builds an OffsetFetch request. From version 8 on it has a list of groups, even for a single one.
pub(crate) fn offset_fetch(
    group: &str,
    partitions: Option<&[TopicPartition]>,
    version: i16,
) -> OffsetFetchRequest {
    let topics = partitions.map(|partitions| {
        by_topic(partitions.iter().map(|partition| (partition, partition.partition)))
    });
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
        offsets.iter().map(|(partition, offset)| (partition.clone(), (*offset, -1))).collect_map();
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

/// Makes one attempt to commit offsets for a group. `offsets` has the positions, and the commit
/// metadata of those partitions that have any. The request carries `unknown_tags`. Returns the error
/// of the first rejected partition.
pub async fn commit_once(
    cluster: &mut Cluster,
    group: &str,
    committer: &Committer,
    offsets: (&Positions, &BTreeMap<TopicPartition, String>),
    unknown_tags: UnknownTags,
) -> Result<(), ClientError> {
    use vltava_protocol::wire::messages::offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    let (positions, metadata) = offsets;
    let connection = cluster.group_coordinator(group).await?;
    let version = connection.version_up_to::<OffsetCommitRequest>(NAMED_VERSION_MAX)?;
    let partitions = positions.iter().map(|(key, &(committed_offset, committed_leader_epoch))| {
        let partition_index = key.partition;
        let partition = OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_leader_epoch,
            committed_metadata: Some(metadata.get(key).cloned().unwrap_or_default()),
            ..Default::default()
        };
        (key, partition)
    });

    let topics = by_topic(partitions).into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic { name: name.to_owned(), partitions, ..Default::default() }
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
