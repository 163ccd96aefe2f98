//! Unused logs and shards stay closed: metrics and a stop do not open a log, and a group shard that has had no request
//! still learns all that it must know.

use std::path::Path;
use std::sync::Arc;

use super::harness::{Node, config, format};
use super::requests::*;
use crate::gauges;
use crate::parts::Environment;
use vltava_log::files::Files;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::log_dir::CLEAN_SHUTDOWN;
use vltava_log::names::PARTITION_METADATA;
use vltava_metrics::Metrics;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

/// The sizes of the topic's partitions, by their numbers.
async fn sizes(node: &Node) -> Vec<(i32, i64)> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let answer = node.ask(&request, 4).await.expect("answered");
    let topic = answer.results[0].topics.iter().find(|topic| topic.name == "topic");
    let partitions = &topic.expect("it is there").partitions;
    partitions.iter().map(|one| (one.partition_index, one.partition_size)).collect()
}

/// The first offset of a partition at or after `timestamp`, which is searched in its files; with −1 the end of the
/// partition.
async fn first_since(node: &Node, timestamp: i64, partition: i32) -> (i16, i64) {
    let wanted =
        ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() };
    let topic = ListOffsetsTopic {
        name: "topic".to_owned(),
        partitions: vec![wanted],
        ..Default::default()
    };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let answer = node.ask(&request, 7).await.expect("answered");
    let found = &answer.topics[0].partitions[0];
    (found.error_code, found.offset)
}

/// The end offsets of the topic's partitions in the metrics, from which dashboards compute the lag of consumers.
async fn end_offsets_in_metrics(node: &Node) -> Vec<i64> {
    let metrics = Metrics::new();
    gauges::install(&metrics, &node.parts);
    let told = metrics.render(0).await;
    let ends = told.lines().filter(|line| {
        line.starts_with("kafka_topic_partition_current_offset{") && line.contains("\"topic\"")
    });
    ends.map(|line| line.rsplit_once(' ').expect("a value").1.parse().expect("a number")).collect()
}

fn open(node: &Node) -> Vec<bool> {
    let replica = |at| node.parts.table.find(&TopicPartition::new("topic", at));
    (0..3).map(|at| replica(at).expect("it is there").open_view().is_some()).collect()
}

#[test]
fn a_closed_log_stays_closed_until_it_is_read_or_written() {
    actix_rt::System::new().block_on(async {
        let (config, files) = (config(&[]), MemoryFiles::new());
        format(&config, &files);
        let environment =
            || Environment { files: Arc::new(files.clone()), ..Environment::default() };
        let node = Node::start(config.clone(), environment()).await;
        node.ask(&create("topic", 3, &[]), CREATE).await.expect("answered");
        for partition in [0, 2] {
            let request = produce("topic", partition, batch(&["value".to_owned()], None));
            while produced(&node.ask(&request, PRODUCE).await.expect("answered")).error_code != 0 {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        }
        // An unused partition has its directory, whose files are closed once it is made.
        while files.read(&Path::new("/data/topic-1").join(PARTITION_METADATA)).is_err()
            || open(&node)[1]
        {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        let before = sizes(&node).await;
        assert!(before[0].1 > 0 && before[1].1 == 0, "{before:?}");
        node.stop().await;

        let node = Node::start(config.clone(), environment()).await;
        assert_eq!(sizes(&node).await, before);
        assert_eq!(end_offsets_in_metrics(&node).await, [1, 0, 1]);
        for (partition, end) in [(0, 1), (1, 0), (2, 1)] {
            assert_eq!(first_since(&node, -1, partition).await, (0, end));
        }
        assert_eq!(open(&node), [false; 3]);
        assert_eq!(first_since(&node, 0, 2).await, (0, 0));
        assert_eq!(first_since(&node, 0, 1).await, (0, -1));
        assert_eq!(open(&node), [false, true, true]);
        node.stop().await;
        // If the stop had opened a log, it would not have been closed cleanly, and this mark would be missing.
        assert!(files.read(&Path::new("/data").join(CLEAN_SHUTDOWN)).is_ok());
    });
}

/// The committed offset of the group, once its shard answers.
async fn committed_offset(node: &Node) -> i64 {
    loop {
        let answer = node.ask(&committed("group", "topic"), COMMITTED).await.expect("answered");
        if answer.groups[0].error_code == 0 {
            return answer.groups[0].topics[0].partitions[0].committed_offset;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[test]
fn a_recreated_topic_has_no_offsets_of_the_old_one() {
    actix_rt::System::new().block_on(async {
        let (config, files) =
            (config(&[("offsets.topic.num.partitions", "1")]), MemoryFiles::new());
        format(&config, &files);
        let environment =
            || Environment { files: Arc::new(files.clone()), ..Environment::default() };
        let node = Node::start(config.clone(), environment()).await;
        node.ask(&create("topic", 1, &[]), CREATE).await.expect("answered");
        let find = FindCoordinatorRequest { key: "group".to_owned(), ..Default::default() };
        node.ask(&find, 3).await.expect("answered");
        while committed_offset(&node).await != 7 {
            node.ask(&commit("group", "topic", 7), COMMIT).await.expect("answered");
        }
        node.stop().await;

        let node = Node::start(config.clone(), environment()).await;
        let topics = vec![DeleteTopicState { name: Some("topic".into()), ..Default::default() }];
        let delete = DeleteTopicsRequest { topics, timeout_ms: 20_000, ..Default::default() };
        node.ask(&delete, 6).await.expect("answered");
        let made = node.ask(&create("topic", 1, &[]), CREATE).await.expect("answered");
        assert_eq!(made.topics[0].error_code, 0, "{made:?}");
        assert_eq!(committed_offset(&node).await, -1);
        node.stop().await;
    });
}
