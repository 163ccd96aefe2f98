//! The part of a partition's actor that answers appends: at once, or after the sync that `flush.messages` and
//! `flush.ms` ask for.
//!
//! Groups that wait for a sync are in `unsynced`. The sync runs on the blocking pool, and appends that are written
//! meanwhile wait for the next one: one sync for all that came during the one before. If the process dies in between,
//! none of them was answered. A timer starts the sync that `flush.ms` asks for while nothing is written.
//!
//! With `flush.messages=1`, small groups wait for the journal of their disk instead (`log::journal`).
//!
//! The syncs of a sole copy (`sole_copy`) hold back no group: its appends are published, and those with `acks=all`
//! wait in `committing`. They never use the journal, which would keep Kafka from starting after a crash.
//!
//! A sync that fails on a full disk is retried each second. Until it succeeds its appends are not answered; records
//! that were published before can be read.

use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{AsyncContext, Context};
use tokio::time::Instant;

use super::{ExchangeWork, PartitionActor, SHORTAGE_RETRY, State, Written};
use vltava_log::Log;
use vltava_log::flush::FlushTask;
use vltava_log::journal::{Job, Ticket};
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::random;
use vltava_protocol::types::Millis;

/// How long the timer for `flush.ms` sleeps at most, because the setting may change.
const FLUSH_TIMER_MAX_MS: Millis = 10_000;

/// The shortest time between two syncs of a busy journal. A fast disk would otherwise sync for nearly every record.
const JOURNAL_PACE: Duration = Duration::from_millis(2);

impl PartitionActor {
    /// Publishes a group of written appends, which lets their records be committed and their
    /// producers be answered. If a sync is due, that happens only after it. No group overtakes one
    /// that waits for a sync.
    pub(in crate::partition) fn publish_or_sync(
        &mut self,
        written: Written,
        now: Millis,
        ctx: &mut Context<Self>,
    ) {
        let State::Open(log) = &mut self.state else { return };
        let due = log.is_flush_due(now);
        if due && log.is_failed() {
            // The log has failed and cannot be synced, so the actor must restart. Some batches of
            // the group may be in the log even so, if they were written before a segment roll. The
            // next actor syncs and commits those, so their fate is still open. Therefore only the
            // appends that failed are answered. The other callers see their channel closed, and
            // retry.
            for answer in written.answers {
                if answer.result.is_err() {
                    answer.send();
                }
            }
            return self.fail(ctx);
        }

        if !due && !self.sync_has_groups && self.unsynced.is_empty() {
            return self.publish(written, ctx);
        }
        self.unsynced.push(written);
        if due {
            self.sync(ctx);
        }
    }

    /// Starts the timer for the sync that `flush.ms` asks for.
    pub(in crate::partition) fn wait_for_flush(&mut self, ctx: &mut Context<Self>) {
        let State::Open(log) = &self.state else { return };
        if self.flush_timer || log.settings().flush_ms == Millis::MAX {
            return;
        }
        let Some(due_in) = log.flush_due_in(self.spec.clock.now()) else { return };
        self.flush_timer = true;
        let delay = Duration::from_millis(due_in.min(FLUSH_TIMER_MAX_MS).unsigned_abs());
        ctx.run_later(delay, |actor, ctx| {
            actor.flush_timer = false;
            match &actor.state {
                State::Open(log) if log.is_flush_due(actor.spec.clock.now()) => actor.sync(ctx),
                _ => actor.wait_for_flush(ctx),
            }
        });
    }

    /// After any work on the log: if it has failed, ends this incarnation of the actor, so that the next one reopens
    /// it; otherwise starts the timer for `flush.ms`.
    pub(in crate::partition) fn check_log(&mut self, ctx: &mut Context<Self>) {
        match &self.state {
            State::Open(log) if log.is_failed() => self.fail(ctx),
            _ => {
                self.wait_for_flush(ctx);
                self.follow_move(ctx);
            }
        }
    }

