//! Requests that are well formed and make no sense: each gets Kafka's error.

use super::harness::Node;
use super::requests::*;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_protocol::wire::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use vltava_protocol::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

fn run(test: impl AsyncFnOnce(&Node)) {
    actix_rt::System::new().block_on(async {
        let node = Node::fresh(&[("log.dirs", "/data,/more"), ("metadata.log.dir", "/data")]).await;
        test(&node).await;
        node.stop().await;
    });
}

#[test]
fn an_unknown_isolation_level_is_refused() {
    run(async |node| {
        node.ask(&create("topic", 1, &[]), CREATE).await.expect("answered");
        for (isolation_level, code) in [
            (0, ErrorCode::None),
            (1, ErrorCode::None),
            (2, ErrorCode::UnknownServerError),
            (-1, ErrorCode::UnknownServerError),
        ] {
            let mut request = fetch("topic", 0, 0);
            request.isolation_level = isolation_level;
            for version in [4, FETCH] {
                let answer = node.ask(&request, version).await.expect("answered");
                assert_eq!(fetched(&answer).0, code.code(), "{isolation_level} in {version}");
                let whole = if version < 7 { 0 } else { code.code() };
                assert_eq!(answer.error_code, whole, "{isolation_level} in {version}");
            }
            let partition = ListOffsetsPartition { timestamp: -1, ..Default::default() };
            let topic = ListOffsetsTopic {
                name: "topic".to_owned(),
                partitions: vec![partition],
                ..Default::default()
            };
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level,
                topics: vec![topic],
                ..Default::default()
            };
            let answer = node.ask(&request, 6).await.expect("answered");
            assert_eq!(answer.topics[0].partitions[0].error_code, code.code());
        }
    });
}

#[test]
fn an_empty_group_id_is_refused() {
    run(async |node| {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![String::new()], ..Default::default() };
        let answer = node.ask(&request, 0).await.expect("answered");
        let codes: Vec<_> = answer.groups.iter().map(|group| group.error_code).collect();
        assert_eq!(codes, [ErrorCode::InvalidGroupId.code()]);
    });
}

/// The copy is made in a directory of its own, with a name that is 40 letters longer.
#[test]
fn a_move_is_refused_if_the_topic_name_is_too_long() {
    run(async |node| {
        for (length, code) in [(213, ErrorCode::None), (214, ErrorCode::InvalidTopicException)] {
            let name = "t".repeat(length);
            let created = node.ask(&create(&name, 1, &[]), CREATE).await.expect("answered");
            assert_eq!(created.topics[0].error_code, 0);
            assert_eq!(moved(node, &name).await, code.code(), "{length}");
        }
    });
}

/// The answer to a move of the first partition of a topic.
async fn moved(node: &Node, topic: &str) -> i16 {
    let topic = AlterReplicaLogDirTopic {
        name: topic.to_owned(),
        partitions: vec![0],
        ..Default::default()
    };
    let (path, topics) = ("/more".to_owned(), vec![topic]);
    let dir = AlterReplicaLogDir { path, topics, ..Default::default() };
    let request = AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
    let answer = node.ask(&request, 2).await.expect("answered");
    answer.results[0].partitions[0].error_code
}

#[test]
fn a_move_of_an_unknown_topic_is_refused() {
    run(async |node| {
        assert_eq!(moved(node, "none").await, ErrorCode::UnknownTopicOrPartition.code());
    });
}
