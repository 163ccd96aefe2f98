//! Chooses the leader of a partition that has no in-sync or eligible replica to lead it, by comparing the logs.
//!
//! The metadata asks the question: a broker that sees one of its partitions without a leader adds the end of its log to
//! every heartbeat. The answers are soft state, and count only for their leader epoch and broker epoch.
//!
//! | election | waits for | chooses |
//! |---|---|---|
//! | ordinary | all replicas, and the broker of the best copy | the best copy |
//! | `unclean.leader.election.enable` | the brokers that serve, and a moment after a start | the best that serves |
//! | an operator's | the brokers that serve | the best that serves |

use std::collections::BTreeMap;

use crate::brokers::BrokerTransition;
use crate::elections::{Election, NO_LEADER};
use crate::machine::Machine;
use vltava_metadata::support::RECOVERY;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::log_ends::{self, Holding, Report};
use vltava_protocol::types::{Millis, NodeId, TopicIdPartition};
use vltava_protocol::wire::messages::broker_heartbeat::BrokerHeartbeatRequest;
use vltava_raft::events::VersionedRecord;
use vltava_runtime::faults;

/// How long a broker waits for the others after its start, before it leads without their answers. Brokers that have
/// lost power together return together, and the first is not the best.
const START_MS: Millis = 3_000;

/// The latest report of each broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Answers(BTreeMap<NodeId, Answer>);

#[derive(Clone, Debug)]
struct Answer {
    broker_epoch: i64,
    /// The times of the first and the latest heartbeat in that epoch.
    heard: [Millis; 2],
    report: Report,
}

impl Answers {
    /// Drops the report of a broker that is gone.
    pub(crate) fn forget(&mut self, broker: NodeId) {
        self.0.remove(&broker);
    }
}

/// One replica in an election.
#[derive(Clone, Copy, Debug)]
#[doc(alias = "UncleanRecoveryManager")]
pub(crate) struct Candidate {
    pub(crate) id: NodeId,
    /// None until its broker has answered.
    pub(crate) holding: Option<Holding>,
    /// Whether its broker has run for [`START_MS`].
    pub(crate) has_waited: bool,
    /// Whether it is in sync or eligible.
    pub(crate) is_complete: bool,
    /// Whether its broker and its log directory serve.
    pub(crate) may_lead: bool,
}

/// The leader by the table in this file's header; none while the election must wait.
pub(crate) fn choose(all: &[Candidate], election: Election) -> Option<NodeId> {
    let own_end = |one: &Candidate| one.holding?.end();
    let end = |one: &Candidate| Some(own_end(one)?.among(all.iter().filter_map(own_end)));
    let can_serve = |one: &Candidate| matches!(one.holding, Some(Holding::Log(_)));
    let serving: Vec<_> = all.iter().filter(|one| one.may_lead).collect();
    // Of equal copies the first in the list wins, which is the preferred leader.
    let best = **serving.iter().rev().max_by_key(|one| (end(one), can_serve(one)))?;
    let have_all_answered =
        all.iter().all(|one| one.holding.is_some_and(|it| it != Holding::Unknown));
    let is_best_of_all = have_all_answered
        && end(&best).is_some()
        && all.iter().all(|one| end(one) <= end(&best))
        // A complete replica is about to be elected in the ordinary way.
        && !all.iter().any(|one| one.is_complete && can_serve(one));
    let is_best_serving = match best.holding {
        None => serving.len() == 1,
        Some(_) => end(&best).is_some() && serving.iter().all(|one| one.holding.is_some()),
    };
    let may_lose =
        election == Election::Forced || (election == Election::Unclean && best.has_waited);
    (all.len() == 1 || is_best_of_all || (may_lose && is_best_serving)).then_some(best.id)
}

impl Machine {
    /// The replicas of a partition with their answers; none if one of them cannot answer, so that Kafka's rules apply.
    pub(crate) fn candidates(
        &self,
        id: TopicIdPartition,
        partition: &PartitionRegistration,
    ) -> Option<Vec<Candidate>> {
        let candidate = |&node: &NodeId| {
            let epoch = self.broker(node).map(|broker| broker.epoch);
            if (epoch.is_some() && !RECOVERY.is_on_broker(self.image(), node))
                || faults::is_planted("disaster-last-leader-leads")
            {
                return None;
            }
            let answer = self.answers.0.get(&node).filter(|it| Some(it.broker_epoch) == epoch);
            let entry = answer.and_then(|answer| answer.report.get(&id));
            Some(Candidate {
                id: node,
                holding: entry.filter(|it| it.0 == partition.leader_epoch).map(|it| it.1),
                has_waited: answer.is_some_and(|it| it.heard[1] - it.heard[0] >= START_MS),
                is_complete: false,
                may_lead: false,
            })
        };
        partition.replicas.iter().map(candidate).collect()
    }

    /// Keeps the report in a registered broker's heartbeat, as far as it concerns its partitions without a leader.
    pub(crate) fn keep_answers(&mut self, request: &BrokerHeartbeatRequest, now: Millis) {
        let node = request.broker_id;
        let broker_epoch = request.broker_epoch;
        let report = log_ends::reported(&request.unknown_tags).filter(|(id, _)| {
            self.partition(*id).is_some_and(|(_, it)| it.leader == NO_LEADER && it.is_replica(node))
        });
        let earlier = self.answers.0.get(&node).filter(|it| it.broker_epoch == broker_epoch);
        let heard = [earlier.map_or(now, |earlier| earlier.heard[0]), now];
        self.answers.0.insert(node, Answer { broker_epoch, heard, report: report.collect_map() });
    }

    /// Holds the elections that a broker's report makes possible.
    pub(crate) fn elect_reported(&self, node: NodeId, records: &mut Vec<VersionedRecord>) {
        let ids = self.answers.0.get(&node).into_iter().flat_map(|answer| answer.report.keys());
        self.update_partitions(ids.copied().collect(), BrokerTransition::default(), records);
    }
}
