//! A member of a classic group. It joins, assigns the partitions if it is the leader, sends heartbeats, commits,
//! leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::assignors::{Assignor, Name};
use super::member::Change;
use super::settings::Settings;
use super::{RETRY, is_transient};
use crate::offsets::{self, Committer, Positions};
use crate::{ClientError, Cluster, Connection};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::heartbeat::HeartbeatRequest;
use vltava_protocol::wire::messages::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse,
};
use vltava_protocol::wire::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use vltava_protocol::wire::stored::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition as TopicPartitions,
};

/// The time added to the rebalance timeout when waiting for a response that depends on the other members.
const REBALANCE_MARGIN: Duration = Duration::from_secs(5);
/// The version in which subscriptions and assignments are encoded.
const CONSUMER_PROTOCOL_VERSION: i16 = 3;

/// A consumer's membership in a classic group.
pub(super) struct ClassicMember {
    group: String,
    topics: Vec<String>,
    instance: Option<String>,
    session_timeout_ms: i32,
    rebalance_timeout_ms: i32,
    /// Whether topics that are missing may be created.
    allow_auto_create_topics: bool,
    assignors: Vec<Assignor>,
    /// The member's id and generation. It has no generation while the group does not know the member.
    committer: Committer,
    /// Whether this member assigns the partitions.
    is_leader: bool,
    /// The topics that this member assigned as leader without subscribing to them, with their partition counts at that
    /// time.
    topics_of_others: BTreeMap<String, i32>,
    /// Whether the group rebalances and waits for this member to join again.
    is_rebalancing: bool,
    heartbeat_interval: Duration,
    next_heartbeat: Instant,
}

impl ClassicMember {
    pub(super) fn new(group: &str, settings: &Settings) -> Self {
        Self {
            group: group.to_owned(),
            topics: Vec::new(),
            instance: settings.instance.clone(),
            session_timeout_ms: settings.session_timeout_ms,
            rebalance_timeout_ms: settings.rebalance_timeout_ms,
            allow_auto_create_topics: settings.allow_auto_create_topics,
            assignors: settings.assignors.clone(),
            committer: Committer::default(),
            is_leader: false,
            topics_of_others: BTreeMap::new(),
            is_rebalancing: false,
            heartbeat_interval: settings.heartbeat_interval,
            next_heartbeat: Instant::now(),
        }
    }

