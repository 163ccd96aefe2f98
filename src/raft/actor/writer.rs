//! The quorum's actor as the writer of its files: it appends pending batches, syncs them on the blocking pool, and
//! writes the election state. It retries while the disk is full. A leader that is stalled for long resigns, so that
//! another voter leads.

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};

use crate::actor::{Flush, QuorumActor, SHORTAGE_RETRY};
use crate::machine::step::Event;
use crate::quorum_state::ElectionState;
use vltava_protocol::error::Error;
use vltava_protocol::types::Millis;
use vltava_runtime::faults;

/// How many fetch timeouts a sync may take. An election needs syncs too: if all disks were slow, a short limit would
/// cause endless elections.
const SYNC_TIMEOUTS: Millis = 5;

/// How long a leader waits for its disk before it resigns.
const fn stall_max_ms(fetch_timeout_ms: Millis, is_syncing: bool) -> Millis {
    if is_syncing { SYNC_TIMEOUTS * fetch_timeout_ms } else { fetch_timeout_ms }
}

impl QuorumActor {
    /// Queues a flush behind the messages in the mailbox, so that they all share one write and sync.
    pub(crate) fn flush_soon(&mut self, ctx: &mut Context<Self>) {
        if !self.flush_due && !self.syncing {
            self.flush_due = true;
            ctx.notify(Flush);
        }
    }

    pub(crate) fn flush(&mut self, ctx: &mut Context<Self>) {
        self.flush_due = false;
        self.resign_if_stalled(ctx);
        if let Err(error) = self.write_and_sync(ctx) {
            self.fail(&error, ctx);
        }
    }

    /// Resigns if the log has been unwritable for long, or a sync hangs. The other voters still hear this leader, so
    /// none would take over, and the cluster would stall. A sole voter goes on waiting.
    pub(crate) fn resign_if_stalled(&mut self, ctx: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        let max_ms = stall_max_ms(self.spec.fetch_timeout_ms, self.syncing);
        if self.stalled_since.is_some_and(|since| now - since >= max_ms) {
            self.step(Event::Resign, ctx);
        }
    }

    /// Writes the pending batches, and starts their sync. Retries later on a full disk.
    pub(crate) fn write_and_sync(&mut self, ctx: &mut Context<Self>) -> Result<(), Error> {
        let now = self.now();
        let Some(core) = self.core.as_mut() else { return Ok(()) };
        let written = core.write(now);
        match written.and_then(|()| self.sync(ctx)) {
            Err(error) if error.is_shortage() => {
                self.flush_later(&error, ctx);
                Ok(())
            }
            done => done,
        }
    }

    /// Schedules a retry of a failed log write or sync. Until then, new proposals wait too.
    fn flush_later(&mut self, error: &Error, ctx: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        // Log the stall once, not at each retry.
        let stalled_since = *self.stalled_since.get_or_insert(now);
        if now - stalled_since < SHORTAGE_RETRY.as_millis() as Millis {
            tracing::warn!(%error, "cannot write the metadata log: out of disk space, file descriptors or memory; retrying");
        }
        self.flush_due = true;
        ctx.run_later(SHORTAGE_RETRY, Self::flush);
    }

