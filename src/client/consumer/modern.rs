//! A member of a group with the consumer protocol (KIP-848). Heartbeats do everything: they join, report the member's
//! partitions, bring new assignments, and leave.
//!
//! The caller applies the assignment that [`ModernMember::take_change`] returns. The next heartbeat reports it to the
//! coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::member::Change;
use super::settings::Settings;
use super::{RETRY, is_transient};
use crate::offsets::{self, Committer, Positions};
use crate::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{PartitionId, TopicPartition, Uuid};
use vltava_protocol::wire::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
};

/// The epoch of a member that joins.
const JOINING: i32 = 0;
/// The epoch of a member that leaves for good.
const LEAVING: i32 = -1;
/// The epoch of a static member that will be back.
const AWAY: i32 = -2;
/// The number of retries of a commit whose epoch is out of date.
const STALE_MAX: u32 = 5;

/// The partitions of a member, by topic id.
type Assignment = BTreeMap<Uuid, BTreeSet<PartitionId>>;

/// A consumer's membership in a group with the consumer protocol (KIP-848).
pub(super) struct ModernMember {
    group: String,
    topics: Vec<String>,
    instance: Option<String>,
    assignor: Option<String>,
    rebalance_timeout_ms: i32,
    /// The member's id and epoch.
    committer: Committer,
    next_heartbeat: Instant,
    /// The partitions that the member has.
    owned: Assignment,
    /// A new assignment that was not applied yet.
    target: Option<Assignment>,
    /// Whether the group has removed the member.
    is_fenced: bool,
    /// Whether the coordinator knows the member's partitions and topics.
    is_reported: bool,
}

impl ModernMember {
    pub(super) fn new(group: &str, settings: &Settings) -> Self {
        Self {
            group: group.to_owned(),
            topics: Vec::new(),
            instance: settings.instance.clone(),
            assignor: settings.remote_assignor.clone(),
            rebalance_timeout_ms: settings.rebalance_timeout_ms,
            committer: Committer { member_id: Uuid::random().to_string(), generation_id: JOINING },
            next_heartbeat: Instant::now(),
            owned: Assignment::new(),
            target: None,
            is_fenced: false,
            is_reported: false,
        }
    }

    /// Sets the subscribed topics. If they have changed, the next heartbeat reports them.
    pub(super) fn subscribe(&mut self, topics: Vec<String>) {
        self.is_reported &= self.topics == topics;
        self.topics = topics;
    }

    /// Joins the group as a new member, and returns the partitions of the first assignment.
    pub(super) async fn join(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        self.reset();
        loop {
            match self.send_heartbeat(cluster).await {
                Ok(()) => break,
                Err(error) if is_fenced(&error) => {
                    self.reset();
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => return Err(error),
            }
        }

        self.apply_assignment(cluster).await
    }

    /// Sends a heartbeat if one is due. Being fenced is not an error: [`Self::take_change`] reports
    /// it.
    pub(super) async fn heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.is_fenced || Instant::now() < self.next_heartbeat {
            return Ok(());
        }

        match self.send_heartbeat(cluster).await {
            Err(error) if is_fenced(&error) => self.is_fenced = true,
            Err(error) if is_transient(&error) => {
                // The lost response may have held an assignment. The coordinator repeats it only after a full
                // heartbeat.
                self.is_reported = false;
                self.next_heartbeat = Instant::now() + RETRY;
            }
            other => return other,
        }
        Ok(())
    }

