//! The leader side of a replica, for followers, controller and partition actor: a lock around its state machine.
//!
//! The fetches of followers arrive on all threads, and most bring no progress, so they only take the lock. The actor
//! gets a message when the high watermark can move.

use std::sync::atomic::Ordering;

use super::actor::committing::Commit;
use super::inherited::to_report;
use super::machine::{Altered, Progress, Proposal};
use super::replica::Replica;
use super::sole_copy::UntilSynced;
use super::table::PartitionTable;
use vltava_log::Log;
use vltava_log::epochs::EpochEntry;
use vltava_log::waiters::Watch;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};

/// The result of [`Replica::commit`].
pub(super) struct Committed {
    pub(super) high_watermark: Offset,
    /// Whether as many replicas are in sync as `min.insync.replicas` asks for.
    pub(super) has_enough: bool,
    /// The limits that apply because no other replica is in sync. They call for a sync.
    pub(super) until_synced: Option<UntilSynced>,
}

impl Replica {
    /// Applies the partition's state from newer metadata. `now` is monotonic, as are all times here.
    pub(super) fn update(&self, me: NodeId, now: Millis, partition: &PartitionRegistration) {
        // Update the state machine before `set_leadership`: it must know the epoch in which this node begins to lead.
        self.machine.lock().update(me, now, partition);
        let is_alone = partition.replicas == [me];
        let was_alone = self.is_alone.swap(is_alone, Ordering::SeqCst);
        self.update_redundancy(me, partition);
        self.history.lock().update(me, partition);
        let ordered_offset = partition.ordered_start.map_or(0, |start| start.offset);
        self.ordered_offset.store(ordered_offset, Ordering::Release);
        self.set_leadership(partition.leader, partition.leader == me, partition.leader_epoch);
        self.shared_view().waiters().changed();
        // Recheck the high watermark: pending appends may be waiting for replicas that were removed.
        if !is_alone || !was_alone {
            self.request_commit();
        }
    }

    /// Whether this node began to lead in `leader_epoch` by an unclean election. Then it may lack committed records,
    /// and write others at their offsets.
    pub fn is_unclean(&self, leader_epoch: LeaderEpoch) -> bool {
        self.machine.lock().is_unclean(leader_epoch)
    }

    /// Whether the partition has no other replica. Then all that is written is committed.
    pub fn is_alone(&self) -> bool {
        self.is_alone.load(Ordering::SeqCst)
    }

    /// Records a follower's fetch. True if the controller should be told of a new in-sync set.
    ///
    /// # Errors
    /// `UNKNOWN_LEADER_EPOCH`, `NOT_LEADER_OR_FOLLOWER`: see `Machine::fetched`.
    pub fn follower_fetched(&self, progress: &Progress, now: Millis) -> Result<bool, ErrorCode> {
        let limits = self.settings().replication;
        // Skip a gap at the log's end: no batch would take the follower across it, so the follower would never be in
        // sync.
        let log_end = self.shared_view().behind_gap(progress.log_end);
        let (proposes, can_commit) = {
            let mut machine = self.machine.lock();
            // A follower that has missed a DeleteRecords must not become in sync yet. The lock orders
            // this check and a deletion that runs now: either the check sees the new log start
            // offset, or the deletion sees that the follower is about to join, and waits for it.
            let missed_deletion = self.follower_missed_deletion(progress.log_start);
            let is_eligible = progress.is_eligible && !missed_deletion;
            let progress = &Progress { log_end, is_eligible, ..*progress };
            let proposes = machine.fetched(progress, now)?;
            (proposes, machine.can_commit(self.shared_view().log_end_offset(), now, limits))
        };
        if can_commit {
            self.request_commit();
        }
        Ok(proposes)
    }

