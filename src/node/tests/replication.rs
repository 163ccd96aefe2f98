//! A controller and two brokers: followers get their leaders' records, and a leader that returns follows its successor.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use super::builders::{delete_records, metadata_of};
use super::harness::{Node, environment, run};
use super::peer::Peer;
use super::requests::{CREATE, FETCH, PRODUCE, batch, create, fetch, produce, produced};
use super::split::Split;
use crate::parts::Environment;
use crate::redirection::REDIRECTION;
use vltava_log::checkpoint::LOG_START_OFFSETS;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::log_dir::CLEAN_SHUTDOWN;
use vltava_network::transport::Transport;
use vltava_network::transport::memory::Network;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use vltava_protocol::wire::messages::delete_records::DeleteRecordsRequest;
use vltava_protocol::wire::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use vltava_replicas::partition::fitness::has_placeholder;
use vltava_replicas::partition::replica::Replica;
use vltava_testing::until;

/// The partitions of the topic. The brokers share their leadership.
const PARTITIONS: i32 = 4;

const SMALL_SEGMENTS: [(&str, &str); 1] = [("log.segment.bytes", "1048576")];

/// Runs a test with the brokers 2 and 3, and then stops all nodes.
fn with_brokers(test: impl AsyncFnOnce([&Node; 2])) {
    run(async {
        let (split, controller) = Split::start(&[]).await;
        let one = split.broker("2", &SMALL_SEGMENTS).await;
        let other = split.broker("3", &SMALL_SEGMENTS).await;
        test([&one, &other]).await;
        for node in [one, other, controller] {
            node.stop().await;
        }
    });
}

pub(super) fn replica(node: &Node, topic: &str, partition: i32) -> Option<Arc<Replica>> {
    node.parts.table.find(&TopicPartition::new(topic, partition))
}

pub(super) fn leads(node: &Node, topic: &str, partition: i32) -> bool {
    replica(node, topic, partition).is_some_and(|replica| replica.leads())
}

async fn records(node: &Node, topic: &str, partition: i32) -> Vec<u8> {
    let replica = replica(node, topic, partition).expect("a replica");
    replica.read_bytes(0, 1 << 20).await.expect("records").to_vec()
}

async fn create_replicated(node: &Node, topic: &str) {
    let mut request = create(topic, PARTITIONS, &[("min.insync.replicas", "1")]);
    request.topics[0].replication_factor = 2;
    let answer = node.answer(&request, CREATE).await;
    assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
}

/// Writes a record to a partition through its leader.
async fn write_one(nodes: &[&Node], topic: &str, partition: i32, value: String) {
    let leader = || nodes.iter().find(|node| leads(node, topic, partition));
    until(|| leader().is_some()).await;
    let leader = leader().expect("it was there");
    let mut request = produce(topic, partition, batch(&[value], None));
    request.acks = 1;
    let answer = leader.answer(&request, PRODUCE).await;
    assert_eq!(produced(&answer).error_code, 0, "{answer:?}");
}

/// Writes to each partition through its leader.
async fn write(nodes: &[&Node], topic: &str, count: usize) {
    for partition in 0..PARTITIONS {
        for n in 0..count {
            write_one(nodes, topic, partition, format!("record {n}")).await;
        }
    }
}

fn end_of(node: &Node, topic: &str, partition: i32) -> Offset {
    let view = replica(node, topic, partition).and_then(|replica| replica.open_view());
    view.map_or(-1, |view| view.log_end_offset())
}

async fn compare(nodes: [&Node; 2], topic: &str, end: Offset) {
    for partition in 0..PARTITIONS {
        until(|| nodes.iter().all(|node| end_of(node, topic, partition) == end)).await;
        let [one, other] = nodes;
        assert_eq!(records(one, topic, partition).await, records(other, topic, partition).await);
    }
}

