//! The requests of the offset sync to the group coordinators of either cluster: lists groups, and reads and writes
//! their offsets.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::admin::groups;
use vltava_client::offsets::{self, Committed, Committer, Positions};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::mirrors::link::Filter;
use vltava_protocol::types::{NONE, OFFSETS_TOPIC, TopicPartition, host_port};
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::list_groups::ListGroupsRequest;
use vltava_protocol::wire::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseGroup,
};
use vltava_protocol::wire::records::checksum;
use vltava_runtime::pause::Pause;

const GROUPS_MAX: usize = 1_000_000;
/// The first version of OffsetFetch with several groups, and the last that names topics.
const FETCH_VERSIONS: [i16; 2] = [8, 9];

/// The offsets of one group.
pub(super) type Offsets = BTreeMap<TopicPartition, Committed>;
/// The offsets of groups by their names.
pub(super) type Found = BTreeMap<String, Result<Offsets, ClientError>>;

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

/// The mark of offsets that are copied from `cluster`: with its records, or back to the cluster that has written those.
pub(super) fn origin(cluster: &str, is_back: bool) -> u32 {
    checksum(cluster.as_bytes()) << 2 | if is_back { 2 } else { 1 }
}

fn tags_of(origin: Option<u32>) -> UnknownTags {
    let mut tags = UnknownTags::default();
    origin.into_iter().for_each(|origin| tags.push(tag::ORIGIN, &origin.to_be_bytes()));
    tags
}

/// Adds the groups that pass `filter`. After an error, `listed` has those of the brokers that have answered.
pub(super) async fn list(
    cluster: &mut Cluster,
    filter: &Filter,
    listed: &mut Listed,
) -> Result<(), ClientError> {
    let metadata = cluster.metadata(Some(&[OFFSETS_TOPIC.to_owned()]), false).await?;
    let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    // No broker lists the groups of a partition that has no leader.
    let is_offline = partitions.any(|partition| partition.leader_id < 0);
    let code = if is_offline { ErrorCode::CoordinatorNotAvailable } else { ErrorCode::None };
    let mut outcome = ClientError::check(code.code(), None);
    for broker in &metadata.brokers {
        outcome = outcome.and(list_at(cluster, broker.node_id, filter, listed).await);
    }
    outcome
}

async fn list_at(
    cluster: &mut Cluster,
    node: i32,
    filter: &Filter,
    listed: &mut Listed,
) -> Result<(), ClientError> {
    let response = cluster.node(node).await?.ask(&ListGroupsRequest::default()).await?;
    for group in response.groups.into_iter().filter(|group| filter.matches(&group.group_id)) {
        let kind = if group.protocol_type == "share" { Kind::Share } else { Kind::Consumer };
        let names = listed.entry(kind).or_default();
        if names.len() >= GROUPS_MAX {
            return Err(ClientError::Protocol(format!("There are over {GROUPS_MAX} groups.")));
        }
        names.insert(group.group_id);
    }
    ClientError::check(response.error_code, None)
}

/// The offsets of each of the groups `names`. A group that does not exist has none.
pub(super) async fn read(
    cluster: &mut Cluster,
    names: &[String],
    wanted: Wanted<'_>,
) -> Result<Found, ClientError> {
    let mut found = Found::new();
    if names.is_empty() {
        return Ok(found);
    }
    let version = cluster.any().await?.version_of::<OffsetFetchRequest>()?;
    if wanted.kind == Kind::Consumer && version >= FETCH_VERSIONS[0] {
        let mut pause = Pause::until(cluster.deadline());
        let mut open = names.to_vec();
        while !open.is_empty() {
            read_many(cluster, &open, wanted, &mut found).await?;
            let may_pass = |it: &Result<Offsets, ClientError>| {
                it.as_ref().is_err_and(ClientError::is_retriable)
            };
            open.retain(|name| found.get(name).is_none_or(may_pass));
            if !open.is_empty() && !pause.again().await {
                break;
            }
        }
    } else {
        for name in names {
            let offsets = match wanted.kind {
                Kind::Consumer => offsets::committed(cluster, name, None).await,
                Kind::Share => read_share(cluster, name).await,
            };
            found.insert(name.clone(), offsets);
        }
    }
    let unanswered = || Err(ClientError::api(ErrorCode::CoordinatorNotAvailable.code(), None));
    let each = names.iter().map(|name| {
        let mut offsets = match found.remove(name).unwrap_or_else(unanswered) {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Offsets::new()),
            other => other,
        };
        if let Ok(offsets) = &mut offsets {
            offsets.retain(|place, it| it.offset >= 0 && wanted.topics.contains(&place.topic));
        }
        (name.clone(), offsets)
    });
    Ok(each.collect_map())
}

