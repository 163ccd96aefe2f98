//! The report of `vltava cluster status`, as text and as JSON. Pure.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};

use super::verdict::{ClusterState, Finding, Lack, SILENT_MS};
use vltava_protocol::problems::{Code, Problem, Severity};
use vltava_protocol::types::{NodeId, host_port};
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;
use vltava_protocol::wire::messages::describe_quorum::ReplicaState;

/// The most partitions that the text lists.
const LISTED_MAX: usize = 20;

impl ClusterState {
    /// Maps the state of each healthy external service to the nodes that report that state.
    fn services(&self) -> BTreeMap<&str, Vec<NodeId>> {
        let mut services = BTreeMap::<_, Vec<_>>::new();
        for report in self.problems.iter().filter(|problem| problem.severity == Severity::Fine) {
            services.entry(report.text.as_str()).or_default().push(report.node);
        }
        services
    }

    /// Formats the report for a person: the verdict, then controllers, brokers, partitions and the
    /// problems of single nodes.
    pub fn text(&self) -> String {
        // Writing to a `String` cannot fail, so the results of `writeln!` are ignored in this file.
        let mut text = format!("cluster {}: {}\n\n", self.cluster_id, self.verdict().name());
        self.describe_controllers(&mut text);
        self.describe_brokers(&mut text);
        self.describe_partitions(&mut text);
        // The external services that are healthy, with one line for all nodes that agree.
        for (state, nodes) in self.services() {
            let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
            let _ = writeln!(text, "service       {state}, for nodes {}", nodes.join(", "));
        }

        // A safeguard notice reports a wrong clock or a misplaced setting. All brokers find the same
        // one, so it is printed once, with all its nodes. The same holds for a lost quorum.
        let mut nodes_by_notice = BTreeMap::<_, Vec<_>>::new();
        for problem in self.troubles() {
            if matches!(problem.code, Code::Safeguard | Code::NoController) {
                nodes_by_notice.entry(problem.text).or_default().push(problem.node.to_string());
            } else {
                let _ = writeln!(text, "node {:<8} {}", problem.node, problem.text);
            }
        }
        for (notice, nodes) in nodes_by_notice {
            let _ = writeln!(text, "node {:<8} {notice}", nodes.join(","));
        }

        // What could not be judged, because the user lacks a permission.
        for why in self.unknown() {
            let _ = writeln!(text, "unknown       {why}");
        }
        text
    }

    /// Appends the active controller, and how far each other voter is behind it.
    fn describe_controllers(&self, text: &mut String) {
        let Some(quorum) = &self.quorum else {
            text.push_str(if self.lacks_controller() {
                "controllers   none is active: metadata cannot change\n"
            } else {
                "controllers   unknown\n"
            });
            return;
        };

        let count = quorum.current_voters.len();
        let leader = quorum.leader_id;
        let _ = writeln!(text, "controllers   {count}, active: {leader}");

        let leader_end = self.leader().map_or(0, |leader| leader.log_end_offset);
        for voter in quorum.current_voters.iter().filter(|voter| voter.replica_id != leader) {
            // The end offset is -1 if the leader does not know it.
            let behind = leader_end - voter.log_end_offset.max(0);
            let state = match self.silence(voter) {
                // The active controller knows only the fetches that it has served itself.
                None => format!("silent since controller {leader} became active"),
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
        let partition_count: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let count_with = |lack| findings.iter().filter(|finding| finding.lack == lack).count();
        let counts = [Lack::Replicas, Lack::MinIsr, Lack::Leader]
            .map(|lack| format!("{} {}", count_with(lack), lack.name()))
            .join(", ");
        let scope = if self.unseen().is_empty() { "" } else { " that this user sees" };
        let _ = writeln!(text, "partitions    {partition_count}{scope}: {counts}");

        for Finding { topic, partition, lack, why, .. } in findings.iter().take(LISTED_MAX) {
            let _ = writeln!(text, "  {topic}-{partition}: {}: {why}", lack.name());
        }
        if findings.len() > LISTED_MAX {
            let _ = writeln!(text, "  and {} more: --json has all", findings.len() - LISTED_MAX);
        }
    }

    /// Formats the report for programs. Unlike the text, it lists every unhealthy partition.
    pub fn json(&self) -> Value {
        let quorum = self.quorum.as_ref().map(|quorum| {
            let voters = quorum.current_voters.iter().map(|voter| self.voter_json(voter));
            json!({
                "leader": quorum.leader_id,
                "epoch": quorum.leader_epoch,
                "voters": voters.collect::<Vec<_>>(),
            })
        });

        json!({
            "cluster": self.cluster_id,
            "state": self.verdict().name(),
            "quorum": quorum,
            "lacksController": self.lacks_controller(),
            "brokers": self.brokers.iter().map(broker_json).collect::<Vec<_>>(),
            "partitions": self.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
            "troubles": self.troubles().into_iter().map(problem_json).collect::<Vec<_>>(),
            "unknown": self.unknown(),
            "findings": self.findings().iter().map(finding_json).collect::<Vec<_>>(),
        })
    }

    fn voter_json(&self, voter: &ReplicaState) -> Value {
        let leader_end = self.leader().map_or(0, |leader| leader.log_end_offset);
        json!({
            "id": voter.replica_id,
            "lag": leader_end - voter.log_end_offset.max(0),
            "silent": self.silent_voters().contains(&voter.replica_id),
        })
    }
}

fn broker_json(broker: &DescribeClusterBroker) -> Value {
    json!({
        "id": broker.broker_id,
        "address": host_port(&broker.host, broker.port),
        "rack": broker.rack,
        "serves": !broker.is_fenced,
    })
}

fn finding_json(finding: &Finding<'_>) -> Value {
    json!({
        "topic": finding.topic,
        "partition": finding.partition,
        "state": finding.lack.name(),
        "why": finding.why,
        "causes": finding.causes,
    })
}

fn problem_json(problem: Problem) -> Value {
    json!({
        "node": problem.node,
        "code": problem.code,
        "severity": problem.severity,
        "why": problem.text,
        "group": problem.group,
        "strands": problem.strands,
    })
}
