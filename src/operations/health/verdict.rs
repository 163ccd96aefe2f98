//! Judges the state of a cluster by the responses of its brokers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use vltava_protocol::problems::{Code, Problem, Severity};
use vltava_protocol::types::{Millis, NodeId, PartitionId};
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;
use vltava_protocol::wire::messages::describe_quorum::{PartitionDataResponse, ReplicaState};
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

/// A voter that has not fetched for so long is silent. A healthy one fetches at least twice a second.
pub(super) const SILENT_MS: Millis = 3_000;
/// The most topics that a missing permission lists by name.
const NAMED_MAX: usize = 3;

/// The responses from which the cluster's state is judged.
#[derive(Debug, Default)]
pub struct ClusterState {
    pub cluster_id: String,
    /// The metadata quorum; none if no active controller has answered.
    pub quorum: Option<PartitionDataResponse>,
    /// The reason why it is not known whether a controller is active, if there is one.
    pub quorum_unknown: Option<String>,
    /// The registered brokers, fenced ones included.
    pub brokers: Vec<DescribeClusterBroker>,
    /// The topics that the user may describe.
    pub topics: Vec<MetadataResponseTopic>,
    /// The names of the topics that the user may not describe, as far as the brokers reveal them.
    pub hidden: Vec<String>,
    /// `min.insync.replicas` of the topics for which it was asked, if the user may describe their settings.
    pub min_isr: BTreeMap<String, usize>,
    /// The replicas that reassignments add. They are not expected to be in sync yet.
    pub adding: BTreeMap<(String, PartitionId), Vec<NodeId>>,
    /// The leaders of such partitions that count those replicas when they cap `min.insync.replicas`.
    pub counting_new_replicas: BTreeSet<NodeId>,
    /// The problems that the nodes report, if they were asked.
    pub problems: Vec<Problem>,
    /// The controllers and serving brokers that have not caught up with the metadata while the tool waited.
    pub stale: BTreeSet<NodeId>,
}

/// The health of a cluster, from best to worst. The verdict is the worst level that was found.
/// `Unknown` ranks above `Degraded`, because `Degraded` promises that everything works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Everything was seen, and is as it should be.
    Healthy,
    /// Everything works, with less redundancy than configured.
    Degraded,
    /// Nothing that was seen fails, but something could not be seen.
    Unknown,
    /// Something does not work.
    Failing,
}

impl Level {
    /// The word in the report.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "well",
            Self::Degraded => "degraded",
            Self::Unknown => "unknown",
            Self::Failing => "failing",
        }
    }

    /// How much `problem` counts when deciding whether a node may be restarted.
    const fn for_problem(problem: &Problem) -> Self {
        match problem.severity {
            // A restart may be what brings the new certificate. If it would fail, the problem says so itself.
            _ if matches!(problem.code, Code::CertificateInvalid) => Self::Healthy,
            Severity::Fine | Severity::Notice | Severity::Attention => Self::Healthy,
            Severity::Degraded => Self::Degraded,
            Severity::Unknown => Self::Unknown,
            Severity::Failing => Self::Failing,
        }
    }
}

/// What an unhealthy partition lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    Replicas,
    MinIsr,
    Leader,
}

impl Lack {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Replicas => "under-replicated",
            Self::MinIsr => "under min.insync.replicas",
            Self::Leader => "offline",
        }
    }
}

/// What keeps a broker's replica from being in sync, or from leading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Obstacle {
    Down,
    DiskFailed,
    DiskFull,
    DiskHangs,
    Offline,
    Unelected,
    Behind,
}

/// A reason why partitions are unhealthy. The console shows all that have the same one together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Cause {
    broker: NodeId,
    kind: Obstacle,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.broker;
        match self.kind {
            Obstacle::Down => write!(f, "broker {id} does not serve"),
            Obstacle::DiskFailed => write!(f, "the log directory of broker {id} is offline"),
            Obstacle::DiskFull => write!(f, "a disk of broker {id} is full"),
            Obstacle::DiskHangs => write!(f, "a disk of broker {id} does not answer"),
            Obstacle::Offline => write!(f, "the replica on broker {id} is offline"),
            Obstacle::Unelected => {
                write!(f, "broker {id} waits for an election (vltava why leader)")
            }
            Obstacle::Behind => write!(f, "broker {id} is behind"),
        }
    }
}

