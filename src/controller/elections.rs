//! Computes the changes of a partition when brokers come and go, or when an administrator asks for one: in-sync
//! replicas, eligible leader replicas (KIP-966), the leader and its epoch, the end of a reassignment. The callers
//! decide which partitions change.
//!
//! Every change of a partition is built here, except for those in `eligible`, which elect nobody. So these rules hold
//! everywhere: the leader is in sync, or there is none; in-sync replicas are replicas; no replica is both in sync and
//! merely eligible.

use std::collections::{BTreeMap, BTreeSet};

use crate::best_copy::{self, Candidate};
use vltava_metadata::delta::NO_LEADER_CHANGE;
use vltava_metadata::leader_racks::LeaderRule;
use vltava_metadata::topics::{LeaderRecoveryState, PartitionRegistration};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::log_ends::Inherited;
use vltava_protocol::ordered_start::{OrderedStart, partition_tags};
use vltava_protocol::types::{NONE, NodeId, TopicIdPartition, Uuid};
use vltava_protocol::wire::stored::metadata::PartitionChangeRecord;
use vltava_runtime::faults;

pub(crate) const NO_LEADER: NodeId = NONE;
/// The `leader_recovery_state` in a `PartitionChangeRecord` that means "unchanged".
const RECOVERY_NO_CHANGE: i8 = -1;

/// The replicas that an election may choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// The preferred leader if it is in sync, or else one in a better rack; else as `Online`.
    Preferred,
    /// The current leader while it works; else any replica that is in sync or eligible.
    Online,
    /// Any working replica, even one that may lack data, if there is no other.
    Unclean,
    /// As `Unclean`, by an operator's request.
    Forced,
}

/// The rules that follow from the feature levels and the topic's configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// Whether `eligible.leader.replicas.version` is 1 or higher.
    pub(crate) elr: bool,
    /// `min.insync.replicas`, at most the number of replicas before the change.
    pub(crate) isr_min: usize,
    /// Whether records contain the log directory of each replica.
    pub(crate) directories: bool,
    /// Whether the leader epoch must rise when the in-sync set shrinks: metadata versions below 3.6 need that.
    pub(crate) epoch_on_shrink: bool,
}

/// A change of a partition under construction. The caller edits the public fields, which start as
/// copies of the partition's state, and [`Change::build`] derives the rest.
#[doc(alias = "PartitionChangeBuilder")]
pub(crate) struct Change<'a> {
    id: TopicIdPartition,
    partition: &'a PartitionRegistration,
    rules: Rules,
    /// Orders the replicas that could lead.
    leader_rule: LeaderRule<'a>,
    /// Whether a replica may lead now, as far as its broker and its log directory are concerned.
    may_lead: Box<dyn Fn(NodeId) -> bool + 'a>,
    default_directory: Box<dyn Fn(NodeId) -> Uuid + 'a>,
    /// The replicas with their reported logs; `None` if some broker cannot report them.
    candidates: Box<dyn Fn() -> Option<Vec<Candidate>> + 'a>,
    pub(crate) election: Election,
    pub(crate) isr: Vec<NodeId>,
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) removing: Vec<NodeId>,
    pub(crate) adding: Vec<NodeId>,
    pub(crate) recovery: LeaderRecoveryState,
    /// A replica that loses its eligibility: it has stopped uncleanly, or lost its log.
    pub(crate) incomplete: Option<NodeId>,
    /// Where the records of earlier epochs end that a new leader is about to commit. Stored in the
    /// metadata, for the comparison of logs in `best_copy`.
    pub(crate) inherited: Option<Inherited>,
    /// A deletion of records that the leader reports, because a replica has missed it.
    pub(crate) ordered_start: Option<OrderedStart>,
    /// The eligible leader replicas: they left the in-sync set while it was below its minimum (KIP-966).
    elr: Vec<NodeId>,
    directories: BTreeMap<NodeId, Uuid>,
}

