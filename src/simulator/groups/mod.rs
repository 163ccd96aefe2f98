//! What the members of consumer groups were told, and the three demands on their coordinator.
//!
//! * **A fenced member commits nothing.** No clock tells whether a member is fenced, because each new coordinator gives
//!   it a new session. The proof is another member's commit for its partition, which was sent after its assignment had
//!   arrived, and was acknowledged. A commit without a response proves nothing.
//! * **No record is skipped.** Each record below a member's position was consumed by some member. Records may come
//!   twice: a commit can be lost or late, and a coordinator that is cut off has old offsets.
//! * **The group settles.** After all faults its members stay in one epoch, each partition has one of them, and they
//!   have consumed and committed all records.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::clients::topics;
use crate::counts::Event;
use crate::known::KnownRecords;
use crate::world::{END_MAX, World};
use vltava_protocol::types::{Offset, TopicPartition};

/// The topic that all members read. Nothing deletes or compacts its records.
pub(super) const TOPIC: &str = "apples";
/// The number of members in each group.
pub(super) const MEMBERS: usize = 3;
/// Sessions are so short that many end in a run.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.session.timeout.ms", "6000"),
];
/// A settled group stays as it is for this time, in which each member sends a heartbeat.
const STEADY: Duration = Duration::from_millis(2_500);
/// How often the groups are checked while waiting for them to settle.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The protocols. Each has one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Classic,
    /// KIP-848.
    Consumer,
}

impl Protocol {
    pub(super) const ALL: [Self; 2] = [Self::Classic, Self::Consumer];

    pub(super) const fn group(self) -> &'static str {
        match self {
            Self::Classic => "classic-group",
            Self::Consumer => "consumer-group",
        }
    }
}

/// The identity under which a member commits.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    /// Empty before the member joins.
    pub(super) id: String,
    /// The generation or the member epoch; 0 while the member has to join.
    pub(super) epoch: i32,
    /// When the assignment arrived.
    pub(super) since: Instant,
}

impl Membership {
    pub(super) fn new(id: String, epoch: i32) -> Self {
        Self { id, epoch, since: Instant::now() }
    }
}

/// One group's progress in one partition.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) consumed: BTreeSet<Offset>,
    /// The highest offset whose commit was acknowledged.
    committed: Offset,
    /// When each member id has sent its last commit that was acknowledged.
    commits: BTreeMap<String, Instant>,
}

impl Progress {
    /// The offset after the last consumed record.
    pub(super) fn next(&self) -> Offset {
        self.consumed.last().map_or(0, |last| last + 1)
    }

    /// Records that a commit was acknowledged.
    pub(super) fn confirm(&mut self, member: &Membership, sent: Instant, offset: Offset) {
        self.commits.insert(member.id.clone(), sent);
        self.committed = self.committed.max(offset);
    }

    /// Whether it is proved that another member has taken the partition over.
    pub(super) fn is_fenced(&self, member: &Membership) -> bool {
        self.commits.iter().any(|(id, sent)| *id != member.id && *sent > member.since)
    }
}

/// A further topic for the members, which is about to be deleted and brought back.
#[derive(Clone)]
pub(super) struct Undone {
    pub(super) tp: TopicPartition,
    /// The records that must not be skipped. Those of a new topic with the same name may be, as in
    /// Kafka.
    pub(super) records: BTreeMap<Offset, String>,
}

/// The epoch and the partitions of each member whose last round has succeeded, by its name.
type Assignments = BTreeMap<&'static str, (i32, Vec<TopicPartition>)>;

/// The state that the members of both groups share with the checks.
#[derive(Default)]
pub(super) struct Groups {
    progress: BTreeMap<(Protocol, TopicPartition), Progress>,
    assignments: [Assignments; 2],
    pub(super) undone: Option<Undone>,
    /// Set when all faults end. From then on no member stalls or leaves.
    pub(super) is_calm: bool,
}

impl Groups {
    pub(super) fn progress(&mut self, protocol: Protocol, tp: &TopicPartition) -> &mut Progress {
        self.progress.entry((protocol, tp.clone())).or_default()
    }

    pub(super) const fn assignments(&mut self, protocol: Protocol) -> &mut Assignments {
        &mut self.assignments[protocol as usize]
    }

    /// Returns the epoch of the group of `protocol` if it has settled: all its members are in that
    /// epoch, each of the sorted partitions `tps` has one owner, and all `known` records are
    /// consumed and committed. The error says what the group still lacks.
    fn settled(
        &mut self,
        protocol: Protocol,
        tps: &[TopicPartition],
        known: &KnownRecords,
    ) -> Result<i32, String> {
        let members = self.assignments(protocol);
        let epoch = members.values().next().map_or(0, |(epoch, _)| *epoch);
        let agreeing = members.values().filter(|(other, _)| *other == epoch).count();
        let mut owned: Vec<_> = members.values().flat_map(|(_, owned)| owned.clone()).collect();
        owned.sort_unstable();
        if agreeing < MEMBERS || owned != tps {
            return Err(format!("its members have {members:?}"));
        }

        for tp in tps {
            let Progress { consumed, committed, .. } = self.progress(protocol, tp);
            if let Some(offset) =
                known.undeleted_offsets(tp).find(|offset| !consumed.contains(offset))
            {
                return Err(format!("nobody has consumed {tp}@{offset}"));
            }
            if *committed < known.end(tp) {
                return Err(format!("{tp} is committed only up to {committed}"));
            }
        }
        Ok(epoch)
    }
}

impl World {
    /// Waits until both groups have settled (see this file's header) and have kept their epochs for
    /// a while, and reports a violation if they do not. The producers must have ended.
    pub(super) async fn settle_groups(&mut self) {
        let mut tps = topics::partitions(&self.site);
        tps.retain(|tp| tp.topic == TOPIC);

        let began = Instant::now();
        let mut last_change = began;
        let mut previous = Ok(Vec::new());
        while !self.event_log.has_findings() {
            let outcomes = Protocol::ALL.map(|protocol| self.settled_epoch(protocol, &tps));
            let epochs: Result<Vec<_>, _> = outcomes.into_iter().collect();
            if epochs != previous {
                last_change = Instant::now();
            }

            if epochs.is_ok() && last_change.elapsed() >= STEADY {
                self.event_log.count(Event::SettledGroup, Protocol::ALL.len());
                return;
            }
            if began.elapsed() >= END_MAX {
                let why = epochs
                    .err()
                    .unwrap_or_else(|| "a group does not settle: it keeps rebalancing".to_owned());
                self.event_log.report_violation(why);
                return;
            }

            previous = epochs;
            self.run_for(POLL_INTERVAL).await;
        }
    }

    /// Returns the epoch in which the group of `protocol` has settled, or the text of a finding.
    fn settled_epoch(&self, protocol: Protocol, tps: &[TopicPartition]) -> Result<i32, String> {
        let mut groups = self.shared.groups.borrow_mut();
        groups
            .settled(protocol, tps, &self.shared.known.borrow())
            .map_err(|why| format!("{} does not settle: {why}", protocol.group()))
    }
}
