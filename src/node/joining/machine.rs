//! Decides the next step of a node with an empty disk: to begin a cluster, to join one, or to wait.
//! It asks the "first controllers", those in `controller.quorum.bootstrap.servers`, in rounds.
//! Pure.
//!
//! # Why there is never a second cluster
//!
//! * Only the founder begins a cluster. It is the first of the addresses, on which all must agree.
//!   A controller that changes its mind about the founder takes another directory id.
//! * The founder needs two rounds in a row in which every first controller is empty, with the same
//!   directory id. So there was a moment, between the rounds, at which all were empty together.
//! * A controller stops saying that it is empty before it asks the question whose answer it acts
//!   on. So an answer that was under way at that moment brings no earlier cluster back.
//! * The first voters are the directories of all first controllers. A cluster does nothing before a
//!   majority of them is formatted for it, and from then on it survives the loss of a minority, the
//!   founder included.
//! * Other nodes join only a cluster that has a leader, so they never take the id of one that came
//!   to nothing.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::{InitialVoter, parse_voters};
use vltava_client::membership::{Answer, Empty, Stage};
use vltava_protocol::types::{Uuid, host_port};

/// The host and port of a first controller.
pub(super) type Address = (String, u16);
/// For every first controller, its answer in one round of questions, or the reason why there is
/// none.
pub(super) type Round = BTreeMap<Address, Result<Answer, String>>;

/// The next step of a node with an empty disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Ask again after a pause. The text names the obstacle.
    Wait(String),
    /// Ask again at once.
    Confirm,
    /// Format for a new cluster with these voters.
    Begin(Vec<InitialVoter>),
    /// Format for this cluster; with its voters if this node is one of the first.
    Join(String, Option<Vec<InitialVoter>>),
}

/// The start-up rule of one node.
#[derive(Debug)]
pub(super) struct Machine {
    /// The identity that this node shows while it is empty.
    me: Empty,
    /// The cluster id that the operator has given, if any.
    expected: Option<String>,
    /// Whether a sole first controller is known to be this one. A shared address may lead each node to itself.
    may_be_alone: bool,
    /// The step that the last round has suggested, and that the next one must confirm.
    proposed: Option<Step>,
}

/// An address as `host:port`.
pub(super) fn address_text(address: &Address) -> String {
    let (host, port) = address;
    host_port(host, *port)
}

/// Whether the controllers of the cluster in `answer`, or its first `voters`, have one of the
/// addresses of `round`.
fn has_listed_address(round: &Round, answer: &Answer, voters: &[InitialVoter]) -> bool {
    round.keys().any(|address| {
        let (host, port) = address;
        answer.addresses.contains(&address_text(address))
            || voters.iter().any(|voter| voter.host == *host && voter.port == *port)
    })
}

impl Machine {
    pub(super) const fn new(me: Empty, expected: Option<String>, may_be_alone: bool) -> Self {
        Self { me, expected, may_be_alone, proposed: None }
    }

    /// This node's answer to others. It must be in effect before the next round begins.
    pub(super) fn stage(&self) -> Stage {
        match self.proposed {
            Some(Step::Join(..)) => Stage::Formatting,
            _ => Stage::Empty(self.me.clone()),
        }
    }

    /// Takes the answers of a round that began after the last call, and returns the next step.
    ///
    /// A step that formats the disk is returned only when two rounds in a row suggest it.
    pub(super) fn step(&mut self, round: &Round) -> Step {
        let step = self.join(round).unwrap_or_else(|| self.begin(round));
        let needs_no_confirmation = match (self.proposed.take(), &step) {
            (_, Step::Wait(_)) | (Some(Step::Join(..)), Step::Join(..)) => true,
            (proposed, step) => proposed.as_ref() == Some(step),
        };
        if needs_no_confirmation {
            return step;
        }

        self.proposed = Some(step);
        Step::Confirm
    }