    /// Returns what the consumer must do after the latest heartbeats. Applies a new assignment.
    pub(super) async fn take_change(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Change, ClientError> {
        if self.is_fenced {
            return Ok(Change::Rejoin);
        }
        match &self.target {
            Some(target) if *target != self.owned => {
                Ok(Change::Assigned(self.apply_assignment(cluster).await?))
            }
            _ => Ok(Change::None),
        }
    }

    pub(super) const fn committer(&self) -> &Committer {
        &self.committer
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    pub(super) fn next_heartbeat(&self) -> Instant {
        self.next_heartbeat
    }

    /// Commits `positions`. Retries up to [`STALE_MAX`] times if the member's epoch is out of date.
    pub(super) async fn commit(
        &mut self,
        cluster: &mut Cluster,
        positions: &Positions,
    ) -> Result<(), ClientError> {
        let mut retries = 0;
        loop {
            match offsets::commit_positions(cluster, &self.group, &self.committer, positions).await
            {
                Err(error)
                    if error.code() == Some(ErrorCode::StaleMemberEpoch) && retries < STALE_MAX =>
                {
                    // A heartbeat fetches the current member epoch for the retry of the commit.
                    retries += 1;
                    self.send_heartbeat(cluster).await?;
                }
                other => return other,
            }
        }
    }

    /// Tells the coordinator that the member leaves. A failure is only logged.
    pub(super) async fn leave(&self, cluster: &mut Cluster) {
        let epoch = if self.instance.is_some() { AWAY } else { LEAVING };
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.committer.member_id.clone(),
            member_epoch: epoch,
            instance_id: self.instance.clone(),
            ..Default::default()
        };

        let Ok(connection) = cluster.group_coordinator(&self.group).await else { return };
        if let Err(error) = connection.ask(&request).await {
            tracing::debug!(%error, "the coordinator did not confirm that the member has left the group");
        }
    }

    /// Forgets epoch, partitions and assignment, to join as a new member.
    fn reset(&mut self) {
        self.committer.generation_id = JOINING;
        self.owned.clear();
        self.target = None;
        self.is_fenced = false;
        self.is_reported = false;
    }

    /// Applies the new assignment, which the coordinator has sent as `target`, and returns its
    /// partitions.
    ///
    /// Leaves out the topics whose ids are not in the metadata yet. The next heartbeat reports that
    /// they are missing, and the coordinator assigns them again.
    async fn apply_assignment(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Vec<TopicPartition>, ClientError> {
        let target = self.target.clone().unwrap_or_default();
        // Assignments have only topic ids. Fetch the metadata if one of them is not known yet.
        let is_known = |id: &Uuid, cluster: &Cluster| {
            self.topics.iter().any(|topic| cluster.topic_id(topic) == Some(*id))
        };
        if !target.keys().all(|id| is_known(id, cluster)) {
            cluster.metadata(Some(&self.topics), false).await?;
        }

        let assigned_topic_count = target.len();
        self.owned = target;
        self.owned.retain(|id, _| is_known(id, cluster));
        self.target = None;

        // Have the next heartbeat report the owned partitions: at once if the assignment is
        // complete, and otherwise after a pause in which the metadata can catch up.
        self.is_reported = false;
        let is_complete = self.owned.len() == assigned_topic_count;
        self.next_heartbeat = Instant::now() + if is_complete { Duration::ZERO } else { RETRY };

        let mut partitions = Vec::new();
        for topic in &self.topics {
            let Some(id) = cluster.topic_id(topic) else { continue };
            for &partition in self.owned.get(&id).into_iter().flatten() {
                partitions.push(TopicPartition::new(topic.clone(), partition));
            }
        }
        Ok(partitions)
    }

    /// Sends one heartbeat, with everything that the coordinator does not know yet.
    async fn send_heartbeat(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let connection = cluster.group_coordinator(&self.group).await?;
        let version = connection
            .version_of::<ConsumerGroupHeartbeatRequest>()
            .map_err(|_| not_supported())?;
        let response = connection.send(&self.request(version), version).await?;
        ClientError::check(response.error_code, response.error_message.clone())?;
        self.handle_response(response);
        Ok(())
    }

    /// Builds a heartbeat. It is full, with the member's topics and partitions, only when the
    /// member joins or the coordinator may not know them. Otherwise these fields are null for
    /// "unchanged".
    fn request(&self, version: i16) -> ConsumerGroupHeartbeatRequest {
        // In this protocol, `generation_id` holds the member epoch.
        let is_joining = self.committer.generation_id == JOINING;
        let is_full = is_joining || !self.is_reported;
        let owned = self.owned.iter().map(|(id, partitions)| TopicPartitions {
            topic_id: *id,
            partitions: partitions.iter().copied().collect(),
            ..Default::default()
        });

        // In version 0 the coordinator chooses the member id.
        let member_id = if is_joining && version == 0 {
            String::new()
        } else {
            self.committer.member_id.clone()
        };
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id,
            member_epoch: self.committer.generation_id,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: if is_full { self.rebalance_timeout_ms } else { -1 },
            subscribed_topic_names: is_full.then(|| self.topics.clone()),
            server_assignor: if is_joining { self.assignor.clone() } else { None },
            topic_partitions: is_full.then(|| owned.collect()),
            ..Default::default()
        }
    }

    /// Stores the member id, epoch and assignment of a successful heartbeat, and schedules the
    /// next.
    fn handle_response(&mut self, response: ConsumerGroupHeartbeatResponse) {
        if let Some(member_id) = response.member_id {
            self.committer.member_id = member_id;
        }
        self.committer.generation_id = response.member_epoch;
        self.is_reported = true;

        let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
        self.next_heartbeat = Instant::now() + Duration::from_millis(interval);

        if let Some(assignment) = response.assignment {
            let target = assignment
                .topic_partitions
                .into_iter()
                .map(|topic| (topic.topic_id, topic.partitions.into_iter().collect()))
                .collect_map();
            self.target = Some(target);
        }
    }
}

/// Whether the group has removed the member.
pub fn is_fenced(error: &ClientError) -> bool {
    matches!(error.code(), Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId))
}

