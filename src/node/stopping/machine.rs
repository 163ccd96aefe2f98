//! Decides whether a node may stop now: the quorum keeps its majority, and no partition falls below
//! `min.insync.replicas`. Pure.
//!
//! Two nodes must not both count on the other. So a node first claims its stop, then asks the
//! others again, and stops only if that is safe without all the nodes that also claim theirs. Of
//! two such nodes at least one sees the other's claim. The one with the higher id then takes its
//! claim back.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::membership::Stage;
use vltava_protocol::types::{Millis, NodeId};

/// How long a node that has served counts as serving after its last answer. It may have missed a question, or have been
/// told to stop and have ended between two questions.
const SILENCE_MAX_MS: Millis = 10_000;

/// The stages of the other nodes of one role. Those that do not answer, or cannot do their part yet, are missing.
pub(super) type Peers = BTreeMap<NodeId, Stage>;

/// A partition for which this node is in sync.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub(super) name: String,
    pub(super) isr: Vec<NodeId>,
    /// The number of replicas, whether in sync or not.
    pub(super) replicas: usize,
    pub(super) min_isr: usize,
}

/// One survey of the cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    /// The other voters; none if this node has no vote.
    pub(super) voters: Option<Peers>,
    /// The number of all voters, including this node.
    pub(super) voter_count: usize,
    /// The voters that keep up with the leader; none if there is no leader.
    pub(super) caught_up: Option<BTreeSet<NodeId>>,
    /// Whether another controller is about to become a voter.
    pub(super) is_growing: bool,
    pub(super) brokers: Peers,
    pub(super) partitions: Vec<Partition>,
}

/// The next step of a node that was told to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Take back any claim, and survey again after a pause. The text names the obstacle.
    Wait(String),
    /// Claim the stop, and survey again.
    Claim,
    /// Begin the shutdown.
    Stop,
}

/// The stop rule of one node.
#[derive(Debug)]
pub(super) struct Machine {
    own_id: NodeId,
    /// Whether the last step was a claim.
    has_claimed: bool,
    /// Whether another node was seen stopping.
    others_are_stopping: bool,
    /// The other voters that were serving at their last answer, with its time.
    serving_voters: BTreeMap<NodeId, Millis>,
    /// The same for brokers.
    serving_brokers: BTreeMap<NodeId, Millis>,
}

/// Brings `serving` up to date with the answers of `peers`. A node that does not answer stays for
/// [`SILENCE_MAX_MS`].
fn note_serving(serving: &mut BTreeMap<NodeId, Millis>, peers: &Peers, now: Millis) {
    serving
        .retain(|id, answered_at| !peers.contains_key(id) && now - *answered_at < SILENCE_MAX_MS);
    for (id, stage) in peers {
        if *stage == Stage::Serving {
            serving.insert(*id, now);
        }
    }
}

/// Whether the node `id` stays up if the claims of the nodes with ids up to `highest_stopping_id`
/// succeed.
fn stays_up(peers: &Peers, id: NodeId, highest_stopping_id: NodeId) -> bool {
    match peers.get(&id) {
        Some(Stage::Serving | Stage::Waiting) => true,
        Some(Stage::Claiming) => id > highest_stopping_id,
        _ => false,
    }
}

impl Machine {
    pub(super) fn new(own_id: NodeId) -> Self {
        Self {
            own_id,
            has_claimed: false,
            others_are_stopping: false,
            serving_voters: BTreeMap::new(),
            serving_brokers: BTreeMap::new(),
        }
    }

    /// Takes a survey that began after the last step was shown to other nodes, and returns the next
    /// step.
    pub(super) fn step(&mut self, survey: &Survey, now: Millis) -> Step {
        note_serving(
            &mut self.serving_voters,
            survey.voters.as_ref().unwrap_or(&Peers::new()),
            now,
        );
        note_serving(&mut self.serving_brokers, &survey.brokers, now);
        let mut peers = survey.voters.iter().flatten().chain(&survey.brokers);
        self.others_are_stopping |= peers.any(|(_, stage)| *stage != Stage::Serving);

        let step = match self.obstacle(survey, NodeId::MAX) {
            None if self.has_claimed => Step::Stop,
            None => Step::Claim,
            // Only the claims of nodes with higher ids are in the way, and those nodes take theirs
            // back.
            Some(_) if self.has_claimed && self.obstacle(survey, self.own_id).is_none() => {
                Step::Claim
            }
            Some(why) => Step::Wait(why),
        };
        self.has_claimed = step == Step::Claim;
        step
    }

