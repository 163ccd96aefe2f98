//! The assignor `uniform` for members with the same topics: each member keeps partitions up to its quota, and the
//! others go to members with fewer.
//!
//! The quota is the number of partitions divided by the number of members. The first members get one more until the
//! remainder is used up. Kafka's `UniformHomogeneousAssignmentBuilder`.

use std::collections::HashSet;

use crate::modern::assign::{Spec, Target};
use crate::modern::java::{java_keys, java_partitions, java_set_of_topics};
use vltava_protocol::types::{PartitionId, TopicId};

/// Spreads all partitions evenly over the members, and moves as few as possible. Returns the target
/// assignment of each member of `spec`, in their order.
pub(super) fn assign(spec: &Spec<'_>) -> Vec<Target> {
    // All members have the same topics.
    let subscribed = spec.members.first().map_or(&[][..], |member| &member.topics);
    if subscribed.is_empty() {
        return vec![Target::new(); spec.members.len()];
    }

    // `free` starts with the partitions that were in no member's previous target.
    let (mut free, total) = unassigned(spec, subscribed);
    let member_count = spec.members.len();
    let quota = total / member_count;
    let mut extra = total % member_count;
    let subscribed: HashSet<TopicId> = subscribed.iter().copied().collect();

    // Each member keeps its previous partitions as far as its quota allows. The rest become free.
    let mut targets = Vec::with_capacity(member_count);
    // The members that stay below their quota, each with the number of partitions that it lacks.
    let mut unfilled = Vec::new();
    for (index, member) in spec.members.iter().enumerate() {
        // `bonus` is 1 while one of the `extra` partitions is left for this member.
        let mut bonus = if extra > 0 { 1 } else { 0 };
        let (target, mut room) =
            keep_previous(member.current, &subscribed, quota + bonus, &mut free);

        // This member could not fill its room with previous partitions, so it would get the extra
        // partition only by a move. A later member may already own one. So the extra partition is
        // left to the later members, as long as enough of them remain to take all extra partitions.
        let later_members = member_count - index - 1;
        if room > 0 && bonus > 0 && later_members >= extra {
            room -= 1;
            bonus = 0;
        }
        extra -= bonus;
        if room > 0 {
            unfilled.push((index, room));
        }
        targets.push(target);
    }

    // Give the free partitions to the members that are below their quota.
    let mut free = free.into_iter();
    for (index, room) in unfilled {
        for (topic, partition) in free.by_ref().take(room) {
            targets[index].entry(topic).or_default().insert(partition);
        }
    }
    targets
}

/// Lets a member keep at most `room` partitions of its `previous` target, in the `subscribed` topics,
/// and adds the others to `free`. Returns those that it keeps, and how many more it has room for.
///
/// Topics and partitions are visited in the order of Java's hash tables, as in Kafka.
fn keep_previous(
    previous: &Target,
    subscribed: &HashSet<TopicId>,
    mut room: usize,
    free: &mut Vec<(TopicId, PartitionId)>,
) -> (Target, usize) {
    let mut target = previous.clone();
    target.retain(|topic, _| subscribed.contains(topic));

    for topic in java_keys(previous) {
        let Some(partitions) = target.get_mut(&topic) else { continue };
        if partitions.len() <= room {
            room -= partitions.len();
            continue;
        }

        let ordered = java_partitions(partitions.iter().copied());
        for partition in ordered.into_iter().skip(room) {
            partitions.remove(&partition);
            free.push((topic, partition));
        }
        room = 0;
        if partitions.is_empty() {
            target.remove(&topic);
        }
    }
    (target, room)
}

/// Returns the partitions that are in no member's previous target, and the total number of
/// partitions.
fn unassigned(spec: &Spec<'_>, subscribed: &[TopicId]) -> (Vec<(TopicId, PartitionId)>, usize) {
    let mut taken: HashSet<(TopicId, PartitionId)> = HashSet::new();
    for (topic, partitions) in spec.members.iter().flat_map(|member| member.current) {
        taken.extend(partitions.iter().map(|partition| (*topic, *partition)));
    }

    let mut free = Vec::new();
    let mut total = 0;
    for topic in java_set_of_topics(subscribed) {
        let partitions = spec.partitions.get(&topic).copied().unwrap_or(0);
        total += usize::try_from(partitions).unwrap_or(0);
        let all = (0..partitions).map(|partition| (topic, partition));
        free.extend(all.filter(|partition| !taken.contains(partition)));
    }
    (free, total)
}
