//! Unused logs and shards stay closed: neither metrics nor a stop opens a log, and a group shard without requests still
//! catches up on metadata changes.

use std::path::Path;

use super::builders::{delete_topic, list_offsets};
use super::harness::{Node, config, environment};
use super::peer::Peer;
use vltava_log::files::Files;
use vltava_log::log_dir::CLEAN_SHUTDOWN;
use vltava_log::names::PARTITION_METADATA;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_testing::until;

/// The sizes of the topic's partitions, by their numbers.
async fn sizes(node: &Node) -> Vec<(i32, i64)> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let answer = node.answer(&request, 4).await;
    let topic = answer.results[0].topics.iter().find(|topic| topic.name == "topic");
    let partitions = &topic.expect("it is there").partitions;
    partitions.iter().map(|one| (one.partition_index, one.partition_size)).collect()
}

/// The first offset of a partition at or after `timestamp`, which is searched in its files; with −1 the end of the
/// partition.
async fn first_since(node: &Node, timestamp: i64, partition: i32) -> (i16, i64) {
    let answer = node.answer(&list_offsets("topic", partition, timestamp), 7).await;
    let found = &answer.topics[0].partitions[0];
    (found.error_code, found.offset)
}

/// The end offsets of the topic's partitions in the metrics, from which dashboards compute the lag of consumers.
async fn end_offsets_in_metrics(node: &Node) -> Vec<i64> {
    let told = node.gauges().render(0).await;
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
        let (node, files) = Node::with_files(&[]).await;
        node.create_topic("topic", 3).await;
        for partition in [0, 2] {
            node.append_value("topic", partition, "value").await;
        }
        // An unused partition has its directory, whose files are closed once it is made.
        let metadata = Path::new("/data/topic-1").join(PARTITION_METADATA);
        until(|| files.read(&metadata).is_ok() && !open(&node)[1]).await;
        let before = sizes(&node).await;
        assert!(before[0].1 > 0 && before[1].1 == 0, "{before:?}");
        node.stop().await;

        let node = Node::start(config(&[]), environment(&files)).await;
        assert_eq!(sizes(&node).await, before);
        assert_eq!(end_offsets_in_metrics(&node).await, [1, 0, 1]);
        for (partition, end) in [(0, 1), (1, 0), (2, 1)] {
            assert_eq!(first_since(&node, -1, partition).await, (0, end));
        }
        assert_eq!(open(&node), [false; 3]);
        assert_eq!(first_since(&node, 0, 2).await, (0, 0));
        assert_eq!(first_since(&node, 0, 1).await, (0, -1));
        // A log that has never had a record has nothing to search.
        assert_eq!(open(&node), [false, false, true]);
        node.stop().await;
        // If the stop had opened a log, it would not have been closed cleanly, and this mark would be missing.
        assert!(files.read(&Path::new("/data").join(CLEAN_SHUTDOWN)).is_ok());
    });
}

#[test]
fn a_recreated_topic_has_no_offsets_of_the_old_one() {
    actix_rt::System::new().block_on(async {
        let extra = [("offsets.topic.num.partitions", "1")];
        let (node, files) = Node::with_files(&extra).await;
        node.create_topic("topic", 1).await;
        node.find_coordinator("group", 0).await;
        node.commit_offset(7).await;
        assert_eq!(node.committed_offset().await, 7);
        node.stop().await;

        let node = Node::start(config(&extra), environment(&files)).await;
        node.answer(&delete_topic("topic"), 6).await;
        node.create_topic("topic", 1).await;
        assert_eq!(node.committed_offset().await, -1);
        node.stop().await;
    });
}
