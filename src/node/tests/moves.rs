//! A node that dies while a replica moves to another log directory: after a restart it finds all records, in one place.

use std::path::Path;

use super::harness::{Node, TWO_DISKS, config, environment, with_node};
use super::peer::Peer;
use super::requests::*;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_runtime::faults::hold;
use vltava_testing::{eventually, until};

/// How many crash points are tested. Each needs a node start.
const CRASH_POINTS: usize = 24;
const RECORDS: usize = 20;

/// Waits until the replica is not moving, and is in the log directory `wanted`, or in any.
async fn settled(node: &Node, wanted: Option<usize>) -> usize {
    eventually(async || {
        let replica = node.parts.table.find(&TopicPartition::new("topic", 0))?;
        let is_settled = node.parts.table.moving(&replica.id).is_none();
        Some(replica.log_dir()).filter(|at| is_settled && wanted.is_none_or(|wanted| wanted == *at))
    })
    .await
}

/// The directories that hold the partition under its own name.
fn places(files: &MemoryFiles) -> Vec<&'static str> {
    let holds = |dir: &&str| {
        let entries = files.list(Path::new(dir)).unwrap_or_default();
        entries.iter().any(|entry| entry.name == "topic-0")
    };
    ["/data", "/more"].into_iter().filter(holds).collect()
}

/// Starts a node whose disk `/more` has failed or was replaced. The partition must have all records, or no leader.
async fn check_without_disk(files: MemoryFiles, is_replaced: bool, n: usize) {
    let config = if is_replaced { config(&[]) } else { config(&TWO_DISKS) };
    files.break_under(Some(Path::new("/more")));
    let node = Node::start(config, environment(&files)).await;
    let replica = node.parts.table.find(&TopicPartition::new("topic", 0)).expect("it is assigned");
    if !replica.is_offline() {
        let end = replica.view().await.expect("the log opens").log_end_offset();
        assert_eq!(end, RECORDS as i64, "death {n}");
    }
    node.try_stop().await;
}

async fn check(files: MemoryFiles, n: usize) {
    let node = Node::start(config(&TWO_DISKS), environment(&files)).await;
    node.append_value("topic", 0, "after").await;
    let at = settled(&node, None).await;
    let answer = node.answer(&fetch("topic", 0, 0), FETCH).await;
    let (error, found) = fetched(&answer);
    assert_eq!((error, found.len()), (0, RECORDS + 1), "death {n}");
    for (expected, (offset, value)) in found.iter().enumerate().take(RECORDS) {
        assert_eq!((*offset, value.as_str()), (expected as i64, format!("{expected}").as_str()));
    }
    node.stop().await;
    assert_eq!(places(&files), [["/data", "/more"][at]], "death {n}");
}

/// A node with two disks, and the topic with its records.
async fn filled() -> (Node, MemoryFiles) {
    let (node, files) = Node::with_files(&TWO_DISKS).await;
    node.create_topic("topic", 1).await;
    for value in 0..RECORDS {
        node.append_value("topic", 0, &value.to_string()).await;
    }
    (node, files)
}

#[test]
fn a_crash_at_any_time_of_a_move_leaves_one_whole_replica() {
    actix_rt::System::new().block_on(async {
        let (node, files) = filled().await;
        let from = settled(&node, None).await;
        files.keep_crash_states();
        assert_eq!(node.move_replica("topic", ["/more", "/data"][from]).await, 0);
        settled(&node, Some(1 - from)).await;
        let deaths = files.take_crash_states();
        node.stop().await;
        assert!(deaths.len() > 10, "{} changes", deaths.len());
        let step = deaths.len().div_ceil(CRASH_POINTS);
        for (n, death) in deaths.into_iter().enumerate().step_by(step) {
            check(death.after_kill(), n).await;
        }
    });
}