    /// Returns the step if some controller is in a cluster: to join the first cluster that may be
    /// joined, or else to wait. Returns `None` if none is in a cluster.
    fn join(&self, round: &Round) -> Option<Step> {
        let members: Vec<_> = round
            .iter()
            .filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)))
            .filter(|(_, answer)| !answer.cluster_id.is_empty())
            .collect();
        // A cluster is disputed if it has no topics, while another node has earlier metadata under
        // the same cluster id. No node joins a disputed cluster, except its first voters.
        let is_disputed = members.iter().any(|(_, answer)| answer.report.is_disputed);

        let mut obstacle = None;
        for (address, answer) in &members {
            let id = &answer.cluster_id;
            let voters = parse_voters(&answer.report.voters).unwrap_or_default();
            let is_first_voter = voters.iter().any(|voter| {
                voter.id == self.me.node_id && voter.directory_id == self.me.directory_id
            });

            // An address may lead to a node of another cluster by mistake. So the cluster is
            // trusted only in three cases: the operator has given its id; a majority of the first
            // controllers is in it; or no answer names another cluster, and one of the cluster's
            // controllers advertises an address that this node has asked.
            let agreeing = members.iter().filter(|(_, other)| other.cluster_id == *id).count();
            let all_agree = agreeing == members.len();
            let is_trusted = self.expected.is_some()
                || agreeing > round.len() / 2
                || (all_agree && has_listed_address(round, answer, &voters));

            // Join, or else find the obstacle. A node that is one of the cluster's first voters
            // joins without waiting for a leader, because the election may need its vote.
            let why = if let Some(expected) = &self.expected
                && expected != id
            {
                format!("but this node's id is {expected}")
            } else if is_first_voter {
                return Some(Step::Join(id.clone(), Some(voters)));
            } else if !is_trusted && !all_agree {
                "but another controller is in another cluster".to_owned()
            } else if !is_trusted {
                "whose controllers advertise none of the addresses in \
                 controller.quorum.bootstrap.servers"
                    .to_owned()
            } else if is_disputed {
                "which is empty, while another node has earlier metadata: see docs/recovery.md"
                    .to_owned()
            } else if answer.report.has_leader {
                return Some(Step::Join(id.clone(), None));
            } else {
                "which has no leader: a majority of its voters must run, with their disks. If those are \
                 lost, see docs/recovery.md"
                    .to_owned()
            };
            // If no cluster may be joined, the first obstacle is the one that is reported.
            obstacle
                .get_or_insert(format!("{} is in the cluster {id}, {why}", address_text(address)));
        }
        obstacle.map(Step::Wait)
    }

    /// Returns the step if no controller that has answered is in a cluster.
    ///
    /// This node begins the cluster if it is the founder, and every first controller is empty and
    /// agrees on the founder. Otherwise it waits.
    fn begin(&self, round: &Round) -> Step {
        let mut voters = Vec::new();
        let mut ids = BTreeSet::new();
        for (address, answer) in round {
            let wait = |why: &str| Step::Wait(format!("{} {why}", address_text(address)));
            let empty = match answer.as_ref().map(|answer| &answer.report.stage) {
                Ok(Stage::Empty(empty)) => empty,
                Ok(_) => return wait("is about to join a cluster"),
                Err(why) => return wait(&format!("does not answer: {why}")),
            };
            if empty.founder != self.me.founder {
                return wait("has another first address in controller.quorum.bootstrap.servers");
            }
            if !ids.insert(empty.node_id) {
                return wait(&format!("is node {}, and so is another address", empty.node_id));
            }

            let (host, port) = address.clone();
            voters.push(InitialVoter {
                id: empty.node_id,
                directory_id: empty.directory_id,
                host,
                port,
            });
        }

        // The founder is the controller at the first address. That is this node if the answer from
        // there has this node's directory id.
        let founder_directory = voters.first().map_or(Uuid::ZERO, |voter| voter.directory_id);
        if founder_directory != self.me.directory_id {
            return Step::Wait(format!("{} has not begun the cluster yet", self.me.founder));
        }
        // An address that several nodes share could lead each of them to itself, and each would
        // begin a cluster. So a sole first controller must know that the address is its own.
        if voters.len() == 1 && !self.may_be_alone {
            return Step::Wait(format!(
                "the only first controller is {}, and this one advertises another address",
                self.me.founder
            ));
        }
        Step::Begin(voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::membership::Report;

    fn me(node_id: i32, disk: u8) -> Empty {
        let directory_id = Uuid::from_bytes([disk * 16 + node_id as u8; 16]);
        Empty { node_id, directory_id, founder: "c:1".to_owned() }
    }

    fn of(stage: Stage) -> Result<Answer, String> {
        Ok(Answer { report: Report { stage, ..Report::default() }, ..Answer::default() })
    }

    fn empty(node_id: i32, disk: u8) -> Result<Answer, String> {
        of(Stage::Empty(me(node_id, disk)))
    }

    /// A member of a cluster whose voters are the first disks of three nodes on `host`.
    fn member(cluster_id: &str, host: &str, has_leader: bool) -> Result<Answer, String> {
        let voters = [1, 2, 3].map(|id| format!("{id}@{host}:{id}:{}", me(id, 1).directory_id));
        let report = Report { has_leader, voters: voters.join(","), ..Report::default() };
        Ok(Answer { cluster_id: cluster_id.to_owned(), addresses: Vec::new(), report })
    }

    fn round(answers: &[Result<Answer, String>]) -> Round {
        (1..).map(|port| ("c".to_owned(), port)).zip(answers.iter().cloned()).collect()
    }

    /// The outcome of two equal rounds.
    fn twice(me: Empty, expected: Option<&str>, answers: &[Result<Answer, String>]) -> String {
        let mut machine = Machine::new(me, expected.map(str::to_owned), false);
        let first = machine.step(&round(answers));
        assert!(matches!(first, Step::Wait(_) | Step::Confirm), "{first:?}");
        match machine.step(&round(answers)) {
            Step::Wait(why) => why,
            Step::Begin(voters) => format!("begin with {}", voters.len()),
            Step::Join(id, voters) => format!("join {id} as a voter: {}", voters.is_some()),
            Step::Confirm => panic!("a third round"),
        }
    }

    #[test]
    fn only_the_founder_begins_and_only_if_all_are_empty() {
        let with = |third| twice(me(1, 1), None, &[empty(1, 1), empty(2, 1), third]);
        assert_eq!(with(empty(3, 1)), "begin with 3");
        assert_eq!(with(Err("refused".into())), "c:3 does not answer: refused");
        assert_eq!(with(of(Stage::Formatting)), "c:3 is about to join a cluster");
        assert_eq!(with(empty(2, 2)), "c:3 is node 2, and so is another address");
        let other = Empty { founder: "c:2".to_owned(), ..me(3, 1) };
        assert!(with(of(Stage::Empty(other))).contains("another first address"));
        let all = [empty(1, 1), empty(2, 1), empty(3, 1)];
        assert_eq!(twice(me(2, 1), None, &all), "c:1 has not begun the cluster yet");
        assert!(twice(me(1, 1), None, &all[..1]).contains("advertises another address"));
    }

    #[test]
    fn a_disk_that_changes_between_two_rounds_needs_a_third() {
        let mut machine = Machine::new(me(1, 1), None, false);
        assert_eq!(machine.step(&round(&[empty(1, 1), empty(2, 1)])), Step::Confirm);
        let changed = round(&[empty(1, 1), empty(2, 2)]);
        assert_eq!(machine.step(&changed), Step::Confirm);
        assert!(matches!(machine.step(&changed), Step::Begin(_)));
    }

    #[test]
    fn a_stale_answer_of_a_founder_that_has_lost_its_disk_is_not_followed() {
        let mut machine = Machine::new(me(2, 1), None, false);
        assert_eq!(machine.step(&round(&[member("X", "c", false), empty(2, 1)])), Step::Confirm);
        assert_eq!(machine.stage(), Stage::Formatting);
        assert!(matches!(machine.step(&round(&[empty(1, 2), of(machine.stage())])), Step::Wait(_)));
        assert_eq!(machine.stage(), Stage::Empty(me(2, 1)));
    }

    #[test]
    fn a_new_disk_joins_only_its_own_cluster_and_only_under_a_leader() {
        let with = |id, second, third| twice(me(1, 2), id, &[empty(1, 2), second, third]);
        let ours = || member("X", "c", true);
        let foreign = || member("Y", "elsewhere", true);
        assert_eq!(with(None, ours(), Err(String::new())), "join X as a voter: false");
        assert!(with(None, member("X", "c", false), empty(3, 1)).contains("has no leader"));
        assert!(with(None, foreign(), empty(3, 1)).contains("advertise none of the addresses"));
        assert!(with(None, foreign(), ours()).contains("another cluster"));
        assert_eq!(with(Some("X"), foreign(), ours()), "join X as a voter: false");
        assert!(with(Some("X"), foreign(), foreign()).contains("this node's id is X"));
        let first = [empty(1, 2), member("X", "c", false), empty(3, 1)];
        assert_eq!(twice(me(3, 1), None, &first), "join X as a voter: true");
    }
}
