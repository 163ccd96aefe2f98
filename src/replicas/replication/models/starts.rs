//! A model of three replicas whose oldest records disappear, rightly or by a fault.
//!
//! A Kafka follower adopts its leader's log start offset without question, so a leader that has
//! lost its oldest segments makes all replicas delete theirs. A Vltava leader also says why its
//! log starts where it does ([`Removals`]):
//!
//! * The *explained start* is how far retention or a command has deleted records. If the log starts
//!   later than that, the records in between were lost.
//! * The *ordered start* is how far a command, such as DeleteRecords, has deleted records.
//!
//! The real functions of [`crate::starts`] decide what a follower does with this information, and
//! the model calls them in the same order as `follower_start` does. The search (see the parent
//! module) checks that no follower deletes records that should stay, that a loss raises an alarm,
//! and that no replica joins the in-sync set without records that it could have copied.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::starts::{Fate, OwnRules, adopted_start, explained_start, fate};
use vltava_log::removals::Removals;
use vltava_protocol::types::Offset;
use vltava_testing::search::{Model, finds, holds};

/// One event in a history. A `usize` is the index of a replica.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// All replicas in sync get a record.
    Write,
    /// A DeleteRecords request deletes the leader's oldest record.
    DeleteRecords,
    /// The oldest record passes the topic's retention.
    Age,
    /// A replica's retention deletes its oldest record, which has expired.
    Retain(usize),
    /// A wrong clock or setting lets one replica's retention delete a record too early.
    RetainEarly(usize),
    /// A follower handles one response, and joins the in-sync set if it may.
    Fetch(usize),
    /// A follower that is in sync becomes the leader.
    Elect(usize),
    /// A replica restarts with all its records.
    Restart(usize),
    /// A replica restarts without its oldest record. A leader does so only if no other is in sync.
    LoseOldest(usize),
}

/// What leaders tell their followers about the reasons for their log start offset.
#[derive(Clone, Copy, Default, PartialEq)]
enum LeaderReport {
    /// The true explained start and ordered start.
    #[default]
    Reasons,
    /// No reasons, as with Kafka and earlier releases.
    Nothing,
    /// A deliberate bug: every start is reported as if a command had ordered it.
    AllIsOrdered,
}

/// A replica, which has the records from `start` up to `end`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Replica {
    is_leader: bool,
    is_out_of_sync: bool,
    start: Offset,
    end: Offset,
    /// The replica knows why the records before this offset are gone. It has lost those from here
    /// to `start`.
    explained_start: Offset,
    /// The replica knows that a command has deleted the records before this offset.
    ordered_start: Offset,
    /// Whether its next fetch asks for the records that are missing before its start.
    asks_for_lost_records: bool,
}

impl Replica {
    /// Deletes the records before `start` on purpose, so that the new start is explained.
    fn advance_start(&mut self, start: Offset) {
        if start > self.start {
            self.start = start;
            self.explained_start = start;
        }
    }

    /// Whether the log starts later than the replica can explain.
    fn has_lost_records(self) -> bool {
        self.explained_start < self.start
    }

    /// Begins to work in a leader epoch. A follower that is out of sync and has lost records will
    /// ask the leader for them.
    fn begin_epoch(&mut self) {
        self.asks_for_lost_records = self.is_out_of_sync && self.has_lost_records();
    }
}

/// The state of the replicas, and the truth against which their decisions are checked.
#[derive(Clone, Default)]
struct World {
    /// How many records may be written in a history.
    records_max: Offset,
    /// How many more restarts and early deletions there may be.
    faults_left: u8,
    /// Whether the topic is only compacted, and so has neither retention nor DeleteRecords.
    only_compacts: bool,
    leader_report: LeaderReport,
    replicas: [Replica; 3],
    /// The records before this offset have passed the topic's retention.
    expired_to: Offset,
    /// The records before this offset may be deleted for good: they have expired, or a command has
    /// deleted them.
    deletable_to: Offset,
    /// The highest offset to which any replica has deleted on purpose, even if too early. A record
    /// that is missing from here on was lost.
    deleted_on_purpose_to: Offset,
}

impl World {
    fn new(records_max: Offset, faults_left: u8) -> Self {
        let mut world = Self { records_max, faults_left, ..Self::default() };
        world.replicas[0].is_leader = true;
        world
    }

    fn leader_index(&self) -> usize {
        self.replicas.iter().position(|replica| replica.is_leader).expect("one leads")
    }

    fn leader(&self) -> Replica {
        self.replicas[self.leader_index()]
    }

    /// Returns the reasons for its start that the leader puts into a fetch response, if any.
    fn leader_reasons(&self) -> Option<Removals> {
        let leader = self.leader();
        let (explained_start, ordered_start) = match self.leader_report {
            LeaderReport::Reasons => (leader.explained_start, leader.ordered_start),
            LeaderReport::Nothing => return None,
            LeaderReport::AllIsOrdered => (leader.start, leader.start),
        };
        Some(Removals {
            start: leader.start,
            explained_start,
            ordered_start,
            // No log of the model comes from an earlier release, so every deletion was seen.
            deleted_start: explained_start,
            ..Removals::default()
        })
    }

