//! Judges the state of a cluster by the responses of its brokers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::{Value, json};

use vltava_client::problems::{Kind, Problem, Service};
use vltava_protocol::types::{Millis, NodeId, PartitionId, host_port};
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;
use vltava_protocol::wire::messages::describe_quorum::{PartitionDataResponse, ReplicaState};
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

/// A voter that has not fetched for so long is silent. A healthy one fetches at least twice a second.
const SILENT_MS: Millis = 3_000;
/// The most partitions that the text lists.
const LISTED_MAX: usize = 20;

/// The responses from which the cluster's state is judged.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) cluster_id: String,
    /// The metadata quorum; none if no active controller has answered.
    pub(crate) quorum: Option<PartitionDataResponse>,
    /// The registered brokers, fenced ones included.
    pub(crate) brokers: Vec<DescribeClusterBroker>,
    pub(crate) topics: Vec<MetadataResponseTopic>,
    /// `min.insync.replicas` of each topic.
    pub(crate) min_isr: BTreeMap<String, usize>,
    /// The replicas that reassignments add. They are not expected to be in sync yet.
    pub(crate) adding: BTreeMap<(String, PartitionId), Vec<NodeId>>,
    /// The problems that the nodes report, if they were asked.
    pub(crate) problems: Vec<Problem>,
    /// The controllers and serving brokers that have not caught up with the metadata while the tool waited.
    pub(crate) stale: BTreeSet<NodeId>,
}

/// The health of a cluster or of a part of it. Its number is the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Healthy,
    /// Everything works, with less redundancy than configured.
    Degraded,
    /// Something does not work.
    Failing,
}

impl Level {
    const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "well",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
        }
    }
}

/// The kind of a partition's health problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lack {
    Replicas,
    MinIsr,
    Leader,
}

impl Lack {
    const fn name(self) -> &'static str {
        match self {
            Self::Replicas => "under-replicated",
            Self::MinIsr => "under min.insync.replicas",
            Self::Leader => "offline",
        }
    }
}

struct Finding<'a> {
    topic: &'a str,
    partition: PartitionId,
    lack: Lack,
    why: String,
}

/// Whether a partition has fewer in-sync replicas than replicas.
pub(super) fn lacks_replicas(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() < partition.replica_nodes.len() || partition.leader_id < 0
}

impl Seen {
    /// The state that the report gives. Records that are set aside and services that are down need a person, but hold
    /// up no restart.
    pub(super) fn verdict(&self) -> Level {
        let needs_person = self
            .problems
            .iter()
            .any(|problem| matches!(problem.kind, Kind::SetAside | Kind::Service(Service::Down)));
        self.level().max(if needs_person { Level::Degraded } else { Level::Healthy })
    }

    /// The health of the whole cluster.
    pub(crate) fn level(&self) -> Level {
        let findings = self.findings();
        if self.quorum.is_none() || findings.iter().any(|found| found.lack != Lack::Replicas) {
            return Level::Failing;
        }
        let level_of = |problem: &Problem| match problem.kind {
            Kind::Full(_) | Kind::Hung | Kind::MasterKey(false) | Kind::Reported => Level::Failing,
            Kind::Offline | Kind::MasterKey(true) => Level::Degraded,
            Kind::Notice | Kind::Service(_) | Kind::SetAside | Kind::Unanswered => Level::Healthy,
        };
        let by_problems = self.problems.iter().map(level_of).max().unwrap_or(Level::Healthy);
        let voters_are_healthy = self.silent_voters().is_empty() && self.stale.is_empty();
        let brokers_are_healthy = self.brokers.iter().all(|broker| !broker.is_fenced);
        match findings.is_empty() && voters_are_healthy && brokers_are_healthy {
            true => by_problems,
            false => by_problems.max(Level::Degraded),
        }
    }

    /// The active controller.
    pub(crate) fn active(&self) -> Option<NodeId> {
        Some(self.quorum.as_ref()?.leader_id)
    }

