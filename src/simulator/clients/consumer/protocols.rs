//! How a member joins, stays and leaves, in the classic protocol and in that of KIP-848. It checks nothing.

use super::{Member, Part, REBALANCE_LIMIT_MS, SESSION_MS};
use crate::clients::{TIME_LIMIT_MS, topics};
use crate::groups::{Membership, Protocol, TOPIC};
use vltava_client::{ClientError, requests};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicPartition, Uuid, by_topic};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use vltava_protocol::wire::messages::heartbeat::HeartbeatRequest;
use vltava_protocol::wire::messages::join_group::JoinGroupResponse;
use vltava_protocol::wire::messages::leave_group::LeaveGroupRequest;
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use vltava_protocol::wire::stored::consumer_protocol::{
    self, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
};

impl Member {
    /// Subscribes to `topics`, and returns the member's partitions.
    pub(super) async fn assignment(
        &mut self,
        topics: Vec<String>,
    ) -> Result<Vec<Part>, ClientError> {
        let has_changed = self.topics != topics;
        self.topics = topics;
        let outcome = match self.protocol {
            Protocol::Classic => self.classic_assignment(has_changed).await,
            Protocol::Consumer => self.consumer_assignment().await,
        };
        if let Some(
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound,
        ) = outcome.as_ref().err().and_then(ClientError::code)
        {
            self.forget_membership();
        }
        outcome
    }

    /// Tries once to leave. If that fails, the session ends.
    pub(super) async fn leave(&mut self) {
        let request = ConsumerGroupHeartbeatRequest { member_epoch: -1, ..self.heartbeat() };
        if self.protocol == Protocol::Consumer {
            return drop(self.ask(&request, 1, TIME_LIMIT_MS).await);
        }
        let ConsumerGroupHeartbeatRequest { group_id, member_id, .. } = request;
        let request = LeaveGroupRequest { group_id, member_id, ..Default::default() };
        drop(self.ask(&request, 2, TIME_LIMIT_MS).await);
    }

    /// A heartbeat with all fields, so that a lost response does no harm.
    fn heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        let parts = Vec::from_iter(self.owned.keys());
        let owned =
            parts.chunk_by(|previous, next| previous.0 == next.0).map(|parts| TopicPartitions {
                topic_id: parts[0].0,
                partitions: parts.iter().map(|part| part.1).collect(),
                ..Default::default()
            });
        ConsumerGroupHeartbeatRequest {
            group_id: self.protocol.group().to_owned(),
            member_id: self.membership.id.clone(),
            member_epoch: self.membership.epoch,
            rebalance_timeout_ms: SESSION_MS.into(),
            subscribed_topic_names: Some(self.topics.clone()),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        }
    }

    /// Sends a heartbeat of the consumer protocol, and returns the partitions that it assigns.
    async fn consumer_assignment(&mut self) -> Result<Vec<Part>, ClientError> {
        if self.membership.epoch == 0 {
            // Each attempt has its own id. One that arrives late would otherwise give up the member's partitions.
            self.membership.id = Uuid::random().to_string();
        }
        let answer = self.ask(&self.heartbeat(), 1, TIME_LIMIT_MS).await?;
        ClientError::check(answer.error_code, None)?;
        self.membership = Membership::new(self.membership.id.clone(), answer.member_epoch);
        Ok(answer
            .assignment
            .iter()
            .flat_map(|assignment| &assignment.topic_partitions)
            .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
            .collect())
    }

    /// Returns the member's partitions in the classic protocol. Joins again first if its
    /// subscription `has_changed`, or the group is rebalancing.
    async fn classic_assignment(&mut self, has_changed: bool) -> Result<Vec<Part>, ClientError> {
        if has_changed || self.membership.epoch == 0 || self.is_rebalancing().await? {
            self.membership.epoch = 0;
            self.owned.clear();
            let joined = self.join().await?;
            self.sync(joined).await?;
        }
        let cluster = &self.client.cluster;
        let parts =
            self.named.iter().filter_map(|tp| Some((cluster.topic_id(&tp.topic)?, tp.partition)));
        Ok(parts.collect())
    }

    /// Sends a classic heartbeat.
    async fn is_rebalancing(&mut self) -> Result<bool, ClientError> {
        let request = HeartbeatRequest {
            group_id: self.protocol.group().to_owned(),
            generation_id: self.membership.epoch,
            member_id: self.membership.id.clone(),
            ..Default::default()
        };
        let code = self.ask(&request, 4, TIME_LIMIT_MS).await?.error_code;
        match ErrorCode::from_code(code) {
            Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration) => Ok(true),
            _ => ClientError::check(code, None).map(|()| false),
        }
    }

    async fn join(&mut self) -> Result<JoinGroupResponse, ClientError> {
        let subscription =
            ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
        let mut request = requests::join(self.protocol.group(), &self.membership.id);
        request.session_timeout_ms = SESSION_MS.into();
        request.rebalance_timeout_ms = SESSION_MS.into();
        request.protocols[0].metadata = subscription.encode_versioned(3)?;
        let mut joined = self.ask(&request, 9, REBALANCE_LIMIT_MS).await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            self.membership.id.clone_from(&joined.member_id);
            request.member_id = joined.member_id;
            joined = self.ask(&request, 9, REBALANCE_LIMIT_MS).await?;
        }
        ClientError::check(joined.error_code, None).map(|()| joined)
    }

    async fn sync(&mut self, joined: JoinGroupResponse) -> Result<(), ClientError> {
        let request = SyncGroupRequest {
            group_id: self.protocol.group().to_owned(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: self.assign(&joined)?,
            ..Default::default()
        };
        let synced = self.ask(&request, 4, REBALANCE_LIMIT_MS).await?;
        ClientError::check(synced.error_code, None)?;

        let (assignment, _) = ConsumerProtocolAssignment::decode_versioned(synced.assignment)?;
        let tps = assignment.assigned_partitions.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| TopicPartition::new(&topic.topic, *index))
        });
        self.named = tps.collect();
        self.membership = Membership::new(joined.member_id, joined.generation_id);
        Ok(())
    }

    /// Assigns the partitions round-robin, as the leader of a classic group does. Only the leader's
    /// JoinGroup response lists the members, so for any other member the result is empty.
    fn assign(
        &self,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut tps = topics::partitions(&self.client.shared.site);
        tps.retain(|tp| tp.topic == TOPIC);
        // Any further topic is one that is being deleted and restored. It has one partition.
        tps.extend(self.topics[1..].iter().map(|topic| TopicPartition::new(topic, 0)));

        let member_count = joined.members.len();
        let mut assignments = Vec::new();
        // Shifting by the generation gives the partitions to another member at each rebalance.
        let shift = joined.generation_id.unsigned_abs() as usize;
        for (index, member) in joined.members.iter().enumerate() {
            let own_partitions =
                tps.iter().skip((shift + index) % member_count).step_by(member_count);
            let topics = by_topic(own_partitions.map(|tp| (tp, tp.partition))).into_iter().map(
                |(topic, partitions)| consumer_protocol::TopicPartition {
                    topic: topic.to_owned(),
                    partitions,
                    ..Default::default()
                },
            );
            let assignment = ConsumerProtocolAssignment {
                assigned_partitions: topics.collect(),
                ..Default::default()
            };
            assignments.push(SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: assignment.encode_versioned(3)?,
                ..Default::default()
            });
        }
        Ok(assignments)
    }
}