    /// Writes the election state, and syncs it.
    ///
    /// A new vote, or this node's own leadership, must be durable before any message is sent. If
    /// the disk is too full for that, the node reopens its files and goes on from the last durable
    /// state; a sole voter fails. The write of any other change is retried later.
    pub(crate) fn write_state(
        &mut self,
        state: ElectionState,
        ctx: &mut Context<Self>,
    ) -> Result<(), Error> {
        // This state replaces one whose write still waits for a retry.
        if let Some((_, retry_timer)) = self.unwritten_state.take() {
            ctx.cancel_future(retry_timer);
        }
        let Some(core) = self.core.as_mut() else { return Ok(()) };

        let machine = &core.machine;
        let durable = core.durable;
        // A state is *binding* if other nodes will rely on it: a new vote, or this node's
        // leadership.
        let is_new_vote =
            state.voted.is_some() && (state.epoch, state.voted) != (durable.epoch, durable.voted);
        let is_binding = is_new_vote || state.leader_id == Some(machine.me().id);
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        let written = if faults::is_planted("vote-not-synced") {
            Ok(())
        } else {
            core.store.write_state(state, machine.history())
        };

        match written {
            Err(error) if error.is_shortage() && !is_binding => {
                tracing::warn!(%error, "cannot write the election state: out of disk space, file descriptors or memory; retrying");
                let retry = ctx.run_later(SHORTAGE_RETRY, move |actor, ctx| {
                    // Actix may still run a cancelled timer, and an old state must not replace a vote.
                    let is_still_due =
                        actor.unwritten_state.take_if(|(due, _)| *due == state).is_some();
                    if is_still_due && let Err(error) = actor.write_state(state, ctx) {
                        actor.fail(&error, ctx);
                    }
                });
                self.unwritten_state = Some((state, retry));
                Ok(())
            }
            Err(error) if error.is_shortage() && !machine.voters().is_only(machine.me()) => {
                tracing::warn!(%error, "this node does not vote in the metadata quorum, because it cannot write its vote to disk");
                // Drop the machine, which already holds the vote, so that no message reveals it.
                // `begin` builds a new one from the files.
                self.core = None;
                ctx.run_later(SHORTAGE_RETRY, Self::begin);
                Ok(())
            }
            Err(error) => Err(error),
            Ok(()) => {
                core.durable = state;
                Ok(())
            }
        }
    }

    /// Starts a sync of the written records on the blocking pool, if any need it. When it ends, the
    /// machine gets `Event::Synced`.
    pub(crate) fn sync(&mut self, ctx: &mut Context<Self>) -> Result<(), Error> {
        let Some(core) = self.core.as_mut() else { return Ok(()) };
        let Some(task) = core.store.prepare_flush()? else {
            // Nothing needs a sync, but the stall is not over while an earlier sync still hangs.
            if !self.syncing {
                self.stalled_since = None;
            }
            return Ok(());
        };

        if let Some(file) = core.store.committed_due(self.spec.clock.monotonic()) {
            // Also sync the file `quorum-committed`, which notes how far the log is committed.
            // Nobody waits for that: if it fails, a power failure brings back an earlier offset,
            // which is committed too.
            drop(vltava_runtime::blocking::spawn_blocking(move || file.fdatasync()));
        }

        self.syncing = true;
        // Note since when the log has been waiting for its disk: a leader resigns if that is long.
        self.stalled_since.get_or_insert(self.spec.clock.monotonic());
        #[cfg(debug_assertions)]
        let name = format!("{}-{}", self.spec.cluster_id, self.spec.me.id);
        let running = vltava_runtime::blocking::spawn_blocking(move || {
            // A point at which tests can hold the sync back.
            #[cfg(debug_assertions)]
            faults::pass("sync", &name);
            task.run().map(|()| task)
        });

        ctx.spawn(running.into_actor(self).map(|ran, actor: &mut Self, ctx| {
            actor.syncing = false;
            let synced = ran.unwrap_or_else(|error| Err(Error::Io(std::io::Error::other(error))));
            let now = actor.now();
            let Some(core) = actor.core.as_mut() else { return };
            match synced {
                Err(error) if error.is_shortage() => actor.flush_later(&error, ctx),
                Err(error) => actor.fail(&error, ctx),
                Ok(task) => {
                    actor.stalled_since = None;
                    core.store.flushed(&task, now);
                    // Ask the log how far it is synced (its recovery point), instead of taking its
                    // end: it may have been truncated and appended to during the sync.
                    let end = core.store.log().recovery_point();
                    actor.step(Event::Synced { end }, ctx);
                    if actor.has_unsynced_records() {
                        actor.flush_soon(ctx);
                    }
                }
            }
        }));
        Ok(())
    }

    /// Whether records wait to be written, or to be synced.
    fn has_unsynced_records(&self) -> bool {
        let Some(core) = &self.core else { return false };
        let log = core.store.log();
        core.has_unwritten() || log.recovery_point() < log.log_end_offset()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_sync_costs_no_election_and_a_full_disk_does() {
        assert!(stall_max_ms(2_000, true) > 5_000, "every disk of a busy machine may take so long");
        assert_eq!(stall_max_ms(2_000, false), 2_000);
    }
}
