//! A disk that does not answer holds up nothing else, loses its leaderships, and comes back by itself.

use std::path::Path;

use super::builders::create_assigned;
use super::harness::{Node, environment, run, with_node};
use super::peer::Peer;
use super::replication::{leads, replica};
use super::requests::{CREATE, FETCH, PRODUCE, batch, fetch, fetched, produce, produced};
use super::split::Split;
use crate::health::unready;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::problems::Problem;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::delete_topics::DeleteTopicsRequest;
use vltava_protocol::wire::messages::metadata::MetadataRequest;
use vltava_replicas::partition::status::Status;
use vltava_runtime::device::{Fault, Health};
use vltava_testing::until;

/// A controller, and the brokers 2 and 3 with two disks each and a third one for the metadata.
async fn cluster() -> [Node; 3] {
    let (split, controller) = Split::start(&[]).await;
    let own = [
        ("log.dirs", "/data,/more"),
        ("metadata.log.dir", "/meta"),
        ("log.dir.response.timeout.ms", "2000"),
        ("broker.heartbeat.interval.ms", "200"),
    ];
    [split.broker("2", &own).await, split.broker("3", &own).await, controller]
}

/// Creates a topic with these replicas, and waits until the first broker has applied it.
async fn create_on(node: &Node, topic: &str, replicas: &[&[NodeId]]) {
    until(|| replicas.concat().iter().all(|id| node.image().cluster.is_alive(*id))).await;
    let request = create_assigned(topic, replicas);
    assert_eq!(node.answer(&request, CREATE).await.topics[0].error_code, 0);
    until(|| node.image().topics.id(topic).is_some()).await;
}

/// Produces a record with `acks=all`, and returns the error code.
async fn write(node: &Node, partition: i32) -> i16 {
    write_to(node, "t", partition).await
}

async fn write_to(node: &Node, topic: &str, partition: i32) -> i16 {
    let mut request = produce(topic, partition, batch(&["record".to_owned()], None));
    request.acks = -1;
    request.timeout_ms = 60_000;
    produced(&node.answer(&request, PRODUCE).await).error_code
}

fn in_sync(node: &Node, partition: i32) -> Vec<NodeId> {
    let image = node.image();
    let id = image.topics.id("t").expect("the topic exists");
    let mut isr = image.topics.partition_by_id(id, partition).expect("it exists").isr.clone();
    isr.sort_unstable();
    isr
}

#[test]
fn the_replicas_of_a_hung_disk_give_up_leadership_and_return() {
    actix_rt::System::new().block_on(async {
        let [sick, other, controller] = cluster().await;
        // The replicas alternate between the two disks: the even partitions are on the one that hangs.
        create_on(&sick, "t", &[&[2, 3], &[2, 3], &[3, 2], &[3, 2]]).await;
        create_on(&sick, "alone", &[&[2]]).await;
        assert_eq!(write_to(&sick, "alone", 0).await, 0);
        until(|| leads(&other, "t", 3) && other.image().topics.id("t").is_some()).await;
        for (partition, leader) in (0..).zip([&sick, &sick, &other, &other]) {
            assert_eq!(write(leader, partition).await, 0);
            assert_eq!(
                replica(&sick, "t", partition).map(|one| one.log_dir() as i32),
                Some(partition % 2)
            );
        }
        sick.set_disk_fault(Path::new("/data"), Fault::Hang);
        let healthy = async { [write(&sick, 1).await, write(&other, 3).await] };
        let (led, healthy, followed) = tokio::join!(write(&sick, 0), healthy, write(&other, 2));
        assert_ne!(led, 0, "the disk has not taken it");
        assert_eq!((healthy, followed), ([0, 0], 0));
        until(|| leads(&other, "t", 0) && in_sync(&sick, 0) == [3]).await;
        assert_eq!(write(&other, 0).await, 0);
        let sets: Vec<_> = (1..4).map(|partition| in_sync(&other, partition)).collect();
        assert_eq!(sets, [vec![2, 3], vec![3], vec![2, 3]]);
        assert!(leads(&sick, "alone", 0), "the last replica stays");
        assert_eq!(write_to(&sick, "alone", 0).await, ErrorCode::KafkaStorageError.code());
        assert!(unready(&sick.parts).contains(&Problem::hangs("/data").text));

        sick.end_disk_faults();
        until(|| unready(&sick.parts).is_empty()).await;
        assert_eq!(write_to(&sick, "alone", 0).await, 0);
        for partition in [0, 2] {
            let records = async |node| {
                replica(node, "t", partition).expect("a replica").read_bytes(0, 1 << 20).await
            };
            assert_eq!(records(&sick).await, records(&other).await);
        }
        for node in [sick, other, controller] {
            node.stop().await;
        }
    });
}