fn not_supported() -> ClientError {
    ClientError::Api(ApiError {
        code: ErrorCode::UnsupportedVersion,
        message: Some(
            "These brokers have only classic groups: use group.protocol=classic.".to_owned(),
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::{Protocol, Subject};
    use vltava_protocol::wire::messages::consumer_group_heartbeat::Assignment as Assigned;

    fn member() -> ModernMember {
        let settings = Settings {
            protocol: Protocol::Consumer,
            remote_assignor: Some("range".to_owned()),
            ..Settings::new(Subject::Topic("t".to_owned()))
        };
        let mut member = ModernMember::new("g", &settings);
        member.subscribe(vec!["t".to_owned()]);
        member
    }

    #[test]
    fn a_heartbeat_reports_only_changes() {
        let mut member = member();
        let first = member.request(1);
        assert_eq!((first.member_epoch, first.rebalance_timeout_ms), (0, 300_000));
        assert_eq!(first.subscribed_topic_names, Some(vec!["t".to_owned()]));
        assert_eq!(
            (first.topic_partitions, first.server_assignor),
            (Some(vec![]), Some("range".into()))
        );
        assert!(!first.member_id.is_empty() && member.request(0).member_id.is_empty());
        member.handle_response(ConsumerGroupHeartbeatResponse {
            member_epoch: 7,
            heartbeat_interval_ms: 5_000,
            ..Default::default()
        });
        let second = member.request(1);
        assert_eq!((second.member_epoch, second.rebalance_timeout_ms), (7, -1));
        assert_eq!((second.subscribed_topic_names, second.topic_partitions), (None, None));
        assert!(member.next_heartbeat() > Instant::now() && member.target.is_none());
    }

    #[test]
    fn an_applied_assignment_is_reported() {
        let mut member = member();
        let partitions =
            TopicPartitions { topic_id: Uuid::ONE, partitions: vec![1, 0], ..Default::default() };
        member.handle_response(ConsumerGroupHeartbeatResponse {
            member_epoch: 1,
            assignment: Some(Assigned { topic_partitions: vec![partitions], ..Default::default() }),
            ..Default::default()
        });
        assert_eq!(member.request(1).topic_partitions, None);
        member.owned = member.target.take().expect("it was assigned");
        member.is_reported = false;
        let told = member.request(1).topic_partitions.expect("it is told");
        assert_eq!(told.first().map(|topic| topic.partitions.clone()), Some(vec![0, 1]));
    }
}