impl<'a> Change<'a> {
    /// Starts from `partition`. `may_lead` tells whether a replica may lead now, and
    /// `default_directory` where a broker puts a replica without an assigned directory.
    /// `candidates` gives the replicas' logs, if all report them.
    pub(crate) fn new(
        id: TopicIdPartition,
        partition: &'a PartitionRegistration,
        rules: Rules,
        leader_rule: LeaderRule<'a>,
        may_lead: Box<dyn Fn(NodeId) -> bool + 'a>,
        default_directory: Box<dyn Fn(NodeId) -> Uuid + 'a>,
        candidates: Box<dyn Fn() -> Option<Vec<Candidate>> + 'a>,
    ) -> Self {
        let directories =
            partition.replicas.iter().copied().zip(partition.directories.iter().copied());
        Self {
            id,
            partition,
            rules,
            leader_rule,
            may_lead,
            default_directory,
            candidates,
            election: Election::Online,
            isr: partition.isr.clone(),
            replicas: partition.replicas.clone(),
            removing: partition.removing_replicas.clone(),
            adding: partition.adding_replicas.clone(),
            recovery: partition.leader_recovery_state,
            incomplete: None,
            inherited: None,
            ordered_start: None,
            elr: partition.elr.clone(),
            directories: directories.collect_map(),
        }
    }

    /// Puts the replica of `broker` into `directory`.
    pub(crate) fn set_directory(&mut self, broker: NodeId, directory: Uuid) {
        self.directories.insert(broker, directory);
    }

    /// Whether the partition elects its best copy when no replica is in sync or eligible.
    pub(crate) fn compares_logs(&self) -> bool {
        (self.candidates)().is_some()
    }

    /// Completes a reassignment if possible, elects a leader if needed, and returns the record with
    /// all differences from the current partition. `None` if nothing changes.
    pub(crate) fn build(mut self) -> Option<PartitionChangeRecord> {
        let mut record = unchanged(self.id);
        self.complete_reassignment();
        // Update the eligible leader replicas (ELR) before the election, which may choose one.
        self.populate_elr();
        self.elect(&mut record);

        let removes_replica = !contains_all(&self.replicas, &self.partition.replicas);
        if record.leader == NO_LEADER_CHANGE && removes_replica {
            // Raise the leader epoch, by naming the same leader, to fence a replica that is removed.
            record.leader = self.partition.leader;
        }
        // Each `record_…` call copies fields into `record` if they have changed.
        self.record_isr_and_elr(&mut record);
        let shrinks_isr =
            record.isr.as_ref().is_some_and(|isr| !contains_all(isr, &self.partition.isr));
        if self.rules.epoch_on_shrink && record.leader == NO_LEADER_CHANGE && shrinks_isr {
            // Old metadata versions need a new leader epoch whenever the in-sync set shrinks.
            record.leader = self.partition.leader;
        }

        self.record_last_leader(&mut record);
        self.record_assignment(&mut record);
        if self.recovery != self.partition.leader_recovery_state {
            record.leader_recovery_state = self.recovery.code();
        }
        // Kafka's record has no fields for the leader's reports, so new ones travel in tagged fields
        // that Kafka ignores.
        record.unknown_tags = partition_tags(
            self.inherited.filter(|inherited| Some(*inherited) != self.partition.inherited),
            self.ordered_start.filter(|start| Some(*start) > self.partition.ordered_start),
        );

        self.assert_invariants(&record);
        (!is_noop(&record)).then_some(record)
    }

