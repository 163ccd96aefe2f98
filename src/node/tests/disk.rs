//! A node whose disk is full or has read errors: writes are refused with retriable errors, reads go on, and the node
//! recovers without a restart when there is space again. A device that breaks takes its directory offline.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::builders::delete_records;
use super::harness::{Node, TWO_DISKS, config, environment, formatted, run};
use super::peer::Peer;
use super::requests::*;
use crate::directories;
use crate::health::{stuck, unready};
use crate::parts::NodeParts;
use vltava_client::{Connection, problems};
use vltava_log::Log;
use vltava_log::files::Files;
use vltava_log::files::memory::{Call, MemoryFiles};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::delete_records::DeleteRecordsRequest;
use vltava_protocol::wire::messages::delete_topics::DeleteTopicsRequest;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_testing::until;

async fn values(connection: &Connection) -> (i16, usize) {
    let answer = connection.send(&fetch("topic", 0, 0), FETCH).await.expect("answered");
    let (error, found) = fetched(&answer);
    (error, found.len())
}

async fn start() -> (Node, MemoryFiles, Connection) {
    let (node, files) = Node::with_files(&[("offsets.topic.num.partitions", "1")]).await;
    let client = with_topic(&node).await;
    (node, files, client)
}

/// Creates the topic `topic` with one record, and returns the connection.
async fn with_topic(node: &Node) -> Connection {
    let client = node.connect("client").await;
    client.create_topic("topic", 1).await;
    client.append_value("topic", 0, "first").await;
    client
}

