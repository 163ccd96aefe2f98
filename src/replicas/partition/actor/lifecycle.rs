//! The partition's actor as the owner of its log: opens it for the first message that needs it, catches up after other
//! code has worked on it, and closes it when the actor stops.

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{ActorContext, AsyncContext, Context, Handler};
use tokio::sync::oneshot;

use super::{PartitionActor, PartitionSpec, SHORTAGE_RETRY, State, Written};
use crate::partition::at_rest::AtRest;
use crate::partition::status::Cause;
use vltava_log::Log;
use vltava_log::manager::LogAtRest;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_runtime::supervision::Stop;

impl PartitionActor {
    /// Returns `true` if the attempt to open the log has been made, with or without success.
    /// Otherwise begins to open the log and returns `false`. The actor handles no message until
    /// that has ended, so the caller puts its message back into the mailbox to be handled then.
    pub(in crate::partition) fn ensure_open(&mut self, ctx: &mut Context<Self>) -> bool {
        // `AtRest` means that no message has needed the log yet.
        if !matches!(self.state, State::AtRest) {
            return true;
        }
        if self.spec.replica.is_offline() {
            // The log directory is missing or has failed, and no log may be created in its place.
            self.state = State::Failed(ErrorCode::KafkaStorageError);
            return true;
        }

        *self.spec.replica.at_rest.lock() = AtRest::InUse;
        let spec = self.spec.clone();
        // If an earlier actor had the log open and failed, this is where the log ended then;
        // otherwise 0. `on_opened` uses it to notice that records were lost.
        let end_before = spec.replica.shared_view().log_end_offset();
        let opening = async move {
            // Only a limited number of logs are opened at a time.
            let permit = spec.opening.permit(spec.replica.log_dir()).await;
            vltava_runtime::blocking::spawn_blocking(move || {
                let _permit = permit;
                open(&spec)
            })
            .await
        };
        ctx.wait(wrap_future::<_, Self>(opening).map(move |opened, actor, ctx| match opened {
            Ok(Ok(log)) => {
                actor.on_opened(log, end_before, ctx);
                actor.wait_for_flush(ctx);
            }
            Ok(Err(error)) => actor.on_open_failed(&error, ctx),
            Err(panicked) => {
                tracing::error!(partition = %actor.spec.replica.name, error = %panicked, "opening the log panicked");
                actor.fail(ctx);
            }
        }));
        false
    }

    /// Schedules another attempt to open the log if `error` may pass. Otherwise the replica goes
    /// offline.
    fn on_open_failed(&mut self, error: &Error, ctx: &mut Context<Self>) {
        self.state = State::Failed(error.code());
        let is_first = !std::mem::replace(&mut self.has_failed_to_open, true);
        if is_first || !error.is_shortage() {
            tracing::error!(partition = %self.spec.replica.name, %error, "the log cannot be opened");
        }

        // Retry rather than go offline: no other replica may have the log, least of all a new one.
        if error.is_shortage() || (is_first && matches!(error, Error::Io(_))) {
            self.spec.replica.note_failed_write();
            // The first message after the backoff opens the log again.
            ctx.run_later(SHORTAGE_RETRY, |actor, _| actor.state = State::AtRest);
        } else if error.code() == ErrorCode::CorruptMessage {
            self.spec.go_offline(Cause::Unusable);
        } else {
            self.spec.go_offline(Cause::LogFailing);
        }
    }

    /// Starts to serve with the opened log, unless it has lost records that others rely on.
    /// `end_before` is where the log ended before it failed.
    fn on_opened(&mut self, mut log: Log, end_before: Offset, ctx: &mut Context<Self>) {
        if self.spec.replica.is_offline() {
            // The directory has failed in the meantime.
            self.state = State::Failed(ErrorCode::KafkaStorageError);
            return;
        }
        if self.spec.replica.is_alone() {
            log.set_high_watermark(log.log_end_offset());
        } else if self.spec.replica.has_lost(&log, end_before) {
            tracing::error!(partition = %self.spec.replica.name, end = log.log_end_offset(),
                "the log lacks records that other replicas rely on: the replica goes offline so that it cannot lead");
            self.state = State::Failed(ErrorCode::KafkaStorageError);
            return self.spec.go_offline(Cause::Unusable);
        }

        self.has_failed_to_open = false;
        // Readers must not see the log before it has dropped what was deleted while it was closed.
        self.spec.replica.repeat_missed_deletion(&mut log);
        self.spec.replica.set_open(true);
        self.spec.replica.report_if_short();
        // The settings may have changed while the log was being opened. Later changes are sent to the open log.
        log.update_config(self.spec.replica.settings().log.clone());
        self.state = State::Open(Box::new(log));
        self.commit(ctx);
    }

    /// Ends this actor as failed. Waiting callers notice it by their closed channels, and answer
    /// `NOT_LEADER_OR_FOLLOWER`. A producer then retries its batches, and idempotence prevents duplicates.
    pub(in crate::partition) fn fail(&mut self, ctx: &mut Context<Self>) {
        let has_run_short = matches!(&self.state, State::Open(log) if log.has_run_short());
        self.end_for_reopening(has_run_short, ctx);
    }

