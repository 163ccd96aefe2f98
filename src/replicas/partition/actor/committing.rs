//! The part of a partition's actor that moves the high watermark, and answers the appends that wait for all replicas in
//! sync.
//!
//! `Machine` decides how far the high watermark goes. A partition with a single replica needs no decision: all that is
//! written is committed, after the sync that `sole_copy` may ask for.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Context, Handler};
use tokio::sync::oneshot;

use super::{Answer, PartitionActor, State, Written};
use crate::partition::append::{Acks, AppendResult};
use crate::partition::leading::Committed;
use crate::partition::sole_copy::{Demands, UntilSynced};
use vltava_log::Log;
use vltava_log::append::Appended;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NONE, Offset};
use vltava_runtime::faults;

/// An append that is written, and waits for other replicas, or for a sync in their place.
struct Waiting {
    reply: oneshot::Sender<AppendResult>,
    appended: Appended,
    acks: Acks,
}

/// The records of this leader that may not be on all replicas yet.
pub(in crate::partition) struct Uncommitted {
    /// The appends that wait for other replicas, in offset order.
    waiting: VecDeque<Waiting>,
    /// The leader epoch in which the uncommitted records were written.
    epoch: LeaderEpoch,
    /// How often the log had been truncated when the uncommitted records were written.
    truncations: u64,
    /// The end offset of the records that are written, and synced if the topic requires it.
    committable_end: Offset,
    demands: Demands,
}

impl Default for Uncommitted {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            epoch: NONE,
            truncations: 0,
            committable_end: 0,
            demands: Demands::default(),
        }
    }
}

impl Uncommitted {
    fn refuse_all(&mut self) {
        for waiting in self.waiting.drain(..) {
            // An error means that the caller is gone.
            let _ = waiting.reply.send(Err(ErrorCode::NotLeaderOrFollower.into()));
        }
    }

    /// Forgets the appends whose callers are gone.
    pub(super) fn forget_abandoned(&mut self) {
        self.waiting.retain(|waiting| !waiting.reply.is_closed());
    }

    /// Notes which records of `group` need a sync if no other replica is in sync.
    fn note_demands(&mut self, group: &Written) {
        // Nobody is answered for a mirror's records, but they count as written with `acks=all`.
        if group.answers.is_empty() {
            self.demands.durable_end = group.end;
        }
        for answer in &group.answers {
            let Ok(appended) = &answer.result else { continue };
            let demand = match answer.acks {
                Acks::Leader => &mut self.demands.readable_end,
                Acks::All | Acks::AllWhenEnough => &mut self.demands.durable_end,
            };
            *demand = (appended.last_offset + 1).max(*demand);
        }
    }

    /// The limits that apply to `log` if no other replica is in sync.
    fn limits_if_sole(&self, log: &Log) -> Option<UntilSynced> {
        // No sync passes a gap that a crash has left. The next append ends that state.
        let can_sync = log.settings().syncs_sole_copy && log.gap().is_none();
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        if !can_sync || faults::is_planted("sole-copy-not-synced") {
            return None;
        }
        self.demands.limits(log.durable_end().min(log.log_end_offset()))
    }

    /// Checks, in debug builds, what must hold after each group of appends to a log that ends at `log_end`.
    fn assert_invariants(&self, log_end: Offset) {
        if cfg!(debug_assertions) {
            assert!(
                self.committable_end <= log_end,
                "offset {} is not in the log",
                self.committable_end
            );
            // A repeated batch has the offsets of its first attempt.
            let new = self
                .waiting
                .iter()
                .map(|waiting| waiting.appended)
                .filter(|appended| !appended.duplicate);
            assert!(
                new.is_sorted_by_key(|appended| appended.last_offset),
                "waiting appends are out of order"
            );
            let last = self.waiting.back().map(|waiting| waiting.appended.last_offset);
            assert!(last < Some(log_end), "an append waits for offset {last:?}, beyond the log");
        }
    }

    /// Answers the appends below `high_watermark`. They are in the log for good, but if too few replicas are in sync
    /// the producer gets an error that says so.
    fn answer(&mut self, high_watermark: Offset, has_enough: bool) {
        let is_committed = |next: &Waiting| next.appended.last_offset < high_watermark;
        while self.waiting.front().is_some_and(is_committed)
            && let Some(next) = self.waiting.pop_front()
        {
            let result = if has_enough || next.acks == Acks::AllWhenEnough {
                Ok(next.appended)
            } else {
                Err(ErrorCode::NotEnoughReplicasAfterAppend.into())
            };
            let _ = next.reply.send(result);
        }
    }
}

