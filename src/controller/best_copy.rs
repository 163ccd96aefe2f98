//! Chooses the leader of a partition that has no in-sync or eligible replica to lead it, by comparing the logs.
//!
//! The controller sends no request for this. A broker that sees in the metadata that one of its
//! partitions has no leader adds the end of its log to every heartbeat. These reports are soft
//! state, and count only for their leader epoch and broker epoch.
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
use vltava_protocol::log_ends::{self, Holding, LogEnd, Report};
use vltava_protocol::types::{Millis, NodeId, TopicIdPartition};
use vltava_protocol::wire::messages::broker_heartbeat::BrokerHeartbeatRequest;
use vltava_raft::events::VersionedRecord;
use vltava_runtime::faults;

/// How long after its start a broker must wait for the other replicas' reports, before it may win
/// an unclean election. Brokers that have lost power together return together, and the first to
/// return need not have the best copy.
const START_MS: Millis = 3_000;

/// The latest report of each broker.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogReports(BTreeMap<NodeId, BrokerReport>);

#[derive(Clone, Debug)]
struct BrokerReport {
    broker_epoch: i64,
    /// The time of the first heartbeat in that epoch.
    first_heard: Millis,
    /// The time of the latest heartbeat.
    last_heard: Millis,
    report: Report,
}

impl LogReports {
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
    /// What the broker has reported about its log of the partition; `None` until it has reported.
    pub(crate) holding: Option<Holding>,
    /// Whether its broker has run for [`START_MS`].
    pub(crate) has_run_long_enough: bool,
    /// Whether it is in sync or eligible.
    pub(crate) is_complete: bool,
    /// Whether its broker and its log directory serve.
    pub(crate) is_serving: bool,
}

impl Candidate {
    /// The reported end of the replica's log; `None` without a report or without a log.
    fn reported_end(&self) -> Option<LogEnd> {
        self.holding?.end()
    }

    /// The end of the replica's log, in the form in which it is compared with those of
    /// `candidates`.
    fn comparable_end(&self, candidates: &[Self]) -> Option<LogEnd> {
        Some(self.reported_end()?.among(candidates.iter().filter_map(Self::reported_end)))
    }

    /// Whether the broker has reported a log that it can serve.
    fn has_usable_log(&self) -> bool {
        matches!(self.holding, Some(Holding::Log(_)))
    }
}

/// Chooses the leader among all replicas of a partition, by the table in this file's header.
/// The *best copy* is the log with the highest last leader epoch, and then the highest end offset.
/// Returns `None` while the election must wait.
///
/// A replica *serves* if its broker and its disk work. Its `holding` is what its
/// broker has reported about the log, or `None` before the report. The best copy among the replicas
/// that serve wins in three cases:
///
/// - It is the partition's only replica.
/// - All replicas have reported, and none has a better log.
/// - The election may lose records, and all replicas that serve have reported, or only one serves.
pub(crate) fn choose(candidates: &[Candidate], election: Election) -> Option<NodeId> {
    let log_end = |candidate: &Candidate| candidate.comparable_end(candidates);

    // Only a replica whose broker and disk work can win. `max_by_key` returns the last of equal
    // copies, so the list is reversed to favour the preferred leader.
    let serving: Vec<_> = candidates.iter().filter(|candidate| candidate.is_serving).collect();
    let best = **serving
        .iter()
        .rev()
        .max_by_key(|candidate| (log_end(candidate), candidate.has_usable_log()))?;

    // Any election may choose a copy if all replicas have reported, and none has a better log.
    let have_all_reported = candidates
        .iter()
        .all(|candidate| candidate.holding.is_some_and(|holding| holding != Holding::Unknown));
    // An in-sync or eligible replica with a usable log is about to be elected in the ordinary way.
    let has_complete_replica =
        candidates.iter().any(|candidate| candidate.is_complete && candidate.has_usable_log());
    let is_best_of_all = have_all_reported
        && log_end(&best).is_some()
        && candidates.iter().all(|candidate| log_end(candidate) <= log_end(&best))
        && !has_complete_replica;

    // An election that may lose records compares only the brokers that serve. It waits for their
    // reports, unless there is only one such broker and so nothing to compare.
    let is_best_serving = match best.holding {
        None => serving.len() == 1,
        Some(_) => {
            log_end(&best).is_some() && serving.iter().all(|candidate| candidate.holding.is_some())
        }
    };
    // `Forced` is an operator's election. An automatic unclean election waits until the winner's
    // broker has run for `START_MS`: after a power loss the brokers return together, and the first
    // to return need not have the best copy.
    let may_lose_records =
        election == Election::Forced || (election == Election::Unclean && best.has_run_long_enough);

    let is_only_replica = candidates.len() == 1;
    (is_only_replica || is_best_of_all || (may_lose_records && is_best_serving)).then_some(best.id)
}

