//! Connections and clusters against nodes whose responses the tests choose.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::admin::groups;
use crate::{
    ClientError, Cluster, Connection, Protection, Route, Security, Settings, offsets, testing,
};
use vltava_network::sasl::{Login, Mechanism};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::header::{RequestHeader, ResponseHeader};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::api_versions::{ApiVersion, ApiVersionsResponse};
use vltava_protocol::wire::messages::find_coordinator::{
    FindCoordinatorRequest, FindCoordinatorResponse,
};
use vltava_protocol::wire::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use vltava_protocol::wire::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_protocol::wire::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use vltava_protocol::wire::messages::sasl_authenticate::SaslAuthenticateRequest;
use vltava_protocol::wire::messages::sasl_handshake::SaslHandshakeRequest;

async fn read(stream: &mut TcpStream) -> Option<(RequestHeader, Reader)> {
    let size = stream.read_i32().await.ok()?;
    let mut frame = vec![0; usize::try_from(size).expect("a size")];
    stream.read_exact(&mut frame).await.expect("a request");
    let mut reader = Reader::new(Bytes::from(frame));
    let header = RequestHeader::decode(&mut reader, 2).expect("a header");
    Some((header, reader))
}

async fn write(stream: &mut TcpStream, answer: &[u8]) {
    stream.write_i32(answer.len() as i32).await.expect("it is sent");
    stream.write_all(answer).await.expect("it is sent");
}

/// Accepts a client, and answers its first request, ApiVersions.
async fn accept(listener: TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.expect("a client comes");
    let (header, _) = read(&mut stream).await.expect("it asks for the versions");
    let id = ResponseHeader { correlation_id: header.correlation_id, ..Default::default() };
    let heartbeat =
        ApiVersion { api_key: 12, min_version: 0, max_version: 4, ..Default::default() };
    let answer = ApiVersionsResponse { api_keys: vec![heartbeat], ..Default::default() };
    let mut writer = Writer::new();
    id.encode(&mut writer, 0).expect("it fits");
    answer.encode(&mut writer, header.request_api_version).expect("it fits");
    write(&mut stream, &writer.freeze()).await;
    stream
}

/// Collects `hold` heartbeats and answers them in reverse, the group's name as throttle time.
async fn node(listener: TcpListener, hold: usize) {
    let mut stream = accept(listener).await;
    let mut held = Vec::new();
    while let Some((header, mut reader)) = read(&mut stream).await {
        let request = HeartbeatRequest::decode(&mut reader, 4).expect("a heartbeat");
        let id = ResponseHeader { correlation_id: header.correlation_id, ..Default::default() };
        let throttle_time_ms = request.group_id.parse().expect("a number");
        let answer = HeartbeatResponse { throttle_time_ms, ..Default::default() };
        let mut writer = Writer::new();
        id.encode(&mut writer, 1).expect("it fits");
        answer.encode(&mut writer, 4).expect("it fits");
        held.push(writer.freeze());
        if held.len() < hold {
            continue;
        }
        for answer in held.drain(..).rev() {
            write(&mut stream, &answer).await;
        }
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(test);
}

fn heartbeat(group: &str) -> HeartbeatRequest {
    HeartbeatRequest { group_id: group.to_owned(), ..Default::default() }
}

async fn connect(hold: usize, settings: Settings) -> Connection {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(node(listener, hold));
    Connection::open(&address, settings).await.expect("it connects")
}

#[test]
fn concurrent_requests_get_their_own_responses() {
    run(async {
        let connection = connect(3, Settings::default()).await;
        let requests = ["1", "2", "3"].map(heartbeat);
        let answers = tokio::join!(
            connection.ask(&requests[0]),
            connection.ask(&requests[1]),
            connection.ask(&requests[2])
        );
        let throttle = |answer: Result<HeartbeatResponse, ClientError>| {
            answer.expect("an answer").throttle_time_ms
        };
        assert_eq!((throttle(answers.0), throttle(answers.1), throttle(answers.2)), (1, 2, 3));
    });
}

#[test]
fn silence_is_a_timeout_and_leaves_the_connection_usable() {
    run(async {
        let connection = connect(2, Settings::default()).await;
        // The node holds the first answer until there is a second, however long that takes.
        let wait = Duration::from_millis(20);
        let first = connection.send_within(&heartbeat("1"), 4, wait).await;
        assert!(matches!(first, Err(ClientError::Timeout(_))), "{first:?}");
        let second = connection.ask(&heartbeat("2")).await;
        assert_eq!(second.expect("an answer").throttle_time_ms, 2);
    });
}

#[test]
fn a_login_may_take_longer_than_a_node_may_take_to_accept_the_connection() {
    run(async {
        let settings = |_: Mechanism, key: &str| {
            let module = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";"#;
            (key == "sasl.jaas.config").then(|| module.to_owned())
        };
        let login = Login::load(Mechanism::Plain, &settings).expect("a login");
        let security = Security::new(Protection { tls: None, login: Some(Arc::new(login)) });
        let route = Route { security, ..Route::default() };
        let settings = Settings { connect_timeout_ms: 500, route, ..Settings::default() };

        let node = testing::serve(&[], |asked| match asked.key {
            ApiKey::SaslHandshake => asked.answer::<SaslHandshakeRequest>(&Default::default()),
            _ => asked.answer::<SaslAuthenticateRequest>(&Default::default()),
        })
        .await;
        let relay = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = relay.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            let (mut near, _) = relay.accept().await.expect("a client comes");
            tokio::time::sleep(Duration::from_secs(1)).await;
            let mut far = TcpStream::connect(node).await.expect("the node listens");
            tokio::io::copy_bidirectional(&mut near, &mut far).await
        });

        Connection::open(&address, settings).await.expect("the login ends");
    });
}