    /// Joins, or joins again, and returns the assigned partitions. The time limit is the rebalance timeout. If there is
    /// no coordinator, the caller decides how long to retry.
    pub(super) async fn join(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        loop {
            match self.join_once(cluster).await {
                Ok(assigned) => {
                    self.is_rebalancing = false;
                    self.next_heartbeat = Instant::now() + self.heartbeat_interval;
                    return Ok(assigned);
                }
                Err(error) if self.rejoins_after(&error) => tokio::time::sleep(RETRY).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether to join again after `error`.
    fn rejoins_after(&mut self, error: &ClientError) -> bool {
        let again = [ErrorCode::RebalanceInProgress, ErrorCode::MemberIdRequired];
        self.is_removed_by(error) || error.code().is_some_and(|code| again.contains(&code))
    }

    /// Whether `error` says that the group has removed the member. The member has no generation then.
    fn is_removed_by(&mut self, error: &ClientError) -> bool {
        match error.code() {
            // The coordinator has forgotten the member id, so the member joins as a new one.
            Some(ErrorCode::UnknownMemberId) => self.committer = Committer::default(),
            Some(ErrorCode::IllegalGeneration) => {
                self.committer.generation_id = Committer::default().generation_id;
            }
            _ => return false,
        }
        true
    }

    pub(super) const fn committer(&self) -> &Committer {
        &self.committer
    }

    pub(super) fn is_removed(&self) -> bool {
        self.committer.generation_id == Committer::default().generation_id
    }

    /// Makes one attempt to join: JoinGroup, the assignment if this member leads, and SyncGroup.
    async fn join_once(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let connection = cluster.group_coordinator(&self.group).await?;
        let joined = self.join_group(&connection).await?;
        self.topics_of_others.clear();
        let assignments = if self.is_leader && !joined.skip_assignment {
            self.assign(cluster, &joined).await?
        } else {
            Vec::new()
        };
        self.sync_group(&connection, joined, assignments).await
    }

    /// Sends JoinGroup, and stores the member id, the generation and whether this member leads.
    async fn join_group(
        &mut self,
        connection: &Connection,
    ) -> Result<JoinGroupResponse, ClientError> {
        let subscription =
            ConsumerProtocolSubscription { topics: self.topics.clone(), ..Default::default() };
        let metadata = subscription.encode_versioned(CONSUMER_PROTOCOL_VERSION)?;
        let protocols = self.assignors.iter().map(|assignor| JoinGroupRequestProtocol {
            name: assignor.name().to_owned(),
            metadata: metadata.clone(),
            ..Default::default()
        });
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: self.session_timeout_ms,
            group_instance_id: self.instance.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            member_id: self.committer.member_id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: protocols.collect(),
            ..Default::default()
        };

        let version = connection.version_of::<JoinGroupRequest>()?;
        // The response comes only when all members have joined, so allow for the rebalance timeout.
        let joined = connection.send_within(&request, version, self.rebalance_wait()).await?;
        if joined.error_code == ErrorCode::MemberIdRequired.code() {
            // The next attempt uses the id that the coordinator has assigned.
            self.committer.member_id = joined.member_id;
            return Err(ClientError::api(joined.error_code, None));
        }
        ClientError::check(joined.error_code, None)?;

        self.committer =
            Committer { member_id: joined.member_id.clone(), generation_id: joined.generation_id };
        self.is_leader = joined.leader == joined.member_id;
        Ok(joined)
    }

    /// The timeout for a response that waits for all members.
    fn rebalance_wait(&self) -> Duration {
        let timeout_ms = u64::try_from(self.rebalance_timeout_ms).unwrap_or(0);
        Duration::from_millis(timeout_ms) + REBALANCE_MARGIN
    }

    /// Sends SyncGroup, and returns the partitions of this member. `assignments` are those of all members
    /// if this member leads, and otherwise empty.
    async fn sync_group(
        &self,
        connection: &Connection,
        joined: JoinGroupResponse,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            group_instance_id: self.instance.clone(),
            protocol_type: Some("consumer".to_owned()),
            protocol_name: joined.protocol_name,
            assignments,
            ..Default::default()
        };

        let version = connection.version_of::<SyncGroupRequest>()?;
        let synced = connection.send_within(&request, version, self.rebalance_wait()).await?;
        ClientError::check(synced.error_code, None)?;
        // An empty assignment means that the group's leader has left this member out.
        if synced.assignment.is_empty() {
            return Ok(Vec::new());
        }

        let (assignment, _) = ConsumerProtocolAssignment::decode_versioned(synced.assignment)?;
        let partitions = assignment.assigned_partitions.into_iter().flat_map(|topic| {
            let name = topic.topic;
            topic
                .partitions
                .into_iter()
                .map(move |partition| TopicPartition::new(name.clone(), partition))
        });
        Ok(partitions.collect())
    }

    /// Sends a heartbeat if one is due. A rebalance or a removal is noted for
    /// [`Self::take_change`].
    pub(super) async fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.is_removed() || Instant::now() < self.next_heartbeat {
            return Ok(());
        }
        let Err(error) = self.send_heartbeat(cluster).await else {
            self.next_heartbeat = Instant::now() + self.heartbeat_interval;
            return Ok(());
        };

        self.next_heartbeat = Instant::now() + RETRY;
        if error.code() == Some(ErrorCode::RebalanceInProgress) {
            self.is_rebalancing = true;
            self.next_heartbeat = Instant::now() + self.heartbeat_interval;
        } else if !self.is_removed_by(&error) && !is_transient(&error) {
            return Err(error);
        }
        // A transient error: the coordinator may have moved. The next heartbeat looks it up again.
        Ok(())
    }

