//! The comparisons of the mirror sync: which offsets, ACLs and quotas must change here. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use vltava_client::offsets::Committed;
use vltava_metadata::quotas::{QuotaEntity, QuotaMap};
use vltava_protocol::acl::Acl;
use vltava_protocol::mirrors::link::Filter;
use vltava_protocol::principal::is_group_or_role;
use vltava_protocol::types::{LeaderEpoch, NONE, Offset, TopicPartition};

/// The resource types that are synced: topics, groups and transactional ids. Cluster ACLs do not carry over to another
/// cluster.
const ACL_TYPES: [i8; 3] = [2, 3, 5];
pub(super) const PREFIXED: i8 = 4;
/// The ACL operation All, and the operations that others imply: Describe and DescribeConfigs.
const ALL: i8 = 2;
const IMPLIED: [i8; 2] = [8, 10];
const WRITTEN_MAX: usize = 500_000;

/// The part of a partition that is mirrored and committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrived {
    /// The partition's last stable offset in this cluster.
    pub(super) end: Offset,
    /// The partition's leader epoch here, which is above those of all mirrored records.
    pub(super) leader_epoch: LeaderEpoch,
}

/// The offset to commit for a group here; none if it keeps `ours`. `is_copy` means that `ours` was synced from the
/// source: then it is not local progress, and follows an offset reset at the source.
pub(super) fn offset_to_commit(
    theirs: &Committed,
    ours: Option<Offset>,
    is_copy: bool,
    arrived: Arrived,
) -> Option<Committed> {
    let offset = theirs.offset.min(arrived.end);
    if let Some(ours) = ours {
        let is_progress = offset > ours;
        let follows_reset = is_copy && theirs.offset < ours;
        if !is_progress && !follows_reset {
            return None;
        }
    }

    // The epoch of a different record would look like a truncation to the consumer. With an epoch above the leader's,
    // it would wait for newer metadata.
    let is_valid = offset == theirs.offset && theirs.leader_epoch < arrived.leader_epoch;
    let leader_epoch = if is_valid { theirs.leader_epoch } else { NONE };
    Some(Committed { offset, leader_epoch, metadata: theirs.metadata.clone() })
}

/// The offsets that a group must give up before a switch brings its consumers here, beyond what
/// [`offset_to_commit`] changes in every round. Its consumers would otherwise skip records.
///
/// * Progress that was made only here, as by a trial of the application, goes back to the source's.
/// * One of the `copies` whose original has been deleted becomes −1, which clients read as no offset.
///
/// An offset that was committed here, and that the source does not have, belongs to a group of this
/// cluster, and stays.
pub(super) fn rewinds_for_switch(
    theirs: &BTreeMap<TopicPartition, Committed>,
    ours: &BTreeMap<TopicPartition, Committed>,
    copies: &BTreeSet<TopicPartition>,
    arrived: &BTreeMap<TopicPartition, Arrived>,
) -> BTreeMap<TopicPartition, Committed> {
    let mut rewinds = BTreeMap::new();
    for (partition, committed) in ours {
        let Some(arrived) = arrived.get(partition) else { continue };
        let is_copy = copies.contains(partition);
        let rewind = match theirs.get(partition) {
            Some(theirs) if !is_copy && theirs.offset < committed.offset => {
                offset_to_commit(theirs, None, is_copy, *arrived)
            }
            None if is_copy => {
                Some(Committed { offset: -1, leader_epoch: NONE, metadata: String::new() })
            }
            _ => None,
        };
        rewinds.extend(rewind.map(|rewind| (partition.clone(), rewind)));
    }
    rewinds
}

/// The limit for a group's committed offset: beyond it the log has other records than the group may have read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ceiling {
    /// The offset at which the mirror has stopped.
    pub(super) stop: Option<Offset>,
    /// The offset at which a failback has truncated the log.
    pub(super) cut: Option<Offset>,
}

/// The replacement for a committed offset beyond `ceiling`. A synced offset refers to the records after the truncation,
/// so only a stop rewinds it.
pub(super) fn rewound(ours: &Committed, is_copy: bool, ceiling: Ceiling) -> Option<Committed> {
    let cut = if is_copy { None } else { ceiling.cut };
    let end = ceiling.stop.into_iter().chain(cut).min()?;
    if ours.offset <= end {
        return None;
    }
    Some(Committed { offset: end, leader_epoch: NONE, ..ours.clone() })
}

/// Tells apart the records that a partition's offsets have stood for: the number of the mirror's start,
/// and the truncation point for which offsets are still to be rewound.
pub(super) type Generation = (i64, Option<Offset>);