    /// Describes the harm of stopping this node, if the nodes with ids up to `highest_stopping_id`
    /// that have announced ("claimed") their own stop go down too. Returns `None` if stopping is
    /// safe.
    fn obstacle(&self, survey: &Survey, highest_stopping_id: NodeId) -> Option<String> {
        // If the whole cluster is being stopped, waiting would protect nobody. So once other nodes
        // are seen stopping, or the quorum has no leader, the quorum is protected only while
        // another voter still serves, and the partitions only while another broker does.
        let cluster_may_be_stopping = self.others_are_stopping || survey.caught_up.is_none();
        let protects_quorum = !cluster_may_be_stopping || !self.serving_voters.is_empty();
        let protects_partitions = !cluster_may_be_stopping || !self.serving_brokers.is_empty();
        let voters = if protects_quorum { survey.voters.as_ref() } else { None };
        let partitions = if protects_partitions { &survey.partitions[..] } else { &[] };

        // Without a leader of the quorum, it is unknown which voters have caught up.
        let Some(caught_up) = &survey.caught_up else {
            let is_needed = voters.is_some() || !partitions.is_empty();
            return is_needed.then(|| "there is no active controller".to_owned());
        };

        // A quorum of one or two voters never has one to spare, so waiting helps only if it is
        // about to grow.
        if let Some(voters) = voters
            && (survey.voter_count > 2 || survey.is_growing)
        {
            // The other voters that have caught up, and that stay up, must be a majority.
            let remaining =
                caught_up.iter().filter(|id| stays_up(voters, **id, highest_stopping_id)).count();
            if remaining <= survey.voter_count / 2 {
                let count = survey.voter_count;
                return Some(format!(
                    "the quorum would keep only {remaining} of its {count} voters"
                ));
            }
        }

        for Partition { name, isr, replicas, min_isr } in partitions {
            let remaining = isr
                .iter()
                .filter(|id| stays_up(&survey.brokers, **id, highest_stopping_id))
                .count();
            // Waiting cannot give a partition more replicas than it has besides this one.
            let needed = (*min_isr).min(replicas.saturating_sub(1));
            if remaining < needed {
                return Some(format!(
                    "{name} would keep {remaining} replicas in sync, and needs {needed}"
                ));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::random::Random;

    /// The survey of node `me` among nodes with both roles, whose ids are the indexes. None is a node that is down.
    fn survey(me: usize, stages: &[Option<Stage>], min_isr: usize) -> Survey {
        let all = 0..stages.len() as NodeId;
        let others = all.clone().zip(stages).filter(|(id, _)| *id != me as NodeId);
        let peers: Peers = others.filter_map(|(id, stage)| Some((id, stage.clone()?))).collect();
        let isr = all.clone().collect();
        let replicas = stages.len();
        Survey {
            voters: Some(peers.clone()),
            voter_count: stages.len(),
            caught_up: Some(all.collect()),
            is_growing: false,
            brokers: peers,
            partitions: vec![Partition { name: "t-0".to_owned(), isr, replicas, min_isr }],
        }
    }

    fn outcome(survey: &Survey) -> String {
        let mut machine = Machine::new(0);
        assert_ne!(machine.step(survey, 0), Step::Stop, "a stop without a claim");
        match machine.step(survey, 0) {
            Step::Wait(why) => why,
            step => format!("{step:?}"),
        }
    }

    #[test]
    fn a_node_waits_only_if_that_can_help() {
        let up = || Some(Stage::Serving);
        let waiting = || Some(Stage::Waiting);
        assert_eq!(outcome(&survey(0, &[up(), up(), up()], 2)), "Stop");
        let one_down = survey(0, &[up(), up(), None], 2);
        assert_eq!(outcome(&one_down), "the quorum would keep only 1 of its 3 voters");
        let broker = Survey { voters: None, ..one_down };
        assert_eq!(outcome(&broker), "t-0 would keep 1 replicas in sync, and needs 2");
        assert_eq!(outcome(&Survey { caught_up: None, ..broker }), "there is no active controller");
        let lagging =
            Survey { caught_up: Some([0, 1].into()), ..survey(0, &[up(), up(), up()], 1) };
        assert!(outcome(&lagging).contains("the quorum"));
        assert_eq!(outcome(&survey(0, &[up()], 1)), "Stop", "a single node");
        let pair = survey(0, &[up(), up()], 2);
        assert_eq!(outcome(&pair), "Stop", "a pair has nothing to spare");
        assert!(outcome(&Survey { is_growing: true, ..pair }).contains("the quorum"));
        assert!(outcome(&survey(0, &[up(), None], 1)).contains("t-0"), "the last copy");
        assert_eq!(outcome(&survey(0, &[up(), waiting(), None], 2)), "Stop", "all are stopping");
        let last = Survey { caught_up: None, ..survey(0, &[up(), None, None], 2) };
        assert_eq!(outcome(&last), "Stop", "the last node");
    }

    #[test]
    fn a_peer_that_misses_a_question_does_not_end_the_wait() {
        let up = || Some(Stage::Serving);
        let mut machine = Machine::new(0);
        let mut waits = |stages: &[Option<Stage>], now| {
            matches!(machine.step(&survey(0, stages, 2), now), Step::Wait(_))
        };
        assert!(waits(&[up(), Some(Stage::Leaving), up()], 0));
        assert!(waits(&[up(), None, None], SILENCE_MAX_MS - 1));
        assert!(!waits(&[up(), None, None], SILENCE_MAX_MS));
    }

    #[test]
    fn of_nodes_that_are_told_together_exactly_those_stop_that_can_be_spared() {
        vltava_testing::for_seeds("STOP_", 500, |seed| {
            let mut random = Random::new(seed);
            let count = 3 + 2 * random.below(2);
            let mut stages = vec![Some(Stage::Waiting); count];
            stages[count - 1] = Some(Stage::Serving);
            let mut machines: Vec<_> = (0..count as NodeId - 1).map(Machine::new).collect();
            // Each node collects the answers one by one, while the others go on.
            let mut heard = vec![Vec::new(); count];
            for _ in 0..2_000 {
                let me = random.below(count - 1);
                let next = heard[me].len();
                if next < count {
                    heard[me].push(stages[next].clone());
                } else if stages[me] != Some(Stage::Leaving) {
                    let answers = std::mem::take(&mut heard[me]);
                    stages[me] = Some(match machines[me].step(&survey(me, &answers, 2), 0) {
                        Step::Wait(_) => Stage::Waiting,
                        Step::Claim => Stage::Claiming,
                        Step::Stop => Stage::Leaving,
                    });
                }
            }
            let stopped = stages.iter().filter(|stage| **stage == Some(Stage::Leaving)).count();
            assert_eq!(stopped, count / 2, "{stages:?}");
        });
    }
}
