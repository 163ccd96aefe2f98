//! Classic members: their heartbeats, and the end of their sessions.

use std::time::{Duration, Instant};

use super::harness::{Node, config, environment, formatted, ticking_clock};
use super::peer::Peer;
use super::requests::join;
use crate::parts::Environment;
use vltava_client::Connection;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::describe_groups::DescribeGroupsRequest;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::heartbeat::HeartbeatRequest;
use vltava_protocol::wire::messages::join_group::JoinGroupResponse;
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use vltava_testing::eventually;

const FIND_COORDINATOR: i16 = 4;
const JOIN: i16 = 7;
const SYNC: i16 = 4;
const HEARTBEAT: i16 = 4;

/// A member alone in a stable group.
struct Member {
    connection: Connection,
    id: String,
    generation_id: i32,
}

impl Member {
    async fn of(node: &Node, group: &str) -> Self {
        let connection = node.connect("member").await;
        // FindCoordinator creates the offsets topic if it does not exist yet.
        let find = FindCoordinatorRequest {
            coordinator_keys: vec![group.to_owned()],
            ..Default::default()
        };
        let mut joined = JoinGroupResponse { error_code: -1, ..Default::default() };
        for _ in 0..12_000 {
            connection.send(&find, FIND_COORDINATOR).await.expect("an answer");
            // The first JoinGroup only returns the member id, so the member joins again.
            let request = join(group, &joined.member_id);
            joined = connection.send(&request, JOIN).await.expect("an answer");
            if joined.error_code == ErrorCode::None.code() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(joined.error_code, 0, "{joined:?}");
        let assignment = SyncGroupRequestAssignment {
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        let request = SyncGroupRequest {
            group_id: group.to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: vec![assignment],
            ..Default::default()
        };
        let synced = connection.send(&request, SYNC).await.expect("an answer");
        assert_eq!(synced.error_code, 0, "{synced:?}");
        Self { connection, id: joined.member_id, generation_id: joined.generation_id }
    }

    /// Sends a heartbeat, and returns the error code of the response.
    async fn beat(&self, group: &str) -> i16 {
        let request = HeartbeatRequest {
            group_id: group.to_owned(),
            generation_id: self.generation_id,
            member_id: self.id.clone(),
            ..Default::default()
        };
        self.connection.send(&request, HEARTBEAT).await.expect("an answer").error_code
    }
}

/// Clients wait for the response before they commit or close, and may have a request timeout of a second or less.
#[test]
fn heartbeats_are_answered_at_once_and_announce_a_rebalance() {
    actix_rt::System::new().block_on(async {
        // This setting is accepted for compatibility, and has no effect.
        let node = Node::fresh(&[("group.classic.heartbeat.wait.max.ms", "2500")]).await;
        let member = Member::of(&node, "g").await;
        let began = Instant::now();
        for _ in 0..20 {
            assert_eq!(member.beat("g").await, ErrorCode::None.code());
        }
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());

        let other = node.connect("other").await;
        let named: JoinGroupResponse = other.send(&join("g", ""), JOIN).await.expect("an answer");
        let _joining = other.start(&join("g", &named.member_id), JOIN).expect("sent");
        let rejoin = ErrorCode::RebalanceInProgress.code();
        eventually(async || (member.beat("g").await == rejoin).then_some(())).await;
        node.stop().await;
    });
}

#[test]
fn a_silent_member_expires_even_if_the_wall_clock_is_set_back() {
    actix_rt::System::new().block_on(async {
        let clock = ticking_clock(5);
        let environment =
            Environment { clock: clock.clone(), ..environment(&formatted(&config(&[]))) };
        let node = Node::start(config(&[]), environment).await;
        let _silent = Member::of(&node, "g").await;
        clock.set_by(-3_600_000);
        clock.advance(10_000);
        let describe = DescribeGroupsRequest { groups: vec!["g".to_owned()], ..Default::default() };
        let members = async || node.answer(&describe, 5).await.groups[0].members.len();
        eventually(async || (members().await == 0).then_some(())).await;
        node.stop().await;
    });
}