/// Reads the offsets of many groups, with one request per coordinator. Unreachable coordinators' groups are omitted.
async fn read_many(
    cluster: &mut Cluster,
    names: &[String],
    wanted: Wanted<'_>,
    found: &mut Found,
) -> Result<(), ClientError> {
    let request = FindCoordinatorRequest { coordinator_keys: names.to_vec(), ..Default::default() };
    let mut by_address: BTreeMap<String, Vec<OffsetFetchRequestGroup>> = BTreeMap::new();
    for one in cluster.ask(&request).await?.coordinators {
        if one.error_code != 0 {
            found.insert(one.key, Err(ClientError::api(one.error_code, None)));
            continue;
        }
        let group = OffsetFetchRequestGroup {
            group_id: one.key,
            topics: None,
            unknown_tags: tags_of(wanted.except),
            ..Default::default()
        };
        by_address.entry(host_port(&one.host, one.port)).or_default().push(group);
    }
    for (address, groups) in by_address {
        let Ok(connection) = cluster.connect(&address).await else { continue };
        let version = connection.version_up_to::<OffsetFetchRequest>(FETCH_VERSIONS[1])?;
        let request =
            OffsetFetchRequest { groups, require_stable: wanted.is_stable, ..Default::default() };
        let Ok(response) = connection.send(&request, version).await else { continue };
        for group in response.groups {
            found.insert(group.group_id.clone(), offsets_in(&group, wanted.topics));
        }
    }
    Ok(())
}

fn offsets_in(
    group: &OffsetFetchResponseGroup,
    topics: &BTreeSet<String>,
) -> Result<Offsets, ClientError> {
    ClientError::check(group.error_code, None)?;
    let wanted = offsets::in_group(group).filter(|(place, _)| topics.contains(&place.topic));
    wanted.map(|(place, committed)| Ok((place, committed?))).collect()
}

async fn read_share(cluster: &mut Cluster, name: &str) -> Result<Offsets, ClientError> {
    let mut offsets = Offsets::new();
    for (place, one) in groups::share_offsets(cluster, name).await? {
        ClientError::check(one.error_code, one.error_message)?;
        let offset = one.start_offset;
        let metadata = String::new();
        offsets.insert(place, Committed { offset, metadata, leader_epoch: NONE });
    }
    Ok(offsets)
}

/// Stores offsets. Returns false if the coordinator refuses because the group has members, or is of another kind.
pub(super) async fn write(
    cluster: &mut Cluster,
    (kind, name): (Kind, &str),
    offsets: &Offsets,
    origin: Option<u32>,
) -> Result<bool, ClientError> {
    let written = match kind {
        Kind::Share => {
            let starts =
                offsets.iter().map(|(place, one)| (place.clone(), one.offset)).collect_map();
            let refused = groups::alter_share_offsets(cluster, name, &starts).await;
            refused.and_then(|all| all.into_iter().try_for_each(|(_, error)| Err(error)))
        }
        Kind::Consumer => {
            let mut positions = Positions::new();
            let mut texts = BTreeMap::new();
            for (place, one) in offsets {
                positions.insert(place.clone(), (one.offset, one.leader_epoch));
                texts.insert(place.clone(), one.metadata.clone());
            }
            let committer = Committer::default();
            let commit = async |cluster: &mut Cluster| {
                offsets::commit_once(
                    cluster,
                    name,
                    &committer,
                    (&positions, &texts),
                    tags_of(origin),
                )
                .await
            };
            cluster.retry(commit).await
        }
    };
    let in_use = [ErrorCode::UnknownMemberId, ErrorCode::NonEmptyGroup, ErrorCode::GroupIdNotFound];
    match written {
        Err(error) if error.code().is_some_and(|code| in_use.contains(&code)) => Ok(false),
        other => other.map(|()| true),
    }
}
