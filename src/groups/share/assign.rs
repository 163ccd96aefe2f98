//! The assignor of share groups: Kafka's `SimpleAssignor`.
//!
//! With fewer members than partitions each partition has one member. With more, members share partitions, so that none
//! is idle. Members keep their partitions if they can.
//!
//! If all members subscribe to the same topics, their partitions are spread together, otherwise topic by topic. The
//! order in which members and partitions are taken is Kafka's ([`crate::modern::java`]).

use std::collections::{BTreeMap, BTreeSet};

use super::states::Partitions;
use crate::modern::assign::{SpecMember, Target};
use crate::modern::java::{grown_capacity, java_keys, java_partitions, sized_capacity, uuid_hash};
use vltava_protocol::java::bucket;
use vltava_protocol::types::{PartitionId, TopicId};

/// The assignor's name.
pub(crate) const NAME: &str = "simple";

/// Returns one target for each of `members`, in their order. Only partitions in `assignable` are assigned.
pub(crate) fn assign(
    members: &[SpecMember<'_>],
    is_homogeneous: bool,
    assignable: &Partitions,
) -> Vec<Target> {
    if is_homogeneous {
        assign_all_topics_together(members, assignable)
    } else {
        assign_topic_by_topic(members, assignable)
    }
}

type Part = (TopicId, PartitionId);

/// Spreads the partitions of all topics at once, over members that have the same subscription.
/// Returns the target assignment of each member, in their order.
fn assign_all_topics_together(members: &[SpecMember<'_>], assignable: &Partitions) -> Vec<Target> {
    let topics = members.first().map_or(&[][..], |member| &member.topics);
    // A `Part` is a topic id with a partition number.
    let parts: Vec<Part> = topics.iter().flat_map(|topic| parts_of(*topic, assignable)).collect();
    let assignable_parts: BTreeSet<Part> = parts.iter().copied().collect();

    // What each member has now, in Java's order, without partitions that can no longer be assigned.
    let mut current_parts = Vec::with_capacity(members.len());
    for member in members {
        let mut current = Vec::new();
        for topic in java_keys(member.current) {
            let partitions = java_partitions(member.current[&topic].iter().copied());
            current.extend(partitions.into_iter().map(|partition| (topic, partition)));
        }
        current.retain(|part| assignable_parts.contains(part));
        current_parts.push(current);
    }

    let subscribers: Vec<usize> = (0..members.len()).collect();
    let assigned = spread(&parts, &subscribers, current_parts, java_hash);

    let mut targets = vec![Target::new(); members.len()];
    for (target, parts) in targets.iter_mut().zip(assigned) {
        for (topic, partition) in parts {
            target.entry(topic).or_default().insert(partition);
        }
    }
    targets
}

/// Java's hash code for a record class of topic id and partition.
fn java_hash(part: &Part) -> i32 {
    let (topic, partition) = part;
    uuid_hash(topic).wrapping_mul(31).wrapping_add(*partition)
}

/// Spreads the partitions of each topic over the members that subscribe to it.
fn assign_topic_by_topic(members: &[SpecMember<'_>], assignable: &Partitions) -> Vec<Target> {
    let mut targets = vec![Target::new(); members.len()];
    for (topic, partitions) in assignable {
        let subscribers: Vec<usize> =
            (0..members.len()).filter(|index| members[*index].topics.contains(topic)).collect();
        let parts: Vec<PartitionId> = partitions.iter().copied().collect();
        let held = members.iter().map(|member| {
            let held = member.current.get(topic).into_iter().flatten().copied();
            java_partitions(held).into_iter().filter(|part| partitions.contains(part)).collect()
        });

        let assigned = spread(&parts, &subscribers, held.collect(), |part| *part);
        for (target, parts) in targets.iter_mut().zip(assigned) {
            if !parts.is_empty() {
                target.insert(*topic, parts.into_iter().collect());
            }
        }
    }
    targets
}

fn parts_of(topic: TopicId, assignable: &Partitions) -> impl Iterator<Item = Part> {
    let partitions = assignable.get(&topic).into_iter().flatten();
    partitions.map(move |partition| (topic, *partition))
}

/// Spreads the partitions `parts` evenly over the members whose indexes are in `subscribers`, and
/// returns each member's partitions.
///
/// `member_parts` lists each member's current partitions in Java's order. A member keeps them as
/// far as the balance allows. `hash` is Java's hash code of a partition, which decides ties as in
/// Kafka.
fn spread<P: Copy + Ord>(
    parts: &[P],
    subscribers: &[usize],
    mut member_parts: Vec<Vec<P>>,
    hash: impl Fn(&P) -> i32,
) -> Vec<Vec<P>> {
    if parts.is_empty() || subscribers.is_empty() {
        return vec![Vec::new(); member_parts.len()];
    }

    // Each partition gets enough members that no member is idle. The average number of partitions
    // for a member can then be a fraction. Rounding the running total up turns it into whole
    // quotas: an average of 1.5 gives the totals 2, 3, 5, 6, and so the quotas 2, 1, 2, 1.
    let members_per_partition = subscribers.len().div_ceil(parts.len());
    let average_quota = (members_per_partition * parts.len()) as f64 / subscribers.len() as f64;
    let mut quotas = vec![0; member_parts.len()];
    let total_for_first = |count: usize| (average_quota * count as f64).ceil() as usize;
    for (index, member) in subscribers.iter().enumerate() {
        quotas[*member] = total_for_first(index + 1) - total_for_first(index);
    }

    // Find the members that share each partition now, and list all partitions in the order in which
    // Kafka inserts them into its hash table.
    let mut inserted: Vec<P> = Vec::with_capacity(parts.len());
    let mut sharers: BTreeMap<P, BTreeSet<usize>> = BTreeMap::new();
    for (member, own_parts) in member_parts.iter().enumerate() {
        for part in own_parts {
            let members = sharers.entry(*part).or_default();
            if members.is_empty() {
                inserted.push(*part);
            }
            members.insert(member);
        }
    }
    inserted.extend(parts.iter().filter(|part| !sharers.contains_key(*part)));

    // Take partitions away from members that are above their quota. Kafka takes the first ones in
    // the order of a Java hash table, which depends on the table's capacity.
    for (member, own_parts) in member_parts.iter_mut().enumerate() {
        let excess = own_parts.len().saturating_sub(quotas[member]);
        let capacity = grown_capacity(own_parts.len());
        let order = in_java_order(own_parts.iter().copied(), capacity, &hash);
        for part in &order[..excess] {
            own_parts.retain(|other| other != part);
            sharers.entry(*part).or_default().remove(&member);
        }
    }

    // Take members away from partitions that too many members share.
    for (part, members) in &mut sharers {
        let excess = members.len().saturating_sub(members_per_partition);
        let capacity = grown_capacity(members.len());
        let order = in_java_order(members.iter().copied(), capacity, |member| *member as i32);
        for member in &order[..excess] {
            members.remove(member);
            member_parts[*member].retain(|other| other != part);
        }
    }

    // Give the partitions that lack members to the members below their quota. In Kafka's hash table,
    // later elements of a bucket come before earlier ones, which is why the list is reversed.
    let capacity = sized_capacity(parts.len(), inserted.len());
    let order = in_java_order(inserted.into_iter().rev(), capacity, &hash);
    fill(&order, members_per_partition, &quotas, &mut sharers, &mut member_parts);
    member_parts
}

/// Gives each of `parts` that has fewer than `members_per_partition` members to members that are
/// below their quota, round robin. `sharers` has the members of each partition, and `member_parts`
/// the partitions of each member. Both are updated.
fn fill<P: Copy + Ord>(
    parts: &[P],
    members_per_partition: usize,
    quotas: &[usize],
    sharers: &mut BTreeMap<P, BTreeSet<usize>>,
    member_parts: &mut [Vec<P>],
) {
    let mut unfilled: Vec<usize> = (0..member_parts.len())
        .filter(|member| member_parts[*member].len() < quotas[*member])
        .collect();
    // The position in `unfilled` of the member whose turn it is.
    let mut next = 0;

    for part in parts {
        let members = sharers.entry(*part).or_default();
        // Try each member with room once, skipping those that already have the partition.
        let mut tried = 0;
        while members.len() < members_per_partition && tried < unfilled.len() {
            next %= unfilled.len();
            let member = unfilled[next];
            if !members.insert(member) {
                next += 1;
                tried += 1;
                continue;
            }

            member_parts[member].push(*part);
            if member_parts[member].len() >= quotas[member] {
                // The following member moves up into this position.
                unfilled.remove(next);
            } else {
                next += 1;
                tried += 1;
            }
        }
    }
}

/// Sorts elements like a hash table of this capacity.
fn in_java_order<T>(
    elements: impl Iterator<Item = T>,
    capacity: usize,
    hash: impl Fn(&T) -> i32,
) -> Vec<T> {
    let mut elements: Vec<T> = elements.collect();
    elements.sort_by_key(|element| bucket(hash(element), capacity));
    elements
}