    /// Ends this actor, so that the next one opens the log again. Too many failures take the
    /// replica offline until the node restarts, so a shortage, which passes, does not count.
    pub(super) fn end_for_reopening(&mut self, is_shortage: bool, ctx: &mut Context<Self>) {
        self.spec.replica.set_open(false);
        self.spec.table.count_log_failure();
        if is_shortage {
            self.spec.replica.note_failed_write();
            self.watch.move_on();
        } else {
            self.watch.fail();
        }
        ctx.stop();
    }

    /// Updates the actor after other code has worked on the log.
    pub(super) fn after_work(&mut self, ctx: &mut Context<Self>) {
        self.publish_mirrored(ctx);
        self.check_log(ctx);
    }

    /// Marks the whole log of a mirrored partition's leader as written. Its records do not come through the inbox.
    fn publish_mirrored(&mut self, ctx: &mut Context<Self>) {
        let leads = self.catch_up_with_leadership(ctx).may_lead;
        let State::Open(log) = &self.state else { return };
        if leads && !log.is_failed() && self.spec.replica.settings().is_mirrored {
            let end = log.log_end_offset();
            let truncations = log.truncations();
            let written = Written { answers: Vec::new(), end, truncations };
            // The fetcher's own sync may have failed on a full disk.
            self.publish_or_sync(written, self.spec.clock.now(), ctx);
        }
    }
}

/// Opens the log if necessary, and answers when it is open.
pub(in crate::partition) struct Open(
    pub(in crate::partition) oneshot::Sender<Result<(), ErrorCode>>,
);

impl Handler<Open> for PartitionActor {
    type Result = ();

    fn handle(&mut self, Open(reply): Open, ctx: &mut Self::Context) {
        // The message is handled again when the log is open, because it may have been closed once more by then.
        if !self.ensure_open(ctx) {
            ctx.notify(Open(reply));
            return;
        }
        // An error means that the caller is gone.
        let _ = reply.send(match &self.state {
            State::Failed(code) => Err(*code),
            _ => Ok(()),
        });
    }
}

/// Closes the log if it has no records and no readers. Sent after a new partition's directory was created.
pub(in crate::partition) struct Rest;

vltava_runtime::without_reply!(Open, Rest);

impl Handler<Rest> for PartitionActor {
    type Result = ();

    /// Closes an unused log. Appends that arrived in the meantime open it again.
    fn handle(&mut self, _: Rest, _: &mut Self::Context) {
        let replica = &self.spec.replica;
        // A mirror reports the end of its log even while it gets no records.
        let is_used =
            self.syncing || !replica.waiters().is_empty() || replica.settings().is_mirrored;
        match std::mem::replace(&mut self.state, State::AtRest) {
            State::Open(log) if log.is_blank() && !is_used => {
                (self.spec.closed)(&self.spec.replica, &log);
                *self.spec.replica.at_rest.lock() = AtRest::Known(LogAtRest::BLANK);
                self.spec.replica.set_open(false);
                log.drop_blank();
            }
            other => self.state = other,
        }
    }
}

impl Handler<Stop> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        Self::run_exclusively(ctx, Self::stop);
    }
}

impl PartitionActor {
    /// Closes the log, so that the next start need not check it. That may sync records, so it runs on the blocking
    /// pool, for a limited number of logs at a time.
    fn stop(&mut self, ctx: &mut Context<Self>) {
        // Write the appends that wait in the inbox. A log that is not open stays closed: its
        // appends are dropped, which their callers notice by the closed channels.
        if matches!(self.state, State::Open(_)) {
            self.flush(ctx);
        }
        let State::Open(log) = std::mem::replace(&mut self.state, State::AtRest) else {
            return ctx.stop();
        };

        let spec = self.spec.clone();
        let closing = async move {
            let permit = spec.closing.permit(spec.replica.log_dir()).await;
            let closed = vltava_runtime::blocking::spawn_blocking(move || {
                let _permit = permit;
                close(&spec, *log);
            });
            closed.await
        };
        ctx.wait(wrap_future::<_, Self>(closing).map(|closed, actor, ctx| {
            if let Err(panicked) = closed {
                tracing::error!(partition = %actor.spec.replica.name, error = %panicked, "closing the log panicked");
            }
            ctx.stop();
        }));
    }
}

/// Opens the log, and syncs the records that an earlier incarnation has not synced, if the topic asks for that.
fn open(spec: &PartitionSpec) -> Result<Log, Error> {
    let now = spec.clock.now();
    let mut log = (spec.open)(&spec.replica, now)?;
    // All records of a partition's only replica are readable as soon as its log is open.
    let is_sole_copy = log.settings().syncs_sole_copy && spec.replica.is_alone();
    if log.is_flush_due(now) || is_sole_copy {
        match log.flush(log.log_end_offset(), now) {
            // Tolerate a full disk or another resource shortage: a closed log could not free any space.
            Err(error) if !error.is_shortage() => return Err(error),
            _ => {}
        }
    }
    Ok(log)
}

fn close(spec: &PartitionSpec, mut log: Log) {
    match log.close(spec.clock.now()) {
        Ok(()) => (spec.closed)(&spec.replica, &log),
        Err(error) => {
            tracing::error!(partition = %spec.replica.name, %error, "cannot close the log cleanly")
        }
    }
}