impl Machine {
    /// The replicas of a partition with their reports. `None` if the broker of some replica does
    /// not support such reports: then Kafka's rules apply. The caller sets `is_complete` and
    /// `is_serving`, which depend on the election.
    pub(crate) fn candidates(
        &self,
        id: TopicIdPartition,
        partition: &PartitionRegistration,
    ) -> Option<Vec<Candidate>> {
        let mut candidates = Vec::with_capacity(partition.replicas.len());
        for &node in &partition.replicas {
            let broker_epoch = self.broker(node).map(|broker| broker.epoch);
            let is_registered = broker_epoch.is_some();
            let cannot_report = is_registered && !RECOVERY.is_on_broker(self.image(), node);
            // `is_planted` switches on a deliberate bug, which the simulator must find.
            if cannot_report || faults::is_planted("disaster-last-leader-leads") {
                return None;
            }

            // A report counts only if it is from the broker's current incarnation, and was made in
            // the partition's current leader epoch. Otherwise the log may have changed since.
            let current_reports = self
                .log_reports
                .0
                .get(&node)
                .filter(|current_reports| Some(current_reports.broker_epoch) == broker_epoch);
            let holding = current_reports
                .and_then(|current_reports| current_reports.report.get(&id))
                .filter(|(leader_epoch, _)| *leader_epoch == partition.leader_epoch)
                .map(|(_, holding)| *holding);
            candidates.push(Candidate {
                id: node,
                holding,
                has_run_long_enough: current_reports.is_some_and(|current_reports| {
                    current_reports.last_heard - current_reports.first_heard >= START_MS
                }),
                is_complete: false,
                is_serving: false,
            });
        }
        Some(candidates)
    }

    /// Keeps the report in a registered broker's heartbeat, as far as it concerns its partitions without a leader.
    pub(crate) fn store_log_report(&mut self, request: &BrokerHeartbeatRequest, now: Millis) {
        let node = request.broker_id;
        let broker_epoch = request.broker_epoch;
        let report = log_ends::reported(&request.unknown_tags)
            .filter(|(id, _)| {
                self.partition(*id).is_some_and(|(_, partition)| {
                    partition.leader == NO_LEADER && partition.is_replica(node)
                })
            })
            .collect_map();
        let earlier =
            self.log_reports.0.get(&node).filter(|earlier| earlier.broker_epoch == broker_epoch);
        let first_heard = earlier.map_or(now, |earlier| earlier.first_heard);
        self.log_reports
            .0
            .insert(node, BrokerReport { broker_epoch, first_heard, last_heard: now, report });
    }

    /// Holds the elections that a broker's report makes possible.
    pub(crate) fn elect_reported(&self, node: NodeId, records: &mut Vec<VersionedRecord>) {
        let ids = self.log_reports.0.get(&node).into_iter().flat_map(|latest| latest.report.keys());
        self.update_partitions(ids.copied().collect(), BrokerTransition::default(), records);
    }
}
