//! Tests that members who leave a small group in quick succession cause only one reassignment.

use super::super::shard::Shard;
use super::client::{Client, change, cluster};
use crate::machine::Group;
use crate::settings::GroupSettings;

fn group(members: usize) -> (Shard, Vec<Client>) {
    group_with(members, GroupSettings::default())
}

fn group_with(members: usize, settings: GroupSettings) -> (Shard, Vec<Client>) {
    let mut shard = Shard::new(settings);
    change(&mut shard, cluster(&[("a", 120)]));
    let mut clients: Vec<_> =
        (0..members).map(|n| Client::new(&format!("m{n:03}"), &["a"])).collect();
    for _ in 0..8 {
        for client in &mut clients {
            client.beat("g", &mut shard);
        }
        shard.advance(1_000);
    }
    (shard, clients)
}

fn leave(shard: &mut Shard, clients: &mut Vec<Client>) {
    let mut client = clients.pop().unwrap();
    client.epoch = -1;
    client.beat("g", shard);
}

fn owned(clients: &mut [Client], shard: &mut Shard) -> usize {
    for client in clients.iter_mut() {
        client.beat("g", shard);
    }
    clients.iter().map(|client| client.owned.len()).sum()
}

#[test]
fn the_assignment_waits_while_members_leave_one_after_another() {
    let (mut shard, mut clients) = group(6);
    for left in 1..=3 {
        leave(&mut shard, &mut clients);
        assert_eq!(owned(&mut clients, &mut shard), 120 - 20 * left, "not yet");
        shard.advance(30);
    }
    assert_eq!(owned(&mut clients, &mut shard), 60, "not yet");
    shard.advance(30);
    owned(&mut clients, &mut shard);
    assert_eq!(owned(&mut clients, &mut shard), 120);
    // The reassignment delay is limited: the remaining members get the partitions even if others keep leaving.
    let (mut shard, mut clients) = group(20);
    for _ in 0..8 {
        leave(&mut shard, &mut clients);
        shard.advance(40);
        owned(&mut clients, &mut shard);
    }
    assert!(owned(&mut clients, &mut shard) > 72);
}

#[test]
fn the_first_member_of_an_emptied_group_does_not_wait() {
    let (mut shard, mut clients) = group(2);
    leave(&mut shard, &mut clients);
    leave(&mut shard, &mut clients);
    clients.push(Client::new("back", &["a"]));
    assert_eq!(owned(&mut clients, &mut shard), 120);
}

#[test]
fn a_static_member_that_is_away_keeps_its_partitions_as_long_as_its_session() {
    let mut shard = Shard::with_topics(&[("a", 4)]);
    let mut one = Client { instance_id: Some("i".into()), ..Client::new("m1", &["a"]) };
    let mut two = Client::new("m2", &["a"]);
    assert!(one.beat("g", &mut shard));
    shard.advance(2_000);
    assert!(two.beat("g", &mut shard) && one.beat("g", &mut shard));
    let is_there = |shard: &Shard| match shard.machine.groups.get("g") {
        Some(Group::Consumer(group)) => group.members.contains_key("m1"),
        _ => false,
    };
    assert_eq!(one.owned.len(), 2, "it must revoke two partitions");
    one.epoch = -2;
    one.beat("g", &mut shard);
    // The revocation timeout expires, but the session timeout does not.
    shard.advance(31_000);
    assert!(is_there(&shard) && two.beat("g", &mut shard));
    shard.advance(15_000);
    assert!(!is_there(&shard));
}

#[test]
fn large_groups_do_not_wait() {
    let (mut shard, mut clients) = group(120);
    leave(&mut shard, &mut clients);
    shard.advance(1);
    assert_eq!(owned(&mut clients, &mut shard), 120);
}

#[test]
fn a_clock_that_is_set_back_keeps_no_group_waiting() {
    // One group waits for more members to leave, the other for its own assignment interval.
    for is_assignment_interval_own in [false, true] {
        let mut settings = GroupSettings::default();
        settings.consumer.common.assignment_interval_ms.is_overridden = is_assignment_interval_own;
        let (mut shard, mut clients) = group_with(3, settings);
        leave(&mut shard, &mut clients);
        shard.advance(-3_600_000);
        owned(&mut clients, &mut shard);
        assert_eq!(owned(&mut clients, &mut shard), 120, "own: {is_assignment_interval_own}");
    }
}
