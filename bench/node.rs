//! Measures a whole node over loopback: single requests, pipelined requests, a waiting reader, a wide fetch,
//! questions about many partitions, offset commits, records over HTTP, a start.
//!
//! The node is its own process, started from the bench profile's binary.
//! `VLTAVA_BENCH_DIR` chooses the disk.

mod peer;
mod process;
mod scratch;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_protocol::wire::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_protocol::wire::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use peer::{Peer, batch, frame, produce};
use process::Process;
use scratch::scratch;

/// Keeps what is written to the disk bounded, however long a bench goes on.
const SETTINGS: [&str; 2] =
    ["log.retention.bytes=1000000000", "log.retention.check.interval.ms=1000"];

/// The process of the node that is measured.
struct Node(Process);

impl Node {
    fn start(dir: &Path) -> Self {
        Self(Process::start(dir, 1, &SETTINGS))
    }

    fn connect(&self) -> Peer {
        Peer::connect(&self.0.address)
    }

    /// Makes a topic of one partition with one record, and gives its id.
    fn topic(&self, name: &str) -> Uuid {
        let mut peer = self.connect();
        let topic_id = peer.create(name, vec![vec![1]]);
        peer.produce_when_led(topic_id, 0);
        topic_id
    }
}

fn fetch(topic_id: Uuid, offset: i64, max_bytes: i32, max_wait_ms: i32) -> FetchRequest {
    let partition = FetchPartition {
        fetch_offset: offset,
        partition_max_bytes: max_bytes,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        ..Default::default()
    };
    let topic = FetchTopic { topic_id, partitions: vec![partition], ..Default::default() };
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes,
        session_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// The ListOffsets request for `timestamp` in the first `count` partitions of a topic.
fn offsets_at(topic: &str, count: i32, timestamp: i64) -> Bytes {
    let partitions = (0..count).map(|partition_index| ListOffsetsPartition {
        partition_index,
        timestamp,
        ..Default::default()
    });
    let name = topic.to_owned();
    let topic = ListOffsetsTopic { name, partitions: partitions.collect(), ..Default::default() };
    frame(&ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() }, 9)
}

fn one_at_a_time(c: &mut Criterion) {
    let dir = scratch();
    let node = Node::start(dir.path());
    let topic_id = node.topic("one");
    let mut peer = node.connect();
    let mut group = c.benchmark_group("request");
    let mut exchange = |name: &str, frame: Bytes| {
        group.bench_function(name, |b| {
            b.iter(|| {
                peer.send(&frame);
                peer.receive().len()
            });
        });
    };
    exchange("api versions", frame(&ApiVersionsRequest::default(), 3));
    let topic = MetadataRequestTopic { topic_id, ..Default::default() };
    exchange(
        "metadata of a topic",
        frame(&MetadataRequest { topics: Some(vec![topic]), ..Default::default() }, 12),
    );
    exchange("produce 1 KB", frame(&produce(topic_id, 0, &batch(1_000)), 13));
    exchange("fetch 1 KB", frame(&fetch(topic_id, 2, 1_100, 0), 17));
    exchange("offset by time", offsets_at("one", 1, 1));
    group.finish();
}

/// Five requests in flight, as clients have them.
fn full_pipes(c: &mut Criterion) {
    let dir = scratch();
    let node = Node::start(dir.path());
    let topic_id = node.topic("pipes");
    let mut peer = node.connect();
    let mut group = c.benchmark_group("pipe");
    let mut run = |name: &str, bytes: u64, frame: Bytes| {
        group.throughput(Throughput::Bytes(bytes));
        group.bench_function(name, |b| {
            b.iter_custom(|rounds| {
                let begun = Instant::now();
                let ahead = rounds.min(5);
                (0..ahead).for_each(|_| peer.send(&frame));
                for round in 0..rounds {
                    peer.receive();
                    if round + ahead < rounds {
                        peer.send(&frame);
                    }
                }
                begun.elapsed()
            });
        });
    };
    run("produce 1 KB", 1_000, frame(&produce(topic_id, 0, &batch(1_000)), 13));
    run("produce 1 MB", 1_000_000, frame(&produce(topic_id, 0, &batch(1_000_000)), 13));
    run("fetch 1 MB", 1_000_000, frame(&fetch(topic_id, 1_000, 1_000_000, 0), 17));
    group.finish();
}

/// Measures the time from producing a record until a waiting consumer has it.
fn long_poll(c: &mut Criterion) {
    let dir = scratch();
    let node = Node::start(dir.path());
    let topic_id = node.topic("poll");
    let mut writer = node.connect();
    let mut reader = node.connect();
    let record = frame(&produce(topic_id, 0, &batch(100)), 13);
    let mut next = 1;
    c.bench_function("long poll", |b| {
        b.iter(|| {
            reader.send(&frame(&fetch(topic_id, next, 1 << 20, 10_000), 17));
            writer.send(&record);
            writer.receive();
            let length = reader.receive().len();
            assert!(length > 100, "the record has come");
            next += 1;
        });
    });
}

