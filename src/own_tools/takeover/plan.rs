//! Decides which nodes are replaced, and which of them cannot wait until the cluster is healthy. Pure.
//!
//! In a takeover, Vltava replaces Kafka on the nodes of a running cluster, one at a time, by the
//! operator's shell commands. *Going back* is the reverse.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::rolling::order::Member;
use vltava_protocol::types::NodeId;

/// The program on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Software {
    Kafka,
    Vltava,
}

impl Software {
    pub(super) const fn other(self) -> Self {
        match self {
            Self::Kafka => Self::Vltava,
            Self::Vltava => Self::Kafka,
        }
    }
}

impl fmt::Display for Software {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kafka => "Kafka",
            Self::Vltava => "Vltava",
        })
    }
}

/// The state of the cluster at the start of a takeover.
#[derive(Debug)]
pub(super) struct Survey {
    /// The program on each selected node; none if the node does not answer.
    pub(super) software: BTreeMap<NodeId, Option<Software>>,
    /// The nodes that make the cluster unhealthy.
    pub(super) unhealthy: BTreeSet<NodeId>,
    /// Whether there is an active controller. Without one the cluster does not know which nodes are down.
    pub(super) has_quorum: bool,
    /// Whether the operator has named the nodes.
    pub(super) is_named: bool,
    /// Whether the operator accepts that partitions are unavailable while a node is stopped.
    pub(super) accepts_harm: bool,
}

/// The takeover plan: which nodes are skipped, started at once, or replaced.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The nodes that run the wanted program already.
    pub(super) kept: BTreeSet<NodeId>,
    /// The nodes that are down. They are started at once.
    pub(super) down: BTreeSet<NodeId>,
    /// A running node to replace without waiting for a healthy cluster, since that wait would block
    /// going back to Kafka. Either the node is the cluster's only problem, or the operator forces it
    /// back.
    pub(super) faulty: Option<NodeId>,
    /// Whether the nodes were listed without an active controller, which alone knows all of them.
    pub(super) is_partial: bool,
}

impl Plan {
    /// The nodes whose stop may do harm. Nodes that are down are left out: starting them can only help.
    pub(super) fn running(&self, members: &[Member]) -> Vec<Member> {
        members.iter().filter(|member| !self.down.contains(&member.id)).cloned().collect()
    }
}

impl Survey {
    /// Plans how to put `target` on the nodes. Fails if the program of a running node is unknown, or
    /// if a node is down and the operator has not said what to do about it.
    ///
    /// `software` has the program of each selected node, or `None` if the node does not answer.
    /// Most nodes are replaced in their turn, when the cluster is healthy. The plan lists the others:
    ///
    /// * `kept` run the target already.
    /// * `down` are started at once.
    /// * `faulty` goes back to Kafka without waiting for a healthy cluster, which may never come:
    ///   it is the cluster's only problem, or the operator forces it back.
    pub(super) fn plan(&self, target: Software) -> Result<Plan, String> {
        let is_back = target == Software::Kafka;
        // The operator can force one named node back to Kafka, however unhealthy the cluster is.
        let is_forced = self.is_named && self.accepts_harm && self.software.len() == 1;
        // Only an active controller knows all nodes, so without one the plan is partial.
        let mut plan = Plan { is_partial: !self.has_quorum, ..Plan::default() };
        for (&id, &software) in &self.software {
            let is_unhealthy = self.unhealthy.contains(&id);
            let is_only_unhealthy = is_unhealthy && self.unhealthy.len() == 1 && self.has_quorum;
            match software {
                // This node needs no change.
                Some(runs) if runs == target => {
                    plan.kept.insert(id);
                }
                Some(_) if is_back && (is_forced || is_only_unhealthy) => plan.faulty = Some(id),
                // This node is replaced in its turn.
                Some(_) => {}
                None if is_unhealthy || !self.has_quorum => {
                    plan.down.insert(id);
                }
                // The node is healthy but cannot be reached from here. If the operator has named it,
                // it is replaced in its turn, and only the cluster can show when it is back.
                None if self.is_named => {}
                None => return Err(out_of_reach(id)),
            }
        }

        // Without a quorum, the plan must start or replace some node, or it would wait forever.
        if plan.is_partial && plan.down.is_empty() && plan.faulty.is_none() {
            return Err(format!(
                "no controller is active: start {target} on the controllers by hand"
            ));
        }
        // A node may be down for a good reason, or because a takeover was interrupted. Only the
        // operator knows. So Vltava is started there only if it is named, and the only one down.
        match plan.down.first() {
            Some(id) if !is_back && (!self.is_named || plan.down.len() > 1) => Err(format!(
                "node {id} is down, and nothing was stopped. Start it, or name it in --nodes to start Vltava there \
                 while all others run"
            )),
            _ => Ok(plan),
        }
    }
}