    /// Starts a sync of all that is written, unless one is under way. The groups that have waited
    /// for it are published when it ends.
    pub(super) fn sync(&mut self, ctx: &mut Context<Self>) {
        if self.syncing {
            return;
        }
        let State::Open(log) = &mut self.state else { return };
        let end = log.log_end_offset();
        let groups = std::mem::take(&mut self.unsynced);
        self.sync_has_groups = !groups.is_empty();
        // If the disk's journal can take the records, its sync replaces that of the log's files.
        if let Some(ticket) = journal(log) {
            return self.await_journal(ticket, groups, ctx);
        }

        // There is no flush task if `upkeep_actor` has synced the log meanwhile.
        let task = match log.prepare_flush(end) {
            Ok(Some(task)) => task,
            Ok(None) => {
                self.sync_has_groups = false;
                self.publish_all(groups, ctx);
                return self.spec.replica.request_commit();
            }
            // The disk is full, or file descriptors are lacking. That may pass, so retry later.
            // `syncing` stays set until then, so that no later group overtakes these.
            Err(error) if error.is_shortage() => {
                self.syncing = true;
                return self.sync_later(&error, groups, ctx);
            }
            Err(error) => return self.on_sync_failed(&error, ctx),
        };

        self.syncing = true;
        let metrics = self.spec.metrics.clone();
        let clock = self.spec.clock.clone();
        let syncing = vltava_runtime::blocking::spawn_blocking(move || {
            let begun = clock.now();
            let synced = task.run();
            metrics.logs.flushed(clock.now() - begun);
            (synced, task)
        });
        ctx.spawn(wrap_future::<_, Self>(syncing).map(move |synced, actor, ctx| match synced {
            Ok((Ok(()), task)) => actor.on_synced(Some(&task), groups, ctx),
            Ok((Err(error), _)) if error.is_shortage() => actor.sync_later(&error, groups, ctx),
            Ok((Err(error), _)) => actor.on_sync_failed(&error, ctx),
            // The sync has panicked.
            Err(_) => actor.fail(ctx),
        }));
    }

    /// Publishes `groups` when the journal has made them durable. If it fails to, they are synced
    /// again.
    fn await_journal(&mut self, ticket: Ticket, mut groups: Vec<Written>, ctx: &mut Context<Self>) {
        self.syncing = true;
        let begun = self.spec.clock.now();
        ctx.spawn(wrap_future::<_, Self>(ticket).map(move |is_durable, actor, ctx| {
            if is_durable {
                actor.spec.metrics.logs.flushed(actor.spec.clock.now() - begun);
                return actor.on_synced(None, groups, ctx);
            }
            groups.append(&mut actor.unsynced);
            actor.unsynced = groups;
            actor.sync_again(ctx);
        }));
    }

    /// Publishes the `groups` of appends that a sync has covered. Later ones are synced next, or
    /// published if no sync is due. `task` is `None` if the journal has made the records durable.
    fn on_synced(
        &mut self,
        task: Option<&FlushTask>,
        groups: Vec<Written>,
        ctx: &mut Context<Self>,
    ) {
        self.syncing = false;
        let had_groups = std::mem::take(&mut self.sync_has_groups);
        // Any shortage of disk space or file descriptors is over.
        self.is_short = false;
        let State::Open(log) = &mut self.state else { return };
        if let Some(task) = task {
            log.flushed(task, self.spec.clock.now());
        }

        // A crash may have left a gap of missing records in the log. No sync moves the recovery
        // point past it, so a sync would stay due for ever. Sync again only for appends that wait.
        let sync_cannot_advance = log.gap().is_some() && self.unsynced.is_empty();
        let due = !sync_cannot_advance && log.is_flush_due(self.spec.clock.now());
        self.publish_all(groups, ctx);
        if due {
            self.sync(ctx);
        } else {
            let rest = std::mem::take(&mut self.unsynced);
            self.publish_all(rest, ctx);
        }
        if !had_groups {
            // The appends of a sole copy may have waited for this sync.
            self.commit_or_follow_move(ctx);
        }
    }

    fn publish_all(&mut self, groups: Vec<Written>, ctx: &mut Context<Self>) {
        for group in groups {
            self.publish(group, ctx);
        }
    }