    /// Whether this leader needs no further report from a follower whose log ends at `log_end`, until the partition
    /// changes.
    pub fn is_settled(&self, follower: NodeId, log_end: Offset, now: Millis) -> bool {
        let view = self.shared_view();
        let limits = self.settings().replication;
        let machine = self.machine.lock();
        // Not settled if the partition's actor missed a commit message: the follower's next fetch resends it.
        machine.is_settled(follower, view.behind_gap(log_end))
            && (self.commit_due.load(Ordering::SeqCst)
                || !machine.can_commit(view.log_end_offset(), now, limits))
    }

    /// Whether another in-sync replica has fetched since this time. Also makes waiting fetches report again, so that a
    /// later call has newer information.
    pub(super) fn hears_others(&self, since: Millis) -> bool {
        let hears = self.machine.lock().hears_others(since);
        self.shared_view().waiters().wake_tasks(Watch::LogEnd);
        hears
    }

    /// Looks for followers that are too far behind. True if there is a new proposal for the controller.
    pub fn check_lag(&self, now: Millis) -> bool {
        let limits = self.settings().replication;
        let end = self.shared_view().log_end_offset();
        if self.is_alone() || !self.leads() || self.is_offline() {
            return false;
        }
        let mut machine = self.machine.lock();
        if machine.can_commit(end, now, limits) {
            // The leader no longer waits for a follower that was about to join.
            self.request_commit();
        }
        // A report of a deletion may be left from before a restart, or from a failed request.
        machine.check_lag(end, now, limits) || machine.check_ordered_start(self.ordered_to())
    }

    /// The ISR proposal that the controller has not answered yet.
    pub fn proposal(&self) -> Option<Proposal> {
        self.machine.lock().proposal()
    }

    /// Applies the controller's response to an ISR proposal. True if the proposal must be sent again.
    pub fn altered(&self, sent: &Proposal, answer: Result<Altered, ErrorCode>) -> bool {
        let again = self.machine.lock().altered(sent, answer);
        self.shared_view().waiters().changed();
        // The high watermark may move now that a lagging replica has left the ISR.
        self.request_commit();
        again
    }

    /// Whether a follower is in sync; false unless this node leads.
    pub fn is_in_sync(&self, follower: NodeId) -> bool {
        self.machine.lock().is_in_sync(follower)
    }

    /// The followers in sync that have the record at `offset`, the one with most records first.
    pub fn in_sync_with(&self, offset: Offset) -> Vec<NodeId> {
        self.machine.lock().in_sync_with(offset)
    }

    /// Whether this leader has committed everything from before its epoch. Until then its high watermark may be lower
    /// than an offset that consumers have seen from the last leader (KIP-207).
    pub fn knows_committed(&self) -> bool {
        let view = self.shared_view();
        let epoch = self.leader_epoch();
        if self.settings().is_mirrored {
            // A mirror leader's epoch has no records, so in the log it seems to begin at the current end.
            let start = if self.is_alone() {
                let noted = self.sole_mirror_epoch.lock().filter(|noted| noted.epoch == epoch);
                // The log may have been truncated since.
                noted.map(|noted| noted.start_offset.min(view.log_end_offset()))
            } else {
                self.machine.lock().epoch_start(epoch)
            };
            return start.unwrap_or_else(|| view.log_end_offset()) <= view.high_watermark();
        }
        let current = view.latest_epoch().filter(|latest| latest.epoch == epoch);
        current.is_none_or(|current| current.start_offset <= view.high_watermark())
    }

    /// The followers that have not shown in `leader_epoch` that their log is a prefix of the log that ends at `end`.
    /// None unless this node leads in that epoch.
    pub fn unmatched_followers(
        &self,
        leader_epoch: LeaderEpoch,
        end: Offset,
    ) -> Option<Vec<NodeId>> {
        self.machine.lock().unmatched(leader_epoch, end)
    }

    /// Whether as many replicas are in sync as `min.insync.replicas` asks for.
    pub fn has_enough_in_sync(&self) -> bool {
        self.is_alone() || self.machine.lock().has_enough(self.settings().replication.isr_min)
    }