/// Sends many requests with `start`, lets another one time out, and closes the connection. Only then does the node
/// read. Returns the number of bytes that it reads, or its error.
async fn read_late(start: impl Fn(&Connection, &HeartbeatRequest)) -> io::Result<usize> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (given_up, is_given_up) = tokio::sync::oneshot::channel::<()>();
    let node = tokio::spawn(async move {
        let mut stream = accept(listener).await;
        is_given_up.await.expect("the client goes on");
        stream.read_to_end(&mut Vec::new()).await
    });
    let settings = Settings { in_flight_max: 1_000, ..Settings::default() };
    let connection = Connection::open(&address, settings).await.expect("it connects");
    // More than the socket buffers hold while the node does not read.
    let large = heartbeat(&"1".repeat(30_000));
    (0..900).for_each(|_| start(&connection, &large));
    let late = connection.send_within(&large, 4, Duration::from_millis(20)).await;
    assert!(matches!(late, Err(ClientError::Timeout(_))), "{late:?}");
    drop(connection);
    // Yield so that the connection's reader and writer tasks can end.
    tokio::task::yield_now().await;
    given_up.send(()).expect("the node waits");
    node.await.expect("it reads")
}

#[test]
fn a_late_request_does_not_arrive_after_the_end_of_its_connection() {
    run(async {
        let read = read_late(|connection, request| drop(connection.start(request, 4))).await;
        let end = read.expect_err("the rest was taken back");
        assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);
    });
}

#[test]
fn requests_without_a_response_arrive_although_another_one_is_late() {
    run(async {
        let read =
            read_late(|connection, request| drop(connection.start_without_response(request, 4)))
                .await;
        read.expect("the connection ends in order");
    });
}

#[test]
fn a_request_rejected_by_a_full_queue_leaves_no_waiter() {
    run(async {
        let connection = connect(usize::MAX, Settings::default()).await;
        // Nothing is written while this task does not yield.
        let asked: Vec<_> = (0..10_000)
            .map(|_| connection.start(&heartbeat("1"), 4))
            .take_while(Result::is_ok)
            .collect();
        assert!(asked.len() < 10_000);
        assert_eq!(connection.waiting(), asked.len());
    });
}

#[test]
fn apis_that_the_node_lacks_are_not_asked() {
    run(async {
        let connection = connect(1, Settings::default()).await;
        let request = MetadataRequest::default();
        let answer = connection.ask(&request).await;
        assert!(matches!(answer, Err(ClientError::Unsupported(_))), "{answer:?}");
    });
}

#[test]
fn a_cluster_does_not_go_on_with_a_connection_that_is_silent() {
    run(async {
        let mut asked = 0;
        let address = testing::serve(&[(ApiKey::Heartbeat, 4)], move |request| {
            asked += 1;
            let answer = request.answer::<HeartbeatRequest>(&HeartbeatResponse::default());
            answer.filter(|_| asked > 1)
        });
        let settings = Settings { request_timeout_ms: 2_000, ..Settings::default() };
        let mut cluster = Cluster::new(&address.await, settings, Duration::ZERO);
        let silent = cluster.any().await.expect("it connects");
        let answer = silent.ask(&heartbeat("1")).await;
        assert!(matches!(answer, Err(ClientError::Timeout(_))), "{answer:?}");
        let other = cluster.any().await.expect("it connects");
        assert!(!Arc::ptr_eq(&silent, &other));
        other.ask(&heartbeat("1")).await.expect("an answer");
    });
}

#[test]
fn an_address_that_cannot_be_reached_is_reported_once() {
    run(async {
        let (_socket, address) = testing::refusing();
        let reports = Arc::new(Mutex::new(Vec::new()));
        let reported = Arc::clone(&reports);
        let report = move |node: NodeId, address: &str, _: &ClientError| {
            reported.lock().push((node, address.to_owned()));
        };
        let deadline = Duration::from_millis(400);
        let cluster = Cluster::new(&address, Settings::default(), deadline);
        let mut cluster = cluster.reporting_unreachable(Arc::new(report));
        assert!(cluster.any().await.is_err());
        assert_eq!(*reports.lock(), [(-1, address)]);
    });
}