#[test]
fn followers_get_the_records_of_their_leaders() {
    actix_rt::System::new().block_on(async {
        let (split, controller) = Split::start(&[]).await;
        let (config, files) = split.format("2", &SMALL_SEGMENTS);
        let one = Node::start(config.clone(), environment(&files)).await;
        let other = split.broker("3", &SMALL_SEGMENTS).await;
        // The second topic is created while the fetchers are already running.
        for topic in ["a", "b"] {
            create_replicated(&one, topic).await;
            write(&[&one, &other], topic, 10).await;
            compare([&one, &other], topic, 10).await;
        }
        for node in [&one, &other] {
            let name = "a".to_owned();
            let partition_indexes = (0..PARTITIONS).collect();
            let topics = vec![TopicRequest { name, partition_indexes, ..Default::default() }];
            let request = DescribeProducersRequest { topics, ..Default::default() };
            let answer = node.answer(&request, 0).await;
            let described = &answer.topics[0].partitions;
            assert!(described.iter().all(|one| one.error_code == 0), "any replica knows them");
        }

        // One broker stops gracefully, and the other leads all partitions until it is back.
        one.stop().await;
        write(&[&other], "a", 5).await;
        let one = Node::start(config, environment(&files)).await;
        compare([&one, &other], "a", 15).await;

        // The broker comes back with an empty disk, and replicates everything again.
        one.stop().await;
        let one = split.broker("2", &SMALL_SEGMENTS).await;
        compare([&one, &other], "a", 15).await;
        one.stop().await;
        other.stop().await;
        controller.stop().await;
    });
}

/// A follower that still had the deleted records would serve them again if it were elected.
#[test]
fn followers_have_deleted_records_before_the_client_gets_its_response() {
    with_brokers(async |nodes| {
        create_replicated(nodes[0], "a").await;
        write(&nodes, "a", 10).await;
        for partition_index in 0..PARTITIONS {
            let view =
                |node: &Node| replica(node, "a", partition_index).and_then(|one| one.open_view());
            let leader = nodes
                .iter()
                .find(|node| leads(node, "a", partition_index))
                .expect("it has taken the records");
            until(|| view(leader).is_some_and(|view| view.high_watermark() == 10)).await;
            let answer = leader.answer(&delete_records("a", partition_index, 7), 2).await;
            let deleted = &answer.topics[0].partitions[0];
            assert_eq!((deleted.error_code, deleted.low_watermark), (0, 7));
            let starts = nodes.map(|node| view(node).map(|view| view.log_start_offset()));
            assert_eq!(starts, [Some(7); 2]);
        }
    });
}

/// Without the leader in the error response, clients would need a Metadata request after each partition move.
#[test]
fn a_broker_without_the_partition_names_its_leader() {
    with_brokers(async |[one, other]| {
        one.create_topic("t", PARTITIONS).await;
        let topic_id = || one.parts.context.image().topics.id("t");
        let elsewhere = || (0..PARTITIONS).find(|partition| leads(other, "t", *partition));
        until(|| topic_id().is_some() && elsewhere().is_some()).await;
        let partition = elsewhere().expect("it was there");
        let expected = (ErrorCode::NotLeaderOrFollower.code(), 3, 3);

        let mut request = fetch("t", partition, 0);
        request.topics[0].topic_id = topic_id().expect("it was there");
        let answer = one.answer(&request, 16).await;
        let told = &answer.responses[0].partitions[0];
        let node_id = answer.node_endpoints[0].node_id;
        assert_eq!((told.error_code, told.current_leader.leader_id, node_id), expected);

        let request = produce("t", partition, batch(&["one".to_owned()], None));
        let answer = one.answer(&request, PRODUCE).await;
        let told = produced(&answer);
        let node_id = answer.node_endpoints[0].node_id;
        assert_eq!((told.error_code, told.current_leader.leader_id, node_id), expected);
    });
}

