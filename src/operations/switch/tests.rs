//! What the states of two clusters say about their switch.

use std::collections::BTreeMap;

use super::{Sides, SwitchStatus};
use vltava_protocol::mirrors::answers::{EndsAnswer, Side, Topic};
use vltava_protocol::mirrors::switch::Stage::{
    Awaiting, Cancelled, Leaving, Left, Opening, Serving, Staying,
};
use vltava_protocol::mirrors::switch::{Stage, Switch, SwitchId, Terms};
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};

fn at(serial: i64, stage: Stage) -> Switch {
    Switch { serial, stage, link: "link".to_owned(), terms: Terms::default() }
}

/// The source `east` and the destination `west`, each with its latest switch. Both have `orders`, with two partitions.
fn sides(at_source: Option<Switch>, at_destination: Option<Switch>) -> Sides {
    Sides {
        source: side("east", "west", at_source),
        destination: side("west", "east", at_destination),
    }
}

fn side(id: &str, peer: &str, switch: Option<Switch>) -> Side {
    let mut side = Side::with_id(id.to_owned());
    side.switches.extend(switch.map(|switch| (peer.to_owned(), switch)));
    side.topics.insert("orders".to_owned(), Topic { partitions: 2, ..Topic::default() });
    side
}

fn fence(side: &mut Side, peer: &str, serial: i64) {
    side.topics.get_mut("orders").unwrap().fence = Some(SwitchId { peer: peer.to_owned(), serial });
}

/// The answer of leaders whose partitions of `orders` have these ends.
fn ends(all: &[(PartitionId, Offset)]) -> EndsAnswer {
    let mut answer = EndsAnswer::default();
    answer.ends.extend(all.iter().map(|&(partition, end)| ("orders".to_owned(), partition, end)));
    answer
}

#[test]
fn each_stage_of_a_switch_has_its_standing() {
    for (source, destination, expected) in [
        (None, Awaiting, SwitchStatus::Undecided(at(1, Awaiting))),
        (Some(Leaving), Awaiting, SwitchStatus::Undecided(at(1, Awaiting))),
        (Some(Leaving), Opening, SwitchStatus::Decided(at(1, Opening))),
        (Some(Leaving), Serving, SwitchStatus::Decided(at(1, Serving))),
        (Some(Left), Serving, SwitchStatus::Idle(2)),
        (None, Cancelled, SwitchStatus::Cancelled(at(1, Cancelled))),
        (Some(Leaving), Cancelled, SwitchStatus::Cancelled(at(1, Cancelled))),
        (Some(Staying), Cancelled, SwitchStatus::Idle(2)),
    ] {
        let sides = sides(source.map(|stage| at(1, stage)), Some(at(1, destination)));
        assert_eq!(sides.status(), expected, "{source:?} and {destination:?}");
    }
}

#[test]
fn the_next_switch_has_a_number_that_neither_cluster_has_used() {
    assert_eq!(sides(None, None).status(), SwitchStatus::Idle(1));
    assert_eq!(sides(Some(at(5, Cancelled)), Some(at(4, Left))).status(), SwitchStatus::Idle(6));
}

#[test]
fn a_source_that_shows_an_earlier_switch_has_not_followed_yet() {
    let sides = sides(Some(at(1, Left)), Some(at(3, Serving)));
    assert_eq!(sides.status(), SwitchStatus::Decided(at(3, Serving)));
}

#[test]
fn a_switch_is_unfinished_until_its_mirrors_are_reversed() {
    let mut sides = sides(Some(at(1, Left)), Some(at(1, Serving)));
    fence(&mut sides.source, "west", 1);
    assert_eq!(sides.status(), SwitchStatus::Decided(at(1, Serving)));
    assert_eq!(sides.fenced(1), ["orders"]);
    assert!(sides.fenced(2).is_empty());
}

#[test]
fn a_switch_in_the_other_direction_must_end_first() {
    assert_eq!(sides(Some(at(1, Awaiting)), None).status(), SwitchStatus::Opposed);
    assert_eq!(sides(Some(at(1, Serving)), Some(at(1, Leaving))).status(), SwitchStatus::Opposed);

    let mut sides = sides(Some(at(1, Serving)), Some(at(1, Left)));
    fence(&mut sides.destination, "east", 1);
    assert_eq!(sides.status(), SwitchStatus::Opposed);
    // The fence of a failover belongs to no switch.
    fence(&mut sides.destination, "east", 0);
    assert_eq!(sides.status(), SwitchStatus::Idle(2));
}

#[test]
fn clients_would_miss_each_topic_that_neither_moves_nor_is_a_copy() {
    let mut sides = sides(None, None);
    let mirrored = Topic { is_mirrored: true, ..Topic::default() };
    sides.source.topics.insert("from-west".to_owned(), mirrored.clone());
    sides.destination.topics.insert("from-west".to_owned(), Topic::default());
    sides.source.topics.insert("from-north".to_owned(), mirrored);

    assert_eq!(sides.left_behind(&[]), ["from-north", "orders"]);
    assert_eq!(sides.left_behind(&["orders".to_owned()]), ["from-north"]);
}

#[test]
fn each_partition_must_have_the_same_end_in_both_clusters() {
    let sides = sides(None, None);
    let topics = ["orders".to_owned()];
    let complete = ends(&[(0, 5), (1, 7)]);
    let expected = BTreeMap::from([("orders".to_owned(), vec![5, 7])]);
    assert_eq!(sides.equal_ends(&topics, &complete, &complete), Ok(expected));

    let lacking = Err(TopicPartition::new("orders", 1));
    for other in [ends(&[(0, 5), (1, 6)]), ends(&[(0, 5), (1, 8)]), ends(&[(0, 5)])] {
        assert_eq!(sides.equal_ends(&topics, &complete, &other), lacking);
        assert_eq!(sides.equal_ends(&topics, &other, &complete), lacking);
    }
}

#[test]
fn of_two_leaders_of_a_partition_the_one_with_more_records_counts() {
    let source = ends(&[(0, 5), (1, 9), (1, 7)]);
    let destination = ends(&[(0, 5), (1, 7)]);
    let result = sides(None, None).equal_ends(&["orders".to_owned()], &source, &destination);
    assert_eq!(result, Err(TopicPartition::new("orders", 1)));
}

#[test]
fn a_topic_that_the_source_does_not_show_is_never_complete() {
    let result = sides(None, None).equal_ends(&["unknown".to_owned()], &ends(&[]), &ends(&[]));
    assert_eq!(result, Err(TopicPartition::new("unknown", 0)));
}

#[test]
fn a_topic_that_is_open_already_needs_no_ends() {
    let mut destination = ends(&[]);
    destination.open.push(("orders".to_owned(), 0));
    let result = sides(None, None).equal_ends(&["orders".to_owned()], &ends(&[]), &destination);
    assert_eq!(result, Ok(BTreeMap::new()));
}