    /// Asserts the invariants in this file's header, for the partition after `record`.
    fn assert_invariants(&self, record: &PartitionChangeRecord) {
        let before = self.partition;
        let isr = record.isr.as_ref().unwrap_or(&before.isr);
        let elr = record.eligible_leader_replicas.as_ref().unwrap_or(&before.elr);
        let replicas = record.replicas.as_ref().unwrap_or(&before.replicas);
        let leader = if record.leader == NO_LEADER_CHANGE { before.leader } else { record.leader };

        debug_assert!(
            leader == NO_LEADER || isr.contains(&leader),
            "the leader {leader} of {:?} is not in the in-sync set {isr:?}",
            self.id
        );
        debug_assert!(
            contains_all(replicas, isr),
            "the in-sync set {isr:?} is not a subset of the replicas {replicas:?} of {:?}",
            self.id
        );
        debug_assert!(
            !elr.iter().any(|node| isr.contains(node)),
            "the eligible set {elr:?} overlaps the in-sync set {isr:?}"
        );
        debug_assert!(
            contains_all(replicas, elr),
            "the eligible set {elr:?} is not a subset of the replicas {replicas:?} of {:?}",
            self.id
        );
    }

    /// Completes a reassignment if all new replicas are in sync, by dropping the replicas to
    /// remove. If the partition gets fewer replicas than before, all remaining replicas must be in
    /// sync.
    fn complete_reassignment(&mut self) {
        if self.removing.is_empty() && self.adding.is_empty() {
            return;
        }

        let isr = without(&self.isr, &self.removing);
        let replicas = without(&self.replicas, &self.removing);
        let added = without(&self.adding, &self.removing);
        // Unless the replica count shrinks, only added replicas must be in sync: a dead one must not block the move.
        let needed = if self.adding.len() < self.removing.len() { &replicas } else { &added };
        if isr.is_empty() || replicas.is_empty() || !contains_all(&isr, needed) {
            return;
        }
        // A replica that an earlier target has added stays as long as writes depend on it.
        let has_stand_in = added.len() < self.adding.len();
        if has_stand_in && isr.len() < self.rules.isr_min.min(replicas.len()) {
            return;
        }
        // A replica in sync that cannot lead may lack records, which must not go with the others.
        let can_lead = |nodes: &[NodeId]| nodes.iter().any(|node| (self.may_lead)(*node));
        if !can_lead(&isr) && can_lead(&self.isr) {
            return;
        }

        self.isr = isr;
        self.replicas = replicas;
        self.removing.clear();
        self.adding.clear();
    }

    /// The replicas that must be in sync for writes with acks=all: `min.insync.replicas`, capped at the
    /// replication factor. Replicas that are being added do not count for that.
    pub(crate) fn in_sync_required(&self) -> usize {
        // Kafka's controller counts them. The random histories show that our leaders are safe with it.
        let uncounted =
            if faults::is_planted("as-kafka-controller") { 0 } else { self.adding.len() };
        self.rules.isr_min.min(self.replicas.len().saturating_sub(uncounted))
    }

    /// Updates the eligible leader replicas. A replica that leaves an in-sync set below its minimum still has all
    /// committed records, because no write was acknowledged without it.
    fn populate_elr(&mut self) {
        if !self.rules.elr {
            return;
        }
        if self.isr.len() >= self.in_sync_required() {
            self.elr.clear();
            return;
        }

        let candidates: BTreeSet<NodeId> =
            self.elr.iter().chain(&self.partition.isr).copied().collect();
        self.elr = candidates
            .into_iter()
            .filter(|replica| {
                self.replicas.contains(replica)
                    && !self.isr.contains(replica)
                    && self.incomplete != Some(*replica)
            })
            .collect();
    }

    /// Elects the leader, and puts it into `record` if it is not the current one.
    fn elect(&mut self, record: &mut PartitionChangeRecord) {
        let (leader, unclean) = self.find_leader();
        if leader == self.partition.leader {
            return;
        }

        // The new leader was merely eligible. Now it is the only replica in sync.
        if self.elr.contains(&leader) {
            self.isr = vec![leader];
            // If `min.insync.replicas` is 1, the new leader commits records alone, so the other eligible replicas will
            // lack them.
            let commits_alone = self.in_sync_required() <= 1;
            self.elr.retain(|&replica| replica != leader && !commits_alone);
        }

        record.leader = leader;
        // The leader may lack committed records. Followers truncate their logs to match it, and the partition is marked
        // as recovering.
        if unclean {
            record.isr = Some(vec![leader]);
            self.recovery = LeaderRecoveryState::Recovering;
        }
    }

