//! Well-formed but invalid requests: each gets Kafka's error.

use super::builders::list_offsets;
use super::harness::{TWO_DISKS, with_node};
use super::peer::Peer;
use super::requests::*;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::consumer_group_describe::ConsumerGroupDescribeRequest;

#[test]
fn an_unknown_isolation_level_is_refused() {
    with_node(&TWO_DISKS, async |node| {
        node.create_topic("topic", 1).await;
        for (isolation_level, code) in [
            (0, ErrorCode::None),
            (1, ErrorCode::None),
            (2, ErrorCode::UnknownServerError),
            (-1, ErrorCode::UnknownServerError),
        ] {
            let mut request = fetch("topic", 0, 0);
            request.isolation_level = isolation_level;
            for version in [4, FETCH] {
                let answer = node.answer(&request, version).await;
                assert_eq!(fetched(&answer).0, code.code(), "{isolation_level} in {version}");
                let whole = if version < 7 { 0 } else { code.code() };
                assert_eq!(answer.error_code, whole, "{isolation_level} in {version}");
            }
            let mut request = list_offsets("topic", 0, -1);
            request.isolation_level = isolation_level;
            let answer = node.answer(&request, 6).await;
            assert_eq!(answer.topics[0].partitions[0].error_code, code.code());
        }
    });
}

#[test]
fn an_empty_group_id_is_refused() {
    with_node(&TWO_DISKS, async |node| {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![String::new()], ..Default::default() };
        let answer = node.answer(&request, 0).await;
        let codes: Vec<_> = answer.groups.iter().map(|group| group.error_code).collect();
        assert_eq!(codes, [ErrorCode::InvalidGroupId.code()]);
    });
}

/// Moving a replica between log directories copies it into a directory whose name is 40 characters longer.
#[test]
fn a_move_is_refused_if_the_topic_name_is_too_long() {
    with_node(&TWO_DISKS, async |node| {
        for (length, code) in [(213, ErrorCode::None), (214, ErrorCode::InvalidTopicException)] {
            let name = "t".repeat(length);
            node.create_topic(&name, 1).await;
            assert_eq!(node.move_replica(&name, "/more").await, code.code(), "{length}");
        }
    });
}

#[test]
fn a_move_of_an_unknown_topic_is_refused() {
    with_node(&TWO_DISKS, async |node| {
        assert_eq!(
            node.move_replica("none", "/more").await,
            ErrorCode::UnknownTopicOrPartition.code()
        );
    });
}