/// An unhealthy partition, with the reason in words.
pub(super) struct Finding<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: PartitionId,
    pub(super) lack: Lack,
    pub(super) why: String,
    /// Empty if only the replicas that a reassignment is adding are not in sync.
    pub(super) causes: Vec<Cause>,
}

/// Whether a partition has no leader, or fewer in-sync replicas than replicas.
pub(super) fn lacks_replicas(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() < partition.replica_nodes.len() || partition.leader_id < 0
}

/// Whether node `id` leads the quorum, or has been caught up with its leader at or after `since`.
fn has_caught_up(quorum: &PartitionDataResponse, id: NodeId, since: Millis) -> bool {
    let mut replicas = quorum.current_voters.iter().chain(&quorum.observers);
    id == quorum.leader_id
        || replicas
            .any(|replica| replica.replica_id == id && replica.last_caught_up_timestamp >= since)
}

/// Says that the user lacks the permission `operation` on `topics`. Returns `None` if `topics` is
/// empty.
pub fn lacks_permission<'a>(
    operation: &str,
    topics: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    let topics = Vec::from_iter(BTreeSet::from_iter(topics));
    let named = match topics.as_slice() {
        [] => return None,
        [topic] => format!("the topic {topic}"),
        names if names.len() <= NAMED_MAX => format!("the topics {}", names.join(", ")),
        names => format!("{} topics, such as {}", names.len(), names[..NAMED_MAX].join(", ")),
    };
    Some(format!("this user lacks the permission {operation} on {named}"))
}

impl ClusterState {
    /// The health that the report shows. Unlike [`ClusterState::level`], it also counts problems that are
    /// no reason to hold up a restart.
    pub fn verdict(&self) -> Level {
        let levels = self.problems.iter().map(|problem| match problem.severity {
            Severity::Attention => Level::Degraded,
            Severity::Failing => Level::Failing,
            _ => Level::Healthy,
        });
        levels.fold(self.level(), Level::max)
    }

    /// The health of the whole cluster, as far as it matters for restarting a node.
    pub fn level(&self) -> Level {
        let findings = self.findings();
        if self.lacks_controller() || findings.iter().any(|finding| finding.lack != Lack::Replicas)
        {
            return Level::Failing;
        }

        let is_fully_redundant = findings.is_empty()
            && self.silent_voters().is_empty()
            && self.brokers.iter().all(|broker| !broker.is_fenced);
        let cluster_level = if !self.unknown().is_empty() {
            Level::Unknown
        } else if is_fully_redundant {
            Level::Healthy
        } else {
            Level::Degraded
        };
        self.troubles().iter().map(Level::for_problem).fold(cluster_level, Level::max)
    }

    /// Whether no active controller was found, although the user may ask for it.
    pub fn lacks_controller(&self) -> bool {
        self.quorum.is_none() && self.quorum_unknown.is_none()
    }

    /// The reasons why parts of the cluster are out of sight: the quorum, or whole topics.
    pub fn unseen(&self) -> Vec<String> {
        let hidden = lacks_permission("Describe", self.hidden.iter().map(String::as_str));
        self.quorum_unknown.iter().cloned().chain(hidden).collect()
    }

    /// The reasons why the cluster cannot be fully judged: the user may not describe the quorum, some
    /// topics, or `min.insync.replicas` of a topic that lacks replicas.
    pub fn unknown(&self) -> Vec<String> {
        let under_replicated = self
            .topics
            .iter()
            .filter(|topic| topic.partitions.iter().any(lacks_replicas))
            .filter_map(|topic| topic.name.as_deref());
        let mut unknown = self.unseen();
        unknown.extend(self.lacks_min_isr(under_replicated));
        unknown
    }

