//! Finds what would not work while a node is stopped. Pure.

use std::fmt;

use vltava_operations::health::ClusterState;
use vltava_planner::layout::Layout;
use vltava_protocol::problems::{Code, Severity};
use vltava_protocol::types::{NodeId, TopicPartition};

/// A way in which stopping a node would break the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Harm {
    /// No replica of the partition is left that could lead it.
    Offline(TopicPartition),
    /// Fewer replicas than `min.insync.replicas` are left.
    NoWrites { partition: TopicPartition, left: usize, needed: usize },
    /// The remaining controllers are not a majority.
    NoMajority { left: usize, voters: usize },
    /// The stopped node could not start again, because the given node reports the given problem.
    NoReturn(NodeId, String),
    /// Harm cannot be ruled out, for this reason.
    Unknown(String),
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Offline(partition) => {
                write!(f, "{partition} is offline meanwhile: no other replica is in sync")
            }
            Self::NoWrites { partition, left, needed } => write!(
                f,
                "{partition} refuses writes with acks=all meanwhile: {left} of its replicas stay in sync, \
                 min.insync.replicas is {needed}"
            ),
            Self::NoMajority { left, voters } => write!(
                f,
                "metadata cannot change meanwhile: {left} of {voters} controllers are not a majority"
            ),
            Self::NoReturn(node, why) => {
                write!(f, "it could not return, since node {node} reports: {why}")
            }
            Self::Unknown(why) => write!(f, "unknown: {why}"),
        }
    }
}

/// Lists the harm that stopping node `id` would do, and the reasons why harm cannot be ruled out.
pub(crate) fn harm(seen: &ClusterState, layout: &Layout, id: NodeId) -> Vec<Harm> {
    let shared =
        layout.hosted(id).filter(|(_, partition)| layout.others_in_sync(partition, id).count() > 0);
    let topics = shared.map(|(place, _)| place.topic.as_str());
    let mut unknown = Vec::from_iter(seen.lacks_min_isr(topics));
    for problem in seen.troubles().iter().filter(|problem| problem.node != id) {
        if problem.severity == Severity::Unknown {
            unknown.push(format!("broker {} {}", problem.node, problem.text));
        }
    }

    let stranding = seen.problems.iter().filter(|problem| problem.would_strand(id));
    let no_return = stranding.map(|problem| Harm::NoReturn(problem.node, problem.text.clone()));
    no_return.chain(unknown.into_iter().map(Harm::Unknown)).chain(known_harm(layout, id)).collect()
}

/// Marks the nodes that cannot stand in for another, although the metadata does not show that yet.
pub(crate) fn discount_failing(seen: &ClusterState, layout: &mut Layout) {
    let stuck = seen
        .problems
        .iter()
        .filter(|problem| matches!(problem.code, Code::DiskFull | Code::DiskHangs));
    for id in stuck.map(|problem| &problem.node).chain(&seen.stale) {
        layout.brokers.entry(*id).and_modify(|broker| broker.serves = false);
    }
    for id in &seen.stale {
        layout.voters.entry(*id).and_modify(|follows| *follows = false);
    }
}

/// Lists what would break while node `id` is stopped: the majority of the controllers, and partitions
/// that would go offline or below `min.insync.replicas`. A partition that is so already is not listed.
pub(crate) fn known_harm(layout: &Layout, id: NodeId) -> Vec<Harm> {
    let mut harm = Vec::new();
    if layout.voters.contains_key(&id) {
        // Count the other voters that keep up with the quorum. More than half of all are needed.
        let followers = layout.voters.iter().filter(|(other, follows)| **other != id && **follows);
        let left = followers.count();
        let voters = layout.voters.len();
        if left * 2 <= voters {
            harm.push(Harm::NoMajority { left, voters });
        }
    }

    for (name, partition) in layout.hosted(id) {
        let needed = partition.min_in_sync;
        let in_sync = partition.in_sync.len();
        // Stopping the broker changes nothing if the partition is offline, or if the broker is not
        // in its ISR.
        if partition.leader.is_none() || !partition.in_sync.contains(&id) {
            continue;
        }
        match layout.others_in_sync(partition, id).count() {
            0 => harm.push(Harm::Offline(name.clone())),
            left if left < needed && needed <= in_sync => {
                harm.push(Harm::NoWrites { partition: name.clone(), left, needed });
            }
            _ => {}
        }
    }
    harm
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(layout: &Layout, id: NodeId) -> Vec<String> {
        known_harm(layout, id).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn partitions_that_need_a_broker() {
        let mut layout = Layout::for_tests(&["", "", ""], &[&[1], &[1, 2], &[1, 2, 3], &[2, 3]]);
        assert_eq!(found(&layout, 1), ["t-0 is offline meanwhile: no other replica is in sync"]);
        assert!(found(&layout, 3).is_empty());
        for partition in layout.partitions.values_mut() {
            partition.min_in_sync = 2;
        }
        let said = found(&layout, 1);
        assert_eq!(said.len(), 2, "{said:?}");
        assert!(
            said[1].starts_with("t-1 refuses writes with acks=all meanwhile: 1 of"),
            "{said:?}"
        );
        // A replica on a fenced broker cannot help, whatever the in-sync set says.
        layout.brokers.get_mut(&2).expect("there are three").serves = false;
        assert!(
            found(&layout, 1)
                .contains(&"t-1 is offline meanwhile: no other replica is in sync".to_owned())
        );
        // A partition that has no leader anyway is not harmed.
        layout.partitions.values_mut().for_each(|partition| partition.leader = None);
        assert!(found(&layout, 1).is_empty());
    }

    #[test]
    fn controllers_need_a_majority() {
        let voters = [(1, true), (2, true), (3, true)].into();
        let mut layout = Layout { voters, ..Default::default() };
        assert!(found(&layout, 1).is_empty() && found(&layout, 7).is_empty());
        layout.voters.insert(3, false);
        assert_eq!(
            found(&layout, 1),
            ["metadata cannot change meanwhile: 1 of 3 controllers are not a majority"]
        );
        // The unresponsive controller can be stopped: nothing gets worse.
        assert!(found(&layout, 3).is_empty());
    }
}