/// This node's role in a partition.
#[derive(Clone, Copy)]
pub(in crate::partition) struct Leadership {
    /// Whether this node is the leader, and its log is ready to be written.
    pub(super) may_lead: bool,
    pub(super) epoch: LeaderEpoch,
}

impl PartitionActor {
    /// Catches up with any change of the leadership. Called each time before records are written or
    /// committed.
    pub(in crate::partition) fn catch_up_with_leadership(
        &mut self,
        ctx: &mut Context<Self>,
    ) -> Leadership {
        let State::Open(log) = &mut self.state else {
            return Leadership { may_lead: false, epoch: NONE };
        };
        let (leads, epoch) = log.view().leadership();
        let begins_to_lead = leads && epoch != self.uncommitted.epoch;

        // `vltava storage recover` marks logs for a comparison with their leader's, by a file called
        // `abandoned`. A leader has nobody to compare with, so `trust` removes the mark.
        if leads && let Err(error) = log.trust() {
            tracing::warn!(partition = %self.spec.replica.name, %error, "cannot remove the file `abandoned` from the log's directory: as a follower, \
                 this replica will compare its last batch with its leader's again");
        }

        if begins_to_lead && let Err(error) = self.spec.end_restored_transactions(log, epoch) {
            super::log_failed_write(&mut self.failed_write_at, log, &error);
            self.spec.replica.note_failed_write();
            // Restarts the actor if the write has left the log in a failed state.
            self.check_log(ctx);
            return Leadership { may_lead: false, epoch };
        }

        let truncations = log.truncations();
        if truncations != self.uncommitted.truncations {
            // A new leader's log lacked the uncommitted records, so they were truncated. Offsets may be reused.
            self.uncommitted.truncations = truncations;
            self.uncommitted.demands = Demands::unknown(log.log_end_offset());
            self.uncommitted.refuse_all();
        }

        if begins_to_lead {
            self.begin_leading(epoch, ctx);
        }
        Leadership { may_lead: leads, epoch }
    }

    /// Notes how far a new leader may commit the records that it finds in its log. That is the
    /// log's end, or only its durable part if the topic requires a sync that has not ended yet.
    fn begin_leading(&mut self, epoch: LeaderEpoch, ctx: &mut Context<Self>) {
        let State::Open(log) = &mut self.state else { return };
        if !self.spec.replica.is_alone() {
            self.spec.replica.history().store_match(log);
        }
        let end = log.log_end_offset();
        self.uncommitted.epoch = epoch;
        self.uncommitted.committable_end = end;
        self.uncommitted.demands = Demands::unknown(end);

        // A sync may have failed on a full disk while this node was a follower, or when it opened the log.
        let is_sync_due = log.is_flush_due(self.spec.clock.now());
        if is_sync_due || self.sync_has_groups || !self.unsynced.is_empty() {
            // Even if the followers have the records, they must not be committed before they are on
            // this disk too.
            self.uncommitted.committable_end = log.durable_end().min(end);
            // The end of a sync raises `committable_end` only for the appends that wait for it. So
            // queue an entry for the existing records, without any producer to answer.
            let truncations = self.uncommitted.truncations;
            self.unsynced.push(Written { answers: Vec::new(), end, truncations });
            if is_sync_due && !log.is_failed() {
                self.sync(ctx);
            }
        }
    }

    /// Handles a group of appends that are in the log, and synced if the topic requires it. From
    /// now on their records may be committed. Appends that wait for no other replica are answered
    /// at once, and the rest when the high watermark passes them.
    pub(in crate::partition) fn publish(&mut self, group: Written, ctx: &mut Context<Self>) {
        let State::Open(log) = &mut self.state else { return };
        if log.truncations() != group.truncations {
            // These appends were truncated while this node followed another leader, so refuse them.
            for answer in group.answers {
                answer.refuse(ErrorCode::NotLeaderOrFollower);
            }
            return;
        }

        self.uncommitted.committable_end = group.end;
        self.uncommitted.note_demands(&group);
        if self.spec.replica.is_alone()
            && self.uncommitted.waiting.is_empty()
            && self.uncommitted.limits_if_sole(log).is_none()
        {
            // Without other replicas all that is written is committed. The producers are answered
            // before the consumers are woken.
            log.advance(group.end, || group.answers.into_iter().for_each(Answer::send));
        } else {
            for answer in group.answers {
                match answer.result {
                    // `is_planted` switches on a deliberate bug, which the simulator must find.
                    Ok(appended)
                        if answer.acks != Acks::Leader
                            && !faults::is_planted("acknowledged-before-replicated") =>
                    {
                        let Answer { reply, acks, .. } = answer;
                        self.uncommitted.waiting.push_back(Waiting { reply, appended, acks });
                    }
                    // Errors and appends with `acks=1` wait for nobody.
                    _ => answer.send(),
                }
            }
            self.uncommitted.assert_invariants(log.log_end_offset());
            self.commit(ctx);
        }
        // Restarts the actor if the log has failed, and otherwise sets the timer for `flush.ms`.
        self.check_log(ctx);
    }

