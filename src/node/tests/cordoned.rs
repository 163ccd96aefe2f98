//! Log directories that new partitions are kept out of (KIP-1066), from the file and while the node runs.

use super::harness::{Node, config, format};
use super::requests::*;
use crate::gauges;
use crate::parts::Environment;
use vltava_log::files::memory::MemoryFiles;
use vltava_metrics::Metrics;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_protocol::wire::messages::create_topics::CreatableReplicaAssignment;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_testing::until;

/// Sets `cordoned.log.dirs` of the node.
async fn cordon(node: &Node, dirs: &str) {
    assert_eq!(node.configure("cordoned.log.dirs", dirs).await, None);
}

/// Creates a topic of four partitions, once the controller knows of `cordoned` cordoned directories.
async fn created(node: &Node, topic: &str, cordoned: usize) -> i16 {
    let known = || {
        let image = node.parts.image.load();
        let known = image.cluster.brokers.get(&1).and_then(|me| me.cordoned_log_dirs.as_ref());
        known.map_or(0, Vec::len)
    };
    until(|| known() == cordoned).await;
    let answer = node.ask(&create(topic, 4, &[]), CREATE).await.expect("answered");
    answer.topics[0].error_code
}

/// Creates a topic with its only replica on the node.
async fn assigned(node: &Node, topic: &str) -> i16 {
    let mut request = create(topic, -1, &[]);
    let assignment = CreatableReplicaAssignment { broker_ids: vec![1], ..Default::default() };
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![assignment];
    let answer = node.ask(&request, CREATE).await.expect("answered");
    answer.topics[0].error_code
}

/// In which log directories the partitions of a topic are.
fn places(node: &Node, topic: &str) -> Vec<usize> {
    let replica = |partition| node.parts.table.find(&TopicPartition::new(topic, partition));
    let mut places: Vec<_> = (0..4).filter_map(replica).map(|replica| replica.log_dir()).collect();
    places.sort_unstable();
    places
}

async fn described(node: &Node) -> Vec<bool> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let answer = node.ask(&request, 5).await.expect("answered");
    answer.results.iter().map(|dir| dir.is_cordoned).collect()
}

/// The cordoned directories as the metrics report them.
async fn told(node: &Node) -> Vec<String> {
    let metrics = Metrics::new();
    gauges::install(&metrics, &node.parts);
    let text = metrics.render(0).await;
    let cordoned = text.lines().filter_map(|line| line.strip_prefix("kafka_log_logmanager_"));
    cordoned.filter(|line| line.contains("cordoned")).map(str::to_owned).collect()
}

async fn moved(node: &Node, to: &str) -> i16 {
    let topics = vec![AlterReplicaLogDirTopic {
        name: "first".to_owned(),
        partitions: vec![0],
        ..Default::default()
    }];
    let dir = AlterReplicaLogDir { path: to.to_owned(), topics, ..Default::default() };
    let request = AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
    let answer = node.ask(&request, 2).await.expect("answered");
    answer.results[0].partitions[0].error_code
}

#[test]
fn no_new_replica_is_placed_in_a_cordoned_log_directory() {
    actix_rt::System::new().block_on(async {
        let config = config(&[
            ("log.dirs", "/data,/more"),
            ("metadata.log.dir", "/data"),
            ("cordoned.log.dirs", "/more"),
        ]);
        let files = MemoryFiles::new();
        format(&config, &files);
        let environment =
            Environment { files: std::sync::Arc::new(files), ..Environment::default() };
        let node = Node::start(config, environment).await;
        assert_eq!(created(&node, "first", 1).await, 0);
        assert_eq!(
            (places(&node, "first"), described(&node).await),
            (vec![0; 4], vec![false, true])
        );
        let wanted = [
            "cordonedlogdirectorycount 1",
            "logdirectorycordoned{logDirectory=\"/data\"} 0",
            "logdirectorycordoned{logDirectory=\"/more\"} 1",
        ];
        assert_eq!(told(&node).await, wanted);
        assert_eq!(moved(&node, "/more").await, ErrorCode::InvalidReplicaAssignment.code());
        cordon(&node, "*").await;
        assert_eq!(described(&node).await, [true, true]);
        let refused = created(&node, "second", 2).await;
        assert_eq!(refused, ErrorCode::InvalidReplicationFactor.code());
        let refused = assigned(&node, "second").await;
        assert_eq!(refused, ErrorCode::InvalidReplicaAssignment.code());
        cordon(&node, "/data").await;
        assert_eq!(created(&node, "third", 1).await, 0);
        assert_eq!(
            (places(&node, "third"), described(&node).await),
            (vec![1; 4], vec![true, false])
        );
        node.stop().await;
    });
}

#[test]
fn a_directory_for_the_metadata_log_alone_takes_no_partitions() {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[("metadata.log.dir", "/metadata")]).await;
        assert_eq!(described(&node).await, [false], "there is one directory for partitions");
        cordon(&node, "/data").await;
        let refused = created(&node, "topic", 2).await;
        assert_eq!(refused, ErrorCode::InvalidReplicationFactor.code());
        node.stop().await;
    });
}