/// The local offsets that are known to be synced from the source, keyed by a hash of group, partition and
/// generation.
#[derive(Default)]
pub(super) struct Written(BTreeMap<u64, Offset>);

impl Written {
    fn key(group: &str, partition: &TopicPartition, generation: Generation) -> u64 {
        let mut hasher = DefaultHasher::new();
        (group, partition, generation).hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn get(
        &self,
        group: &str,
        partition: &TopicPartition,
        generation: Generation,
    ) -> Option<Offset> {
        self.0.get(&Self::key(group, partition, generation)).copied()
    }

    pub(super) fn set(
        &mut self,
        group: &str,
        partition: &TopicPartition,
        generation: Generation,
        offset: Offset,
    ) {
        if self.0.len() >= WRITTEN_MAX {
            // Safe to forget: the next sync round records again all offsets that are equal in both clusters.
            self.0.clear();
        }
        self.0.insert(Self::key(group, partition, generation), offset);
    }
}

/// Whether an ACL of the source should be synced to this cluster. The members of roles and the rights to masked
/// fields are not: they decide who sees what in this cluster alone.
pub(super) fn is_acl_wanted(acl: &Acl, filter: &Filter) -> bool {
    ACL_TYPES.contains(&acl.resource_type)
        && acl.bound_role().is_none()
        && !acl.is_about_masked_fields()
        && filter.matches(&acl.resource_name)
}

/// Whether `denial` may refuse something that `grant` allows. `has_groups`: whether either cluster applies ACLs for
/// groups and roles to their members.
pub(super) fn narrows(denial: &Acl, grant: &Acl, has_groups: bool) -> bool {
    let resources_overlap = denial.resource_type == grant.resource_type
        && (covers_name(denial, grant) || covers_name(grant, denial));
    if !resources_overlap {
        return false;
    }

    let operations_overlap = denial.operation == grant.operation
        || [denial.operation, grant.operation].contains(&ALL)
        || IMPLIED.contains(&denial.operation);
    principals_overlap(denial, grant, has_groups) && operations_overlap
}

/// Whether two ACLs may apply to the same user.
pub(super) fn principals_overlap(one: &Acl, other: &Acl, has_groups: bool) -> bool {
    one.principal == other.principal
        || may_match_anyone(one, has_groups)
        || may_match_anyone(other, has_groups)
}

/// Whether the resource pattern of `wide` matches the resource name of `other`.
fn covers_name(wide: &Acl, other: &Acl) -> bool {
    match wide.pattern_type {
        PREFIXED => other.resource_name.starts_with(wide.resource_name.as_str()),
        _ => wide.resource_name == "*" || wide.resource_name == other.resource_name,
    }
}

/// Whether an ACL may apply to any user. Anybody may be a member of a group or role.
fn may_match_anyone(acl: &Acl, has_groups: bool) -> bool {
    acl.principal == "User:*" || (has_groups && is_group_or_role(&acl.principal))
}

/// One value of a quota: its entity, its name and its limit.
pub(super) type SingleQuota = (QuotaEntity, String, f64);

/// Splits quotas into their single values. Quotas for IP addresses are left out, because they
/// belong to one cluster's network.
pub(super) fn single_quotas(
    quotas: impl Iterator<Item = (QuotaEntity, QuotaMap)>,
) -> Vec<SingleQuota> {
    quotas
        .filter(|(entity, _)| !entity.contains_key("ip"))
        .flat_map(|(entity, values)| {
            values.into_iter().map(move |(key, value)| (entity.clone(), key, value))
        })
        .collect()
}

/// The changes of each entity. A value that is `gone` is removed, unless a `missing` one replaces it.
pub(super) fn quota_changes(
    missing: Vec<SingleQuota>,
    gone: Vec<SingleQuota>,
) -> BTreeMap<QuotaEntity, BTreeMap<String, Option<f64>>> {
    let mut changes = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (entity, key, _) in gone {
        changes.entry(entity).or_default().insert(key, None);
    }
    for (entity, key, value) in missing {
        changes.entry(entity).or_default().insert(key, Some(value));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::mirrors::link::Link;

    fn at(offset: Offset, leader_epoch: LeaderEpoch) -> Committed {
        Committed { offset, leader_epoch, metadata: "m".to_owned() }
    }

    fn link(key: &str, value: &str) -> Link {
        Link { name: "east".to_owned(), settings: [(key.to_owned(), value.to_owned())].into() }
    }

    #[test]
    fn offsets_are_clamped_and_keep_progress_made_here() {
        let arrived = Arrived { end: 10, leader_epoch: 5 };
        let next = |theirs, ours, is_copy| offset_to_commit(&theirs, ours, is_copy, arrived);
        assert_eq!(next(at(10, 4), None, false), Some(at(10, 4)));
        assert_eq!(next(at(11, 4), Some(3), false), Some(at(10, NONE)));
        assert_eq!(next(at(7, 5), None, false), Some(at(7, NONE)));
        assert_eq!(next(at(7, 4), Some(7), true), None);
        assert_eq!(next(at(7, 4), Some(8), false), None);
        assert_eq!(next(at(7, 4), Some(8), true), Some(at(7, 4)));
        assert_eq!(next(at(20, 4), Some(12), true), None);
    }

    #[test]
    fn a_switch_takes_back_trials_and_copies_of_deleted_offsets() {
        let [tried, deleted, local, equal] =
            [0, 1, 2, 3].map(|index| TopicPartition::new("t", index));
        let theirs = [(tried.clone(), at(4, 1)), (equal.clone(), at(9, 1))].into();
        let ours = [&tried, &deleted, &local, &equal].map(|place| (place.clone(), at(9, 1))).into();
        let arrived = [&tried, &deleted, &local, &equal]
            .map(|place| (place.clone(), Arrived { end: 10, leader_epoch: 5 }))
            .into();

        let rewinds = rewinds_for_switch(&theirs, &ours, &[deleted.clone()].into(), &arrived);
        let offsets: Vec<_> = rewinds.into_iter().map(|(place, to)| (place, to.offset)).collect();
        assert_eq!(offsets, [(tried, 4), (deleted, -1)]);
    }

    #[test]
    fn a_truncation_rewinds_old_offsets_and_a_stop_rewinds_all() {
        let ceiling = Ceiling { stop: Some(20), cut: Some(10) };
        assert_eq!(rewound(&at(11, 4), false, ceiling), Some(at(10, NONE)));
        assert_eq!(rewound(&at(10, 4), false, ceiling), None);
        assert_eq!(rewound(&at(11, 4), true, ceiling), None);
        assert_eq!(rewound(&at(21, 4), true, ceiling), Some(at(20, NONE)));
        let mut written = Written::default();
        let place = TopicPartition::new("t", 0);
        written.set("g", &place, (1, None), 11);
        let found = [(1, None), (2, None), (1, Some(10))].map(|it| written.get("g", &place, it));
        assert_eq!(found, [Some(11), None, None]);
    }

    #[test]
    fn a_denial_narrows_the_grants_that_it_overlaps() {
        let acl = |name: &str, pattern_type: i8, principal: &str, operation: i8| Acl {
            resource_name: name.into(),
            pattern_type,
            principal: principal.into(),
            operation,
            ..Acl::default()
        };
        let of_group = acl("*", 3, "Group:g", 3);
        let of_user = acl("orders", 3, "User:b", 3);
        assert!(narrows(&of_group, &of_user, true) && !narrows(&of_group, &of_user, false));
        let grant = acl("orders", PREFIXED, "User:*", 3);
        assert!(narrows(&acl("*", 3, "User:a", ALL), &grant, true));
        assert!(narrows(&acl("ord", PREFIXED, "User:a", 3), &grant, true));
        assert!(narrows(&acl("orders-secret", 3, "User:a", 3), &grant, true));
        assert!(!narrows(&acl("ord", 3, "User:a", 3), &grant, true));
        assert!(!narrows(&acl("*", 3, "User:a", 4), &grant, true));
        assert!(!narrows(&acl("*", 3, "User:a", 3), &acl("orders", 3, "User:b", 3), true));
    }

    #[test]
    fn acls_need_a_filter_and_a_new_quota_replaces_the_old_one() {
        let acl =
            |resource_type| Acl { resource_type, resource_name: "a".into(), ..Acl::default() };
        let all = link("mirror.acls.include", ".*").filter("acls");
        assert!(is_acl_wanted(&acl(2), &all) && !is_acl_wanted(&acl(4), &all));
        assert!(!is_acl_wanted(&acl(2), &Link::default().filter("acls")));
        let texts = ["/roles/a", "Group:g", "*"].map(str::to_owned);
        assert!(!is_acl_wanted(&Acl::new([2, 3, 3, 3], texts), &all));
        let quota = |key: &str, value| (QuotaEntity::new(), key.to_owned(), value);
        let changes = quota_changes(vec![quota("b", 2.0)], vec![quota("a", 1.0), quota("b", 1.0)]);
        assert_eq!(Vec::from_iter(changes[&QuotaEntity::new()].values()), [&None, &Some(2.0)]);
    }
}
