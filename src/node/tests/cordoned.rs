//! Log directories that new partitions are kept out of (KIP-1066), from the file and while the node runs.

use super::builders::create_assigned;
use super::harness::{Node, TWO_DISKS, with_node};
use super::peer::Peer;
use super::requests::*;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_testing::until;

/// Sets `cordoned.log.dirs` of the node.
async fn cordon(node: &Node, dirs: &str) {
    assert_eq!(node.configure("cordoned.log.dirs", dirs).await, None);
}

/// Creates a topic of four partitions, once the number of cordoned directories at the controller is `cordoned`.
async fn created(node: &Node, topic: &str, cordoned: usize) -> i16 {
    let known = || {
        let image = node.parts.image.load();
        let known = image.cluster.brokers.get(&1).and_then(|me| me.cordoned_log_dirs.as_ref());
        known.map_or(0, Vec::len)
    };
    until(|| known() == cordoned).await;
    let answer = node.answer(&create(topic, 4, &[]), CREATE).await;
    answer.topics[0].error_code
}

/// The log directory indexes of a topic's partitions, sorted.
fn places(node: &Node, topic: &str) -> Vec<usize> {
    let replica = |partition| node.parts.table.find(&TopicPartition::new(topic, partition));
    let mut places: Vec<_> = (0..4).filter_map(replica).map(|replica| replica.log_dir()).collect();
    places.sort_unstable();
    places
}

async fn described(node: &Node) -> Vec<bool> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let answer = node.answer(&request, 5).await;
    answer.results.iter().map(|dir| dir.is_cordoned).collect()
}

/// The cordoned directories as the metrics report them.
async fn told(node: &Node) -> Vec<String> {
    let text = node.gauges().render(0).await;
    let cordoned = text.lines().filter_map(|line| line.strip_prefix("kafka_log_logmanager_"));
    cordoned.filter(|line| line.contains("cordoned")).map(str::to_owned).collect()
}

#[test]
fn no_new_replica_is_placed_in_a_cordoned_log_directory() {
    with_node(&[TWO_DISKS[0], TWO_DISKS[1], ("cordoned.log.dirs", "/more")], async |node| {
        assert_eq!(created(node, "first", 1).await, 0);
        assert_eq!((places(node, "first"), described(node).await), (vec![0; 4], vec![false, true]));
        let wanted = [
            "cordonedlogdirectorycount 1",
            "logdirectorycordoned{logDirectory=\"/data\"} 0",
            "logdirectorycordoned{logDirectory=\"/more\"} 1",
        ];
        assert_eq!(told(node).await, wanted);
        assert_eq!(
            node.move_replica("first", "/more").await,
            ErrorCode::InvalidReplicaAssignment.code()
        );
        cordon(node, "*").await;
        assert_eq!(described(node).await, [true, true]);
        let refused = created(node, "second", 2).await;
        assert_eq!(refused, ErrorCode::InvalidReplicationFactor.code());
        let refused =
            node.answer(&create_assigned("second", &[&[1]]), CREATE).await.topics[0].error_code;
        assert_eq!(refused, ErrorCode::InvalidReplicaAssignment.code());
        cordon(node, "/data").await;
        assert_eq!(created(node, "third", 1).await, 0);
        assert_eq!((places(node, "third"), described(node).await), (vec![1; 4], vec![true, false]));
    });
}

#[test]
fn a_directory_for_the_metadata_log_alone_takes_no_partitions() {
    with_node(&[("metadata.log.dir", "/metadata")], async |node| {
        assert_eq!(described(node).await, [false], "there is one directory for partitions");
        cordon(node, "/data").await;
        let refused = created(node, "topic", 2).await;
        assert_eq!(refused, ErrorCode::InvalidReplicationFactor.code());
    });
}