    /// Moves the high watermark as far as possible, and starts the sync that a sole copy waits for.
    pub(in crate::partition) fn commit(&mut self, ctx: &mut Context<Self>) {
        let Leadership { may_lead: leads, epoch } = self.catch_up_with_leadership(ctx);
        let replica = &self.spec.replica;
        let State::Open(log) = &mut self.state else { return };
        replica.repeat_missed_deletion(log);
        if !leads {
            replica.history().store_match(log);
            return self.uncommitted.refuse_all();
        }

        let now = self.spec.clock.monotonic();
        let uncommitted = &mut self.uncommitted;
        let written = uncommitted.committable_end;
        let if_sole = uncommitted.limits_if_sole(log);
        let Some(Committed { high_watermark, has_enough, until_synced }) =
            replica.commit(log, &self.spec.table, epoch, written, if_sole, now)
        else {
            return;
        };

        let answered_end = until_synced
            .map_or(high_watermark, |limits| limits.acknowledged_end.min(high_watermark));
        if high_watermark > log.view().high_watermark() {
            log.advance(high_watermark, || uncommitted.answer(answered_end, has_enough));
        } else {
            uncommitted.answer(answered_end, has_enough);
        }

        // Groups in `unsynced` have a sync of their own coming.
        let has_unsynced = log.durable_end() < log.log_end_offset();
        if until_synced.is_some() && has_unsynced && self.unsynced.is_empty() && !log.is_failed() {
            self.sync(ctx);
        }
    }
}

/// Tells the actor that the high watermark may move, or that the leadership has changed.
pub(in crate::partition) struct Commit(Arc<AtomicBool>);

impl Commit {
    /// Creates a `Commit` message. The flag `due` stays set while the message is pending.
    pub(in crate::partition) fn new(due: Arc<AtomicBool>) -> Self {
        Self(due)
    }
}

impl Drop for Commit {
    /// Clears the pending flag, also when the mailbox of a dead actor drops the `Commit` message.
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

vltava_runtime::without_reply!(Commit);

impl Handler<Commit> for PartitionActor {
    type Result = ();

    fn handle(&mut self, due: Commit, ctx: &mut Self::Context) {
        // Clear the pending flag first: any later progress needs another `Commit` message.
        drop(due);
        self.commit(ctx);
    }
}

#[cfg(test)]
mod tests {
    use actix_rt::System;

    use super::*;
    use crate::partition::append::Append;
    use crate::partition::testing::{lead_with_follower, running};
    use vltava_metadata::topics::PartitionRegistration;
    use vltava_protocol::wire::records::BatchBuilder;
    use vltava_testing::until;

    #[test]
    fn a_producer_is_answered_when_the_replica_that_it_waits_for_has_left_the_in_sync_set() {
        System::new().block_on(async {
            let (replica, _top) = running().await;
            lead_with_follower(&replica, 1);
            let (reply, mut answer) = oneshot::channel();
            let mut batch = BatchBuilder::new();
            batch.append(0, None, Some(b"value"));
            replica.append(Append::from_client(batch.build(), reply)).unwrap();
            until(|| replica.shared_view().log_end_offset() == 1).await;
            assert!(answer.try_recv().is_err(), "the follower lacks the record");
            // The follower leaves the ISR, with no further write or fetch to trigger a commit.
            let without_follower = PartitionRegistration {
                replicas: vec![1, 2],
                isr: vec![1],
                leader: 1,
                leader_epoch: 1,
                partition_epoch: 1,
                ..Default::default()
            };
            replica.update(1, 0, &without_follower);
            until(|| replica.shared_view().high_watermark() == 1).await;
            assert!(answer.await.unwrap().is_ok());
        });
    }
}
