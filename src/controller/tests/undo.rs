//! What a topic has when `vltava undo` brings it back.

use super::mirrors::{ID, ask};
use super::switches::{
    fenced_source, is_fenced, linked, open, store, switch_id, waiting_destination,
};
use super::{Cluster, set_config};
use crate::copies;
use crate::mirrors::entry_record;
use vltava_client::admin::topics;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_metadata::{mirrors, undo};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::mirror_resource::{SWITCH, TOPIC};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::json::encode;
use vltava_protocol::mirrors::state::Mirror;
use vltava_protocol::mirrors::switch::Stage::{Left, Opening};
use vltava_protocol::types::TopicId;
use vltava_protocol::undo::{Source, WINDOW};
use vltava_protocol::wire::messages::delete_topics::DeleteTopicsRequest;

fn set_window(cluster: &mut Cluster, window_ms: &str) {
    let value = Some(window_ms.to_owned());
    let reply = cluster.send(set_config(ResourceType::BROKER.0, String::new(), WINDOW, value), 1);
    assert_eq!(reply.responses[0].error_code, 0, "{reply:?}");
}

fn delete(cluster: &mut Cluster, name: &str) {
    let request = DeleteTopicsRequest { topic_names: vec![name.to_owned()], ..Default::default() };
    assert_eq!(cluster.send(request, 5).responses[0].error_code, 0);
}

/// Creates a topic on broker 1, and returns its id.
fn create(cluster: &mut Cluster, name: &str, source: Option<Source>) -> TopicId {
    cluster.send(cluster.heartbeat(1), 1);
    let mut topic = topics::new(name, -1, -1, source.map(|source| (UNDO_SOURCE, encode(&source))));
    topic.assignments = topics::assignments([(0, vec![1])]);
    let reply = cluster.send(topics::create_request(vec![topic], 0), 7);
    assert_eq!(reply.topics[0].error_code, 0, "{reply:?}");
    reply.topics[0].topic_id
}

/// Restores the deleted topic `t` that had this id, and returns its new id.
fn restore(cluster: &mut Cluster, topic_id: TopicId, name: &str) -> TopicId {
    let topic = "t".to_owned();
    let source = Source { topic, topic_id, epoch: 1_000, ends: vec![9], ..Source::default() };
    create(cluster, name, Some(source))
}

/// A cluster that keeps deleted topics, and whose topic `t` has been fenced by a finished switch.
fn former_source() -> Cluster {
    let mut cluster = fenced_source();
    assert_eq!(store(&mut cluster, 1, Left), ErrorCode::None);
    set_window(&mut cluster, "1000");
    cluster
}

/// A cluster that keeps deleted topics, and whose topic `t` was mirrored up to offset 9.
fn former_mirror() -> Cluster {
    let mut cluster = waiting_destination();
    assert_eq!(store(&mut cluster, 1, Opening), ErrorCode::None);
    assert_eq!(open(&mut cluster, 1), ErrorCode::None);
    set_window(&mut cluster, "1000");
    cluster
}

fn has_mirror_entries(cluster: &Cluster, id: TopicId) -> bool {
    let image = cluster.machine.image();
    mirrors::keys_of_topic(image, id).iter().any(|key| image.configs.copies().contains_key(key))
}

#[test]
fn a_fenced_topic_returns_fenced_unless_its_fence_was_lifted_meanwhile() {
    let cluster = &mut former_source();
    delete(cluster, "t");
    let second_id = restore(cluster, ID, "t");
    assert!(is_fenced(cluster));

    delete(cluster, "t");
    assert_eq!(ask(cluster, (SWITCH, ""), "unfence", &[]), ErrorCode::None);
    restore(cluster, second_id, "t");
    assert!(!is_fenced(cluster));
}

#[test]
fn a_failover_fences_a_source_that_has_returned_under_a_new_id() {
    let cluster = &mut linked();
    set_window(cluster, "1000");
    delete(cluster, "t");
    restore(cluster, ID, "t");

    let failover = switch_id(0);
    let id = ID.to_string();
    let entries = [("switch", failover.as_str()), ("generation", "0"), ("topic.id", id.as_str())];
    assert_eq!(ask(cluster, (TOPIC, "t"), "fence", &entries), ErrorCode::None);
    assert!(is_fenced(cluster));
}

