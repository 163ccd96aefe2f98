//! Quotas on a running node: the response has the throttle time, and nothing more is read from the client until it is
//! over.

use std::time::{Duration, Instant};

use super::builders::set_quotas;
use super::harness::{Node, with_node};
use super::peer::Peer;
use super::requests::{CREATE, FETCH, PRODUCE, batch, create, fetch, produce};
use vltava_protocol::wire::messages::metadata::MetadataRequest;
use vltava_quotas::keys;
use vltava_testing::until;

/// Sets a quota for the client `c`. It is in effect when the response arrives.
async fn bound(node: &Node, key: &str, value: f64) {
    let answer = node.answer(&set_quotas(&[key], value), 1).await;
    assert_eq!(answer.entries[0].error_code, 0, "{answer:?}");
    until(|| node.image().client_quotas.iter().next().is_some()).await;
}

#[test]
fn a_producer_beyond_its_quota_is_muted() {
    with_node(&[], async |node| {
        node.create_topic("t", 1).await;
        bound(node, keys::PRODUCER_BYTE_RATE, 4_000.0).await;
        let bounded = node.connect("c").await;
        let free = node.connect("d").await;
        let records = || batch(&["x".repeat(15_000)], None);
        let began = Instant::now();
        let told = bounded.send(&produce("t", 0, records()), PRODUCE).await.expect("an answer");
        // 4,000 bytes are within the quota, and the throttle time covers about 11,000 more.
        assert!((2_600..2_900).contains(&told.throttle_time_ms), "{}", told.throttle_time_ms);
        let others = free.send(&produce("t", 0, records()), PRODUCE).await.expect("an answer");
        assert_eq!(others.throttle_time_ms, 0);
        bounded.send(&MetadataRequest::default(), 9).await.expect("an answer");
        let waited = began.elapsed();
        assert!(waited >= Duration::from_millis(2_500), "{waited:?}");
    });
}

#[test]
fn a_consumer_beyond_its_quota_gets_nothing_for_a_while() {
    with_node(&[], async |node| {
        node.create_topic("t", 1).await;
        bound(node, keys::CONSUMER_BYTE_RATE, 4_000.0).await;
        let client = node.connect("c").await;
        let records = batch(&["x".repeat(15_000)], None);
        client.send(&produce("t", 0, records), PRODUCE).await.expect("an answer");
        let bytes = |answer: &vltava_protocol::wire::messages::fetch::FetchResponse| {
            let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
            partitions.filter_map(|one| one.records.as_ref().map(bytes::Bytes::len)).sum::<usize>()
        };
        let first = client.send(&fetch("t", 0, 0), FETCH).await.expect("an answer");
        assert!(bytes(&first) > 15_000 && first.throttle_time_ms == 0);
        let second = client.send(&fetch("t", 0, 0), FETCH).await.expect("an answer");
        assert!(bytes(&second) == 0 && second.throttle_time_ms > 300, "{second:?}");
        let third = client.send(&fetch("t", 0, 0), FETCH).await.expect("an answer");
        assert!(bytes(&third) > 15_000 && third.throttle_time_ms == 0);
    });
}

#[test]
fn partitions_beyond_a_quota_are_refused() {
    with_node(&[], async |node| {
        bound(node, keys::CONTROLLER_MUTATION_RATE, 1.0).await;
        let client = node.connect("c").await;
        let code =
            |answer: &vltava_protocol::wire::messages::create_topics::CreateTopicsResponse| {
                (answer.topics[0].error_code, answer.throttle_time_ms > 0)
            };
        let first = client.send(&create("a", 60, &[]), CREATE).await.expect("an answer");
        assert_eq!(code(&first), (0, false));
        let second = client.send(&create("b", 1, &[]), CREATE).await.expect("an answer");
        assert_eq!(code(&second), (89, true));
    });
}
