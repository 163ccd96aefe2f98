//! Panics, planted in one actor or connection: the caller gets an error, acknowledged records stay, the child restarts,
//! and the rest of the node goes on meanwhile. Real sockets, and one whole node per test.

use std::time::Duration;

use super::builders::delete_topic;
use super::harness::{Node, run, with_node};
use super::peer::{Peer, code_of};
use super::requests::*;
use vltava_client::Connection;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::OFFSETS_TOPIC;
use vltava_runtime::faults::plant;
use vltava_runtime::supervision::State;
use vltava_testing::until;

async fn make(connection: &Connection, topics: &[&str]) {
    for topic in topics {
        connection.create_topic(topic, 1).await;
        connection.append_value(topic, 0, "first").await;
    }
}

async fn values(connection: &Connection, topic: &str) -> Vec<(i64, String)> {
    let answer = connection.send(&fetch(topic, 0, 0), FETCH).await.expect("a fetch is answered");
    let (error, found) = fetched(&answer);
    assert_eq!(error, 0, "{topic} can be read");
    found
}

#[test]
fn a_node_survives_a_panic_of_a_partition() {
    with_node(&[], async |node| {
        let client = node.connect("client").await;
        make(&client, &["panicky", "calm"]).await;
        plant("append", "panicky", 1);
        let (code, _) = client.try_append("panicky", 0, "lost").await;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower);
        assert_eq!(client.append_value("calm", 0, "second").await, 1);
        assert_eq!(client.append_value("panicky", 0, "second").await, 1);
        let expected = vec![(0, "first".to_owned()), (1, "second".to_owned())];
        assert_eq!(values(&client, "panicky").await, expected);
        assert_eq!(values(&client, "calm").await, expected);
        let path = ["broker", "partitions", "panicky-0"];
        let status = node.until(&path, |status| status.restarts > 0).await;
        assert_eq!((status.restarts, status.state), (1, State::Running));
        assert_eq!(node.until(&["broker", "partitions", "calm-0"], |_| true).await.restarts, 0);
    });
}