#[test]
fn a_former_mirror_returns_with_the_end_of_its_mirrored_records() {
    let cluster = &mut former_mirror();
    let mirror = mirrors::mirror_of(cluster.machine.image(), ID);
    delete(cluster, "t");
    assert!(copies::catch_up(cluster.machine.image()).is_empty(), "a new controller keeps it");

    let id = restore(cluster, ID, "t");
    assert_eq!(mirrors::mirror_of(cluster.machine.image(), id), mirror);
    assert_eq!(mirrors::mirrored_ends(cluster.machine.image(), "t").unwrap()[&0].offset, 9);

    let other = restore(cluster, ID, "other");
    assert!(!has_mirror_entries(cluster, other));
}

#[test]
fn mirror_entries_go_when_their_topic_cannot_return() {
    let without_undo = &mut former_mirror();
    set_window(without_undo, "0");
    delete(without_undo, "t");
    assert!(!has_mirror_entries(without_undo, ID));

    let mirrored = &mut waiting_destination();
    set_window(mirrored, "1000");
    delete(mirrored, "t");
    assert!(!has_mirror_entries(mirrored, ID));

    // Later deletions push the first one out of the metadata.
    let cluster = &mut former_mirror();
    delete(cluster, "t");
    for number in 0..1_001 {
        assert!(has_mirror_entries(cluster, ID));
        cluster.now = if number < 1_000 { 1 } else { 2_000 };
        create(cluster, "other", None);
        delete(cluster, "other");
    }
    assert!(!has_mirror_entries(cluster, ID));
}

#[test]
fn a_topic_returns_although_a_later_default_conflicts_with_its_settings() {
    let mut cluster = former_source();
    let id = create(&mut cluster, "old", None);
    let mut set = |kind: ResourceType, resource: &str, name, value: &str| {
        let request = set_config(kind.0, resource.to_owned(), name, Some(value.to_owned()));
        let reply = cluster.send(request, 1);
        assert_eq!(reply.responses[0].error_code, 0, "{reply:?}");
    };
    set(ResourceType::TOPIC, "old", "max.compaction.lag.ms", "1000");
    set(ResourceType::BROKER, "", "log.cleaner.min.compaction.lag.ms", "2000");
    delete(&mut cluster, "old");

    let topic = "old".to_owned();
    let source = Source { topic, topic_id: id, epoch: 1_000, ends: vec![9], ..Source::default() };
    assert_ne!(create(&mut cluster, "old", Some(source)), id);
}

#[test]
fn a_new_mirror_does_not_take_the_id_of_a_deleted_topic_that_may_return() {
    let cluster = &mut linked();
    set_window(cluster, "1000");
    delete(cluster, "t");
    cluster.send(cluster.heartbeat(1), 1);
    // After a snapshot of the metadata, only the entry for undo tells of a deletion.
    let deleted_id = TopicId::from_bytes([8; 16]);
    let act = cluster.machine.image().configs.copies()[&undo::topic_key(ID)].clone();
    cluster.take(vec![entry_record(undo::topic_key(deleted_id), Some(act))]);

    let plan = Mirror { link: "east".to_owned(), ..Mirror::default() }.encode();
    let mut takes_id = |name: &str, id: TopicId| {
        let text = id.to_string();
        let entries = [
            ("plan", plan.as_str()),
            ("partitions", "1"),
            ("replication.factor", "1"),
            ("new.id", text.as_str()),
        ];
        assert_eq!(ask(cluster, (TOPIC, name), "start", &entries), ErrorCode::None);
        cluster.machine.image().topics.id(name) == Some(id)
    };
    assert!(takes_id("unused", TopicId::from_bytes([9; 16])));
    assert!(!takes_id("used", deleted_id));
}

#[test]
fn a_topic_that_replaces_an_encrypted_namesake_keeps_encrypting() {
    let cluster = &mut former_source();
    let topic_id = create(cluster, "old", None);
    delete(cluster, "old");
    create(cluster, "old", None);
    let encrypt = set_config(ResourceType::TOPIC.0, "old".into(), ENCRYPTION_KEY, Some("k".into()));
    let reply = cluster.send(encrypt, 1);
    assert_eq!(reply.responses[0].error_code, 0, "{reply:?}");

    let source = Source {
        topic: "old".to_owned(),
        topic_id,
        epoch: 1_000,
        ends: vec![9],
        namesake_as: Some("interim".to_owned()),
        ..Source::default()
    };
    create(cluster, "old", Some(source));
    let configs = &cluster.machine.image().configs;
    assert_eq!(configs.value(ResourceType::TOPIC, "old", ENCRYPTION_KEY), Some("k"));
}