    /// Returns what the topic's settings would do with the records of `follower` before `end`.
    fn follower_rules(&self, follower: Replica, end: Offset) -> OwnRules {
        if end <= self.expired_to.max(follower.start) {
            OwnRules::Delete
        } else if self.only_compacts {
            OwnRules::KeepAll
        } else {
            OwnRules::Keep
        }
    }

    /// Lets the real [`fate`] decide how `follower` gets rid of its records before `end`, which the
    /// leader lacks. Panics if that is too careless for what really happened to the records.
    fn check_removal(&self, follower: Replica, end: Offset) {
        let decision = fate(end, self.leader_reasons(), || self.follower_rules(follower, end));
        let (allowed_to, violation) = match decision {
            Fate::Deleted => (self.deletable_to, "a follower deletes records that should stay"),
            Fate::Delayed => (self.deleted_on_purpose_to, "lost records raise no alarm"),
            // To keep the records on the disk and raise an alarm is always safe.
            Fate::SetAside => return,
        };
        assert!(end <= allowed_to.max(follower.start), "{violation}");
    }

    /// Returns the state of `follower` after it has handled one fetch response of the leader.
    fn after_fetch(&self, mut follower: Replica) -> Replica {
        // A follower asks for its lost records only once in an epoch.
        let fetches_lost_records = follower.asks_for_lost_records && follower.has_lost_records();
        follower.asks_for_lost_records = false;

        if fetches_lost_records {
            return self.after_asking_for_lost_records(follower);
        }
        if follower.end < self.leader().start {
            // The fetch offset is out of range: the whole log lies before the leader's start.
            self.check_removal(follower, follower.end);
            return self.emptied(follower);
        }
        self.after_ordinary_fetch(follower)
    }

    /// Returns how far `follower` knows, with the leader's response, that a command has deleted records.
    fn known_ordered_start(&self, follower: Replica) -> Offset {
        self.leader_reasons().map_or(0, |reasons| reasons.ordered_start).max(follower.ordered_start)
    }

    /// Returns `follower` after it has emptied its log, to copy the leader's from its start.
    fn emptied(&self, follower: Replica) -> Replica {
        let start = self.leader().start;
        Replica {
            start,
            end: start,
            explained_start: adopted_start(start, self.leader_reasons()),
            ordered_start: self.known_ordered_start(follower).min(start),
            ..follower
        }
    }

    /// Returns `follower` after the leader has answered its request for the records that it has lost.
    fn after_asking_for_lost_records(&self, mut follower: Replica) -> Replica {
        let leader = self.leader();
        if leader.start < follower.start {
            // The leader has some of the lost records.
            return self.emptied(follower);
        }
        // The leader lacks them too, and may know a reason.
        follower.explained_start = explained_start(
            follower.start,
            follower.explained_start,
            leader.start,
            self.leader_reasons(),
        );
        follower
    }

    /// Returns `follower` after it has appended the leader's next record, if there is one, and has
    /// adopted the leader's start as far as the leader can explain it.
    fn after_ordinary_fetch(&self, mut follower: Replica) -> Replica {
        let leader = self.leader();
        let reasons = self.leader_reasons();
        let adopted = adopted_start(leader.start, reasons);

        // A follower that has caught up joins the in-sync set.
        if follower.end == leader.end && follower.is_out_of_sync {
            follower.is_out_of_sync = false;
            assert!(
                follower.start <= leader.start.max(self.deleted_on_purpose_to),
                "a replica joins without old records"
            );
        }
        follower.explained_start =
            explained_start(follower.start, follower.explained_start, leader.start, reasons);
        // A response has at most one record.
        follower.end = leader.end.min(follower.end + 1);
        if adopted > follower.start {
            self.check_removal(follower, adopted);
            follower.ordered_start = self.known_ordered_start(follower).min(adopted);
            follower.advance_start(adopted);
        }
        follower
    }

    /// Restarts a replica. A follower leaves the in-sync set, and a leader begins a new epoch.
    fn restart(&mut self, index: usize) {
        self.faults_left -= 1;
        let replica = &mut self.replicas[index];
        // The ordered start is not synced, so a power failure may lose it.
        replica.ordered_start = 0;
        replica.is_out_of_sync = !replica.is_leader;
        if replica.is_leader {
            self.replicas.iter_mut().for_each(Replica::begin_epoch);
        } else {
            replica.begin_epoch();
        }
    }

    /// Deletes a replica's oldest record on purpose, and returns its new start.
    fn delete_oldest(&mut self, index: usize) -> Offset {
        let start = self.replicas[index].start + 1;
        self.replicas[index].advance_start(start);
        self.deleted_on_purpose_to = self.deleted_on_purpose_to.max(start);
        start
    }
}

impl Model for World {
    type Step = Step;