    /// Returns the new leader, or `NO_LEADER`, and `true` if the election is unclean, which means
    /// that this leader may lack committed records.
    ///
    /// A *clean* leader is an available replica that is in sync, or eligible (KIP-966) while none
    /// is in sync. The choices are, in this order:
    ///
    /// 1. In a preferred election, the best clean replica, if it is worth a change of the leader.
    /// 2. The present leader if it is clean, or else the best clean replica.
    /// 3. The replica with the best log, if all brokers can report the ends of their logs.
    /// 4. If they cannot, the replica that Kafka would choose.
    ///
    /// The chosen racks (`leader.racks`) only say which clean replica is the best. They never keep a
    /// partition without a leader, and never count against a replica that has more records.
    fn find_leader(&self) -> (NodeId, bool) {
        if self.election == Election::Preferred
            && let Some(best) = self.best_clean_leader()
            && self.is_worth_electing(best)
        {
            return (best, false);
        }
        // Keep the leader if possible: a change makes every client look for the new one.
        if self.is_clean_leader(self.partition.leader) {
            return (self.partition.leader, false);
        }
        if let Some(online) = self.best_clean_leader() {
            return (online, false);
        }

        // No available replica is known to have all committed records. Compare the logs if
        // possible.
        let allows_unclean = matches!(self.election, Election::Unclean | Election::Forced);
        // A deliberate bug, which the simulator must find: skip the comparison.
        let skips_comparison = allows_unclean && faults::is_planted("disaster-first-replica-leads");
        if let Some(mut candidates) = (self.candidates)()
            && !skips_comparison
        {
            candidates.retain(|candidate| self.replicas.contains(&candidate.id));
            for candidate in &mut candidates {
                let id = candidate.id;
                candidate.is_complete = self.isr.contains(&id) || self.elr.contains(&id);
                candidate.is_serving = (self.may_lead)(id);
            }
            let best = best_copy::choose(&candidates, self.election);
            // Even the best log may lack committed records, so its election counts as unclean.
            return (best.unwrap_or(NO_LEADER), best.is_some());
        }

        // Otherwise Kafka's rules apply: the last known leader, or in an unclean election any
        // working replica, even though it may lack committed records.
        if let Some(last) = self.last_known_leader() {
            return (last, true);
        }
        match self.replicas.iter().copied().find(|&replica| (self.may_lead)(replica)) {
            Some(working) if allows_unclean => (working, true),
            _ => (NO_LEADER, false),
        }
    }

    /// The first clean replica in the best rack that has one.
    fn best_clean_leader(&self) -> Option<NodeId> {
        let replicas = self.replicas.iter().copied();
        self.leader_rule.best(replicas.filter(|&replica| self.is_clean_leader(replica)))
    }

    /// Whether a preferred election is to replace a working leader by `replica`. While the preferred
    /// leader is away, only a better rack is worth that.
    fn is_worth_electing(&self, replica: NodeId) -> bool {
        let rule = &self.leader_rule;
        let is_preferred = rule.preferred(&self.replicas) == Some(replica);
        is_preferred || rule.rank(replica) < rule.rank(self.partition.leader)
    }

    /// Whether the replica has all committed records and may lead. Eligible replicas count only if none is in sync.
    fn is_clean_leader(&self, replica: NodeId) -> bool {
        let is_complete = if self.isr.is_empty() {
            self.elr.contains(&replica)
        } else {
            self.isr.contains(&replica)
        };
        is_complete && (self.may_lead)(replica)
    }

    /// Without in-sync and eligible replicas, Kafka elects the last known leader (KIP-966, "balanced").
    fn last_known_leader(&self) -> Option<NodeId> {
        if !self.rules.elr || !self.elr.is_empty() || !self.isr.is_empty() {
            return None;
        }
        match self.partition.last_known_elr.as_slice() {
            &[last] if (self.may_lead)(last) => Some(last),
            _ => None,
        }
    }

