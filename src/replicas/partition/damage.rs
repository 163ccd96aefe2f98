//! Repairs a replica with damaged records from other replicas, which have them intact.
//!
//! No reader gets a batch that does not match its checksum. The first reader that meets one makes
//! the replica resign: the controller takes it out of the in-sync set, and lets another one lead.
//! As a follower, it looks for more damage for a while, and rewrites the damaged segments, with the
//! leader's batches in place of the damaged ones ([`RepairMethod::Repair`]). It keeps the old files
//! until then, so one other replica is enough: the leader.
//!
//! Where that is impossible, because the topic is compacted or the leader's records do not fit, it
//! deletes the damaged segment and all later ones, and fetches them again
//! ([`RepairMethod::Recopy`]). That deletes intact records too, so two others must be in sync
//! meanwhile: one of them may be damaged at another place, where this log has the last intact copy
//! of a batch.
//!
//! Both repair methods need `min.insync.replicas` other replicas in sync, or writers would stall. With fewer, a repair
//! ends, a leader only lets another one lead, and the log stays as it is. The log of a replica that is in sync or an
//! eligible leader (KIP-966) is never truncated: it may be elected, and consumers would lose committed records.

use std::time::Duration;

use actix::{Context, Handler};
use tokio::time::Instant;

use super::actor::PartitionActor;
use super::replica::Replica;
use super::status::Occasion;
use vltava_log::lookup::SearchError;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};

/// How long a replica that resigns sends readers to the leader or the next one. After that they get the damage as an
/// error: the controller knows no directories (before metadata version 3.7), or has refused.
const RESIGNING_MAX: Duration = Duration::from_secs(10);

/// A leader resigns only if another in-sync replica has fetched within this time.
const SILENCE_MAX_MS: Millis = 2_000;

/// How long a leader keeps leading with damaged records after the only other in-sync replica could not repair them.
/// Otherwise two replicas with the same damage would lead alternately, each alone in the in-sync set.
const UNREPAIRED: Duration = Duration::from_secs(300);

/// How a follower with damaged records is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairMethod {
    /// The follower rewrites its damaged segments. Holds the base offset of one of them.
    Repair(Offset),
    /// The follower deletes all records from this offset on, and fetches them again.
    Recopy(Offset),
}

/// Damage that a reader has found in the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Damage {
    /// The beginning of the first damaged segment.
    from: Offset,
    /// The leader epoch in which the damage was found.
    epoch: LeaderEpoch,
    /// When this replica resigned because of the damage.
    resigned_at: Option<Instant>,
    /// The leader epoch and the time of the last failed repair. It may succeed with another leader.
    unrepaired: Option<(LeaderEpoch, Instant)>,
}

impl Damage {
    /// Whether the controller may still act on this replica's resignation.
    fn is_resigning(&self) -> bool {
        self.resigned_at.is_some_and(|time| time.elapsed() < RESIGNING_MAX)
    }

    /// Whether a repair from another replica has failed recently.
    fn is_unrepaired(&self) -> bool {
        self.unrepaired.is_some_and(|(_, time)| time.elapsed() < UNREPAIRED)
    }
}

impl Replica {
    /// Whether a reader has met damage that is not repaired yet.
    pub fn has_damage(&self) -> bool {
        self.damage.lock().is_some()
    }

    /// The repair method for this damage, or `None` if too few other replicas are in sync.
    fn repair_method(&self, damage: &Damage) -> Option<RepairMethod> {
        let is_repairable = !self.settings().log.compact
            && damage.unrepaired.is_none_or(|(epoch, _)| epoch != self.leader_epoch())
            && self.redundancy().may_repair;
        if is_repairable {
            Some(RepairMethod::Repair(damage.from))
        } else if self.redundancy().may_recopy {
            Some(RepairMethod::Recopy(damage.from))
        } else {
            None
        }
    }

    /// Whether damaged records could be repaired now. Otherwise a leader that resigns because of them only lets another
    /// one lead.
    pub(crate) fn can_be_repaired(&self) -> bool {
        let epoch = self.leader_epoch();
        let fresh_damage = Damage { from: 0, epoch, resigned_at: None, unrepaired: None };
        self.repair_method(&fresh_damage).is_some()
    }

    /// Whether the replica has damaged segments that it may rewrite now.
    pub(crate) fn is_under_repair(&self) -> bool {
        let damage = *self.damage.lock();
        let method = damage.and_then(|damage| self.repair_method(&damage));
        !self.may_be_elected() && matches!(method, Some(RepairMethod::Repair(_)))
    }