    /// Moves the high watermark, given that the log is written up to `written`. `if_sole` are
    /// the limits that apply if no other replica is in sync. Returns `None` if the metadata has
    /// changed again.
    ///
    /// Called by the owner of the log, in the leader epoch `epoch`. The first call in an epoch
    /// gives the state machine the log's offsets.
    pub(super) fn commit(
        &self,
        log: &Log,
        table: &PartitionTable,
        epoch: LeaderEpoch,
        written: Offset,
        if_sole: Option<UntilSynced>,
        now: Millis,
    ) -> Option<Committed> {
        let readable_if_sole = if_sole.map_or(written, |limits| limits.readable_end.min(written));
        if self.is_alone() {
            if self.settings().is_mirrored {
                let mut noted = self.sole_mirror_epoch.lock();
                if noted.is_none_or(|noted| noted.epoch != epoch) {
                    *noted = Some(EpochEntry { epoch, start_offset: log.log_end_offset() });
                }
            }
            // A limit takes back nothing that consumers may have read.
            let high_watermark = readable_if_sole.max(log.view().high_watermark().min(written));
            return Some(Committed { high_watermark, has_enough: true, until_synced: if_sole });
        }

        let limits = self.settings().replication;
        let mut machine = self.machine.lock();
        if machine.needs_begin(epoch) {
            // The epoch starts at the log's end, unless the log has an entry for it already.
            let entry = log.view().latest_epoch().filter(|latest| latest.epoch == epoch);
            let start = entry.map_or(log.log_end_offset(), |latest| latest.start_offset);
            let epochs = log.view().epochs();
            let high_watermark = log.view().high_watermark();
            // Uncommitted records of earlier epochs are "inherited". The controller may have to
            // learn of them before they are committed: see the module `inherited`.
            let inherited =
                to_report(&epochs, epoch, high_watermark, start, self.history().inherited);
            // A mirror's records have the epochs of another cluster, and are never reported.
            let is_reported = inherited.is_some() && !self.settings().is_mirrored;
            machine.begin(high_watermark, start, if is_reported { inherited } else { None });
        }

        // A report on inherited records travels to the controller with a proposal of the unchanged
        // in-sync set. If one is due now, have it sent.
        let has_new_proposal = machine.check_inherited(written, now, limits);
        if has_new_proposal {
            table.note_proposal(self.id);
        }

        // Decided under the lock, so that the in-sync set cannot shrink before the commit.
        let is_sole = !machine.has_others_in_sync();
        let committable = if is_sole { readable_if_sole } else { written };
        Some(Committed {
            high_watermark: machine.commit(committable, now, limits)?,
            has_enough: machine.has_enough(limits.isr_min),
            until_synced: if is_sole { if_sole } else { None },
        })
    }

    /// Whether the reopened log, which ended at `end_before` earlier, has lost records that other nodes rely on.
    pub(super) fn has_lost(&self, log: &Log, end_before: Offset) -> bool {
        let (leads, epoch) = log.view().leadership();
        let end = log.log_end_offset();
        let machine = self.machine.lock();
        if leads && !machine.needs_begin(epoch) {
            machine.has_lost(epoch, end, end_before)
        } else {
            // As a follower, this replica has reported the lost records to a leader, so they may be committed. If it
            // merely left the in-sync set, it could become an eligible leader (KIP-966).
            self.may_be_elected() && end < end_before
        }
    }

    /// Tells the actor to move the high watermark. At most one such message is pending.
    pub(super) fn request_commit(&self) {
        if !self.commit_due.swap(true, Ordering::SeqCst) {
            // Sending fails if the mailbox is full or the actor is starting. The next follower fetch sends again.
            let _ = self.actor().try_send(Commit::new(self.commit_due.clone()));
        }
    }
}

impl Replica {
    /// For tests: gives node 1 the leadership of a partition without other replicas, by an unclean
    /// election.
    pub fn elect_uncleanly(&self, leader_epoch: LeaderEpoch) {
        let partition = PartitionRegistration {
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            leader_epoch,
            leader_recovery_state: vltava_metadata::topics::LeaderRecoveryState::Recovering,
            ..Default::default()
        };
        self.update(1, 0, &partition);
    }
}