    async fn send_heartbeat(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.committer.generation_id,
            member_id: self.committer.member_id.clone(),
            group_instance_id: self.instance.clone(),
            ..Default::default()
        };
        let answer = cluster.group_coordinator(&self.group).await?.ask(&request).await?;
        ClientError::check(answer.error_code, None)
    }

    pub(super) fn take_change(&self) -> Change {
        if self.is_rebalancing || self.is_removed() { Change::Rejoin } else { Change::None }
    }

    /// Whether to rejoin after a metadata change: if the subscribed topics differ, or if this member is the leader.
    pub(super) fn rejoins_for(&self, topics: &[String]) -> bool {
        self.is_leader || self.topics != topics
    }

    pub(super) async fn has_outdated_assignment(
        &self,
        cluster: &mut Cluster,
    ) -> Result<bool, ClientError> {
        if self.topics_of_others.is_empty() {
            return Ok(false);
        }
        let topics = self.topics_of_others.keys().cloned().collect();
        Ok(self.partition_counts(cluster, topics).await? != self.topics_of_others)
    }

    /// The number of partitions of each topic; 0 for one that is missing.
    async fn partition_counts(
        &self,
        cluster: &mut Cluster,
        topics: Vec<String>,
    ) -> Result<BTreeMap<String, i32>, ClientError> {
        let metadata = cluster.metadata(Some(&topics), self.allow_auto_create_topics).await?;
        let counts = metadata.topics.into_iter().map(|topic| {
            (topic.name.unwrap_or_default(), i32::try_from(topic.partitions.len()).unwrap_or(0))
        });
        Ok(counts.collect_map())
    }

    pub(super) async fn commit(
        &self,
        cluster: &mut Cluster,
        positions: &Positions,
    ) -> Result<(), ClientError> {
        offsets::commit_positions(cluster, &self.group, &self.committer, positions).await
    }

    pub(super) fn next_heartbeat(&self) -> Instant {
        self.next_heartbeat
    }

    pub(super) fn subscribe(&mut self, topics: Vec<String>) {
        self.topics = topics;
    }

    /// Leaves the group. A static member does not: it keeps its partitions until the session ends, so that a restart
    /// causes no rebalance.
    pub(super) async fn leave(&self, cluster: &mut Cluster) {
        let is_static = self.instance.is_some();
        if is_static || self.is_removed() {
            return;
        }

        let member_id = self.committer.member_id.clone();
        let member = MemberIdentity {
            member_id: member_id.clone(),
            reason: Some("the consumer is being closed".to_owned()),
            ..Default::default()
        };

        // Failures are ignored: the coordinator removes the member when its session ends.
        let Ok(connection) = cluster.group_coordinator(&self.group).await else { return };
        let Ok(version) = connection.version_of::<LeaveGroupRequest>() else { return };
        let mut request = LeaveGroupRequest { group_id: self.group.clone(), ..Default::default() };
        // Before version 3 a request names one member, in another field (KIP-345).
        if version >= 3 {
            request.members = vec![member];
        } else {
            request.member_id = member_id;
        }
        if let Err(error) = connection.send(&request, version).await {
            tracing::debug!(%error, "the coordinator did not confirm that the member has left the group");
        }
    }

    /// As the group's leader, computes the assignment of every member, for the SyncGroup request.
    async fn assign(
        &mut self,
        cluster: &mut Cluster,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let mut subscriptions = BTreeMap::new();
        // The partitions that each member says that it still owns.
        let mut owned = Vec::new();
        for member in &joined.members {
            let (subscription, _) =
                ConsumerProtocolSubscription::decode_versioned(member.metadata.clone())?;
            let name = Name::new(&member.member_id, member.group_instance_id.as_deref());
            owned.extend(
                subscription.owned_partitions.into_iter().map(|topic| (name.clone(), topic)),
            );
            subscriptions.insert(name, subscription.topics);
        }

        // The leader also assigns topics that only other members subscribe to.
        let topics: BTreeSet<String> = subscriptions.values().flatten().cloned().collect();
        let mut partition_counts =
            self.partition_counts(cluster, topics.into_iter().collect()).await?;
        let assignor = self
            .assignors
            .iter()
            .copied()
            .find(|assignor| joined.protocol_name.as_deref() == Some(assignor.name()))
            .unwrap_or(Assignor::Range);
        let mut assigned = assignor.assign(&subscriptions, &partition_counts);
        // In a cooperative rebalance, a partition gets a new owner only after the old one has given it up.
        if assignor == Assignor::CooperativeSticky {
            for (owner, topic) in owned {
                super::assignors::withhold(&mut assigned, &owner, &topic.topic, &topic.partitions);
            }
        }

        // Only the leader can see that a topic of other members has got more partitions. So
        // remember their partition counts, and a change will cause a rebalance.
        partition_counts.retain(|topic, _| !self.topics.contains(topic));
        self.topics_of_others = partition_counts;

        let mut assignments = Vec::new();
        for (name, topics) in assigned {
            let assigned_partitions = topics.into_iter().map(|(topic, partitions)| {
                TopicPartitions { topic, partitions, ..Default::default() }
            });
            let assignment = ConsumerProtocolAssignment {
                assigned_partitions: assigned_partitions.collect(),
                ..Default::default()
            };
            assignments.push(SyncGroupRequestAssignment {
                member_id: name.member_id,
                assignment: assignment.encode_versioned(CONSUMER_PROTOCOL_VERSION)?,
                ..Default::default()
            });
        }
        Ok(assignments)
    }
}