    /// Records that a repair has ended. If it failed, it is not tried again with the same leader.
    pub(crate) fn end_repair(&self, is_whole: bool) {
        let mut damage = self.damage.lock();
        if is_whole {
            *damage = None;
        } else if let Some(damage) = &mut *damage {
            damage.unrepaired = Some((self.leader_epoch(), Instant::now()));
        }
    }

    /// Records damage that a reader has met in the batch at `offset`, and returns the error for
    /// that reader. The replica resigns, once per leader epoch, if another one can take over or
    /// repair it.
    pub fn report_damage(&self, offset: Offset, error: &Error) -> ErrorCode {
        // Records whose master key is missing cannot be read, but are not damaged.
        if matches!(error, Error::Api(_)) && self.locked_by().is_some() {
            return self.report_locked(error);
        }

        let (leads, epoch) = self.shared_view().leadership();
        let segments = self.shared_view().segments();
        let segment = segments.iter().rfind(|segment| segment.base_offset() <= offset);
        if segment.is_some_and(|segment| segment.is_old()) {
            // All replicas have the same unreadable records of message format 0 or 1. They would
            // resign in turn, and repair nothing.
            tracing::error!(partition = %self.name, %error, "cannot read records of format 0 or 1");
            return error.code();
        }

        // Repairs work on whole segments, so the damage counts from the beginning of its segment.
        let from = segment.map_or(0, |segment| segment.base_offset());
        let has_others = leads && self.machine.lock().has_others_in_sync();
        let is_under_repair = !leads && self.is_under_repair();

        // Merge the report with earlier ones. Log it only if it is the first of this leader epoch,
        // or lies before the known damage.
        let mut damage = self.damage.lock();
        let in_this_epoch = damage.filter(|earlier| earlier.epoch == epoch);
        if in_this_epoch.is_none_or(|earlier| from < earlier.from) {
            tracing::error!(partition = %self.name, %error, "the log cannot be read");
        }
        let mut merged = Damage {
            from: damage.map_or(from, |earlier| earlier.from.min(from)),
            epoch,
            resigned_at: in_this_epoch.and_then(|earlier| earlier.resigned_at),
            unrepaired: damage.and_then(|earlier| earlier.unrepaired),
        };

        // A leader resigns if another replica can lead. It stays, however, if a repair has failed
        // recently and it cannot fetch the whole segments anew either: two damaged replicas would
        // otherwise lead alternately. A follower resigns, which means that it leaves the in-sync
        // set, only if one of the repair methods is possible.
        let may_resign = if leads {
            has_others && (self.redundancy().may_recopy || !merged.is_unrepaired())
        } else {
            self.repair_method(&merged).is_some()
        };
        if merged.resigned_at.is_none() && may_resign {
            // If the mailbox is full, the next reader that meets the damage tries again.
            let is_sent = self.actor().try_send(Resign).is_ok();
            if is_sent {
                merged.resigned_at = Some(Instant::now());
            }
        }
        *damage = Some(merged);

        // `NOT_LEADER_OR_FOLLOWER` makes the client find the new leader; a corruption error is fatal to consumers.
        if merged.is_resigning() || is_under_repair {
            ErrorCode::NotLeaderOrFollower
        } else {
            error.code()
        }
    }

    /// Postpones the resignation until the next reader meets the damage.
    fn resign_later(&self) {
        if let Some(damage) = &mut *self.damage.lock() {
            damage.resigned_at = None;
        }
    }

    /// Gives the error for a client whose search by time has failed, and takes note of damage that it has met.
    pub fn search_failed(&self, failed: &SearchError) -> ErrorCode {
        match failed.damaged_at {
            // On a follower, a truncation during the search looks like damage.
            Some(offset) if self.leads() => self.report_damage(offset, &failed.error),
            _ => {
                tracing::error!(partition = %self.name, error = %failed.error, "the log cannot be read");
                failed.error.code()
            }
        }
    }