#[test]
fn a_full_disk_refuses_writes_until_there_is_room() {
    run(async {
        let (node, files, client) = start().await;
        client.find_coordinator("group", 0).await;
        client.commit_offset(1).await;
        files.set_capacity(Some(files.used()));
        for _ in 0..20 {
            let refused = client.try_append("topic", 0, "does not fit").await.0;
            assert_eq!(refused, ErrorCode::KafkaStorageError);
            assert_eq!(values(&client).await, (0, 1));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(client.try_commit(2).await.is_retriable());
        files.set_capacity(None);
        assert_eq!(client.try_append("topic", 0, "second").await.0, ErrorCode::None);
        assert_eq!(values(&client).await, (0, 2));
        client.commit_offset(3).await;
        let restarts = node.tree().child("quorum").map(|quorum| quorum.restarts);
        assert_eq!(restarts, Some(0));
        node.stop().await;
    });
}

#[test]
fn a_full_disk_is_reported_and_deletions_free_space_at_once() {
    run(async {
        let config = config(&[]);
        let files = formatted(&config);
        files.set_capacity(Some(1 << 20));
        let node = Node::start(config, environment(&files)).await;
        let client = with_topic(&node).await;
        while client.try_append("topic", 0, &"x".repeat(50_000)).await.0 == ErrorCode::None {}
        assert_eq!(client.try_append("topic", 0, "small").await.0, ErrorCode::KafkaStorageError);
        assert_eq!(unready(&node.parts), ["the directory /data has no room"]);
        assert_eq!(stuck(node.parts.threads.clone()).await, [""; 0]);
        let described = client.send(&DescribeLogDirsRequest::default(), 4).await.expect("answered");
        assert_eq!(described.results[0].usable_bytes, 0);

        let request = DeleteRecordsRequest { timeout_ms: 0, ..delete_records("topic", 0, -1) };
        client.send(&request, 2).await.expect("answered");
        let has_segment = || files.len(Path::new("/data/topic-0/00000000000000000000.log")).is_ok();
        until(|| !has_segment()).await;

        let topic_names = vec!["topic".to_owned()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 60_000, ..Default::default() };
        assert_eq!(client.send(&request, 5).await.expect("answered").responses[0].error_code, 0);
        let entries = || files.list(Path::new("/data")).expect("it is there");
        let gone = until(|| entries().iter().all(|entry| !entry.name.starts_with("topic")));
        // The timeout is below `file.delete.delay.ms`. In-memory files free no space when they are removed.
        timeout(Duration::from_secs(50), gone).await.expect("it is removed at once");
        files.set_capacity(None);
        until(|| unready(&node.parts).is_empty()).await;
        node.stop().await;
    });
}

#[test]
fn what_an_earlier_process_has_deleted_frees_a_full_disk_at_once() {
    run(async {
        // No regular check of retention comes in time, and no delay ends.
        let hour = "3600000";
        let config = config(&[
            ("log.initial.task.delay.ms", hour),
            ("log.segment.delete.delay.ms", hour),
            ("undo.window.ms", "0"),
        ]);
        let files = formatted(&config);
        files.set_capacity(Some(1 << 20));
        let node = Node::start(config.clone(), environment(&files)).await;
        let client = with_topic(&node).await;
        for topic in ["emptied", "deleted"] {
            client.create_topic(topic, 1).await;
            client.append_value(topic, 0, "first").await;
        }
        client.send(&delete_records("emptied", 0, -1), 2).await.expect("answered");
        let topic_names = vec!["deleted".to_owned()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 60_000, ..Default::default() };
        assert_eq!(client.send(&request, 5).await.expect("answered").responses[0].error_code, 0);
        let has_deleted_dir = || {
            let entries = files.list(Path::new("/data")).expect("it is there");
            entries.iter().any(|entry| entry.name.ends_with("-delete"))
        };
        until(has_deleted_dir).await;
        node.stop().await;

        let node = Node::start(config, environment(&files)).await;
        let has_segment =
            || files.len(Path::new("/data/emptied-0/00000000000000000000.log")).is_ok();
        assert!(has_deleted_dir() && has_segment());
        while node.try_append("topic", 0, &"x".repeat(50_000)).await.0 == ErrorCode::None {}
        let soon = Duration::from_secs(50);
        timeout(soon, until(|| !has_deleted_dir())).await.expect("the deleted topic is removed");
        timeout(soon, until(|| !has_segment())).await.expect("the deleted records are removed");
        files.set_capacity(None);
        node.stop().await;
    });
}

#[test]
fn one_record_does_not_keep_a_segment_of_deleted_ones_on_a_full_disk() {
    run(async {
        let config = config(&[]);
        let files = formatted(&config);
        files.set_capacity(Some(4 << 20));
        let node = Node::start(config, environment(&files)).await;
        let client = with_topic(&node).await;
        while client.try_append("topic", 0, &"x".repeat(20_000)).await.0 == ErrorCode::None {}

        let replica = node.parts.table.find(&TopicPartition::new("topic", 0)).expect("it is there");
        let view = replica.view().await.expect("it is open");
        let last = view.log_end_offset() - 1;
        client.send(&delete_records("topic", 0, last), 2).await.expect("answered");
        until(|| view.size() < 30_000).await;
        let answer = client.send(&fetch("topic", 0, last), FETCH).await.expect("answered");
        assert_eq!(fetched(&answer).1.len(), 1);
        files.set_capacity(None);
        node.stop().await;
    });
}

#[test]
fn a_single_replica_whose_log_has_failed_is_reported_to_tools() {
    run(async {
        let (node, _, client) = start().await;
        node.parts.table.take_offline(|_| true);
        let expected = "the logs of 1 partitions that this node leads are offline: topic-0";
        assert_eq!(unready(&node.parts), [expected]);
        let unknown_tags = vltava_protocol::problems::question();
        let request = DescribeLogDirsRequest { unknown_tags, ..Default::default() };
        let described = client.send(&request, 4).await.expect("answered");
        assert_eq!(problems::reported(1, &described.unknown_tags)[0].text, expected);
        node.try_stop().await;
    });
}

#[test]
fn a_sync_on_a_full_disk_delays_the_response_until_there_is_space() {
    run(async {
        let (node, files, client) = start().await;
        let request = create("synced", 1, &[("flush.messages", "1")]);
        client.send(&request, CREATE).await.expect("answered");
        client.append_value("synced", 0, "first").await;
        let dir = Path::new("/data/synced-0");
        files.fill_at_sync_under(Some(dir));
        let waiting = node.connect("waiting").await;
        let answer =
            actix_rt::spawn(async move { waiting.try_append("synced", 0, "second").await.0 });
        let replica =
            node.parts.table.find(&TopicPartition::new("synced", 0)).expect("it is there");
        // Waits longer than it takes a repeatedly failing partition to go offline.
        tokio::time::sleep(Duration::from_millis(3_500)).await;
        assert!(!answer.is_finished() && !replica.is_offline());
        let read = client.send(&fetch("synced", 0, 0), FETCH).await.expect("answered");
        assert_eq!((fetched(&read).0, fetched(&read).1.len()), (0, 1));
        files.fill_at_sync_under(None);
        assert_eq!(answer.await.expect("it ends"), ErrorCode::None);
        let tree = node.tree();
        let partitions = tree.child("broker").and_then(|broker| broker.child("partitions"));
        let partition = partitions.and_then(|partitions| partitions.child("synced-0"));
        assert_eq!(partition.map(|partition| partition.restarts), Some(0));
        node.stop().await;
    });
}

#[test]
fn a_node_that_starts_on_a_full_disk_waits_for_room() {
    run(async {
        let (node, files, _) = start().await;
        let config = (*node.parts.config).clone();
        node.stop().await;
        files.set_capacity(Some(files.used()));
        let room = files.clone();
        actix_rt::spawn(async move {
            tokio::time::sleep(Duration::from_millis(700)).await;
            room.set_capacity(None);
        });
        let node = Node::start(config, environment(&files)).await;
        assert_eq!(node.tree().child("quorum").map(|quorum| quorum.restarts), Some(0));
        let client = node.connect("client").await;
        assert_eq!(client.try_append("topic", 0, "second").await.0, ErrorCode::None);
        node.stop().await;
    });
}

#[test]
fn records_that_cannot_be_read_are_an_error_of_their_partition() {
    run(async {
        let (node, files, client) = start().await;
        // Retries, because another reader may consume the injected error first.
        loop {
            files.fail_next(Call::Read, std::io::ErrorKind::Other);
            match values(&client).await {
                (0, 1) => {}
                told => break assert_eq!(told, (ErrorCode::KafkaStorageError.code(), 0)),
            }
        }
        assert_eq!(values(&client).await, (0, 1));
        node.stop().await;
    });
}

#[test]
fn a_log_that_fails_while_idle_is_reopened() {
    run(async {
        let (node, _, client) = start().await;
        let replica = node.parts.table.find(&TopicPartition::new("topic", 0)).expect("it is there");
        // Marks the log as failed, as a background sync that the disk refuses would.
        replica.with_log(Log::fail).await.expect("the log is open");
        node.until(&["broker", "partitions", "topic-0"], |status| status.restarts > 0).await;
        let deleted = replica.with_log(|log| log.delete_records(1).map_err(|error| error.code()));
        assert_eq!(deleted.await, Ok(Ok(1)));
        assert_eq!(client.try_append("topic", 0, "second").await.0, ErrorCode::None);
        node.stop().await;
    });
}

/// The log directory of each of the test's four partitions.
fn log_dirs(node: &Node) -> Vec<usize> {
    let name = |partition| TopicPartition::new("topic", partition);
    let found = (0..4).map(|partition| node.parts.table.find(&name(partition)));
    found.map(|replica| replica.expect("it is there").log_dir()).collect()
}

fn has_leader_of(node: &Node, partition: i32) -> bool {
    let image = node.parts.image.load();
    let found = image.topics.partition("topic", partition);
    found.is_some_and(|partition| partition.leader().is_some())
}

#[test]
fn reordered_log_directories_do_not_start_a_new_cluster() {
    run(async {
        let dirs = |dirs| config(&[("log.dirs", dirs)]);
        let files = formatted(&dirs("/data,/more"));
        Node::start(dirs("/data,/more"), environment(&files)).await.stop().await;
        let Err(why) = NodeParts::prepare(dirs("/more,/data"), environment(&files)) else {
            panic!("it starts")
        };
        let said = "`/data/__cluster_metadata-0` holds a metadata log, but this node keeps its metadata in /more.";
        assert_eq!(why.to_string(), said);
        Node::start(dirs("/data,/more"), environment(&files)).await.stop().await;
    });
}

#[test]
fn a_broken_device_takes_its_directory_offline_at_once_and_no_other() {
    run(async {
        let (node, files) = Node::with_files(&TWO_DISKS).await;
        let client = node.connect("client").await;
        client.create_topic("topic", 4).await;
        for partition in 0..4 {
            client.append_value("topic", partition, "first").await;
        }
        let dirs = log_dirs(&node);
        assert!(dirs.contains(&0) && dirs.iter().filter(|dir| **dir == 1).count() == 2, "{dirs:?}");
        files.break_under(Some(Path::new("/more")));
        let in_more = (0..4).filter(|at| dirs[*at] == 1).map(|at| at as i32).collect::<Vec<_>>();
        assert_eq!(
            client.try_append("topic", in_more[0], "lost").await.0,
            ErrorCode::KafkaStorageError
        );
        // The other partition in that directory is offline too, although it has not touched the disk.
        let other = TopicPartition::new("topic", in_more[1]);
        assert!(node.parts.table.find(&other).is_some_and(|replica| replica.is_offline()));
        assert_eq!(
            client.try_append("topic", in_more[1], "lost").await.0,
            ErrorCode::KafkaStorageError
        );
        assert!(node.parts.logs.dirs()[1].is_offline() && !node.parts.logs.dirs()[0].is_offline());
        assert!(
            unready(&node.parts)
                .contains(&vltava_protocol::problems::Problem::has_failed("/more").text)
        );
        let healthy = (0..4).find(|at| dirs[*at as usize] == 0).expect("there is one");
        assert_eq!(client.try_append("topic", healthy, "second").await.0, ErrorCode::None);
        // The controller learns of the failure, and the directory's partitions have no leader.
        until(|| !has_leader_of(&node, in_more[1])).await;
        node.try_stop().await;
        // After a restart, the node does not replace the failed directory's partitions with empty logs.
        let node = Node::start(config(&TWO_DISKS), environment(&files)).await;
        let client = node.connect("client").await;
        client.append_value("topic", healthy, "third").await;
        assert_ne!(client.try_append("topic", in_more[0], "lost").await.0, ErrorCode::None);
        let restarted = format!("topic-{}", in_more[0]);
        let entries = files.list(Path::new("/data")).expect("it is there");
        assert!(
            entries.iter().all(|entry| entry.name != restarted)
                && !has_leader_of(&node, in_more[0])
        );
        node.try_stop().await;
        files.break_under(None);
        let node = Node::start(config(&TWO_DISKS), environment(&files)).await;
        let client = node.connect("client").await;
        client.append_value("topic", in_more[0], "second").await;
        let answer = client.send(&fetch("topic", in_more[0], 0), FETCH).await.expect("answered");
        assert_eq!(fetched(&answer).1.len(), 2);
        assert_eq!(log_dirs(&node), dirs);
        node.stop().await;
    });
}

#[test]
fn without_a_directory_for_partitions_a_broker_cannot_go_on() {
    run(async {
        let (node, files) = Node::with_files(&[("metadata.log.dir", "/metadata")]).await;
        let client = with_topic(&node).await;
        files.break_under(Some(Path::new("/data")));
        assert_eq!(client.try_append("topic", 0, "lost").await.0, ErrorCode::KafkaStorageError);
        assert_eq!(directories::lost(&node.parts).await, "all log directories have failed");
        node.abandon().await;
    });
}

#[test]
fn without_the_directory_of_the_metadata_a_node_cannot_go_on() {
    run(async {
        let (node, files, client) = start().await;
        files.break_under(Some(Path::new("/data")));
        let refused = client.try_append("topic", 0, "lost").await.0;
        assert_eq!(refused, ErrorCode::KafkaStorageError);
        let why = directories::lost(&node.parts).await;
        assert_eq!(why, "the directory of the metadata log has failed");
        node.abandon().await;
    });
}