#[test]
fn leaderships_that_come_after_the_hang_are_handed_over_too() {
    run(async {
        let [sick, other, controller] = cluster().await;
        create_on(&sick, "t", &[&[2, 3], &[2, 3]]).await;
        assert_eq!([write(&sick, 0).await, write(&sick, 1).await], [0, 0]);
        for disk in ["/data", "/more"] {
            sick.set_disk_fault(Path::new(disk), Fault::Hang);
        }
        let deletion = DeleteTopicsRequest {
            topic_names: vec!["t".to_owned()],
            timeout_ms: 60_000,
            ..Default::default()
        };
        assert_eq!(other.answer(&deletion, 5).await.responses[0].error_code, 0);
        until(|| other.image().topics.id("t").is_none()).await;
        // The first waits for the name of the deleted one, and the log of the second never opens.
        for topic in ["t", "new"] {
            create_on(&other, topic, &[&[2, 3]]).await;
            until(|| leads(&other, topic, 0)).await;
            assert_eq!(write_to(&other, topic, 0).await, 0);
        }
        sick.end_disk_faults();
        until(|| unready(&sick.parts).is_empty() && in_sync(&other, 0) == [2, 3]).await;
        for node in [sick, other, controller] {
            node.stop().await;
        }
    });
}

#[test]
fn a_leader_whose_disk_is_full_hands_over() {
    run(async {
        let (split, controller) = Split::start(&[]).await;
        let (config, files) = split.format("2", &[("metadata.log.dir", "/meta")]);
        let full = Node::start(config, environment(&files)).await;
        let other = split.broker("3", &[]).await;
        create_on(&full, "t", &[&[2, 3]]).await;
        assert_eq!(write(&full, 0).await, 0);
        files.fill_under(Some(Path::new("/data")));
        while !leads(&other, "t", 0) {
            assert_ne!(write(&full, 0).await, 0);
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        assert_eq!(write(&other, 0).await, 0);
        files.fill_under(None);
        until(|| {
            in_sync(&other, 0) == [2, 3]
                && replica(&full, "t", 0).is_some_and(|one| one.status() == Status::Serving)
        })
        .await;
        for node in [full, other, controller] {
            node.stop().await;
        }
    });
}

/// Unless fenced, the broker would keep leading by stale metadata, and never start its new partitions.
#[test]
fn a_broker_whose_metadata_disk_hangs_is_fenced_until_it_answers() {
    actix_rt::System::new().block_on(async {
        let [sick, other, controller] = cluster().await;
        create_on(&sick, "t", &[&[2, 3]]).await;
        assert_eq!(write(&sick, 0).await, 0);
        sick.set_disk_fault(Path::new("/meta"), Fault::Hang);
        until(|| leads(&other, "t", 0) && !other.image().cluster.is_alive(2)).await;
        let leaders = MetadataRequest::default();
        assert!(sick.ask(&leaders, 12).await.is_none(), "it would name itself as the leader");
        sick.end_disk_faults();
        until(|| other.image().cluster.is_alive(2) && in_sync(&other, 0) == [2, 3]).await;
        assert!(sick.ask(&leaders, 12).await.is_some());
        for node in [sick, other, controller] {
            node.stop().await;
        }
    });
}

#[test]
fn old_records_on_a_hung_disk_do_not_hold_up_the_rest_of_a_session() {
    with_node(
        &[("log.dirs", "/data,/more"), ("log.dir.response.timeout.ms", "-1")],
        async |node| {
            create_on(node, "t", &[&[1], &[1]]).await;
            let connection = node.connect("reader").await;
            let mut request = fetch("t", 0, 0);
            request.topics.extend(fetch("t", 1, 0).topics);
            request.session_epoch = 0;
            request.max_wait_ms = 0;
            let session_id = connection.send(&request, FETCH).await.expect("an answer").session_id;
            // A small record would come from memory.
            let large = "record".repeat(3_000);
            for partition in 0..2 {
                let request = produce("t", partition, batch(std::slice::from_ref(&large), None));
                assert_eq!(produced(&node.answer(&request, PRODUCE).await).error_code, 0);
            }
            let cold = (0..2)
                .find(|at| replica(node, "t", *at).is_some_and(|one| one.log_dir() == 1))
                .expect("each disk has one");
            // While a disk fault is injected, no read of that disk is served from the page cache.
            node.set_disk_fault(Path::new("/more"), Fault::Hang);
            request.session_id = session_id;
            request.session_epoch = 1;
            request.max_wait_ms = 60_000;
            request.topics.clear();
            let answer = connection.send(&request, FETCH).await.expect("an answer");
            let with_records = answer
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions)
                .filter(|one| one.records.as_ref().is_some_and(|it| !it.is_empty()));
            assert_eq!(with_records.map(|one| one.partition_index).collect::<Vec<_>>(), [1 - cold]);

            request.session_epoch = 2;
            request.topics = fetch("t", 1 - cold, 1).topics;
            let waiting = connection.start(&request, FETCH).expect("it is sent");
            node.end_disk_faults();
            let answer = waiting.wait().await.expect("an answer");
            assert_eq!(fetched(&answer), (0, vec![(0, large)]));
            assert_eq!(node.parts.logs.devices()[1].health(), Health::Healthy);
        },
    );
}