    /// The work that a follower must do because of damage. A repair is returned until [`Replica::repaired`] is called,
    /// a refetch only once.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` while the replica is about to leave the in-sync set for that. It must not fetch then: the
    /// leader would bring it back at once.
    pub(crate) fn take_damage(&self) -> Result<Option<RepairMethod>, ErrorCode> {
        // A repair would not bring back the aborted transactions of a missing segment, so a log
        // with a hole is fetched again from the segment before it.
        if let Some(hole) = self.hole()
            && !self.may_be_elected()
            && self.redundancy().may_recopy
        {
            let segments = self.shared_view().segments();
            let bases = segments.iter().map(|segment| segment.base_offset());
            let from = bases.rev().find(|base| *base < hole.end);
            // Any damage from there on goes with the old records.
            self.damage.lock().take_if(|damage| from.is_some_and(|from| from <= damage.from));
            return Ok(from.map(RepairMethod::Recopy));
        }

        let mut damage = self.damage.lock();
        let Some(reported) = &mut *damage else { return Ok(None) };
        let Some(method) = self.repair_method(reported) else {
            if !self.may_be_elected() {
                // The replica rejoins the in-sync set unrepaired, and may leave again when enough others are in sync.
                reported.resigned_at = None;
            }
            return Ok(None);
        };
        if self.may_be_elected() {
            return if reported.is_resigning() {
                Err(ErrorCode::KafkaStorageError)
            } else {
                Ok(None)
            };
        }

        if matches!(method, RepairMethod::Recopy(_)) {
            *damage = None;
        }
        Ok(Some(method))
    }
}

/// Asks the controller to take this replica out of the in-sync set, and elect another leader.
struct Resign;

vltava_runtime::without_reply!(Resign);

