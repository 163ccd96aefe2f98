//! The requests of the offset sync to the group coordinators of either cluster: lists groups, and reads and writes
//! their offsets.
//!
//! A cluster that mirrors topics from another also copies the committed offsets of consumer groups
//! and share groups, so that they can go on where they were.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::{acls, groups};
use vltava_client::offsets::{self, Committed, Committer, Positions};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::mirrors::link::Filter;
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, TopicPartition, host_port};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_groups::DescribeGroupsRequest;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::list_groups::{ListGroupsRequest, ListedGroup};
use vltava_protocol::wire::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseGroup,
};
use vltava_protocol::wire::records::checksum;
use vltava_runtime::pause::Pause;

const GROUPS_MAX: usize = 1_000_000;
/// The first version of OffsetFetch that takes several groups.
const MANY_GROUPS_VERSION: i16 = 8;
/// The last version of OffsetFetch that names topics.
const TOPIC_NAMES_VERSION: i16 = 9;

/// The offsets of one group.
pub(super) type Offsets = BTreeMap<TopicPartition, Committed>;
/// The offsets of groups by their names.
pub(super) type OffsetsByGroup = BTreeMap<String, Result<Offsets, ClientError>>;

/// The kinds of groups, distinguished by which requests read and write their offsets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Consumer,
    Share,
}

/// The names of groups by their kind.
pub(super) type Listed = BTreeMap<Kind, BTreeSet<String>>;

/// The parameters for reading the offsets of groups.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) kind: Kind,
    /// The topics whose offsets are wanted.
    pub(super) topics: &'a BTreeSet<String>,
    /// Whether the read fails while an open transaction may still change an offset.
    pub(super) is_stable: bool,
    /// The [`origin`] of the offsets that are left out.
    pub(super) except: Option<u32>,
}

/// The mark that is stored with offsets copied from `cluster`. `are_own_topics` distinguishes
/// offsets that return to the cluster that wrote the records from those that follow mirrored
/// records.
pub(super) fn origin(cluster: &str, are_own_topics: bool) -> u32 {
    checksum(cluster.as_bytes()) << 2 | if are_own_topics { 2 } else { 1 }
}

fn origin_tags(origin: Option<u32>) -> UnknownTags {
    let mut tags = UnknownTags::default();
    if let Some(origin) = origin {
        tags.push(tag::ORIGIN, &origin.to_be_bytes());
    }
    tags
}

/// Adds the cluster's groups that match `filter` to `listed`. After an error, it has the groups of
/// the brokers that have answered.
pub(super) async fn list(
    cluster: &mut Cluster,
    filter: &Filter,
    listed: &mut Listed,
) -> Result<(), ClientError> {
    list_where(cluster, &|group| filter.matches(&group.group_id), listed).await
}

/// The names of the cluster's groups that have members.
pub(super) async fn with_members(cluster: &mut Cluster) -> Result<BTreeSet<String>, ClientError> {
    let mut listed = Listed::new();
    list_where(cluster, &|group| group.group_state != "Empty", &mut listed).await?;
    Ok(listed.into_values().flatten().collect())
}

/// Like [`list`], for the groups that `is_wanted` picks.
pub(super) async fn list_where(
    cluster: &mut Cluster,
    is_wanted: &dyn Fn(&ListedGroup) -> bool,
    listed: &mut Listed,
) -> Result<(), ClientError> {
    let metadata = cluster.metadata(Some(&[OFFSETS_TOPIC.to_owned()]), false).await?;
    let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    // No broker lists the groups of a partition that has no leader.
    let is_offline = partitions.any(|partition| partition.leader_id < 0);
    let code = if is_offline { ErrorCode::CoordinatorNotAvailable } else { ErrorCode::None };
    let mut outcome = ClientError::check(code.code(), None);

    for broker in &metadata.brokers {
        outcome = outcome.and(list_at(cluster, broker.node_id, is_wanted, listed).await);
    }
    outcome
}