fn out_of_reach(id: NodeId) -> String {
    format!(
        "node {id} runs, but does not answer here, so its program is unknown. A controller may need \
         --controller-config. Nodes that --nodes names are replaced without this check"
    )
}

#[cfg(test)]
mod tests {
    use super::Software::{Kafka, Vltava};
    use super::*;

    fn survey(software: [Option<Software>; 3], unhealthy: &[NodeId]) -> Survey {
        let software = (1..).zip(software).collect();
        let unhealthy = unhealthy.iter().copied().collect();
        Survey { software, unhealthy, has_quorum: true, is_named: false, accepts_harm: false }
    }

    #[test]
    fn nodes_with_the_wanted_program_are_kept() {
        let mixed = survey([Some(Vltava), Some(Kafka), Some(Kafka)], &[]);
        assert_eq!(mixed.plan(Vltava), Ok(Plan { kept: [1].into(), ..Plan::default() }));
        assert_eq!(mixed.plan(Kafka), Ok(Plan { kept: [2, 3].into(), ..Plan::default() }));
    }

    #[test]
    fn vltava_starts_on_a_dead_node_only_if_it_is_named() {
        let mut one_down = survey([Some(Vltava), None, Some(Kafka)], &[2]);
        assert!(one_down.plan(Vltava).is_err_and(|why| why.starts_with("node 2 is down")));
        one_down.is_named = true;
        assert_eq!(one_down.plan(Vltava).map(|plan| plan.down), Ok([2].into()));
        let two_down = Survey { is_named: true, ..survey([None, None, Some(Kafka)], &[1, 2]) };
        assert!(two_down.plan(Vltava).is_err());
    }

    #[test]
    fn the_way_back_starts_all_dead_nodes_even_without_a_quorum() {
        let lost = Survey { has_quorum: false, ..survey([None, None, Some(Kafka)], &[]) };
        assert_eq!(lost.plan(Kafka).map(|plan| plan.down), Ok([1, 2].into()));
    }

    #[test]
    fn the_start_of_a_dead_node_does_no_harm() {
        let plan = survey([Some(Vltava), None, Some(Kafka)], &[2]).plan(Kafka).expect("a plan");
        let member = |id| Member { id, host: "h".to_owned(), controller: None, votes: false };
        assert_eq!(plan.running(&[member(1), member(2)]), [member(1)]);
    }

    #[test]
    fn the_way_back_does_not_wait_for_the_faulty_node() {
        let software = [Some(Vltava), Some(Vltava), Some(Kafka)];
        let faulty =
            |unhealthy, target| survey(software, unhealthy).plan(target).map(|plan| plan.faulty);
        assert_eq!(faulty(&[2], Kafka), Ok(Some(2)));
        assert_eq!(faulty(&[2, 3], Kafka), Ok(None), "its stop could take the last replica");
        assert_eq!(faulty(&[3], Kafka), Ok(None));
        assert_eq!(faulty(&[3], Vltava), Ok(None), "the way there can wait");
    }

    #[test]
    fn the_operator_can_force_one_node_back() {
        // A faulty leader makes its followers look unhealthy.
        let mut blamed = Survey { is_named: true, ..survey([Some(Vltava); 3], &[2, 3]) };
        blamed.software.retain(|id, _| *id == 1);
        assert_eq!(blamed.plan(Kafka).map(|plan| plan.faulty), Ok(None));
        blamed.accepts_harm = true;
        assert_eq!(blamed.plan(Kafka).map(|plan| plan.faulty), Ok(Some(1)));
    }

    #[test]
    fn lost_dedicated_controllers_are_left_to_the_operator() {
        let lost = Survey { has_quorum: false, ..survey([Some(Vltava); 3], &[]) };
        assert!(lost.plan(Kafka).is_err_and(|why| why.ends_with("on the controllers by hand")));
    }

    #[test]
    fn a_node_out_of_reach_must_be_named() {
        let mut hidden = survey([Some(Kafka), Some(Kafka), None], &[]);
        assert!(hidden.plan(Vltava).is_err_and(|why| why.starts_with("node 3 runs, but")));
        hidden.is_named = true;
        assert_eq!(hidden.plan(Vltava), Ok(Plan::default()));
    }
}
