//! The interface of assignors for topic partitions: the members with their topics, and the result.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::java::grown_capacity;
use vltava_protocol::java::{bucket, hash_code};
use vltava_protocol::types::{PartitionId, TopicId};

/// The partitions in a member's target assignment.
pub(crate) type Target = BTreeMap<TopicId, BTreeSet<PartitionId>>;

/// The input of an assignor.
#[derive(Debug)]
pub(crate) struct Spec<'a> {
    /// The members, in Java's order ([`java_order`]).
    pub(crate) members: Vec<SpecMember<'a>>,
    /// Whether all members subscribe to the same topics.
    pub(crate) is_homogeneous: bool,
    /// The number of partitions of each topic with subscribers.
    pub(crate) partitions: HashMap<TopicId, PartitionId>,
}

/// A member in the input of an assignor.
#[derive(Debug)]
pub(crate) struct SpecMember<'a> {
    pub(crate) id: &'a str,
    /// The `group.instance.id` of a static member.
    pub(crate) instance_id: Option<&'a str>,
    /// The existing topics that the member subscribes to.
    pub(crate) topics: Vec<TopicId>,
    /// The member's previous target assignment.
    pub(crate) current: &'a Target,
}

/// Sorts members like a HashMap with their ids as keys. Equal buckets are sorted by id.
pub(crate) fn java_order(members: &mut [SpecMember<'_>]) {
    let capacity = grown_capacity(members.len());
    members.sort_by(|a, b| {
        let position = |member: &SpecMember<'_>| bucket(hash_code(member.id), capacity);
        position(a).cmp(&position(b)).then_with(|| a.id.cmp(b.id))
    });
}
