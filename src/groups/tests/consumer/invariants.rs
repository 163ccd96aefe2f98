//! The invariants of a consumer group after each step, from KIP-848's model: a legal target assignment, one owner for
//! each partition, valid epochs, and a stable group with its whole assignment.

use std::collections::{BTreeMap, BTreeSet};

use super::super::replies::recorded;
use super::super::shard::Shard;
use super::client::Client;
use crate::consumer::member::{Owned, partitions};
use crate::consumer::protocol::ConsumerGroup;
use crate::machine::Group;
use crate::modern::assign::Target;
use crate::modern::group::State;
use crate::modern::member::{LEFT_TEMPORARILY, MemberState};
use vltava_metadata::Image;
use vltava_protocol::types::{PartitionId, TopicId};

/// The values seen after the previous step of a random history, for comparison.
#[derive(Default)]
pub(super) struct Seen {
    epochs: (i32, i32),
    members: BTreeMap<String, i32>,
}

/// Checks all invariants. `clients` follow all responses, and know when they are fenced.
pub(super) fn check(shard: &Shard, clients: &[Client], seen: &mut Seen) {
    let mine = recorded(&shard.machine);
    let successor = recorded(&shard.successor());
    assert_eq!(successor, recorded(&shard.successor_after_compaction()), "compacted");
    let now = match shard.machine.groups.get("g") {
        Some(Group::Consumer(group)) => {
            assert_eq!(mine, successor, "a successor sees something else");
            epochs(group, seen);
            owners(group, &shard.ground.image);
            // An upgraded group starts with its classic assignment; changes by timers are not assigned yet.
            let is_computed = group.epochs.assigned_at != 0;
            let is_present = group.epochs.group == group.epochs.assignment;
            if is_computed && is_present && group.epochs.assignment != seen.epochs.1 {
                legal_target(group, &shard.ground.image);
            }
            if group.state() == State::Stable {
                stable(group);
            }
            let epoch_of = |(id, member): (&std::sync::Arc<str>, &_)| {
                let member: &crate::consumer::member::Member = member;
                (id.as_ref().to_owned(), member.current.epoch)
            };
            Seen {
                epochs: (group.epochs.group, group.epochs.assignment),
                members: group.members.iter().map(epoch_of).collect(),
            }
        }
        _ => Seen::default(),
    };
    *seen = now;
    let mut read = BTreeMap::new();
    for client in clients.iter().filter(|client| seen.members.contains_key(&client.id)) {
        for partition in &client.owned {
            let other = read.insert(*partition, &client.id);
            assert!(other.is_none(), "{partition:?} is read by {} and {other:?}", client.id);
        }
    }
}

/// Checks that the group, assignment and member epochs only grow, and stay in the right order.
fn epochs(group: &ConsumerGroup, seen: &Seen) {
    assert!(group.epochs.group >= seen.epochs.0 && group.epochs.assignment >= seen.epochs.1);
    assert!(group.epochs.assignment <= group.epochs.group, "an assignment for an epoch to come");
    for (id, member) in &group.members {
        let current = &member.current;
        assert!(current.epoch <= group.epochs.assignment, "{id} is ahead: {}", current.epoch);
        let before = seen.members.get(id.as_ref()).copied().unwrap_or(0);
        assert!(current.epoch >= before || current.epoch <= 0, "{id} went back from {before}");
        for epoch in
            current.assigned.values().chain(current.revoking.values()).flat_map(BTreeMap::values)
        {
            assert!(*epoch <= group.epochs.group, "{id} has a partition since {epoch}");
        }
        // A static member that has left temporarily has revoked its partitions at once.
        match current.state {
            MemberState::Unrevoked if current.epoch == LEFT_TEMPORARILY => {}
            MemberState::Unrevoked => assert!(!current.revoking.is_empty(), "{id}"),
            _ => assert!(current.revoking.is_empty(), "{id} is to give up {:?}", current.revoking),
        }
    }
}

/// A partition has one owner, and the group knows it.
fn owners(group: &ConsumerGroup, image: &Image) {
    let mut held = BTreeSet::new();
    for member in group.members.values() {
        let current = &member.current;
        for partition in partitions(&current.assigned).chain(partitions(&current.revoking)) {
            assert!(held.insert(partition), "{partition:?} has two owners");
        }
    }
    let all = group
        .subscribed()
        .into_iter()
        .filter_map(|name| image.topics.by_name(name))
        .flat_map(|topic| topic.partitions.iter().map(|(id, _)| (topic.id, id)));
    for (topic, partition) in all.chain(held.clone()) {
        let is_held = held.contains(&(topic, partition));
        assert_eq!(group.is_owned(topic, partition), is_held, "{topic:?}-{partition}");
    }
}

fn flat(target: &Target) -> impl Iterator<Item = (TopicId, PartitionId)> {
    target.iter().flat_map(|(topic, ids)| ids.iter().map(|id| (*topic, *id)))
}

/// In a new target assignment each partition of a subscribed topic belongs to exactly one subscriber.
fn legal_target(group: &ConsumerGroup, image: &Image) {
    let mut given = BTreeSet::new();
    for (id, member) in &group.members {
        let said = &member.profile;
        let matched = group.specific.resolved.get(&said.regex).into_iter().flat_map(|r| &r.topics);
        let topics: BTreeSet<TopicId> =
            said.topics.iter().chain(matched).filter_map(|name| image.topics.id(name)).collect();
        for partition in group.target(id).into_iter().flat_map(flat) {
            assert!(topics.contains(&partition.0), "{id} did not ask for {partition:?}");
            assert!(given.insert(partition), "{partition:?} is given twice");
        }
    }
    for topic in group.subscribed().into_iter().filter_map(|name| image.topics.by_name(name)) {
        for (partition, _) in topic.partitions.iter() {
            assert!(given.contains(&(topic.id, partition)), "{partition} is nobody's: {group:#?}");
        }
    }
}

/// In a stable group all members have their target assignment.
fn stable(group: &ConsumerGroup) {
    assert_eq!(group.epochs.group, group.epochs.assignment);
    for (id, member) in &group.members {
        assert_eq!(member.current.epoch, group.epochs.group, "{id}");
        let has: BTreeSet<_> = partitions(&member.current.assigned).collect();
        let is_to_have: BTreeSet<_> = group.target(id).into_iter().flat_map(flat).collect();
        assert_eq!(has, is_to_have, "{id}");
    }
}

/// In the end each client has the assignment that the group stores for it.
pub(super) fn settled(shard: &Shard, clients: &[Client]) {
    let Some(Group::Consumer(group)) = shard.machine.groups.get("g") else { return };
    let state = group.state();
    assert!(matches!(state, State::Stable | State::Empty), "{group:#?}");
    for client in clients {
        let member = group.members.get(client.id.as_str());
        let owned = member.map_or(&EMPTY, |member| &member.current.assigned);
        assert_eq!(client.owned, partitions(owned).collect(), "{}", client.id);
    }
}

static EMPTY: Owned = Owned::new();