    /// The reason why `min.insync.replicas` of some of these topics is unknown, if it is.
    pub fn lacks_min_isr<'a>(&self, topics: impl Iterator<Item = &'a str>) -> Option<String> {
        lacks_permission("DescribeConfigs", topics.filter(|name| !self.min_isr.contains_key(*name)))
    }

    /// The active controller.
    pub fn active(&self) -> Option<NodeId> {
        Some(self.quorum.as_ref()?.leader_id)
    }

    /// The nodes that make the cluster unhealthy.
    pub fn unhealthy_nodes(&self) -> BTreeSet<NodeId> {
        let mut nodes = &self.silent_voters() | &self.stale;
        let fenced = self.brokers.iter().filter(|broker| broker.is_fenced);
        nodes.extend(fenced.map(|broker| broker.broker_id));

        for problem in &self.problems {
            if matches!(Level::for_problem(problem), Level::Degraded | Level::Failing) {
                nodes.insert(problem.node);
            }
        }

        for topic in &self.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            nodes.extend(
                topic.partitions.iter().flat_map(|partition| self.missing(name, partition)),
            );
        }
        nodes
    }

    /// The replicas that a reassignment is adding to a partition.
    pub(super) fn being_added(
        &self,
        topic: &str,
        partition: &MetadataResponsePartition,
    ) -> &[NodeId] {
        let key = (topic.to_owned(), partition.partition_index);
        self.adding.get(&key).map(Vec::as_slice).unwrap_or_default()
    }

    /// The replicas that should be in sync and are not.
    fn missing(&self, topic: &str, partition: &MetadataResponsePartition) -> Vec<NodeId> {
        let adding = self.being_added(topic, partition);
        let replicas = partition.replica_nodes.iter().copied();
        replicas.filter(|id| !partition.isr_nodes.contains(id) && !adding.contains(id)).collect()
    }

    /// The time of the quorum's description, by the active controller's clock.
    pub(super) fn controller_time(&self) -> Option<Millis> {
        Some(self.leader()?.last_fetch_timestamp)
    }

    /// The controllers and serving brokers that have not been caught up with the metadata at any time after `since`.
    pub(super) fn not_caught_up(&self, since: Millis) -> BTreeSet<NodeId> {
        let Some(quorum) = &self.quorum else { return BTreeSet::new() };
        let serving =
            self.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.broker_id);
        let voters = quorum.current_voters.iter().map(|voter| voter.replica_id);
        voters.chain(serving).filter(|id| !has_caught_up(quorum, *id, since)).collect()
    }

    /// Drops the reports that no controller can be reached from the nodes that have caught up with
    /// an active controller since. Such a report was made during an election that is over.
    pub(super) fn forget_passed_elections(&mut self) {
        if self.quorum.is_none() {
            return;
        }
        let stale = &self.stale;
        self.problems
            .retain(|problem| problem.code != Code::NoController || stale.contains(&problem.node));
    }

    /// Everything that is wrong with a node or unknown about it, sorted by node id.
    pub fn troubles(&self) -> Vec<Problem> {
        let mut troubles =
            Vec::from_iter(self.stale.difference(&self.silent_voters()).map(|id| {
                Code::MetadataLags.problem("does not keep up with the metadata").on(*id)
            }));
        for problem in self.problems.iter().filter(|problem| problem.severity != Severity::Fine) {
            // If the controller does not hear from it either, the broker is not merely out of the tool's reach.
            let is_down = problem.code == Code::Unanswered && self.stale.contains(&problem.node);
            let severity = if is_down { Severity::Degraded } else { problem.severity };
            troubles.push(Problem { severity, ..problem.clone() });
        }
        troubles.sort_by_key(|problem| problem.node);
        troubles
    }

    /// The time since the active controller last heard from a node; none if it does not know.
    pub fn silence_ms(&self, node: NodeId) -> Option<Millis> {
        let quorum = self.quorum.as_ref()?;
        let mut known = quorum.current_voters.iter().chain(&quorum.observers);
        self.silence(known.find(|replica| replica.replica_id == node)?)
    }

    pub(super) fn leader(&self) -> Option<&ReplicaState> {
        let quorum = self.quorum.as_ref()?;
        quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)
    }

    /// For how long a voter has not fetched, by the leader's clock; none if it never has.
    pub(super) fn silence(&self, voter: &ReplicaState) -> Option<Millis> {
        let now = self.leader()?.last_fetch_timestamp;
        (voter.last_fetch_timestamp >= 0).then(|| (now - voter.last_fetch_timestamp).max(0))
    }

    /// The voters that do not follow the active controller.
    pub fn silent_voters(&self) -> BTreeSet<NodeId> {
        let voters = self.quorum.iter().flat_map(|quorum| &quorum.current_voters);
        let silent = voters.filter(|voter| self.silence(voter).is_none_or(|ms| ms >= SILENT_MS));
        silent.map(|voter| voter.replica_id).collect()
    }

    /// Whether a problem with this `code` is known on `node`.
    pub(super) fn has_problem(&self, node: NodeId, code: Code) -> bool {
        self.problems.iter().any(|problem| problem.node == node && problem.code == code)
    }

    fn serves(&self, id: NodeId) -> bool {
        self.brokers.iter().any(|broker| broker.broker_id == id && !broker.is_fenced)
    }

    /// Lists the unhealthy partitions, those of internal topics last.
    pub(super) fn findings(&self) -> Vec<Finding<'_>> {
        let mut findings = Vec::new();
        for topic in &self.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            findings.extend(
                topic.partitions.iter().filter_map(|partition| self.judge(name, partition)),
            );
        }

        // The text report lists only the first few, and people know their own topics best.
        findings.sort_by_key(|finding| finding.topic.starts_with("__"));
        findings
    }

    /// The replicas that must be in sync for writes with acks=all. A partition with fewer replicas needs as many
    /// as it has, without those that are being added, unless its leader counts these.
    pub fn min_isr_of(&self, topic: &str, partition: &MetadataResponsePartition) -> usize {
        let min_isr = self.min_isr.get(topic).copied().unwrap_or(1);
        let mut counted = partition.replica_nodes.clone();
        if !self.counting_new_replicas.contains(&partition.leader_id) {
            let adding = self.being_added(topic, partition);
            counted.retain(|id| !adding.contains(id));
        }
        min_isr.min(counted.len())
    }

    /// Returns the worst thing that a partition lacks and why, or `None` if it is healthy. The
    /// worst is to lack a leader, then `min.insync.replicas`, and then any in-sync replica.
    fn judge<'a>(
        &self,
        topic: &'a str,
        partition: &MetadataResponsePartition,
    ) -> Option<Finding<'a>> {
        // The replicas that should be in the ISR and are not.
        let missing = self.missing(topic, partition);
        let min_isr = self.min_isr_of(topic, partition);

        let (lack, culprits) = if partition.leader_id < 0 {
            // Explain why each candidate does not lead. If the ISR is empty, any replica may be a
            // candidate, because eligible leader replicas leave the ISR when they stop (KIP-966).
            let may_lead = if partition.isr_nodes.is_empty() {
                &partition.replica_nodes
            } else {
                &partition.isr_nodes
            };
            (Lack::Leader, may_lead)
        } else if partition.isr_nodes.len() < min_isr {
            (Lack::MinIsr, &missing)
        } else if !missing.is_empty() {
            (Lack::Replicas, &missing)
        } else {
            return None;
        };

        let cause = |&broker: &NodeId| Cause { broker, kind: self.obstacle(broker, partition) };
        let causes = Vec::from_iter(culprits.iter().map(cause));
        let why = if lack == Lack::MinIsr && causes.is_empty() {
            // The only replicas outside the ISR are those that a reassignment is adding.
            format!("{min_isr} replicas must be in sync, and the new ones are not yet")
        } else {
            Vec::from_iter(causes.iter().map(Cause::to_string)).join("; ")
        };
        Some(Finding { topic, partition: partition.partition_index, lack, why, causes })
    }

    /// The reason why the replica on broker `id` is not in sync or cannot lead.
    fn obstacle(&self, id: NodeId, partition: &MetadataResponsePartition) -> Obstacle {
        let has = |code| self.has_problem(id, code);
        let is_offline = partition.offline_replicas.contains(&id);
        if !self.serves(id) {
            Obstacle::Down
        } else if is_offline && has(Code::DiskFailed) {
            Obstacle::DiskFailed
        } else if has(Code::DiskFull) && (is_offline || partition.leader_id >= 0) {
            Obstacle::DiskFull
        } else if is_offline && has(Code::DiskHangs) {
            Obstacle::DiskHangs
        } else if is_offline {
            Obstacle::Offline
        } else if partition.leader_id < 0 {
            Obstacle::Unelected
        } else {
            Obstacle::Behind
        }
    }
}