#[test]
fn no_log_begins_empty_if_one_disk_of_a_move_dies_with_the_node() {
    actix_rt::System::new().block_on(async {
        let (node, files) = filled().await;
        let mut deaths = Vec::new();
        // Moves there and back, so that the old disk dies in one move, and the new disk in the other.
        for _ in 0..2 {
            let from = settled(&node, None).await;
            let is_in = |log_dir| {
                let image = node.parts.image.load();
                let named = image.topics.partition("topic", 0).and_then(|one| one.directory(1));
                named == node.parts.logs.directory_id(log_dir)
            };
            until(|| is_in(from)).await;
            let held = hold("swap", "topic");
            node.move_replica("topic", ["/more", "/data"][from]).await;
            held.reached().await;
            // The controller learns of the new log directory before the moved replica replaces the old one.
            until(|| is_in(1 - from)).await;
            deaths.extend([files.after_kill(), files.after_kill()]);
            drop(held);
            settled(&node, Some(1 - from)).await;
            deaths.extend([files.after_kill(), files.after_kill()]);
        }
        node.stop().await;
        for (n, death) in deaths.into_iter().enumerate() {
            check_without_disk(death, n % 2 == 0, n).await;
        }
    });
}

#[test]
fn a_move_that_is_cancelled_too_late_and_requested_again_leaves_the_log_alone() {
    actix_rt::System::new().block_on(async {
        let (node, files) = Node::with_files(&TWO_DISKS).await;
        node.create_topic("topic", 1).await;
        node.append_value("topic", 0, "first").await;
        let from = settled(&node, None).await;
        let dirs = ["/data", "/more"];
        let held = hold("swap", "topic");
        for (at, dir) in [dirs[1 - from], dirs[from], dirs[1 - from]].into_iter().enumerate() {
            assert_eq!(node.move_replica("topic", dir).await, 0);
            if at == 0 {
                held.reached().await;
            }
        }
        drop(held);
        settled(&node, Some(1 - from)).await;
        node.append_value("topic", 0, "second").await;
        node.stop().await;
        assert_eq!(places(&files), [dirs[1 - from]]);
        let node = Node::start(config(&TWO_DISKS), environment(&files)).await;
        let answer = node.answer(&fetch("topic", 0, 0), FETCH).await;
        assert_eq!(fetched(&answer).1.len(), 2);
        node.stop().await;
    });
}

#[test]
fn a_queued_move_continues_after_a_restart() {
    actix_rt::System::new().block_on(async {
        let extra = [TWO_DISKS[0], TWO_DISKS[1], ("num.replica.alter.log.dirs.threads", "1")];
        let (node, files) = Node::with_files(&extra).await;
        let dirs = ["/data", "/more"];
        let mut from = 0;
        let held = hold("swap", "ahead");
        for name in ["ahead", "topic"] {
            node.create_topic(name, 1).await;
            let replica = || node.parts.table.find(&TopicPartition::new(name, 0));
            until(|| replica().is_some()).await;
            from = replica().expect("it was there").log_dir();
            assert_eq!(node.move_replica(name, dirs[1 - from]).await, 0);
            if name == "ahead" {
                held.reached().await;
            }
        }
        let has_copy = || {
            let entries = files.list(Path::new(dirs[1 - from])).expect("it is there");
            let is_copy = |name: &str| name.starts_with("topic-0.") && name.ends_with("-future");
            entries.iter().any(|entry| is_copy(&entry.name))
        };
        until(has_copy).await;
        let left = files.after_kill();
        drop(held);
        node.stop().await;
        let node = Node::start(config(&extra), environment(&left)).await;
        settled(&node, Some(1 - from)).await;
        node.stop().await;
    });
}

#[test]
fn a_topic_whose_name_is_too_long_for_the_future_directory_is_not_moved() {
    with_node(&TWO_DISKS, async |node| {
        let name = "x".repeat(249);
        node.create_topic(&name, 1).await;
        for dir in ["/data", "/more"] {
            let code = node.move_replica(&name, dir).await;
            assert_eq!(code, ErrorCode::InvalidTopicException.code());
        }
        assert_eq!(node.parts.table.move_count(), 0);
    });
}
