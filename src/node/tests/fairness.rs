//! Requests that take long: other connections are served meanwhile, no later request overtakes them, and they end.

use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::task::Poll;
use std::time::Duration;

use super::harness::{Node, session, with_node};
use super::peer::Peer;
use super::requests::{FETCH, PRODUCE, batch, fetch, fetched, produce, produced};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, TopicRequest,
};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_protocol::wire::messages::produce::ProduceRequest;
use vltava_protocol::wire::records::BatchBuilder;

const PARTITIONS: i32 = 8;

/// A small batch for each partition, which takes some time to unpack.
fn packed() -> ProduceRequest {
    let mut batch = BatchBuilder::new().compression(Codec::Gzip);
    for _ in 0..10 {
        batch.append(1_000, None, Some(&[0; 100_000]));
    }
    let mut request = produce("t", 0, batch.build());
    let topic = request.topic_data.iter_mut().next().expect("it has a topic");
    let first = topic.partition_data.iter().next().expect("it has a partition").clone();
    for index in 1..PARTITIONS {
        let mut data = first.clone();
        data.index = index;
        topic.partition_data.push(data);
    }
    request
}

#[test]
fn a_produce_of_many_compressed_batches_yields_to_others() {
    with_node(&[], async |node| {
        node.create_topic("t", PARTITIONS).await;
        let session = session(ListenerKind::Broker, "User:ANONYMOUS");
        let request = packed();
        let (answer, is_long) = tokio::join!(biased; node.ask_as(&session, &request, PRODUCE), async {
            session.blocks_next_request.load(Ordering::Relaxed)
        });
        assert!(is_long, "it was unpacked on the connection's thread");
        let answer = answer.expect("an answer");
        for (partition, index) in answer.responses[0].partition_responses.iter().zip(0..) {
            let found = (partition.index, partition.error_code, partition.base_offset);
            assert_eq!(found, (index, 0, 0));
        }
        let connection = node.connect("hasty").await;
        let long = connection.start(&packed(), PRODUCE).expect("it is sent");
        let last = produce("t", PARTITIONS - 1, batch(&["last".to_owned()], None));
        let last = connection.start(&last, PRODUCE).expect("it is sent");
        let long = long.wait().await.expect("an answer");
        assert!(long.responses[0].partition_responses.iter().all(|one| one.base_offset == 10));
        assert_eq!(produced(&last.wait().await.expect("an answer")).base_offset, 20);
    });
}

#[test]
fn a_request_that_names_many_topics_yields_to_others() {
    with_node(&[], async |node| {
        let names = || (0..50_000).map(|n| n.to_string());
        let topic = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(names().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let mut answer = Box::pin(node.ask(&request, 9));
        let first = poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx).is_ready())).await;
        assert!(!first, "others wait for all of it");
        assert_eq!(answer.await.expect("an answer").topics.len(), 50_000);

        let topic = |name| TopicRequest { name, ..Default::default() };
        let topics = names().map(topic).collect();
        let request = DescribeTopicPartitionsRequest {
            topics,
            response_partition_limit: 10,
            ..Default::default()
        };
        let mut answer = Box::pin(node.ask(&request, 0));
        let first = poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx).is_ready())).await;
        assert!(!first, "others wait for all of it");
        assert_eq!(answer.await.expect("an answer").topics.len(), 50_000);
    });
}

#[test]
fn a_follower_with_unreachable_min_bytes_gets_its_response_in_time() {
    let (sender, receiver) = mpsc::channel();
    // A separate thread, because a request that never yields would hang the test too.
    std::thread::spawn(move || {
        actix_rt::System::new().block_on(async {
            let node = Node::fresh(&[]).await;
            node.create_topic("t", 2).await;
            for partition in 0..2 {
                assert_eq!(node.try_append("t", partition, "a").await.0, ErrorCode::None);
            }
            let mut request = fetch("t", 0, 0);
            request.replica_id = 0;
            request.min_bytes = i32::MAX;
            request.max_wait_ms = 100;
            let mut second = request.topics[0].partitions[0].clone();
            second.partition = 1;
            second.partition_max_bytes = 0;
            request.topics[0].partitions.push(second);
            sender.send(0).expect("the test waits");
            let answer = node.answer(&request, 11).await;
            sender.send(answer.responses[0].partitions.len()).expect("the test waits");
            node.stop().await;
        });
    });
    assert_eq!(receiver.recv(), Ok(0), "the node is at work");
    assert_eq!(receiver.recv_timeout(Duration::from_secs(20)), Ok(2));
}

#[test]
fn a_fetch_does_not_wait_once_a_partition_has_reached_its_limit() {
    with_node(&[], async |node| {
        node.create_topic("t", 1).await;
        for _ in 0..3 {
            assert_eq!(node.try_append("t", 0, &"v".repeat(400_000)).await.0, ErrorCode::None);
        }
        let mut request = fetch("t", 0, 0);
        request.min_bytes = 1_000_000;
        request.max_wait_ms = 600_000;
        request.topics[0].partitions[0].partition_max_bytes = 1_000_000;
        let answer = node.ask(&request, FETCH);
        let answer = tokio::time::timeout(Duration::from_secs(60), answer).await.expect("in time");
        assert_eq!(fetched(&answer.expect("an answer")).1.len(), 2);
    });
}