    /// The nodes that make the cluster unhealthy.
    pub(crate) fn unhealthy_nodes(&self) -> BTreeSet<NodeId> {
        let mut nodes = &self.silent_voters() | &self.stale;
        nodes.extend(self.brokers.iter().filter(|one| one.is_fenced).map(|one| one.broker_id));
        let problems = self.problems.iter().filter(|one| {
            !matches!(one.kind, Kind::Notice | Kind::Service(_) | Kind::SetAside | Kind::Unanswered)
        });
        nodes.extend(problems.map(|problem| problem.node));
        for topic in &self.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            nodes.extend(
                topic.partitions.iter().flat_map(|partition| self.missing(name, partition)),
            );
        }
        nodes
    }

    /// The replicas that should be in sync and are not.
    fn missing(&self, topic: &str, partition: &MetadataResponsePartition) -> Vec<NodeId> {
        let place = (topic.to_owned(), partition.partition_index);
        let adding = self.adding.get(&place).map(Vec::as_slice).unwrap_or_default();
        let is_missing = |id: &&NodeId| !partition.isr_nodes.contains(id) && !adding.contains(id);
        partition.replica_nodes.iter().filter(is_missing).copied().collect()
    }

    /// The time of the quorum's description, by the active controller's clock.
    pub(super) fn controller_time(&self) -> Option<Millis> {
        Some(self.leader()?.last_fetch_timestamp)
    }

    /// The controllers and serving brokers that have not been caught up with the metadata at any time after `since`.
    pub(super) fn not_caught_up(&self, since: Millis) -> BTreeSet<NodeId> {
        let Some(quorum) = &self.quorum else { return BTreeSet::new() };
        let has_caught_up = |id: NodeId| {
            let mut all = quorum.current_voters.iter().chain(&quorum.observers);
            id == quorum.leader_id
                || all.any(|one| one.replica_id == id && one.last_caught_up_timestamp >= since)
        };
        let serving = self.brokers.iter().filter(|one| !one.is_fenced).map(|one| one.broker_id);
        let voters = quorum.current_voters.iter().map(|voter| voter.replica_id);
        voters.chain(serving).filter(|id| !has_caught_up(*id)).collect()
    }

    /// A line for each thing that is wrong with a node, by the ids of the nodes.
    fn node_lines(&self) -> Vec<(NodeId, &str)> {
        let silent = self.silent_voters();
        let stale =
            self.stale.difference(&silent).map(|id| (*id, "does not keep up with the metadata"));
        let mut lines: Vec<_> = stale.collect();
        let problems = self.problems.iter().filter(|one| one.kind != Kind::Service(Service::Fine));
        lines.extend(problems.map(|problem| (problem.node, problem.text.as_str())));
        lines.sort_by_key(|(id, _)| *id);
        lines
    }

    /// The states of the other services with which nothing is wrong, each with the nodes that report it.
    fn services(&self) -> BTreeMap<&str, Vec<NodeId>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for one in self.problems.iter().filter(|one| one.kind == Kind::Service(Service::Fine)) {
            all.entry(one.text.as_str()).or_default().push(one.node);
        }
        all
    }

    /// The time since the active controller last heard from a node; none if it does not know.
    pub(crate) fn silence_ms(&self, node: NodeId) -> Option<Millis> {
        let quorum = self.quorum.as_ref()?;
        let mut known = quorum.current_voters.iter().chain(&quorum.observers);
        self.silence(known.find(|replica| replica.replica_id == node)?)
    }

    fn leader(&self) -> Option<&ReplicaState> {
        let quorum = self.quorum.as_ref()?;
        quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)
    }

    /// For how long a voter has not fetched, by the leader's clock; none if it never has.
    fn silence(&self, voter: &ReplicaState) -> Option<Millis> {
        let now = self.leader()?.last_fetch_timestamp;
        (voter.last_fetch_timestamp >= 0).then(|| (now - voter.last_fetch_timestamp).max(0))
    }

    /// The voters that do not follow the active controller.
    pub(crate) fn silent_voters(&self) -> BTreeSet<NodeId> {
        let voters = self.quorum.iter().flat_map(|quorum| &quorum.current_voters);
        let silent = voters.filter(|voter| self.silence(voter).is_none_or(|ms| ms >= SILENT_MS));
        silent.map(|voter| voter.replica_id).collect()
    }

    fn serves(&self, id: NodeId) -> bool {
        self.brokers.iter().any(|broker| broker.broker_id == id && !broker.is_fenced)
    }

    fn findings(&self) -> Vec<Finding<'_>> {
        let mut findings = Vec::new();
        for topic in &self.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            findings.extend(topic.partitions.iter().filter_map(|partition| {
                let (lack, why) = self.judge(name, partition)?;
                Some(Finding { topic: name, partition: partition.partition_index, lack, why })
            }));
        }
        findings
    }

    /// The replicas that must be in sync for writes with acks=all. A partition with fewer replicas needs them all.
    pub(crate) fn min_isr_of(&self, topic: &str, partition: &MetadataResponsePartition) -> usize {
        let min_isr = self.min_isr.get(topic).copied().unwrap_or(1);
        min_isr.min(partition.replica_nodes.len())
    }

    fn judge(&self, topic: &str, partition: &MetadataResponsePartition) -> Option<(Lack, String)> {
        let missing = self.missing(topic, partition);
        let min_isr = self.min_isr_of(topic, partition);
        let reasons = |ids: &[NodeId]| {
            let reasons = ids.iter().map(|id| self.reason(*id, partition));
            reasons.collect::<Vec<_>>().join("; ")
        };
        if partition.leader_id < 0 {
            // With an empty ISR any replica may be an eligible leader: those leave the ISR on stopping (KIP-966).
            let may_lead = match partition.isr_nodes.is_empty() {
                true => &partition.replica_nodes,
                false => &partition.isr_nodes,
            };
            return Some((Lack::Leader, reasons(may_lead)));
        }
        if partition.isr_nodes.len() < min_isr {
            let why = match missing.is_empty() {
                true => format!("{min_isr} replicas must be in sync, and the new ones are not yet"),
                false => reasons(&missing),
            };
            return Some((Lack::MinIsr, why));
        }
        (!missing.is_empty()).then(|| (Lack::Replicas, reasons(&missing)))
    }

    /// The reason why a replica is not in sync or cannot lead.
    fn reason(&self, id: NodeId, partition: &MetadataResponsePartition) -> String {
        if !self.serves(id) {
            format!("broker {id} does not serve")
        } else if partition.offline_replicas.contains(&id) {
            format!("the log directory of broker {id} is offline")
        } else if partition.leader_id < 0 {
            format!("broker {id} waits for an election (vltava why leader)")
        } else {
            format!("broker {id} is behind")
        }
    }

    /// The report as text.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("cluster {}: {}\n\n", self.cluster_id, self.verdict().name());
        self.describe_controllers(&mut text);
        self.describe_brokers(&mut text);
        self.describe_partitions(&mut text);
        for (state, nodes) in self.services() {
            let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
            let _ = writeln!(text, "service       {state}, for nodes {}", nodes.join(", "));
        }
        for (id, line) in self.node_lines() {
            let _ = writeln!(text, "node {id:<8} {line}");
        }
        text
    }

    // Writing to a string cannot fail.
    fn describe_controllers(&self, text: &mut String) {
        let Some(quorum) = &self.quorum else {
            text.push_str("controllers   none is active: metadata cannot change\n");
            return;
        };
        let (count, leader) = (quorum.current_voters.len(), quorum.leader_id);
        let _ = writeln!(text, "controllers   {count}, active: {leader}");
        let end = self.leader().map_or(0, |leader| leader.log_end_offset);
        for voter in quorum.current_voters.iter().filter(|voter| voter.replica_id != leader) {
            let behind = end - voter.log_end_offset.max(0);
            let state = match self.silence(voter) {
                None => "has never fetched".to_owned(),
                Some(ms) if ms >= SILENT_MS => {
                    format!("silent for {} s, {behind} records behind", ms / 1_000)
                }
                Some(_) => format!("follows, {behind} records behind"),
            };
            let _ = writeln!(text, "  {:<12}{state}", voter.replica_id);
        }
    }

    fn describe_brokers(&self, text: &mut String) {
        let serving = self.brokers.iter().filter(|broker| !broker.is_fenced).count();
        let _ = writeln!(text, "brokers       {serving} of {} serve", self.brokers.len());
        for broker in self.brokers.iter().filter(|broker| broker.is_fenced) {
            let address = host_port(&broker.host, broker.port);
            let _ = writeln!(text, "  {:<12}does not serve, was at {address}", broker.broker_id);
        }
    }

    fn describe_partitions(&self, text: &mut String) {
        let findings = self.findings();
        let count: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let with = |lack| findings.iter().filter(|found| found.lack == lack).count();
        let counts = [Lack::Replicas, Lack::MinIsr, Lack::Leader]
            .map(|lack| format!("{} {}", with(lack), lack.name()))
            .join(", ");
        let _ = writeln!(text, "partitions    {count}: {counts}");
        for Finding { topic, partition, lack, why } in findings.iter().take(LISTED_MAX) {
            let _ = writeln!(text, "  {topic}-{partition}: {}: {why}", lack.name());
        }
        if findings.len() > LISTED_MAX {
            let _ = writeln!(text, "  and {} more: --json has all", findings.len() - LISTED_MAX);
        }
    }

    /// The report as JSON.
    pub(super) fn json(&self) -> Value {
        let silent = self.silent_voters();
        let end = self.leader().map_or(0, |leader| leader.log_end_offset);
        let voter = |voter: &ReplicaState| {
            json!({
                "id": voter.replica_id,
                "lag": end - voter.log_end_offset.max(0),
                "silent": silent.contains(&voter.replica_id),
            })
        };
        let quorum = self.quorum.as_ref().map(|quorum| {
            json!({
                "leader": quorum.leader_id,
                "epoch": quorum.leader_epoch,
                "voters": quorum.current_voters.iter().map(voter).collect::<Vec<_>>(),
            })
        });
        let broker = |broker: &DescribeClusterBroker| {
            json!({
                "id": broker.broker_id,
                "address": host_port(&broker.host, broker.port),
                "rack": broker.rack,
                "serves": !broker.is_fenced,
            })
        };
        let finding = |found: &Finding<'_>| {
            json!({
                "topic": found.topic,
                "partition": found.partition,
                "state": found.lack.name(),
                "why": found.why,
            })
        };
        let problem = |(id, line): &(NodeId, &str)| json!({"node": id, "why": line});
        json!({
            "cluster": self.cluster_id,
            "state": self.verdict().name(),
            "quorum": quorum,
            "brokers": self.brokers.iter().map(broker).collect::<Vec<_>>(),
            "partitions": self.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
            "troubles": self.node_lines().iter().map(problem).collect::<Vec<_>>(),
            "findings": self.findings().iter().map(finding).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen() -> Seen {
        let voter = |replica_id, log_end_offset, last_fetch_timestamp| ReplicaState {
            replica_id,
            log_end_offset,
            last_fetch_timestamp,
            ..Default::default()
        };
        let broker = |broker_id| DescribeClusterBroker {
            broker_id,
            host: "h".to_owned(),
            port: 9092,
            ..Default::default()
        };
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            replica_nodes: vec![1, 2, 3],
            isr_nodes: vec![1, 2, 3],
            ..Default::default()
        };
        Seen {
            cluster_id: "c".to_owned(),
            quorum: Some(PartitionDataResponse {
                leader_id: 1,
                current_voters: vec![voter(1, 9, 90_000), voter(2, 9, 89_900), voter(3, 8, 89_000)],
                ..Default::default()
            }),
            brokers: vec![broker(1), broker(2), broker(3)],
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                partitions: vec![partition(0), partition(1)],
                ..Default::default()
            }],
            min_isr: BTreeMap::from([("t".to_owned(), 2)]),
            ..Default::default()
        }
    }

    /// The cluster's health after `change`, with the lines of the report that contain `word`.
    fn after(change: impl FnOnce(&mut Seen), word: &str) -> (Level, String) {
        let mut seen = seen();
        change(&mut seen);
        let text = seen.text();
        let lines: Vec<_> = text.lines().filter(|line| line.contains(word)).collect();
        assert_eq!(seen.json()["state"], seen.level().name());
        (seen.level(), lines.join("\n").trim().to_owned())
    }

    #[test]
    fn each_degraded_partition_and_broker_is_named_with_its_reason() {
        assert_eq!(after(|_| (), "cluster"), (Level::Healthy, "cluster c: well".to_owned()));
        let (level, line) =
            after(|seen| seen.topics[0].partitions[1].isr_nodes = vec![1, 2], "t-1");
        assert_eq!((level, &*line), (Level::Degraded, "t-1: under-replicated: broker 3 is behind"));
        let adding = |seen: &mut Seen| {
            seen.topics[0].partitions[1].isr_nodes = vec![1, 2];
            seen.adding.insert(("t".to_owned(), 1), vec![3]);
        };
        assert_eq!(after(adding, "t-1"), (Level::Healthy, String::new()));
        let down = |seen: &mut Seen| {
            seen.brokers[2].is_fenced = true;
            seen.topics[0].partitions[0].isr_nodes = vec![3];
            seen.topics[0].partitions[0].leader_id = -1;
            seen.topics[0].partitions[1].isr_nodes = vec![1];
            seen.topics[0].partitions[1].offline_replicas = vec![2];
        };
        let (level, lines) = after(down, "t-");
        assert_eq!(level, Level::Failing);
        assert_eq!(
            lines,
            "t-0: offline: broker 3 does not serve\n  \
             t-1: under min.insync.replicas: the log directory of broker 2 is offline; broker 3 does not serve"
        );
        let empty = |seen: &mut Seen| {
            seen.brokers[1].is_fenced = true;
            seen.topics[0].partitions.truncate(1);
            seen.topics[0].partitions[0] = MetadataResponsePartition {
                leader_id: -1,
                replica_nodes: vec![2],
                ..Default::default()
            };
        };
        assert_eq!(after(empty, "t-0").1, "t-0: offline: broker 2 does not serve");
        let (level, line) = after(|seen| seen.brokers[1].is_fenced = true, "was at");
        assert_eq!((level, &*line), (Level::Degraded, "2           does not serve, was at h:9092"));
    }

    #[test]
    fn a_partition_with_fewer_replicas_than_the_minimum_takes_writes() {
        let single = |seen: &mut Seen| {
            seen.topics[0].partitions[0].replica_nodes = vec![1];
            seen.topics[0].partitions[0].isr_nodes = vec![1];
        };
        assert_eq!(after(single, "t-0"), (Level::Healthy, String::new()));
    }

    #[test]
    fn problems_of_nodes_are_named() {
        let levels = [
            (Kind::Full(false), Level::Failing),
            (Kind::Reported, Level::Failing),
            (Kind::Offline, Level::Degraded),
            (Kind::Unanswered, Level::Healthy),
        ];
        for (kind, level) in levels {
            let problem = Problem { node: 2, kind, text: "a trouble".to_owned() };
            let found = after(|seen| seen.problems.push(problem), "trouble");
            assert_eq!(found, (level, "node 2        a trouble".to_owned()));
        }
    }

    #[test]
    fn a_node_that_has_just_died_does_not_catch_up() {
        let died = |seen: &mut Seen| {
            let since = seen.controller_time().expect("there is a leader");
            let voters = &mut seen.quorum.as_mut().expect("it is there").current_voters;
            voters[1].last_caught_up_timestamp = since + 300;
            voters[2].last_caught_up_timestamp = since - 300;
            seen.stale = seen.not_caught_up(since);
        };
        let (level, line) = after(died, "node");
        assert_eq!(
            (level, &*line),
            (Level::Degraded, "node 3        does not keep up with the metadata")
        );
    }

    #[test]
    fn silent_controllers_degrade_the_cluster() {
        let silent = |seen: &mut Seen| {
            let voters = &mut seen.quorum.as_mut().expect("it is there").current_voters;
            voters[2].last_fetch_timestamp = 50_000;
        };
        let (level, line) = after(silent, "silent");
        assert_eq!(
            (level, &*line),
            (Level::Degraded, "3           silent for 40 s, 1 records behind")
        );
        assert_eq!(after(|seen| seen.quorum = None, "active").0, Level::Failing);
    }
}
