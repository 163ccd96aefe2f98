//! A node that dies while a replica moves to another log directory: after a restart it finds all records, in one place.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::harness::{Node, config, format};
use super::requests::*;
use crate::parts::Environment;
use vltava_config::Config;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_runtime::faults::hold;
use vltava_testing::until;

/// How many crash points are tested. Each needs a node start.
const INCARNATIONS: usize = 24;
const RECORDS: usize = 20;

fn two_dirs() -> Config {
    config(&[("log.dirs", "/data,/more"), ("metadata.log.dir", "/data")])
}

fn environment(files: &MemoryFiles) -> Environment {
    Environment { files: Arc::new(files.clone()), ..Environment::default() }
}

fn alter(path: &str) -> AlterReplicaLogDirsRequest {
    alter_topic("topic", path)
}

fn alter_topic(name: &str, path: &str) -> AlterReplicaLogDirsRequest {
    let topic = AlterReplicaLogDirTopic {
        name: name.to_owned(),
        partitions: vec![0],
        ..Default::default()
    };
    let dir =
        AlterReplicaLogDir { path: path.to_owned(), topics: vec![topic], ..Default::default() };
    AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() }
}

async fn append(node: &Node, value: String) {
    let request = produce("topic", 0, batch(&[value], None));
    for _ in 0..2_000 {
        let answer = node.ask(&request, PRODUCE).await.expect("answered");
        match ErrorCode::from_code(produced(&answer).error_code) {
            Some(ErrorCode::None) => return,
            Some(code) if code.is_retriable() => {}
            code => panic!("{code:?}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("nothing is taken");
}

/// Waits until the replica is not moving, and is in the log directory `wanted`, or in any.
async fn settled(node: &Node, wanted: Option<usize>) -> usize {
    for _ in 0..2_000 {
        let replica = node.parts.table.find(&TopicPartition::new("topic", 0));
        if let Some(replica) = replica
            && node.parts.table.moving(&replica.id).is_none()
            && wanted.is_none_or(|wanted| wanted == replica.log_dir())
        {
            return replica.log_dir();
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("the replica does not come to rest");
}

/// The directories that hold the partition under its own name.
fn places(files: &MemoryFiles) -> Vec<&'static str> {
    let holds = |dir: &&str| {
        let entries = files.list(Path::new(dir)).unwrap_or_default();
        entries.iter().any(|entry| entry.name == "topic-0")
    };
    ["/data", "/more"].into_iter().filter(holds).collect()
}

/// Starts a node without the disk `/more`: it has failed, or was replaced. The records are all there, or nobody leads.
async fn check_without_disk(files: MemoryFiles, is_replaced: bool, n: usize) {
    let config = match is_replaced {
        true => config(&[]),
        false => two_dirs(),
    };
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
    let node = Node::start(two_dirs(), environment(&files)).await;
    append(&node, "after".to_owned()).await;
    let at = settled(&node, None).await;
    let answer = node.ask(&fetch("topic", 0, 0), FETCH).await.expect("answered");
    let (error, found) = fetched(&answer);
    assert_eq!((error, found.len()), (0, RECORDS + 1), "death {n}");
    for (expected, (offset, value)) in found.iter().enumerate().take(RECORDS) {
        assert_eq!((*offset, value.as_str()), (expected as i64, format!("{expected}").as_str()));
    }
    node.stop().await;
    assert_eq!(places(&files), [["/data", "/more"][at]], "death {n}");
}

#[test]
fn a_crash_at_any_time_of_a_move_leaves_one_whole_replica() {
    actix_rt::System::new().block_on(async {
        let (config, files) = (two_dirs(), MemoryFiles::new());
        format(&config, &files);
        let node = Node::start(config, environment(&files)).await;
        node.ask(&create("topic", 1, &[]), CREATE).await.expect("answered");
        for value in 0..RECORDS {
            append(&node, value.to_string()).await;
        }
        let from = settled(&node, None).await;
        files.keep_deaths();
        let answer = node.ask(&alter(["/more", "/data"][from]), 2).await.expect("answered");
        assert_eq!(answer.results[0].partitions[0].error_code, 0);
        settled(&node, Some(1 - from)).await;
        let deaths = files.take_deaths();
        node.stop().await;
        assert!(deaths.len() > 10, "{} changes", deaths.len());
        let step = deaths.len().div_ceil(INCARNATIONS);
        for (n, death) in deaths.into_iter().enumerate().step_by(step) {
            check(death.after_kill(), n).await;
        }
    });
}

#[test]
fn no_log_begins_empty_if_one_disk_of_a_move_dies_with_the_node() {
    actix_rt::System::new().block_on(async {
        let (config, files) = (two_dirs(), MemoryFiles::new());
        format(&config, &files);
        let node = Node::start(config, environment(&files)).await;
        node.ask(&create("topic", 1, &[]), CREATE).await.expect("answered");
        for value in 0..RECORDS {
            append(&node, value.to_string()).await;
        }
        let mut deaths = Vec::new();
        // There and back, so that the old disk dies in one move, and the new disk in the other.
        for _ in 0..2 {
            let from = settled(&node, None).await;
            let is_in = |log_dir| {
                let image = node.parts.image.load();
                let named = image.topics.partition("topic", 0).and_then(|one| one.directory(1));
                named == node.parts.logs.directory_id(log_dir)
            };
            until(|| is_in(from)).await;
            let held = hold("swap", "topic");
            node.ask(&alter(["/more", "/data"][from]), 2).await.expect("answered");
            held.reached().await;
            // The controller knows of the new directory before the copy takes over.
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
        let (config, files) = (two_dirs(), MemoryFiles::new());
        format(&config, &files);
        let node = Node::start(config.clone(), environment(&files)).await;
        node.ask(&create("topic", 1, &[]), CREATE).await.expect("answered");
        append(&node, "first".to_owned()).await;
        let from = settled(&node, None).await;
        let dirs = ["/data", "/more"];
        let held = hold("swap", "topic");
        for (at, dir) in [dirs[1 - from], dirs[from], dirs[1 - from]].into_iter().enumerate() {
            let answer = node.ask(&alter(dir), 2).await.expect("answered");
            assert_eq!(answer.results[0].partitions[0].error_code, 0);
            if at == 0 {
                held.reached().await;
            }
        }
        drop(held);
        settled(&node, Some(1 - from)).await;
        append(&node, "second".to_owned()).await;
        node.stop().await;
        assert_eq!(places(&files), [dirs[1 - from]]);
        let node = Node::start(config, environment(&files)).await;
        let answer = node.ask(&fetch("topic", 0, 0), FETCH).await.expect("answered");
        assert_eq!(fetched(&answer).1.len(), 2);
        node.stop().await;
    });
}

#[test]
fn a_queued_move_continues_after_a_restart() {
    actix_rt::System::new().block_on(async {
        let config = config(&[
            ("log.dirs", "/data,/more"),
            ("metadata.log.dir", "/data"),
            ("num.replica.alter.log.dirs.threads", "1"),
        ]);
        let files = MemoryFiles::new();
        format(&config, &files);
        let node = Node::start(config.clone(), environment(&files)).await;
        let (dirs, mut from) = (["/data", "/more"], 0);
        let held = hold("swap", "ahead");
        for name in ["ahead", "topic"] {
            node.ask(&create(name, 1, &[]), CREATE).await.expect("answered");
            let replica = || node.parts.table.find(&TopicPartition::new(name, 0));
            until(|| replica().is_some()).await;
            from = replica().expect("it was there").log_dir();
            let answer = node.ask(&alter_topic(name, dirs[1 - from]), 2).await.expect("answered");
            assert_eq!(answer.results[0].partitions[0].error_code, 0);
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
        let node = Node::start(config, environment(&left)).await;
        settled(&node, Some(1 - from)).await;
        node.stop().await;
    });
}

#[test]
fn a_topic_whose_name_is_too_long_for_the_future_directory_is_not_moved() {
    actix_rt::System::new().block_on(async {
        let (config, files) = (two_dirs(), MemoryFiles::new());
        format(&config, &files);
        let node = Node::start(config, environment(&files)).await;
        let name = "x".repeat(249);
        node.ask(&create(&name, 1, &[]), CREATE).await.expect("answered");
        for dir in ["/data", "/more"] {
            let answer = node.ask(&alter_topic(&name, dir), 2).await.expect("answered");
            let code = answer.results[0].partitions[0].error_code;
            assert_eq!(code, ErrorCode::InvalidTopicException.code());
        }
        assert_eq!(node.parts.table.move_count(), 0);
        node.stop().await;
    });
}