impl Handler<Resign> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: Resign, _: &mut Context<Self>) {
        let replica = &self.spec.replica;
        let since = self.spec.clock.monotonic() - SILENCE_MAX_MS;
        if replica.leads() && !replica.hears_others(since) {
            // Do not resign while no other replica fetches: the partition would have no leader.
            return replica.resign_later();
        }
        tracing::warn!(partition = %replica.name, "missing or damaged records: the replica leaves the in-sync set");
        // Makes the fetcher check for damage before it fetches again.
        self.spec.table.count_log_failure();
        if !self.spec.reporter.report(replica, Occasion::Resignation) {
            replica.resign_later();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use actix::System;

    use super::super::machine::Progress;
    use super::super::settings::ReplicaSettings;
    use super::super::testing::{replica, running};
    use super::*;
    use vltava_config::{Config, LogConfig};
    use vltava_metadata::topics::{DIRECTORY_UNASSIGNED, PartitionRegistration};
    use vltava_protocol::clock::Clock;
    use vltava_protocol::types::NodeId;

    /// Tells the replica of node 1 which node leads, and which replicas are in sync.
    fn lead(replica: &Replica, leader: NodeId, leader_epoch: LeaderEpoch, isr: &[NodeId]) {
        let partition = PartitionRegistration {
            replicas: vec![1, 2, 3],
            directories: vec![DIRECTORY_UNASSIGNED; 3],
            isr: isr.to_vec(),
            leader,
            leader_epoch,
            ..Default::default()
        };
        replica.update(1, 0, &partition);
    }

    #[test]
    fn only_a_replica_that_is_not_needed_is_truncated() {
        let replica = replica();
        let error = Error::Corrupt("a bit".into());
        lead(&replica, 1, 3, &[1, 2, 3]);
        assert_eq!(
            replica.report_damage(7, &error),
            ErrorCode::CorruptMessage,
            "there is no actor"
        );
        // The leadership was moved for another reason.
        lead(&replica, 2, 4, &[1, 2, 3]);
        assert_eq!(replica.take_damage(), Ok(None));
        lead(&replica, 2, 4, &[2]);
        assert!(!replica.may_be_elected());
        for _ in 0..2 {
            assert_eq!(
                replica.take_damage(),
                Ok(Some(RepairMethod::Repair(0))),
                "that cuts nothing"
            );
        }
        replica.end_repair(false);
        assert_eq!(replica.take_damage(), Ok(None), "the other one may be damaged elsewhere");
        lead(&replica, 2, 4, &[2, 3]);
        let recopied = Ok(Some(RepairMethod::Recopy(0)));
        assert_eq!((replica.take_damage(), replica.take_damage()), (recopied, Ok(None)));

        let config = Config::combined([("min.insync.replicas", "3")]);
        let topic = Arc::new(LogConfig::lenient(&config, &Default::default()));
        replica.set_settings(ReplicaSettings::new(topic, &config));
        lead(&replica, 1, 5, &[1, 2, 3]);
        replica.report_damage(7, &error);
        lead(&replica, 2, 6, &[2, 3]);
        assert_eq!(replica.take_damage(), Ok(None), "writers wait for it");
    }

    #[test]
    fn a_compacted_log_is_fetched_again_because_its_leader_may_have_fewer_records() {
        let replica = replica();
        let config = Config::combined([("log.cleanup.policy", "compact")]);
        let topic = Arc::new(LogConfig::lenient(&config, &Default::default()));
        replica.set_settings(ReplicaSettings::new(topic, &config));
        lead(&replica, 1, 3, &[1, 2, 3]);
        replica.report_damage(7, &Error::Corrupt("a bit".into()));
        lead(&replica, 2, 4, &[2]);
        assert_eq!(replica.take_damage(), Ok(None));
        lead(&replica, 2, 4, &[2, 3]);
        assert_eq!(replica.take_damage(), Ok(Some(RepairMethod::Recopy(0))));
    }

    #[test]
    fn an_eligible_leader_keeps_its_records() {
        let replica = replica();
        let replicas = vec![1, 2, 3];
        let isr = vec![2];
        let elr = vec![1];
        let partition = PartitionRegistration { replicas, isr, elr, ..Default::default() };
        replica.update(1, 0, &partition);
        assert!(replica.may_be_elected());
    }

    #[test]
    fn a_leader_does_not_resign_in_favour_of_silent_replicas() {
        System::new().block_on(async {
            let (replica, _top) = running().await;
            let error = Error::Corrupt("a bit".into());
            lead(&replica, 1, 4, &[1, 2]);
            let has_resigned = async || {
                assert_eq!(replica.report_damage(7, &error), ErrorCode::NotLeaderOrFollower);
                // A round trip through the actor ensures that it has handled `Resign`.
                replica.with_log(|_| ()).await.unwrap();
                replica.damage.lock().is_some_and(|damage| damage.resigned_at.is_some())
            };
            assert!(!has_resigned().await);
            let progress = Progress {
                follower: 2,
                broker_epoch: -1,
                log_end: 0,
                log_start: 0,
                leader_epoch: 4,
                leader_end: 0,
                is_eligible: true,
                session: (0, 0),
                unanswered: 0,
            };
            replica.follower_fetched(&progress, Clock::System.monotonic()).unwrap();
            assert!(has_resigned().await);
        });
    }

    #[test]
    fn two_replicas_with_the_same_damage_do_not_lead_alternately() {
        System::new().block_on(async {
            let (replica, _top) = running().await;
            let error = Error::Corrupt("a bit".into());
            lead(&replica, 1, 4, &[1, 2]);
            assert_eq!(replica.report_damage(7, &error), ErrorCode::NotLeaderOrFollower);
            lead(&replica, 2, 5, &[2]);
            assert_eq!(replica.take_damage(), Ok(Some(RepairMethod::Repair(0))));
            replica.end_repair(false);
            lead(&replica, 1, 6, &[1, 2]);
            assert_eq!(replica.report_damage(7, &error), ErrorCode::CorruptMessage);
            lead(&replica, 1, 6, &[1, 2, 3]);
            assert_eq!(replica.report_damage(7, &error), ErrorCode::NotLeaderOrFollower);
        });
    }

    #[test]
    fn a_follower_leaves_the_in_sync_set_before_it_is_repaired() {
        System::new().block_on(async {
            let (replica, _top) = running().await;
            let error = Error::Corrupt("a bit".into());
            lead(&replica, 2, 4, &[1]);
            assert_eq!(replica.report_damage(7, &error), ErrorCode::CorruptMessage, "it is needed");
            lead(&replica, 2, 4, &[1, 2]);
            assert_eq!(replica.report_damage(7, &error), ErrorCode::NotLeaderOrFollower);
            assert_eq!(replica.take_damage(), Err(ErrorCode::KafkaStorageError));
            lead(&replica, 2, 4, &[2]);
            assert_eq!(replica.take_damage(), Ok(Some(RepairMethod::Repair(0))));
            assert!(replica.is_under_repair());
            // The other replicas fail. This replica rejoins the ISR unrepaired, and leaves again later.
            lead(&replica, 2, 4, &[]);
            assert!(!replica.is_under_repair());
            assert_eq!(replica.take_damage(), Ok(None));
            lead(&replica, 2, 4, &[1, 2]);
            assert_eq!(replica.take_damage(), Ok(None));
            assert_eq!(replica.report_damage(7, &error), ErrorCode::NotLeaderOrFollower);
            assert_eq!(replica.take_damage(), Err(ErrorCode::KafkaStorageError));
            lead(&replica, 2, 4, &[2]);
            assert_eq!(replica.take_damage(), Ok(Some(RepairMethod::Repair(0))));
            replica.end_repair(true);
            assert_eq!(replica.take_damage(), Ok(None));
        });
    }
}