    /// Keeps the answers back, and tries the sync again after a while. `syncing` stays set meanwhile.
    fn sync_later(&mut self, error: &Error, mut groups: Vec<Written>, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_short, true) {
            tracing::warn!(partition = %self.spec.replica.name, %error, "cannot sync the log for lack of disk space or another resource; retrying");
        }
        groups.append(&mut self.unsynced);
        // Merge the waiting append groups: the shortage may last long, and appends keep coming.
        self.unsynced.extend(merge(groups));
        self.uncommitted.forget_abandoned();
        ctx.run_later(SHORTAGE_RETRY, |actor, ctx| match &actor.state {
            State::Open(log) if log.needs_rewriting() => {
                Self::run_exclusively(ctx, |actor, ctx| {
                    actor.exchange(rewrite_unsynced(), Self::sync_again, ctx)
                });
            }
            _ => actor.sync_again(ctx),
        });
    }

    fn sync_again(&mut self, ctx: &mut Context<Self>) {
        self.syncing = false;
        self.sync(ctx);
    }

    /// Handles a failed sync by reopening the log: the kernel may have dropped the data that it could not write.
    fn on_sync_failed(&mut self, error: &Error, ctx: &mut Context<Self>) {
        tracing::error!(partition = %self.spec.replica.name, %error, "the log cannot be synced");
        self.fail(ctx);
    }
}

/// Adds a log's unsynced records to the journal, and has that written. None if the log must sync its own files.
pub(crate) fn journal(log: &mut Log) -> Option<Ticket> {
    let ticket = log.journal();
    while let Some(job) = log.journal_job() {
        // The task runs after the other partitions of this thread that have work now, so they share the sync.
        tokio::spawn(
            async move { drop(vltava_runtime::blocking::spawn_blocking(|| run_paced(job))) },
        );
    }
    ticket
}

/// Runs a job of the journal, with at least [`JOURNAL_PACE`] between two of its syncs.
fn run_paced(job: Job) {
    let mut begun = Instant::now();
    job.run(|| {
        // In a simulation nothing else would run meanwhile.
        if random::seeded(|_| ()).is_none() {
            std::thread::sleep(JOURNAL_PACE.saturating_sub(begun.elapsed()));
        }
        begun = Instant::now();
    });
}

/// Joins groups into one, without callers that are gone. Refuses the appends from before a truncation: other records
/// may have their offsets.
fn merge(groups: Vec<Written>) -> Option<Written> {
    let (end, truncations) = groups.last().map(|last| (last.end, last.truncations))?;
    let mut answers = Vec::new();
    for group in groups {
        let waiting = group.answers.into_iter().filter(|answer| !answer.reply.is_closed());
        if group.truncations == truncations {
            answers.extend(waiting);
        } else {
            for answer in waiting {
                answer.refuse(ErrorCode::NotLeaderOrFollower);
            }
        }
    }
    Some(Written { answers, end, truncations })
}

/// Makes a log rewrite the files that a failed sync may have lost. If the disk is still full, the next sync fails for
/// the same reason, and this is repeated.
pub(in crate::partition) fn rewrite_unsynced() -> ExchangeWork {
    Box::new(|mut log: Box<Log>| match log.rewrite_unsynced() {
        Err(error) if !error.is_shortage() => Err(error),
        _ => Ok(log),
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::partition::actor::Answer;
    use crate::partition::append::Acks;
    use vltava_log::append::Appended;

    #[test]
    fn an_append_that_was_truncated_does_not_join_later_ones() {
        let group = |truncations| {
            let (reply, answer) = oneshot::channel();
            let result = Ok(Appended {
                base_offset: 0,
                last_offset: 0,
                append_time: -1,
                log_start_offset: 0,
                duplicate: false,
            });
            let answers = vec![Answer { reply, result, acks: Acks::All }];
            (Written { answers, end: 1, truncations }, answer)
        };
        let (cut, mut refused) = group(0);
        let (later, _waiting) = group(1);
        let merged = merge(vec![cut, later]).unwrap();
        assert_eq!((merged.answers.len(), merged.truncations), (1, 1));
        assert!(refused.try_recv().unwrap().is_err());
    }
}
