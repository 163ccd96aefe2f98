//! A share group from its first member to its deletion, with the share coordinator of a real node.

use std::time::Duration;

use super::builders::alter_share_offsets;
use super::harness::with_node;
use super::peer::Peer;
use vltava_client::Connection;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::delete_groups::DeleteGroupsRequest;
use vltava_protocol::wire::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

const GROUP: &str = "s";

/// A heartbeat of the only member.
fn beat(member_epoch: i32) -> ShareGroupHeartbeatRequest {
    let topics = (member_epoch == 0).then(|| vec!["t".to_owned()]);
    ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        member_epoch,
        subscribed_topic_names: topics,
        ..Default::default()
    }
}

/// Sends requests until a response is the right one.
async fn until<R: Request>(
    connection: &Connection,
    version: i16,
    mut request: impl FnMut(Option<&R::Response>) -> R,
    is_right: impl Fn(&R::Response) -> bool,
) -> R::Response {
    let mut last = None;
    for _ in 0..12_000 {
        let response = connection.send(&request(last.as_ref()), version).await.expect("an answer");
        if is_right(&response) {
            return response;
        }
        last = Some(response);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{} is never answered as it should be", R::NAME);
}

/// The partitions of the group with their start offsets.
async fn offsets(connection: &Connection) -> Vec<(i32, Offset)> {
    let group = DescribeShareGroupOffsetsRequestGroup {
        group_id: GROUP.into(),
        topics: None,
        ..Default::default()
    };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![group], ..Default::default() };
    let response = connection.send(&request, 1).await.expect("an answer");
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    partitions.map(|partition| (partition.partition_index, partition.start_offset)).collect()
}

#[test]
fn partitions_are_assigned_with_their_state_and_lose_it_with_the_group() {
    with_node(&[("share.coordinator.state.topic.num.partitions", "2")], async |node| {
        let connection = node.connect("member").await;
        connection.create_topic("t", 2).await;
        let find = || FindCoordinatorRequest {
            coordinator_keys: vec![GROUP.into()],
            ..Default::default()
        };
        until(&connection, 4, |_| find(), |found| found.coordinators[0].error_code == 0).await;

        // An earlier group of the same name has left its state.
        node.initialize_share(GROUP, "t", 1, 40).await;

        let next = |last: Option<&ShareGroupHeartbeatResponse>| match last {
            Some(last) if last.error_code == 0 => beat(last.member_epoch),
            _ => beat(0),
        };
        let has_partitions = |response: &ShareGroupHeartbeatResponse| {
            let assignment = response.assignment.as_ref();
            assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty())
        };
        let assigned = until(&connection, 1, next, has_partitions).await;
        let topics = assigned.assignment.expect("an assignment").topic_partitions;
        assert_eq!(topics[0].partitions, [0, 1]);
        assert_eq!(offsets(&connection).await, [(0, -1), (1, -1)]);

        let delete = DeleteGroupsRequest { groups_names: vec![GROUP.into()], ..Default::default() };
        let refused = connection.send(&delete, 3).await.expect("an answer");
        assert_eq!(refused.results[0].error_message, None);
        assert_eq!(refused.results[0].error_code, ErrorCode::NonEmptyGroup.code());
        connection.send(&beat(-1), 1).await.expect("an answer");

        let altered = connection.send(&alter_share_offsets(1..2, 7), 0).await.expect("an answer");
        assert_eq!(altered.responses[0].partitions[0].error_code, 0, "{altered:?}");
        assert_eq!(offsets(&connection).await, [(0, -1), (1, 7)]);

        let deleted = connection.send(&delete, 2).await.expect("an answer");
        assert_eq!(deleted.results[0].error_code, 0, "{deleted:?}");
        assert!(offsets(&connection).await.is_empty());
    });
}
