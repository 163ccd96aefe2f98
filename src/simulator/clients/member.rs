//! A member of a classic group on a single node. Any of its requests may fail, but none may hang.

use std::time::Duration;

use bytes::Bytes;

use super::Client;
use crate::counts::Event;
use vltava_client::ClientError;
use vltava_client::requests::{JOIN, join};
use vltava_protocol::wire::messages::heartbeat::HeartbeatRequest;
use vltava_protocol::wire::messages::leave_group::LeaveGroupRequest;
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

/// The time for all requests. A join may wait ten seconds for a member that has not left.
const TIME_LIMIT_MS: u64 = 40_000;
/// The id of the only node.
const NODE_ID: i32 = 1;
/// The version of SyncGroup, Heartbeat and LeaveGroup.
const VERSION: i16 = 2;

/// Joins `group`, syncs, sends a heartbeat, and mostly leaves.
pub(super) async fn join_once(client: &mut Client, group: &str) {
    let event_log = client.shared.event_log.clone();
    let power_failures = event_log.counts().get(Event::PowerFailure);
    let done = tokio::time::timeout(Duration::from_millis(TIME_LIMIT_MS), rebalance(client, group));
    // A hang is a failure only without a power failure: a machine without power does not close connections.
    if done.await.is_err() && event_log.counts().get(Event::PowerFailure) == power_failures {
        event_log.report_violation(format!("a member of {group} gets no response"));
    }
}

/// Takes one member through a rebalance of `group`, in which it assigns everything to itself.
async fn rebalance(client: &mut Client, group: &str) -> Result<(), ClientError> {
    let connection = client.shared.connect(NODE_ID, 2 * TIME_LIMIT_MS).await?;
    let joined = connection.send(&join(group, ""), JOIN).await?;
    ClientError::check(joined.error_code, None)?;
    client.shared.event_log.count(Event::Rebalance, 1);

    let group_id = group.to_owned();
    let member_id = joined.member_id;
    let generation_id = joined.generation_id;
    let assignment = SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: Bytes::from_static(b"all"),
        ..Default::default()
    };
    let sync = SyncGroupRequest {
        group_id: group_id.clone(),
        generation_id,
        member_id: member_id.clone(),
        assignments: vec![assignment],
        ..Default::default()
    };
    connection.send(&sync, VERSION).await?;

    let heartbeat = HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() };
    connection.send(&heartbeat, VERSION).await?;

    // In a third of the cases the member vanishes without leaving, so that its session must expire.
    if client.random.below(3) > 0 {
        let HeartbeatRequest { group_id, member_id, .. } = heartbeat;
        connection
            .send(&LeaveGroupRequest { group_id, member_id, ..Default::default() }, VERSION)
            .await?;
    }
    Ok(())
}