    /// Lists the steps that can happen in this state.
    fn steps(&self) -> Vec<Step> {
        let leader = self.leader();
        let topic_deletes = !self.only_compacts;
        let may_fail = self.faults_left > 0;
        let is_leader_alone =
            self.replicas.iter().all(|replica| replica.is_leader || replica.is_out_of_sync);

        // Each step stands with the condition under which it is possible.
        let mut candidates = vec![
            (Step::Write, leader.end < self.records_max),
            (Step::DeleteRecords, topic_deletes && leader.start < leader.end),
            (Step::Age, topic_deletes && self.expired_to < leader.end),
        ];
        for (index, replica) in self.replicas.iter().enumerate() {
            let has_records = replica.start < replica.end;
            // A leader stays the leader across a restart only if no other replica is in sync.
            let may_restart = may_fail && (!replica.is_leader || is_leader_alone);
            candidates.extend([
                (Step::Retain(index), has_records && replica.start < self.expired_to),
                (Step::RetainEarly(index), has_records && topic_deletes && may_fail),
                (Step::Fetch(index), !replica.is_leader),
                (Step::Elect(index), !replica.is_leader && !replica.is_out_of_sync),
                (Step::Restart(index), may_restart),
                (Step::LoseOldest(index), may_restart && has_records),
            ]);
        }

        candidates
            .into_iter()
            .filter_map(|(step, is_possible)| is_possible.then_some(step))
            .collect()
    }

    /// Applies `step` to the replicas. Also updates what the model knows and the replicas do not:
    /// which records may rightly be gone.
    fn take(&mut self, step: Step) {
        let leader = self.leader_index();
        match step {
            Step::Write => {
                for replica in self.replicas.iter_mut().filter(|replica| !replica.is_out_of_sync) {
                    replica.end += 1;
                }
            }
            Step::DeleteRecords => {
                let start = self.delete_oldest(leader);
                self.replicas[leader].ordered_start = start;
                self.deletable_to = self.deletable_to.max(start);
            }
            Step::Age => {
                // The oldest record passes the topic's retention time.
                self.expired_to += 1;
                self.deletable_to = self.deletable_to.max(self.expired_to);
            }
            Step::Retain(index) => {
                self.delete_oldest(index);
            }
            Step::RetainEarly(index) => {
                // A wrong clock or setting deletes a record that has not expired.
                self.faults_left -= 1;
                self.delete_oldest(index);
            }
            Step::Fetch(index) => self.replicas[index] = self.after_fetch(self.replicas[index]),
            Step::Elect(index) => {
                self.replicas[leader].is_leader = false;
                self.replicas[index].is_leader = true;
                self.replicas.iter_mut().for_each(Replica::begin_epoch);
            }
            Step::Restart(index) => self.restart(index),
            Step::LoseOldest(index) => {
                // The start moves and the explained start does not, which is how a loss shows.
                self.replicas[index].start += 1;
                self.restart(index);
            }
        }

        // Without true reasons from the leader, a follower cannot tell a loss from a deletion. So
        // whatever start such a leader has counts as deleted on purpose.
        if self.leader_report != LeaderReport::Reasons {
            self.deleted_on_purpose_to = self.deleted_on_purpose_to.max(self.leader().start);
        }
    }

    /// Requires that no replica takes a lost record for one that was deleted on purpose.
    fn check(&self) {
        let all_know_their_losses = self
            .replicas
            .iter()
            .all(|replica| replica.explained_start <= self.deleted_on_purpose_to);
        assert!(all_know_their_losses, "a replica lacks old records, and does not know it");
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // The search visits each hash once. States that differ only in the order of the replicas
        // are equivalent, so sorting them saves work.
        let mut replicas = self.replicas;
        replicas.sort_unstable();
        (
            replicas,
            self.faults_left,
            self.expired_to,
            self.deletable_to,
            self.deleted_on_purpose_to,
        )
            .hash(hasher);
    }
}

impl fmt::Display for World {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for replica in &self.replicas {
            let role = super::role(replica.is_leader, replica.is_out_of_sync);
            let Replica { start, end, explained_start, .. } = replica;
            write!(out, "| {role:5} {start}..{end}, explained {explained_start} ")?;
        }
        Ok(())
    }
}

/// Searches `world` as it is, as a compacted topic, and as a compacted topic that Kafka leads.
fn search(world: &World) {
    holds("starts", world);
    let compacted = World { only_compacts: true, ..world.clone() };
    holds("starts of a compacted topic", &compacted);
    holds("the same behind Kafka", &World { leader_report: LeaderReport::Nothing, ..compacted });
}

#[test]
fn the_search_finds_nothing() {
    search(&World::new(2, 3));
}

#[test]
fn the_search_finds_a_start_that_is_adopted_without_a_reason() {
    let with_bug = World {
        leader_report: LeaderReport::AllIsOrdered,
        only_compacts: true,
        ..World::new(2, 3)
    };
    assert_eq!(finds("deletes records that should stay", &with_bug), 5);
}

#[test]
#[ignore = "scripts/drill search"]
fn the_long_search_finds_nothing() {
    search(&World::new(3, 4));
}