#[test]
fn deleted_topics_are_forgotten() {
    run(async {
        let mut names = vec!["new", "old"];
        let versions = [(ApiKey::Metadata, 9)];
        let address = testing::serve(&versions, move |asked| {
            let topic = MetadataResponseTopic {
                name: names.pop().map(str::to_owned),
                partitions: vec![MetadataResponsePartition::default()],
                ..Default::default()
            };
            let answer = MetadataResponse { topics: vec![topic], ..Default::default() };
            asked.answer::<MetadataRequest>(&answer)
        });
        let time_limit = Duration::from_secs(20);
        let mut cluster = Cluster::new(&address.await, Settings::default(), time_limit);
        for expected in [[true, false], [false, true]] {
            cluster.metadata(None, false).await.expect("an answer");
            let known = ["old", "new"].map(|name| cluster.has(&TopicPartition::new(name, 0)));
            assert_eq!(known, expected);
        }
    });
}

#[test]
fn offsets_are_asked_for_again_when_the_coordinator_moves() {
    run(async {
        let mut errors = vec![ErrorCode::CoordinatorLoadInProgress, ErrorCode::NotCoordinator];
        let versions = [(ApiKey::FindCoordinator, 3), (ApiKey::OffsetFetch, 7)];
        let address = testing::serve(&versions, move |asked| match asked.key {
            ApiKey::FindCoordinator => {
                let host = "127.0.0.1".to_owned();
                let port = asked.port;
                let answer =
                    FindCoordinatorResponse { node_id: 1, host, port, ..Default::default() };
                asked.answer::<FindCoordinatorRequest>(&answer)
            }
            _ => {
                let error_code = errors.pop().unwrap_or(ErrorCode::None).code();
                let answer = OffsetFetchResponse { error_code, ..Default::default() };
                asked.answer::<OffsetFetchRequest>(&answer)
            }
        });
        let address = address.await;
        let committed = async |deadline| {
            let mut cluster = Cluster::new(&address, Settings::default(), deadline);
            offsets::committed(&mut cluster, "g", None).await
        };
        assert!(committed(Duration::ZERO).await.is_err());
        assert!(committed(Duration::from_secs(20)).await.expect("the offsets").is_empty());
    });
}

#[test]
fn a_list_of_groups_waits_for_a_coordinator_that_loads() {
    run(async {
        let mut errors = vec![ErrorCode::CoordinatorLoadInProgress; 3];
        let versions = [(ApiKey::Metadata, 9), (ApiKey::ListGroups, 4)];
        let address = testing::serve(&versions, move |asked| match asked.key {
            ApiKey::Metadata => {
                asked.answer::<MetadataRequest>(&testing::metadata(&[(1, asked.port)], "t", &[]))
            }
            _ => {
                let error_code = errors.pop().unwrap_or(ErrorCode::None).code();
                let answer = ListGroupsResponse { error_code, ..Default::default() };
                asked.answer::<ListGroupsRequest>(&answer)
            }
        });
        let address = address.await;
        let listed = async |deadline| {
            groups::listed(&mut Cluster::new(&address, Settings::default(), deadline)).await
        };
        let error = listed(Duration::ZERO).await.expect_err("there is no time to wait");
        assert_eq!(error.code(), Some(ErrorCode::CoordinatorLoadInProgress));
        assert!(listed(Duration::from_secs(20)).await.expect("the groups").contains_key(&1));
    });
}

#[test]
fn a_silent_bootstrap_server_does_not_hide_the_next_one() {
    run(async {
        let silent = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let live = testing::serve(&[(ApiKey::Metadata, 12)], |_| None).await;
        let both = format!("{},{live}", silent.local_addr().expect("an address"));
        let hour_ms = 3_600_000;
        let settings = Settings {
            connect_timeout_ms: hour_ms,
            request_timeout_ms: hour_ms,
            ..Settings::default()
        };
        let mut cluster = Cluster::new(&both, settings, Duration::ZERO);
        let found = tokio::time::timeout(Duration::from_secs(30), cluster.any()).await;
        let first = found.expect("it does not wait for the silent one").expect("one answers");
        assert!(Arc::ptr_eq(&first, &cluster.any().await.expect("it is still open")));
    });
}

/// A controller counts `Unsupported` as a granted pre-vote; otherwise it could never be elected in a quorum with Kafka
/// 3.9 controllers.
#[test]
fn a_field_that_an_older_node_lacks_is_unsupported() {
    use vltava_protocol::wire::messages::vote::{PartitionData, TopicData, VoteRequest};
    let partitions = vec![PartitionData { pre_vote: true, ..Default::default() }];
    let topics = vec![TopicData { partitions, ..Default::default() }];
    let request = VoteRequest { topics, ..Default::default() };
    let error = vltava_protocol::wire::exchange::frame(&request, 1, 0, None)
        .expect_err("it needs version 2");
    assert!(matches!(ClientError::from(error), ClientError::Unsupported(_)));
}
