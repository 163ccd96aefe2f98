//! How far groups have read: the committed offsets of consumer groups, and the start offsets of share groups.

use std::collections::{BTreeMap, BTreeSet};

use super::fault::Fault;
use super::groups::listed;
use super::lacks::Lacks;
use super::lag::Lag;
use vltava_client::admin::groups::share_offsets;
use vltava_client::offsets::{committed, in_group};
use vltava_client::{ClientError, Cluster, Connection};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use vltava_protocol::wire::messages::describe_groups::DescribeGroupsRequest;
use vltava_protocol::wire::messages::list_groups::ListedGroup;
use vltava_protocol::wire::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use vltava_protocol::wire::stored::consumer_protocol::ConsumerProtocolAssignment;

/// The first version of OffsetFetch with several groups in a request, and the last that names topics.
const VERSIONS: (i16, i16) = (8, 9);
/// How many groups are asked for in one request.
const GROUPS_AT_ONCE: usize = 200;

pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;
/// The progress of each group, by its name.
pub(super) type AllProgress = BTreeMap<String, Progress>;

/// How far one group has read.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The offset of the next record that it reads in each partition.
    pub(super) offsets: Offsets,
    /// The lag that the coordinator of a share group reports. It leaves out acknowledged records.
    pub(super) share_lags: Offsets,
    /// The topics that it reads, perhaps without an offset so far.
    pub(super) topics: BTreeSet<String>,
}

impl Progress {
    fn insert(&mut self, place: TopicPartition, offset: Offset) {
        self.topics.insert(place.topic.clone());
        self.offsets.insert(place, offset);
    }

    /// The lag in a partition with these bounds; none if a bound that matters is unknown.
    pub(super) fn lag(
        &self,
        place: &TopicPartition,
        start: Option<Offset>,
        end: Option<Offset>,
    ) -> Option<Lag> {
        let mut lag = Lag::from_offsets(self.offsets.get(place).copied(), start, end)?;
        if let Some(reported) = self.share_lags.get(place) {
            lag.records = lag.records.min(*reported);
        }
        Some(lag)
    }
}

pub(super) fn is_share(group: &ListedGroup) -> bool {
    group.group_type == "share"
}

/// The progress of one group, which `is_share` or else commits offsets.
pub(super) async fn of_group(
    cluster: &mut Cluster,
    group: &str,
    is_share: bool,
) -> Result<Progress, ClientError> {
    let mut progress = Progress::default();
    if !is_share {
        for (place, commit) in committed(cluster, group, None).await? {
            progress.insert(place, commit.offset);
        }
        return Ok(progress);
    }

    for (place, partition) in share_offsets(cluster, group).await? {
        ClientError::check(partition.error_code, partition.error_message)?;
        progress.topics.insert(place.topic.clone());
        if partition.lag >= 0 {
            progress.share_lags.insert(place.clone(), partition.lag);
        }
        if partition.start_offset >= 0 {
            progress.insert(place, partition.start_offset);
        }
    }
    Ok(progress)
}

/// The progress of all groups that the user may see.
pub(super) async fn of_all(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<AllProgress, Fault> {
    let mut all = AllProgress::new();
    for (id, groups) in listed(cluster, lacks).await? {
        if let Err(error) = add_groups_of(cluster, id, &groups, &mut all).await {
            let why = crate::message_of(&error);
            lacks.add(format!("The lag of some groups of broker {id} is missing: {why}"));
        }
    }
    Ok(all)
}

/// Adds the progress of `groups`, whose coordinator is the broker `id`.
async fn add_groups_of(
    cluster: &mut Cluster,
    id: NodeId,
    groups: &[ListedGroup],
    all: &mut AllProgress,
) -> Result<(), ClientError> {
    let coordinator = cluster.node(id).await?;
    for chunk in groups.chunks(GROUPS_AT_ONCE) {
        add_committed(&coordinator, chunk, all).await?;
        add_assigned(&coordinator, chunk, all).await?;
    }

    for group in groups.iter().filter(|group| is_share(group)) {
        match of_group(cluster, &group.group_id, true).await {
            // A user who may describe the cluster gets all groups listed, but not their offsets.
            Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {}
            progress => {
                all.insert(group.group_id.clone(), progress?);
            }
        }
    }
    Ok(())
}

async fn add_committed(
    coordinator: &Connection,
    groups: &[ListedGroup],
    all: &mut AllProgress,
) -> Result<(), ClientError> {
    let (version_min, version_max) = VERSIONS;
    let version = coordinator.version_up_to::<OffsetFetchRequest>(version_max)?;
    if version < version_min {
        return Err(ClientError::Unsupported("it is too old to report all groups".to_owned()));
    }

    // `topics: None` asks for the offsets in all topics.
    let groups = groups.iter().map(|group| OffsetFetchRequestGroup {
        group_id: group.group_id.clone(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
    for group in coordinator.send(&request, version).await?.groups {
        let progress = all.entry(group.group_id.clone()).or_default();
        for (place, commit) in in_group(&group) {
            if let Ok(commit) = commit
                && commit.offset >= 0
            {
                progress.insert(place, commit.offset);
            }
        }
    }
    Ok(())
}

/// Adds the topics that the members of `groups` are assigned: they may never have committed there.
async fn add_assigned(
    coordinator: &Connection,
    groups: &[ListedGroup],
    all: &mut AllProgress,
) -> Result<(), ClientError> {
    let with_members = |group_type: &str| -> Vec<String> {
        let chosen = groups.iter().filter(|group| {
            group.group_type == group_type
                && group.protocol_type == "consumer"
                && group.group_state != "Empty"
        });
        chosen.map(|group| group.group_id.clone()).collect()
    };

    let classic = with_members("classic");
    if !classic.is_empty() {
        let request = DescribeGroupsRequest { groups: classic, ..Default::default() };
        for group in coordinator.ask(&request).await?.groups {
            let topics = &mut all.entry(group.group_id).or_default().topics;
            for member in group.members {
                let decoded =
                    ConsumerProtocolAssignment::decode_versioned(member.member_assignment);
                let assigned =
                    decoded.into_iter().flat_map(|(decoded, _)| decoded.assigned_partitions);
                topics.extend(assigned.map(|topic| topic.topic));
            }
        }
    }

    let modern = with_members("consumer");
    if !modern.is_empty() {
        let request = ConsumerGroupDescribeRequest { group_ids: modern, ..Default::default() };
        for group in coordinator.ask(&request).await?.groups {
            let assigned =
                group.members.into_iter().flat_map(|member| member.assignment.topic_partitions);
            all.entry(group.group_id)
                .or_default()
                .topics
                .extend(assigned.map(|topic| topic.topic_name));
        }
    }
    Ok(())
}