/// As `long_poll`, for a fetch session with many more partitions, all idle. The time should not grow with them.
fn wide_fetch(c: &mut Criterion) {
    let dir = scratch();
    let node = Node::start(dir.path());
    let mut group = c.benchmark_group("wide fetch");
    // `cargo test` only checks that the benchmark runs.
    let most = if cfg!(debug_assertions) { 200 } else { 10_000 };
    for partitions in [1, 100, most] {
        let mut writer = node.connect();
        let mut reader = node.connect();
        let topic_id = writer.create(&format!("wide-{partitions}"), vec![vec![1]; partitions]);
        writer.produce_when_led(topic_id, 0);
        let mut request = fetch(topic_id, 0, 1 << 20, 0);
        let first = request.topics[0].partitions[0].clone();
        let others =
            (1..partitions as i32).map(|partition| FetchPartition { partition, ..first.clone() });
        request.topics[0].partitions.extend(others);
        request.session_epoch = 0;
        request.session_id = reader.ask(&request, 17).session_id;
        request.topics[0].partitions.truncate(1);
        request.max_wait_ms = 10_000;
        let record = frame(&produce(topic_id, 0, &batch(100)), 13);
        group.bench_function(format!("{partitions} partitions"), |b| {
            b.iter(|| {
                request.session_epoch += 1;
                request.topics[0].partitions[0].fetch_offset += 1;
                reader.send(&frame(&request, 17));
                writer.send(&record);
                writer.receive();
                assert!(reader.receive().len() > 100, "the record has come");
            });
        });
    }
    group.finish();
}

/// The questions of a monitor about partitions that have never had a record.
fn idle_partitions(c: &mut Criterion) {
    let dir = scratch();
    let node = Node::start(dir.path());
    let mut peer = node.connect();
    // `cargo test` only checks that the benchmark runs.
    let count = if cfg!(debug_assertions) { 50 } else { 5_000 };
    let topic_id = peer.create("idle", vec![vec![1]; count as usize]);
    peer.produce_when_led(topic_id, 0);

    let offsets = |timestamp| offsets_at("idle", count, timestamp);
    let sizes = frame(&DescribeLogDirsRequest { topics: None, ..Default::default() }, 4);

    let mut group = c.benchmark_group("idle partitions");
    group.throughput(Throughput::Elements(count as u64));
    for (name, frame) in [
        ("latest", offsets(-1)),
        ("earliest", offsets(-2)),
        ("by time", offsets(1)),
        ("sizes", sizes),
    ] {
        group.bench_function(name, |b| {
            b.iter(|| {
                peer.send(&frame);
                peer.receive().len()
            });
        });
    }
    group.finish();
}

/// The commits of a consumer that assigns itself 50 partitions.
fn commits(c: &mut Criterion) {
    let dir = scratch();
    let node = Node::start(dir.path());
    let mut peer = node.connect();
    let topic_id = peer.create("read", vec![vec![1]; 50]);
    let mut committed_offset = 0;
    let mut commit = |peer: &mut Peer| {
        committed_offset += 1;
        let partitions = (0..50).map(|partition_index| OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            ..Default::default()
        });
        let partitions = partitions.collect();
        let topics = vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        peer.ask(&request, 10).topics[0].partitions[0].error_code
    };

    let end = Instant::now() + Duration::from_secs(60);
    while commit(&mut peer) != 0 {
        assert!(Instant::now() < end, "the group has no coordinator");
        peer.ask(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 3);
    }
    c.bench_function("commit 50 offsets", |b| b.iter(|| assert_eq!(commit(&mut peer), 0)));
}

/// Calls of the REST proxy over one connection.
fn rest_produce(c: &mut Criterion) {
    let dir = scratch();
    let address = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let address = address.expect("a free port");
    let listener = format!("schema.registry.listener={address}");
    let node = Node(Process::start(dir.path(), 1, &[SETTINGS[0], SETTINGS[1], &listener]));
    node.topic("posted");
    let mut socket = TcpStream::connect(address).expect("the listener");

    let mut group = c.benchmark_group("REST produce");
    for count in [1, 100] {
        let record = serde_json::json!({"value": {"note": "x".repeat(200)}});
        let body = serde_json::json!({"records": vec![record; count]}).to_string();
        let call = format!(
            "POST /topics/posted HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\
             Content-Type: application/vnd.kafka.json.v2+json\r\n\r\n{body}",
            body.len()
        );
        group.throughput(Throughput::Elements(count as u64));
        group.bench_function(format!("{count} a call"), |b| {
            b.iter(|| {
                socket.write_all(call.as_bytes()).expect("an open connection");
                let mut answer = Vec::new();
                while !answer.ends_with(b"\"value_schema_id\":null}") {
                    let mut piece = [0; 16 << 10];
                    let len = socket.read(&mut piece).expect("an answer");
                    answer.extend_from_slice(&piece[..len]);
                    assert!(len > 0 && answer.starts_with(b"HTTP/1.1 200"), "the call has failed");
                }
            });
        });
    }
    group.finish();
}

fn start(c: &mut Criterion) {
    let dir = scratch();
    drop(Node::start(dir.path()));
    let mut group = c.benchmark_group("start");
    group.sample_size(10);
    group.bench_function("a node, to serving", |b| {
        b.iter_custom(|rounds| {
            let mut took = Duration::ZERO;
            for _ in 0..rounds {
                let begun = Instant::now();
                let node = Node::start(dir.path());
                took += begun.elapsed();
                drop(node);
            }
            took
        });
    });
    group.finish();
}

criterion_group!(
    benches,
    one_at_a_time,
    full_pipes,
    long_poll,
    wide_fetch,
    idle_partitions,
    commits,
    rest_produce,
    start
);
criterion_main!(benches);