#[test]
fn a_node_survives_a_partition_that_keeps_panicking() {
    with_node(&[], async |node| {
        let client = node.connect("client").await;
        make(&client, &["hopeless", "hopeful"]).await;
        plant("append", "hopeless", usize::MAX);
        let path = ["broker", "partitions", "hopeless-0"];
        let mut codes = Vec::new();
        while codes.last() != Some(&ErrorCode::KafkaStorageError) {
            let (code, _) = client.try_append("hopeless", 0, "never").await;
            assert_ne!(code, ErrorCode::None);
            codes.push(code);
            assert!(codes.len() < 1000, "it does not go offline: {codes:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let status = node.until(&path, |status| status.state == State::Offline).await;
        assert_eq!(status.restarts, 3);
        let answer = client.send(&fetch("hopeless", 0, 0), FETCH).await.expect("answered");
        assert_eq!(code_of(fetched(&answer).0), ErrorCode::KafkaStorageError);
        assert_eq!(client.append_value("hopeful", 0, "second").await, 1);
        assert_eq!(values(&client, "hopeful").await.len(), 2);
        assert_eq!(node.tree().child("broker").map(|broker| broker.restarts), Some(0));
    });
}

#[test]
fn a_node_survives_a_panic_of_the_partition_manager() {
    with_node(&[], async |node| {
        let client = node.connect("client").await;
        make(&client, &["kept", "gone"]).await;
        plant("gone", "gone", 1);
        let answer = client.send(&delete_topic("gone"), 6).await.expect("answered");
        assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
        node.until(&["broker", "partitions", "manager"], |status| status.restarts > 0).await;
        make(&client, &["later"]).await;
        let table = &node.parts.table;
        until(|| table.all().iter().all(|replica| replica.name.topic != "gone")).await;
        assert_eq!(client.append_value("kept", 0, "second").await, 1);
        let expected = vec![(0, "first".to_owned()), (1, "second".to_owned())];
        assert_eq!(values(&client, "kept").await, expected);
    });
}

/// The restarted publisher gets a state that is older than the published image, and must not remove what was created
/// since.
#[test]
fn a_node_survives_a_panic_of_the_metadata_publisher() {
    with_node(&[], async |node| {
        let client = node.connect("client").await;
        make(&client, &["before"]).await;
        plant("replay", "fatal", 1);
        client.create_topic("fatal", 1).await;
        node.until(&["publisher"], |status| status.restarts > 0).await;
        assert_eq!(client.append_value("fatal", 0, "first").await, 0);
        assert_eq!(client.append_value("before", 0, "second").await, 1);
        let expected = vec![(0, "first".to_owned()), (1, "second".to_owned())];
        assert_eq!(values(&client, "before").await, expected);
    });
}

/// The node keeps leading the quorum, so no other controller takes over.
#[test]
fn a_node_survives_a_panic_of_the_active_controller() {
    with_node(&[], async |node| {
        let client = node.connect("client").await;
        make(&client, &["decided"]).await;
        let before = node.until(&["controller"], |_| true).await.restarts;
        plant("apply", "undecided", 1);
        make(&client, &["undecided"]).await;
        node.until(&["controller"], |status| status.restarts > before).await;
        assert_eq!(client.append_value("decided", 0, "second").await, 1);
    });
}

#[test]
fn a_node_survives_a_panic_of_a_group_shard() {
    with_node(&[("offsets.topic.num.partitions", "1")], async |node| {
        let client = node.connect("client").await;
        make(&client, &["topic"]).await;
        client.find_coordinator("group", 0).await;
        client.commit_offset(7).await;
        let id = node.parts.image.load().topics.id(OFFSETS_TOPIC).expect("it was made");
        plant("decide", id.to_string(), 1);
        let code = client.try_commit(8).await;
        assert!(code.is_retriable(), "{code:?}");
        assert_eq!(client.append_value("topic", 0, "second").await, 1);
        assert_eq!(client.committed_offset().await, 7);
        client.commit_offset(9).await;
        assert_eq!(client.committed_offset().await, 9);
        let path = ["broker", "groups", "__consumer_offsets-0"];
        let status = node.until(&path, |status| status.restarts > 0).await;
        assert_eq!((status.restarts, status.state), (1, State::Running));
    });
}

#[test]
fn a_node_survives_a_panic_of_a_connection() {
    with_node(&[], async |node| {
        let client = node.connect("calm client").await;
        make(&client, &["topic"]).await;
        let panicky = node.connect("panicky client").await;
        plant("request", "panicky client", 1);
        let request = produce("topic", 0, batch(&["x".to_owned()], None));
        assert!(panicky.send(&request, PRODUCE).await.is_err(), "its connection is closed");
        assert_eq!(client.append_value("topic", 0, "second").await, 1);
        let again = node.connect("panicky client").await;
        assert_eq!(again.append_value("topic", 0, "third").await, 2);
    });
}

#[test]
fn a_node_survives_a_panic_of_a_listener() {
    run(async {
        let listeners = "PANICKY://127.0.0.1:0,CALM://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
        let map = "PANICKY:PLAINTEXT,CALM:PLAINTEXT,CONTROLLER:PLAINTEXT";
        let node = Node::fresh(&[
            ("listeners", listeners),
            ("listener.security.protocol.map", map),
            ("inter.broker.listener.name", "CALM"),
        ])
        .await;
        let open = |n| open_late(node.address(n));
        let calm = open(1).await.expect("the calm listener accepts");
        make(&calm, &["topic"]).await;
        plant("accept", "PANICKY", 1);
        assert!(open(0).await.is_err(), "whom it was about to serve is let go");
        assert_eq!(calm.append_value("topic", 0, "second").await, 1);
        let path = ["listeners", "PANICKY"];
        let status = node.until(&path, |status| status.restarts > 0).await;
        assert_eq!((status.restarts, status.state), (1, State::Running));
        let back = open(0).await.expect("the port was kept");
        assert_eq!(back.append_value("topic", 0, "third").await, 2);
        node.stop().await;
    });
}

async fn open_late(address: String) -> Result<Connection, vltava_client::ClientError> {
    let settings = vltava_client::Settings { request_timeout_ms: 60_000, ..Default::default() };
    Connection::open(&address, settings).await
}