    /// Puts the in-sync set and the eligible set into `record`, if they have changed.
    fn record_isr_and_elr(&mut self, record: &mut PartitionChangeRecord) {
        // `record.isr` is already set only after an unclean election, which ends all eligibility.
        if record.isr.is_some() || !self.rules.elr {
            self.elr.clear();
        }
        if self.elr != self.partition.elr {
            record.eligible_leader_replicas = Some(self.elr.clone());
        }

        // Without eligible leader replicas, the last in-sync replica stays in the set even if its broker is dead,
        // because the set is the only record of which replica has the data. If that replica may have lost records, or
        // is removed, the logs must be compared instead.
        let is_in_doubt = (self.incomplete.is_some() && self.replicas.len() > 1)
            || !contains_all(&self.replicas, &self.partition.isr);
        let may_be_empty =
            self.rules.elr || !self.isr.is_empty() || (is_in_doubt && self.compares_logs());
        if record.isr.is_none() && may_be_empty && self.isr != self.partition.isr {
            record.isr = Some(self.isr.clone());
        }
    }

    /// Remembers the last leader while the partition has none, and forgets it once there is a new
    /// one.
    fn record_last_leader(&self, record: &mut PartitionChangeRecord) {
        if !self.rules.elr {
            return;
        }
        if record.leader == NO_LEADER && self.partition.last_known_elr.is_empty() {
            record.last_known_elr = Some(vec![self.partition.leader]);
        } else if record.leader >= 0 && !self.partition.last_known_elr.is_empty() {
            record.last_known_elr = Some(Vec::new());
        }
    }

    /// Puts the replicas, their directories and the state of a reassignment into `record`, as far
    /// as they have changed.
    fn record_assignment(&self, record: &mut PartitionChangeRecord) {
        if !self.replicas.is_empty() {
            if self.rules.directories {
                let directories: Vec<Uuid> =
                    self.replicas.iter().map(|&replica| self.directory(replica)).collect();
                if directories != self.partition.directories {
                    record.directories = Some(directories);
                }
            }
            if self.replicas != self.partition.replicas {
                record.replicas = Some(self.replicas.clone());
            }
        }
        if self.removing != self.partition.removing_replicas {
            record.removing_replicas = Some(self.removing.clone());
        }
        if self.adding != self.partition.adding_replicas {
            record.adding_replicas = Some(self.adding.clone());
        }
    }

    fn directory(&self, replica: NodeId) -> Uuid {
        match self.directories.get(&replica) {
            Some(&directory) => directory,
            None => (self.default_directory)(replica),
        }
    }
}

/// An empty `PartitionChangeRecord`, which changes nothing.
pub(crate) fn unchanged(id: TopicIdPartition) -> PartitionChangeRecord {
    PartitionChangeRecord {
        topic_id: id.topic_id,
        partition_id: id.partition,
        leader: NO_LEADER_CHANGE,
        leader_recovery_state: RECOVERY_NO_CHANGE,
        ..Default::default()
    }
}

fn contains_all(nodes: &[NodeId], subset: &[NodeId]) -> bool {
    subset.iter().all(|node| nodes.contains(node))
}

/// The entries of `nodes` that are not in `excluded`, in their order.
pub(crate) fn without(nodes: &[NodeId], excluded: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !excluded.contains(node)).collect()
}

fn is_noop(record: &PartitionChangeRecord) -> bool {
    record.isr.is_none()
        && record.eligible_leader_replicas.is_none()
        && record.last_known_elr.is_none()
        && record.leader == NO_LEADER_CHANGE
        && record.replicas.is_none()
        && record.removing_replicas.is_none()
        && record.adding_replicas.is_none()
        && record.leader_recovery_state == RECOVERY_NO_CHANGE
        && record.directories.is_none()
        && record.unknown_tags.is_empty()
}
