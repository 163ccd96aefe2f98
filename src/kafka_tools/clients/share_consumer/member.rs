//! A member of a share group (KIP-932). Heartbeats join, bring the assigned partitions, and leave.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::settings::Settings;
use vltava_client::consumer::{RETRY, is_fenced, is_transient};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

/// The epoch of a member that joins.
const JOINING: i32 = 0;
/// The epoch of a member that leaves.
const LEAVING: i32 = -1;

/// The state of one membership in a share group.
pub(super) struct Member {
    group: String,
    topic: String,
    pub(super) id: String,
    epoch: i32,
    /// Whether the group may already know the member: the response to its first heartbeat may have been lost.
    may_be_known: bool,
    next_heartbeat: Instant,
    /// Whether the coordinator knows the member's topic. Then it sends an assignment only when that has changed.
    is_reported: bool,
    assigned: BTreeSet<TopicIdPartition>,
}

impl Member {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            group: settings.group.clone(),
            topic: settings.topic.clone(),
            id: Uuid::random().to_string(),
            epoch: JOINING,
            may_be_known: false,
            next_heartbeat: Instant::now(),
            is_reported: false,
            assigned: BTreeSet::new(),
        }
    }

    /// The partitions that the member may fetch from. Other members may have them too.
    pub(super) fn assigned(&self) -> &BTreeSet<TopicIdPartition> {
        &self.assigned
    }

    pub(super) fn next_heartbeat(&self) -> Instant {
        self.next_heartbeat
    }

    /// Sends a heartbeat if one is due. If the group has removed the member, the following
    /// heartbeat joins again.
    pub(super) async fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if Instant::now() < self.next_heartbeat {
            return Ok(());
        }
        let Err(error) = self.send_heartbeat(cluster).await else { return Ok(()) };

        if is_fenced(&error) {
            self.epoch = JOINING;
            self.may_be_known = false;
            self.assigned.clear();
        } else if !is_transient(&error) {
            return Err(error);
        }
        // Request the assignment again: the lost heartbeat response may have held a new one.
        self.is_reported = false;
        self.next_heartbeat = Instant::now() + RETRY;
        Ok(())
    }

    /// Makes the next heartbeat due at once.
    pub(super) fn heartbeat_soon(&mut self) {
        self.next_heartbeat = Instant::now();
    }

    /// Tells the group that the member is gone.
    pub(super) async fn leave(&self, cluster: &mut Cluster) {
        if !self.may_be_known {
            return;
        }
        let Ok(connection) = cluster.group_coordinator(&self.group).await else { return };
        let request = ShareGroupHeartbeatRequest { member_epoch: LEAVING, ..self.request() };
        if let Err(error) = connection.ask(&request).await {
            tracing::debug!(%error, "the coordinator did not confirm that the member has left the share group");
        }
    }

    async fn send_heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let connection = cluster.group_coordinator(&self.group).await?;
        let version =
            connection.version_of::<ShareGroupHeartbeatRequest>().map_err(|_| not_supported())?;
        self.may_be_known = true;
        let answer = connection.send(&self.request(), version).await?;
        ClientError::check(answer.error_code, answer.error_message.clone())?;
        self.apply_response(answer);
        Ok(())
    }

    fn request(&self) -> ShareGroupHeartbeatRequest {
        let reports_topic = self.epoch == JOINING || !self.is_reported;
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: reports_topic.then(|| vec![self.topic.clone()]),
            ..Default::default()
        }
    }

    /// Takes the epoch, the heartbeat interval and any new assignment from a heartbeat's response.
    fn apply_response(&mut self, answer: ShareGroupHeartbeatResponse) {
        self.epoch = answer.member_epoch;
        self.is_reported = true;
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        self.next_heartbeat = Instant::now() + Duration::from_millis(interval);
        if let Some(assignment) = answer.assignment {
            self.assigned = assignment
                .topic_partitions
                .into_iter()
                .flat_map(|topic| {
                    let topic_id = topic.topic_id;
                    topic
                        .partitions
                        .into_iter()
                        .map(move |partition| TopicIdPartition { topic_id, partition })
                })
                .collect();
        }
    }
}

fn not_supported() -> ClientError {
    ClientError::Api(ApiError {
        code: ErrorCode::UnsupportedVersion,
        message: Some(
            "These brokers have no share groups: they lack version 1 of ShareGroupHeartbeat."
                .to_owned(),
        ),
    })
}
