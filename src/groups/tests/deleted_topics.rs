//! Offsets of topics that were deleted while their shard did not run.

use std::sync::Arc;

use super::builders::{commit_of, context_of, join_of, sync_of};
use super::shard::{Shard, full_name, subscription};
use crate::request::{GroupReply, GroupRequest};
use crate::settings::GroupSettings;
use vltava_metadata::delta::Delta;
use vltava_metadata::topics::TopicImage;
use vltava_metadata::{Image, own_settings, undo};
use vltava_protocol::json::encode;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicId, Uuid};
use vltava_protocol::undo::{Change, DestructiveChange, Topic};
use vltava_protocol::wire::messages::offset_fetch::OffsetFetchRequestGroup;
use vltava_protocol::wire::stored::metadata::MetadataRecord;

fn id(number: u8) -> TopicId {
    Uuid::from_bytes([number; 16])
}

/// A cluster whose test topic has been created `topic` times; 0 means that it never existed.
fn cluster(topic: u8) -> Arc<Image> {
    let mut image = Image::default();
    image.topics.insert(TopicImage::new(OFFSETS_TOPIC, id(99)));
    if topic > 0 {
        image.topics.insert(TopicImage::new("topic", id(topic)));
    }
    Arc::new(image)
}

/// A shard with two offsets for the first topic: partition 0 was committed by the topic's name, partition 1 by its id.
fn shard() -> Shard {
    let mut shard = Shard::new(GroupSettings::default());
    for (partition_index, topic_id) in [(0, TopicId::ZERO), (1, id(1))] {
        let mut request = commit_of("topic", [partition_index], 0);
        request.topics[0].topic_id = topic_id;
        shard.ask(GroupRequest::CommitOffsets { request, version: 10 });
    }
    shard
}

/// The partitions that still have offsets after the shard was restarted in the cluster `now`.
fn left(since: &Image, now: Arc<Image>) -> Vec<i32> {
    let mut shard = shard();
    shard.ground.image = now;
    shard.reload_since(since);
    let request =
        OffsetFetchRequestGroup { group_id: "g".into(), topics: None, ..Default::default() };
    let replies = shard.ask(GroupRequest::FetchOffsets { request, require_stable: false });
    let [(_, GroupReply::FetchOffsets(reply))] = &replies[..] else { panic!("{replies:?}") };
    let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.partition_index).collect()
}

#[test]
fn an_idle_shard_misses_no_topic_deletion() {
    assert_eq!(left(&cluster(1), cluster(1)), [0, 1]);
    assert_eq!(left(&cluster(1), cluster(2)), [0i32; 0]);
    assert_eq!(left(&cluster(1), cluster(0)), [0i32; 0]);
}

#[test]
fn topics_deleted_while_the_node_was_down_are_recognized_by_id() {
    let unseen = Image::default();
    assert_eq!(left(&unseen, cluster(1)), [0, 1]);
    assert_eq!(left(&unseen, cluster(2)), [0], "it may be of the second topic");
    assert_eq!(left(&unseen, cluster(0)), [0i32; 0]);
    assert_eq!(left(&unseen, Arc::new(Image::default())), [0, 1], "these metadata are too old");
}

#[test]
fn each_later_coordinator_knows_the_offsets_of_a_topic_that_can_return() {
    let topic = Topic { name: "topic".into(), id: id(1), ..Topic::default() };
    let change = Change::Topic(topic);
    let act =
        DestructiveChange { time: 0, who: String::new(), change, undoes: None, account: None };
    check_receipts(encode(&act));
}

#[test]
fn the_offsets_of_a_deleted_topic_are_kept_if_its_act_cannot_be_read() {
    check_receipts(r#"{"time":0,"who":"","change":"Later"}"#.to_owned());
}

fn check_receipts(act: String) {
    let record = own_settings::record(undo::topic_key(id(1)), Some(act));
    let mut delta = Delta::new(&cluster(2));
    delta.replay(&MetadataRecord::Config(record)).unwrap();
    let deleted = Arc::new(delta.apply(Default::default()).0);
    let mut shard = shard();
    let mut noted_on_load = |image: Arc<Image>, since: &Image| {
        shard.ground.image = image;
        shard.reload_since(since);
        let noted = std::mem::take(&mut *shard.ground.noted.lock().unwrap());
        let positions = noted.into_iter().flat_map(|lost| lost.positions);
        Vec::from_iter(positions.map(|it| (it.topic, it.partition, it.topic_id)))
    };
    assert_eq!(noted_on_load(deleted.clone(), &cluster(1)).len(), 2);
    let both = [0, 1].map(|partition| ("topic".to_owned(), partition, id(1)));
    assert_eq!(noted_on_load(deleted.clone(), &deleted), both);
    assert_eq!(noted_on_load(cluster(2), &deleted), [], "the window has ended");
}

#[test]
fn members_leave_a_namesake_that_was_replaced_while_they_had_no_coordinator() {
    let namesake = Some(id(1));
    let source = vltava_protocol::undo::Source { namesake, ..Default::default() };
    let change = Change::Restored("topic".into(), source);
    let act =
        DestructiveChange { time: 0, who: String::new(), change, undoes: None, account: None };
    let record = own_settings::record(undo::source_key(id(2)), Some(encode(&act)));
    let mut delta = Delta::new(&cluster(2));
    delta.replay(&MetadataRecord::Config(record)).unwrap();
    let restored = Arc::new(delta.apply(Default::default()).0);
    let mut shard = shard();
    let mut members_after_load = |name: &str| {
        let request = join_of("", "range", subscription(&["topic"]));
        shard.ask(GroupRequest::Join { request, context: context_of(3) });
        shard.advance(5_000);
        let generation = shard.machine.classic("g").unwrap().generation;
        shard.ask(GroupRequest::Sync(sync_of("g", &full_name(name), generation)));
        shard.ground.image = restored.clone();
        shard.reload_since(&restored);
        shard.machine.groups["g"].member_count()
    };
    assert_eq!(members_after_load("c-1"), 0);
    assert_eq!(members_after_load("c-2"), 1, "this one has never read the namesake");
}