/// Whether the cluster may leave groups out of its lists, because the user may describe neither the
/// cluster nor a group of just any name.
pub(super) async fn may_hide_groups(cluster: &mut Cluster) -> Result<bool, ClientError> {
    // Each broker checks the permission before it looks for the group.
    let groups = vec!["vltava-any-group".to_owned()];
    let request = DescribeGroupsRequest { groups, ..Default::default() };
    let described = cluster.any().await?.ask(&request).await?.groups;
    let denial = ErrorCode::GroupAuthorizationFailed.code();
    if described.iter().all(|group| group.error_code != denial) {
        return Ok(false);
    }
    let refusal = acls::all(cluster).await.err().and_then(|error| error.code());
    Ok(refusal == Some(ErrorCode::ClusterAuthorizationFailed))
}

async fn list_at(
    cluster: &mut Cluster,
    node: i32,
    is_wanted: &dyn Fn(&ListedGroup) -> bool,
    listed: &mut Listed,
) -> Result<(), ClientError> {
    let response = cluster.node(node).await?.ask(&ListGroupsRequest::default()).await?;
    for group in response.groups.into_iter().filter(is_wanted) {
        let kind = if group.protocol_type == "share" { Kind::Share } else { Kind::Consumer };
        let names = listed.entry(kind).or_default();
        if names.len() >= GROUPS_MAX {
            return Err(ClientError::Protocol(format!("There are over {GROUPS_MAX} groups.")));
        }
        names.insert(group.group_id);
    }
    ClientError::check(response.error_code, None)
}

/// Reads the offsets of each of the groups `names`, in the wanted topics. A group that does not
/// exist has none.
pub(super) async fn read(
    cluster: &mut Cluster,
    names: &[String],
    wanted: Wanted<'_>,
) -> Result<OffsetsByGroup, ClientError> {
    let mut offsets_by_group = OffsetsByGroup::new();
    if names.is_empty() {
        return Ok(offsets_by_group);
    }

    let version = cluster.any().await?.version_of::<OffsetFetchRequest>()?;
    if wanted.kind == Kind::Consumer && version >= MANY_GROUPS_VERSION {
        let mut pause = Pause::until(cluster.deadline());
        let mut remaining = names.to_vec();
        while !remaining.is_empty() {
            read_many(cluster, &remaining, wanted, &mut offsets_by_group).await?;
            // Ask again for the groups without a result, and for those with a retriable error.
            remaining.retain(|name| {
                offsets_by_group
                    .get(name)
                    .is_none_or(|result| result.as_ref().is_err_and(ClientError::is_retriable))
            });
            if !remaining.is_empty() && !pause.again().await {
                break;
            }
        }
    } else {
        // Share groups and old brokers need one request for each group.
        for name in names {
            let offsets = match wanted.kind {
                Kind::Consumer => offsets::committed(cluster, name, None).await,
                Kind::Share => read_share(cluster, name).await,
            };
            offsets_by_group.insert(name.clone(), offsets);
        }
    }

    let results = names.iter().map(|name| {
        let mut offsets = match offsets_by_group.remove(name) {
            // No coordinator has answered for the group before the deadline.
            None => Err(ClientError::api(ErrorCode::CoordinatorNotAvailable.code(), None)),
            Some(Err(error)) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                Ok(Offsets::new())
            }
            Some(result) => result,
        };
        if let Ok(offsets) = &mut offsets {
            offsets.retain(|partition, committed| {
                committed.offset >= 0 && wanted.topics.contains(&partition.topic)
            });
        }
        (name.clone(), offsets)
    });
    Ok(results.collect_map())
}

