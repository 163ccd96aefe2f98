//! Clients that tie up the node's memory, with requests that wait for long and with responses that they do not read.
//! Other clients are not affected.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::harness::Node;
use super::requests::{
    CREATE, FETCH, JOIN, PRODUCE, batch, create, fetch, join, produce, produced,
};
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use vltava_protocol::wire::messages::describe_groups::DescribeGroupsRequest;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::join_group::JoinGroupRequest;
use vltava_protocol::wire::messages::metadata::MetadataRequest;

/// A JoinGroup request with long timeouts and `metadata_bytes` of metadata.
fn patient(metadata_bytes: usize) -> JoinGroupRequest {
    let mut request = join("g", "");
    (request.session_timeout_ms, request.rebalance_timeout_ms) = (600_000, 600_000);
    request.protocols[0].metadata = vec![0; metadata_bytes].into();
    request
}

#[test]
fn members_that_wait_for_others_hold_no_memory_for_requests() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[
            ("queued.max.request.bytes", "1048576"),
            ("socket.request.max.bytes", "1048576"),
        ])
        .await;
        node.ask(&create("t", 1, &[]), CREATE).await.expect("an answer");
        let find =
            FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
        node.ask(&find, 4).await.expect("an answer");
        while node.ask(&patient(2), JOIN).await.expect("an answer").error_code != 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // These two members wait, because the first member never rejoins for the rebalance.
        let (one, other) = (node.connect("one").await, node.connect("other").await);
        let waiting =
            [&one, &other].map(|member| member.start(&patient(900 << 10), JOIN).expect("sent"));
        let describe = DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
        while node.ask(&describe, 5).await.expect("an answer").groups[0].members.len() < 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let large = produce("t", 0, batch(&["x".repeat(200_000)], None));
        let answer = node.connect("producer").await.send(&large, PRODUCE).await;
        assert_eq!(produced(&answer.expect("an answer")).error_code, 0);
        drop((waiting, one, other));
        node.stop().await;
    });
}

/// A connection with a small buffer, so that unread responses stay in the node.
async fn narrow(node: &Node) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(4_096).expect("set");
    socket.connect(node.address(0).parse().expect("an address")).await.expect("the node accepts")
}

const NARROW: (&str, &str) = ("socket.send.buffer.bytes", "30000");

/// How many requests to describe configurations were begun.
async fn described(node: &Node) -> usize {
    let text = node.parts.context.metrics.render(0).await;
    let begun = "kafka_network_requestmetrics_requests_total{request=\"DescribeConfigs\"";
    let line = text.lines().find(|line| line.starts_with(begun));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

#[test]
fn a_client_that_reads_no_responses_gets_few_requests_started() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[NARROW, ("num.network.threads", "1")]).await;
        let resource = DescribeConfigsResource {
            resource_type: 4,
            resource_name: "1".into(),
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let frame = exchange::frame(&request, 4, 7, None).expect("it encodes");
        let mut stream = narrow(&node).await;
        stream.write_all(&frame.repeat(200)).await.expect("sent");
        let other = node.connect("other").await;
        let (mut before, mut begun) = (0, 0);
        // Ends when another client has made many requests, during which none of this client's was started.
        while begun == 0 || begun > before {
            for _ in 0..50 {
                other.send(&MetadataRequest::default(), 9).await.expect("an answer");
            }
            (before, begun) = (begun, described(&node).await);
        }
        assert!(begun < 20, "{begun}");
        // A client that reads in the end gets every answer.
        for _ in 0..200 {
            let length = stream.read_u32().await.expect("an answer") as usize;
            stream.read_exact(&mut vec![0; length]).await.expect("all of it");
        }
        drop(stream);
        node.stop().await;
    });
}

#[test]
fn a_client_that_reads_slowly_is_not_idle() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[NARROW, ("connections.max.idle.ms", "1000")]).await;
        node.ask(&create("t", 1, &[]), CREATE).await.expect("an answer");
        let large: Bytes = batch(&["x".repeat(900_000)], None);
        for _ in 0..2 {
            let answer = node.ask(&produce("t", 0, large.clone()), PRODUCE).await;
            assert_eq!(produced(&answer.expect("an answer")).error_code, 0);
        }
        let mut request = fetch("t", 0, 0);
        request.topics[0].partitions[0].partition_max_bytes = 2 << 20;
        let frame = exchange::frame(&request, FETCH, 7, None).expect("it encodes");
        let mut stream = narrow(&node).await;
        stream.write_all(&frame).await.expect("sent");
        let length = stream.read_u32().await.expect("an answer") as usize;
        assert!(length > 1_800_000, "{length}");
        for piece in vec![0; length].chunks_mut(length / 30) {
            stream.read_exact(piece).await.expect("the node sends on");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        drop(stream);
        node.stop().await;
    });
}