/// A consumer sends the epoch that it got from the metadata. With an old one it would be refused, refresh, and get the
/// same epoch again.
#[test]
fn metadata_has_the_leader_epoch_that_the_leader_expects() {
    with_brokers(async |nodes| {
        create_replicated(nodes[0], "a").await;
        write_one(&nodes, "a", 0, "one".to_owned()).await;
        let (id, leader) = if leads(nodes[0], "a", 0) { (2, nodes[0]) } else { (3, nodes[1]) };

        // Reassigns to the leader alone. The new leader epoch tells the follower that its replica is removed.
        let partition = ReassignablePartition { replicas: Some(vec![id]), ..Default::default() };
        let name = "a".to_owned();
        let partitions = vec![partition];
        let topics = vec![ReassignableTopic { name, partitions, ..Default::default() }];
        let request =
            AlterPartitionReassignmentsRequest { topics, timeout_ms: 60_000, ..Default::default() };
        let answer = leader.answer(&request, 1).await;
        assert_eq!(answer.responses[0].partitions[0].error_code, 0, "{answer:?}");
        let asked_for = || replica(leader, "a", 0).map_or(0, |replica| replica.leader_epoch());
        until(|| asked_for() > 0).await;

        for node in nodes {
            let shown =
                || node.parts.image.load().topics.partition("a", 0).map(|one| one.leader_epoch);
            until(|| shown() == Some(asked_for())).await;
            let answer = node.answer(&metadata_of("a", true), 12).await;
            let told = answer.topics[0].partitions.iter().find(|one| one.partition_index == 0);
            let mut request = fetch("a", 0, 1);
            request.topics[0].partitions[0].current_leader_epoch =
                told.expect("it is there").leader_epoch;
            let answer = leader.answer(&request, FETCH).await;
            assert_eq!(answer.responses[0].partitions[0].error_code, 0, "{answer:?}");
        }
    });
}

#[test]
fn a_broker_that_stops_sends_its_clients_to_the_new_leaders() {
    actix_rt::System::new().block_on(async {
        let (split, controller) = Split::start(&[]).await;
        let one = split.broker("2", &SMALL_SEGMENTS).await;
        let other = split.broker("3", &SMALL_SEGMENTS).await;
        create_replicated(&one, "a").await;
        write(&[&one, &other], "a", 1).await;
        compare([&one, &other], "a", 1).await;

        let led = (0..PARTITIONS).find(|partition| leads(&one, "a", *partition));
        let request = produce("a", led.expect("each leads some"), batch(&["b".to_owned()], None));
        let client = one.connect("client").await;
        let asking = async {
            let mut last = None;
            while let Ok(answer) = client.send(&request, PRODUCE).await {
                last = Some(produced(&answer).error_code);
            }
            last
        };
        let began = Instant::now();
        let ((), last) = tokio::join!(one.stop(), asking);
        assert_eq!(last, Some(ErrorCode::NotLeaderOrFollower.code()));
        assert!(began.elapsed() >= REDIRECTION, "{:?}", began.elapsed());
        other.stop().await;
        controller.stop().await;
    });
}

/// Without its old broker epoch, its replicas would count as incomplete, and a truly incomplete one might lead.
#[test]
fn a_broker_that_has_not_registered_keeps_the_epoch_of_its_last_clean_stop() {
    actix_rt::System::new().block_on(async {
        let own = [("listeners", "PLAINTEXT://10.0.0.2:9092")];
        let (config, files) = Split::at("10.0.0.1:9093").format("2", &own);
        let marker = Path::new("/data").join(CLEAN_SHUTDOWN);
        let text = b"{\"version\":0,\"brokerEpoch\":7}";
        files.create(&marker).and_then(|file| file.write_at(text, 0)).expect("memory has room");
        let host = Network::new(1).host([10, 0, 0, 2].into());
        let transport = Transport::Memory(host);
        let environment = Environment { transport, ..environment(&files) };
        let node = Node::launch(config, environment).expect("the node has its parts");
        assert!(files.read(&marker).is_err(), "a crash would be taken for a clean stop");
        node.stop().await;
        assert_eq!(files.read(&marker).expect("the node has stopped cleanly"), text);
    });
}

