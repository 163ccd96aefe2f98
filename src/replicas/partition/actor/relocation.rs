//! Takes a partition's actor to the threads of another log directory after its log has moved there. Otherwise it would
//! still wait for the old disk, and the partitions of the old disk for the new one.
//!
//! The log stays open, and written appends keep waiting for their followers. New appends wait in the inbox for the next
//! actor, since a producer may not retry. Other messages that arrive in the moment between the two actors are refused
//! before they have any effect, and their senders try again.

use std::fmt;

use actix::{ActorContext, AsyncContext, Context};

use super::committing::Uncommitted;
use super::inbox::{Hold, Notice};
use super::{PartitionActor, State};
use vltava_log::Log;
use vltava_runtime::supervision::Settle;
use vltava_runtime::task;

/// The state that the next actor continues with.
pub(in crate::partition) struct Handover {
    log: Box<Log>,
    uncommitted: Uncommitted,
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handover")
    }
}

impl PartitionActor {
    /// Whether the log has moved to another directory, and no sync or verification is pending. Later work rechecks.
    fn may_hand_over(&self) -> bool {
        self.home.is_some_and(|home| home != self.spec.replica.log_dir())
            && !self.syncing
            && self.unsynced.is_empty()
            && self.verifying.is_empty()
    }

    /// Ends this actor if its log has moved. The supervisor starts the next one on the right thread.
    pub(super) fn follow_move(&self, ctx: &mut Context<Self>) {
        if self.may_hand_over() {
            Self::run_exclusively(ctx, Self::hand_over);
        }
    }

    /// Commits after a sync, or leaves that to the next actor if the log has moved. A commit may start the next sync,
    /// so a busy partition would never find the moment to move.
    pub(super) fn commit_or_follow_move(&mut self, ctx: &mut Context<Self>) {
        if !self.may_hand_over() {
            return self.commit(ctx);
        }
        Self::run_exclusively(ctx, |actor, ctx| {
            actor.hand_over(ctx);
            // Does nothing if the log is gone.
            actor.commit(ctx);
        });
    }

    /// Leaves the open log and the waiting appends with the replica for the next actor, and stops.
    fn hand_over(&mut self, ctx: &mut Context<Self>) {
        if !self.may_hand_over() {
            return;
        }
        match std::mem::replace(&mut self.state, State::AtRest) {
            State::Open(log) => {
                let uncommitted = std::mem::take(&mut self.uncommitted);
                *self.spec.replica.handover.lock() = Some(Box::new(Handover { log, uncommitted }));
                self.home = None;
                self.watch.move_on();
                ctx.stop();
            }
            other => self.state = other,
        }
    }

    /// Keeps the appends of an actor that has handed over, until the supervisor has started the next one or given up.
    /// Called as the actor's last step.
    pub(super) fn hold_appends(&self) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        let hold = Hold::new(self.spec.replica.clone());
        // The task runs on this thread, and so only after the actor is dropped, which tells the supervisor.
        task::spawn(async move {
            let _ = supervisor.send(Settle).await;
            drop(hold);
        });
    }

    /// Continues with the state of the previous actor, if that has left any.
    pub(super) fn take_over(&mut self, ctx: &mut Context<Self>) {
        let Some(handover) = self.spec.replica.handover.lock().take() else { return };
        let Handover { mut log, uncommitted } = *handover;
        // Reapply the settings: an update may have been refused during the handover.
        log.update_config(self.spec.replica.settings().log.clone());
        self.state = State::Open(log);
        self.uncommitted = uncommitted;
        // The end of the hold may come late: it needs the thread of the old disk.
        ctx.notify(Notice::new(self.spec.replica.clone()));
        self.commit(ctx);
        self.check_log(ctx);
    }
}