/// Reads the offsets of the groups `names` into `offsets_by_group`, with one OffsetFetch for each
/// coordinator. The groups of a coordinator that cannot be reached are left out, for a retry.
async fn read_many(
    cluster: &mut Cluster,
    names: &[String],
    wanted: Wanted<'_>,
    offsets_by_group: &mut OffsetsByGroup,
) -> Result<(), ClientError> {
    let request = FindCoordinatorRequest { coordinator_keys: names.to_vec(), ..Default::default() };
    let mut by_address: BTreeMap<String, Vec<OffsetFetchRequestGroup>> = BTreeMap::new();
    for coordinator in cluster.ask(&request).await?.coordinators {
        if coordinator.error_code != 0 {
            offsets_by_group
                .insert(coordinator.key, Err(ClientError::api(coordinator.error_code, None)));
            continue;
        }
        let group = OffsetFetchRequestGroup {
            group_id: coordinator.key,
            topics: None,
            // A tagged field asks the coordinator to leave out the offsets that were copied from
            // the cluster `except`, so that no offset returns to where it came from.
            unknown_tags: origin_tags(wanted.except),
            ..Default::default()
        };
        by_address.entry(host_port(&coordinator.host, coordinator.port)).or_default().push(group);
    }

    for (address, groups) in by_address {
        let Ok(connection) = cluster.connect(&address).await else { continue };
        let version = connection.version_up_to::<OffsetFetchRequest>(TOPIC_NAMES_VERSION)?;
        let request =
            OffsetFetchRequest { groups, require_stable: wanted.is_stable, ..Default::default() };
        let Ok(response) = connection.send(&request, version).await else { continue };
        for group in response.groups {
            offsets_by_group.insert(group.group_id.clone(), offsets_in(&group, wanted.topics));
        }
    }
    Ok(())
}

fn offsets_in(
    group: &OffsetFetchResponseGroup,
    topics: &BTreeSet<String>,
) -> Result<Offsets, ClientError> {
    ClientError::check(group.error_code, None)?;
    let wanted =
        offsets::in_group(group).filter(|(partition, _)| topics.contains(&partition.topic));
    wanted.map(|(partition, committed)| Ok((partition, committed?))).collect()
}

async fn read_share(cluster: &mut Cluster, name: &str) -> Result<Offsets, ClientError> {
    let mut offsets = Offsets::new();
    for (partition, described) in groups::share_offsets(cluster, name).await? {
        ClientError::check(described.error_code, described.error_message)?;
        let offset = described.start_offset;
        let metadata = String::new();
        offsets.insert(partition, Committed { offset, metadata, leader_epoch: NONE });
    }
    Ok(offsets)
}

/// Sets the start offsets of the share group `name`. Fails with the first partition's error.
async fn write_share(
    cluster: &mut Cluster,
    name: &str,
    offsets: &Offsets,
) -> Result<(), ClientError> {
    let starts = offsets
        .iter()
        .map(|(partition, committed)| (partition.clone(), committed.offset))
        .collect_map();
    let errors = groups::alter_share_offsets(cluster, name, &starts).await?;
    match errors.into_iter().next() {
        Some((_, error)) => Err(error),
        None => Ok(()),
    }
}

/// The result of a commit that the sync makes for a group.
pub(super) enum WriteOutcome {
    Done,
    /// The coordinator has refused, because the group has members or is of another kind.
    GroupInUse,
}

/// Commits `offsets` for the group `name`. They are marked with their `origin`, the cluster from
/// which they are copied, so that they are never copied back there.
pub(super) async fn write(
    cluster: &mut Cluster,
    kind: Kind,
    name: &str,
    offsets: &Offsets,
    origin: Option<u32>,
) -> Result<WriteOutcome, ClientError> {
    let written = match kind {
        Kind::Share => write_share(cluster, name, offsets).await,
        Kind::Consumer => {
            let mut positions = Positions::new();
            let mut metadata = BTreeMap::new();
            for (partition, committed) in offsets {
                positions.insert(partition.clone(), (committed.offset, committed.leader_epoch));
                metadata.insert(partition.clone(), committed.metadata.clone());
            }

            // A commit without a member id succeeds only if the group has no members.
            let committer = Committer::default();
            cluster
                .retry(async |cluster: &mut Cluster| {
                    let offsets = (&positions, &metadata);
                    offsets::commit_once(cluster, name, &committer, offsets, origin_tags(origin))
                        .await
                })
                .await
        }
    };

    let in_use = [ErrorCode::UnknownMemberId, ErrorCode::NonEmptyGroup, ErrorCode::GroupIdNotFound];
    match written {
        Err(error) if error.code().is_some_and(|code| in_use.contains(&code)) => {
            Ok(WriteOutcome::GroupInUse)
        }
        other => other.map(|()| WriteOutcome::Done),
    }
}