/// Starts two brokers that share the partition `t-0`. Returns the follower, and then the leader.
async fn follower_and_leader(split: &Split, own: &[(&str, &str)]) -> [(Node, MemoryFiles); 2] {
    let start = async |id| {
        let (config, files) = split.format(id, own);
        (Node::start(config, environment(&files)).await, files)
    };
    let mut brokers = [start("2").await, start("3").await];
    let mut request = create("t", 1, &[("min.insync.replicas", "2")]);
    request.topics[0].replication_factor = 2;
    assert_eq!(brokers[0].0.answer(&request, CREATE).await.topics[0].error_code, 0);
    until(|| brokers.iter().any(|(node, _)| leads(node, "t", 0))).await;
    brokers.sort_by_key(|(node, _)| leads(node, "t", 0));
    brokers
}

#[test]
fn a_follower_yields_for_a_missing_segment_that_nobody_reads() {
    run(async {
        let (split, controller) = Split::start(&[]).await;
        let own = [
            SMALL_SEGMENTS[0],
            ("log.retention.ms", "-1"),
            ("log.retention.check.interval.ms", "50"),
            ("log.initial.task.delay.ms", "0"),
        ];
        let [(follower, files), (leader, _)] = follower_and_leader(&split, &own).await;
        for _ in 0..3 {
            leader.append_value("t", 0, &"x".repeat(600_000)).await;
        }
        let config = (*follower.parts.config).clone();
        follower.stop().await;
        files.remove(Path::new("/data/t-0/00000000000000000001.log")).expect("it is there");

        let follower = Node::start(config, environment(&files)).await;
        until(|| {
            let image = leader.parts.image.load();
            let partition = image.topics.partition("t", 0).expect("it is there");
            has_placeholder(partition, follower.parts.config.node_id())
        })
        .await;
        assert_eq!(replica(&follower, "t", 0).and_then(|replica| replica.hole()), Some(1..2));

        for node in [follower, leader, controller] {
            node.stop().await;
        }
    });
}

/// After a crash, the follower would otherwise have the deleted records again.
#[test]
fn a_follower_that_cannot_append_stores_its_new_start_before_the_deletion_succeeds() {
    run(async {
        let (split, controller) = Split::start(&[]).await;
        let [(follower, files), (leader, _)] = follower_and_leader(&split, &[]).await;
        for value in ["deleted", "kept"] {
            leader.append_value("t", 0, value).await;
        }
        files.fill_under(Some(Path::new("/data/t-0")));
        write_one(&[&leader], "t", 0, "does not fit".to_owned()).await;

        let request = DeleteRecordsRequest { timeout_ms: 60_000, ..delete_records("t", 0, 1) };
        let answer = leader.answer(&request, 2).await;
        assert_eq!(answer.topics[0].partitions[0].low_watermark, 1, "{answer:?}");
        let stored = files.read(&Path::new("/data").join(LOG_START_OFFSETS)).unwrap_or_default();
        assert!(String::from_utf8_lossy(&stored).contains("\nt 0 1\n"), "{stored:?}");

        files.fill_under(None);
        for node in [follower, leader, controller] {
            node.stop().await;
        }
    });
}

#[test]
fn deleting_all_records_covers_those_that_a_full_follower_has_kept_uncommitted() {
    run(async {
        let (split, controller) = Split::start(&[]).await;
        let brokers = follower_and_leader(&split, &[]).await;
        let (leader, _) = &brokers[1];
        let (follower, files) = &brokers[0];

        leader.append_value("t", 0, "committed").await;
        files.fill_under(Some(Path::new("/data/t-0")));
        write_one(&[leader], "t", 0, "uncommitted".to_owned()).await;
        until(|| {
            let image = leader.parts.image.load();
            let partition = image.topics.partition("t", 0).expect("it is there");
            has_placeholder(partition, follower.parts.config.node_id())
        })
        .await;

        let request = DeleteRecordsRequest { timeout_ms: 60_000, ..delete_records("t", 0, -1) };
        let full = replica(follower, "t", 0).expect("it is there");
        let free_the_disk = async {
            until(|| full.shared_view().log_start_offset() == 1).await;
            files.fill_under(None);
        };
        let (answer, ()) = tokio::join!(leader.answer(&request, 2), free_the_disk);
        assert_eq!(answer.topics[0].partitions[0].low_watermark, 2, "{answer:?}");

        for (broker, _) in brokers {
            broker.stop().await;
        }
        controller.stop().await;
    });
}
