//! The writer of one partition: takes appends from its inbox, writes them together, publishes and answers them.
//!
//! It runs on a thread of its log directory, where it may wait for that disk.
//!
//! The first message that needs the log has it opened on the blocking pool, while the mailbox waits (`lifecycle`).
//! After an error of the log the actor stops as failed, and the next one opens the log again: this is the only way to
//! recover. If that happens too often, the partition goes offline alone. The metadata decides who leads, not the actor.
//!
//! # Groups
//!
//! Appends are added to the replica's `inbox`, and the first of them sends a [`Notice`]. When the actor handles it, it
//! writes all appends that are there as one group. So groups grow under load, and a single append does not wait for
//! others.

pub(super) mod committing;
mod gate;
pub(super) mod inbox;
pub(super) mod lifecycle;
pub(super) mod relocation;
pub(super) mod syncing;
pub(super) mod verifying;

use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, Handler};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::append::{Acks, Append, AppendResult};
use super::opening::Opening;
use super::replica::Replica;
use super::reports::Reporter;
use super::status::{Cause, Occasion};
use super::table::PartitionTable;
use committing::{Leadership, Uncommitted};
use gate::AppendGate;
use inbox::Notice;
use verifying::{Admission, VerificationRequest, Verifying};
use vltava_log::Log;
use vltava_log::append::{Appended, PendingAppend};
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_runtime::relay::before_copying;
use vltava_runtime::supervision::DeathWatch;

/// The size of the mailbox. Appends wait in the `inbox` instead.
pub(super) const MAILBOX: usize = 8192;

/// The time before the next attempt when a log could not be opened or synced because of a full disk, or a lack of
/// descriptors.
pub(super) const SHORTAGE_RETRY: Duration = Duration::from_secs(1);

/// Opens a partition's log in its log directory.
pub(super) type OpenLog = Arc<dyn Fn(&Replica, Millis) -> Result<Log, Error> + Send + Sync>;

/// Called with a log that was closed.
pub(super) type LogClosed = Arc<dyn Fn(&Replica, &Log) + Send + Sync>;

/// The dependencies of a partition's actor.
#[derive(Clone)]
pub(super) struct PartitionSpec {
    /// The replica's state that is shared with the rest of the node.
    pub(super) replica: Arc<Replica>,
    /// The node's replica table, which counts log failures.
    pub(super) table: Arc<PartitionTable>,
    /// Opens the log. Called on the blocking pool.
    pub(super) open: OpenLog,
    /// Permits for opening logs.
    pub(super) opening: Arc<Opening>,
    /// Permits for closing logs. They are separate, so that opening a log does not wait for the logs of a deleted
    /// topic.
    pub(super) closing: Arc<Opening>,
    /// Records the offsets of a closed log for the next start.
    pub(super) closed: LogClosed,
    /// Tells the controller of the replica's status.
    pub(super) reporter: Arc<Reporter>,
    /// Counts syncs.
    pub(super) metrics: Arc<Metrics>,
    pub(super) clock: Clock,
}

impl PartitionSpec {
    /// Takes the replica offline after its log has failed for good. The controller lets another one lead.
    pub(super) fn go_offline(&self, cause: Cause) {
        self.replica.set_offline(cause);
        self.table.count_log_failure();
        self.reporter.report(&self.replica, Occasion::Comparison);
    }
}

/// The state of the actor's log.
pub(super) enum State {
    /// No message has needed the log yet; or another task has it (`Exchange`) while the mailbox waits.
    AtRest,
    /// The log can be written to and read.
    Open(Box<Log>),
    /// The log could not be opened, for this reason. After a shortage, or the first error of the disk, the next attempt
    /// follows after [`SHORTAGE_RETRY`].
    Failed(ErrorCode),
}

/// The actor that owns the log of one replica, and is its only writer.
#[doc(alias = "Partition")]
pub(super) struct PartitionActor {
    pub(super) spec: PartitionSpec,
    pub(super) state: State,
    /// The index of the log directory on whose thread the actor runs; none after the handover to a successor.
    pub(super) home: Option<usize>,
    /// Whether the last attempt to open the log has failed. A first error of the disk may be transient.
    pub(super) has_failed_to_open: bool,
    /// The end of the log when a write last failed.
    failed_write_at: Option<Offset>,
    /// Appends that are written and wait for other replicas.
    pub(super) uncommitted: Uncommitted,
    /// Groups that are written and wait for a sync.
    pub(super) unsynced: Vec<Written>,
    /// Whether a sync is under way, or waits for its next attempt. There is one at a time.
    pub(super) syncing: bool,
    /// Whether groups wait for the sync that is under way. Later groups must not overtake them.
    pub(super) sync_has_groups: bool,
    /// Whether the last sync failed for lack of disk space or file descriptors.
    pub(super) is_short: bool,
    /// Whether the timer for `flush.ms` runs.
    pub(super) flush_timer: bool,
    /// The appends that wait for a transaction coordinator.
    pub(super) verifying: Verifying,
    pub(super) watch: DeathWatch,
}

/// A group of appends that is written to the log, with their responses.
pub(super) struct Written {
    pub(super) answers: Vec<Answer>,
    /// The log's end after the group.
    pub(super) end: Offset,
    /// How often the log had been truncated. A later truncation may remove the group.
    pub(super) truncations: u64,
}

/// The result of one append, which may still have to wait for a sync or for other replicas.
pub(super) struct Answer {
    pub(super) reply: oneshot::Sender<AppendResult>,
    pub(super) result: AppendResult,
    pub(super) acks: Acks,
}

/// An append's reply channel, its required acks, and the channel that receives its offsets once it is written.
type Channels = (oneshot::Sender<AppendResult>, Acks, Option<oneshot::Sender<Appended>>);

impl Answer {
    /// The answer to an append that the log has accepted or rejected. Reports the offsets at once.
    fn new((reply, acks, written): Channels, append: PendingAppend) -> Self {
        let result = append.result.unwrap_or(Err(ErrorCode::KafkaStorageError.into()));
        if let (Some(written), Ok(appended)) = (written, &result) {
            // An error means that the caller is gone.
            let _ = written.send(*appended);
        }
        Self { reply, result, acks }
    }

    pub(super) fn send(self) {
        // An error means that the connection is closed.
        let _ = self.reply.send(self.result);
    }

    pub(super) fn refuse(self, code: ErrorCode) {
        let _ = self.reply.send(Err(code.into()));
    }
}

impl PartitionActor {
    /// A partition whose log is not open.
    pub(super) fn new(spec: PartitionSpec, watch: DeathWatch) -> Self {
        Self {
            home: Some(spec.replica.log_dir()),
            spec,
            state: State::AtRest,
            has_failed_to_open: false,
            failed_write_at: None,
            uncommitted: Uncommitted::default(),
            unsynced: Vec::new(),
            syncing: false,
            sync_has_groups: false,
            is_short: false,
            flush_timer: false,
            verifying: Verifying::default(),
            watch,
        }
    }

    /// Writes all appends in the inbox as one group.
    pub(super) fn flush(&mut self, ctx: &mut Context<Self>) {
        let appends = self.spec.replica.inbox().take();
        if !appends.is_empty() {
            self.write(appends, ctx);
        }
    }

    /// Writes a group of appends to the log together. Appends that this node must not take are
    /// refused, and those that begin a transaction wait for its verification. The others are
    /// answered after the sync and the replication that they need.
    fn write(&mut self, appends: Vec<Append>, ctx: &mut Context<Self>) {
        let Leadership { may_lead, epoch } = self.catch_up_with_leadership(ctx);
        let log = match &mut self.state {
            State::Open(log) => log,
            State::AtRest => return,
            State::Failed(code) => {
                for append in appends {
                    append.refuse(*code);
                }
                return;
            }
        };

        // The appends to write, and their channels in the same order.
        let mut group = SmallVec::<[_; 1]>::with_capacity(appends.len());
        let mut replies = SmallVec::<[_; 1]>::with_capacity(appends.len());
        let now = self.spec.clock.now();
        let mut verifications = Vec::new();
        let gate = AppendGate::new(&self.spec.replica, log, may_lead);
        for append in appends {
            let Some(append) = gate.pass_or_refuse(append, log, now) else { continue };
            // `admit` keeps an append that begins a transaction until the coordinator has verified
            // it (KIP-890). The requests for that are sent at the end of this function.
            match self.verifying.admit(append, log, now) {
                Admission::Now(append) => {
                    group.push(PendingAppend {
                        verification_guard: append.verification_guard,
                        may_overtake: append.may_overtake,
                        transaction_version: append.transaction_version,
                        ..PendingAppend::new(append.records, append.origin)
                    });
                    replies.push((append.reply, append.acks, append.written));
                }
                Admission::Waits(verification) => verifications.extend(verification),
            }
        }

        // Once the records of a verified transaction are written, the log knows it. If the log
        // rejects a batch instead, the producer's retry must be verified anew.
        self.verifying.forget_verified();
        // A test can make the actor pause or panic here.
        #[cfg(debug_assertions)]
        vltava_runtime::faults::pass("append", &self.spec.replica.name.topic);

        // Without appends, the log must not record an epoch in which this node may not be the leader.
        if !group.is_empty()
            && let Err(error) = append_group(&self.spec, log, &mut group, epoch, now)
        {
            // The producers get their errors from `group`, where the log has put each result.
            log_failed_write(&mut self.failed_write_at, log, &error);
            self.spec.replica.note_failed_write();
        }

        let answers = replies
            .into_iter()
            .zip(group)
            .map(|(channels, append)| Answer::new(channels, append))
            .collect();
        let end = log.log_end_offset();
        let truncations = log.truncations();
        self.publish_or_sync(Written { answers, end, truncations }, now, ctx);
        for verification in verifications {
            self.verify(verification, ctx);
        }
    }

    /// Sends a verification to a transaction coordinator. Other messages are handled meanwhile.
    fn verify(&self, request: VerificationRequest, ctx: &mut Context<Self>) {
        let VerificationRequest { key, guard, ended_by, ask } = request;
        ctx.spawn(wrap_future::<_, Self>(ask(ended_by)).map(move |answer, actor, ctx| {
            let mut appends = actor.verifying.answered(key, guard, &answer);
            if !appends.is_empty() {
                // Verified appends go before newer ones from the inbox, so a producer's batches keep their order.
                appends.extend(actor.spec.replica.inbox().take());
                actor.write(appends, ctx);
            }
        }));
    }
}

/// Appends `group` to the leader's log, which puts the result of each append into `group`.
fn append_group(
    spec: &PartitionSpec,
    log: &mut Log,
    group: &mut [PendingAppend],
    epoch: LeaderEpoch,
    now: Millis,
) -> Result<(), Error> {
    // A timestamp from a clock that is behind would make the records expire early on other brokers.
    // `stamp` takes the cluster's time in that case.
    let time = if log.settings().log_append_time {
        spec.table.deletions().stamp(&spec.clock)
    } else {
        now
    };
    // Wake the other threads first, if copying the records will keep this thread busy for long.
    before_copying(group.iter().map(|append| append.records.len()).sum());
    log.append_as_leader(group, epoch, time)?;
    Ok(())
}

/// Logs a failed write. Producers retry many times a second, so a shortage is logged once until the log has grown.
fn log_failed_write(failed_at: &mut Option<Offset>, log: &Log, error: &Error) {
    let end = log.log_end_offset();
    if failed_at.replace(end) != Some(end) || !error.is_shortage() {
        tracing::error!(partition = %log.topic_partition(), %error, "the log cannot be written to");
    }
}

impl Actor for PartitionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.take_over(ctx);
    }

    fn stopped(&mut self, _: &mut Self::Context) {
        match self.home {
            Some(_) => self.spec.replica.set_open(false),
            None => self.hold_appends(),
        }
    }
}

impl Handler<Notice> for PartitionActor {
    type Result = ();

    fn handle(&mut self, notice: Notice, ctx: &mut Self::Context) {
        if !self.ensure_open(ctx) {
            ctx.notify(notice);
            return;
        }
        notice.arrived();
        self.flush(ctx);
    }
}

/// Calls a function with the log.
pub(super) struct WithLog(pub(super) LogWork);

/// A function that gets the log, or the reason why it is not open.
pub(super) type LogWork = Box<dyn FnOnce(Result<&mut Log, ErrorCode>) + Send>;

impl Handler<WithLog> for PartitionActor {
    type Result = ();

    fn handle(&mut self, WithLog(work): WithLog, ctx: &mut Self::Context) {
        if !self.ensure_open(ctx) {
            ctx.notify(WithLog(work));
            return;
        }
        // Earlier appends must be in the log.
        self.flush(ctx);
        match &mut self.state {
            State::Open(log) => work(Ok(log)),
            State::Failed(code) => work(Err(*code)),
            State::AtRest => work(Err(ErrorCode::NotLeaderOrFollower)),
        }
        self.after_work(ctx);
    }
}

/// Replaces the log by another one of the same partition.
pub(super) struct Exchange(pub(super) ExchangeWork);

/// A function that takes the log and returns the one to continue with. It may wait for the disk.
pub(super) type ExchangeWork = Box<dyn FnOnce(Box<Log>) -> Result<Box<Log>, Error> + Send>;

vltava_runtime::without_reply!(Notice, WithLog, Exchange);

impl Handler<Exchange> for PartitionActor {
    type Result = ();

    /// No other message is handled until the log is back. If the log has failed, the function is dropped, which closes
    /// the channels in it.
    fn handle(&mut self, Exchange(work): Exchange, ctx: &mut Self::Context) {
        if !self.ensure_open(ctx) {
            ctx.notify(Exchange(work));
            return;
        }
        Self::run_exclusively(ctx, |actor, ctx| actor.exchange(work, Self::after_work, ctx));
    }
}

impl PartitionActor {
    /// Runs `work` before anything else. After a handler calls `ctx.wait`, one spawned future may still run; it could
    /// open the log again that the handler has taken.
    pub(super) fn run_exclusively(
        ctx: &mut Context<Self>,
        work: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) {
        let now = wrap_future::<_, Self>(std::future::ready(()));
        ctx.wait(now.map(|(), actor, ctx| work(actor, ctx)));
    }

    /// Lends the log to `work`, which runs on the blocking pool and returns the log to continue
    /// with, possibly another one. The actor handles no message meanwhile. Then runs `next` in the
    /// actor. If the log is not open, neither runs. If `work` fails, so does the actor.
    pub(super) fn exchange(
        &mut self,
        work: ExchangeWork,
        next: fn(&mut Self, &mut Context<Self>),
        ctx: &mut Context<Self>,
    ) {
        // Write the waiting appends first, then take the log out of the actor.
        self.flush(ctx);
        let log = match std::mem::replace(&mut self.state, State::AtRest) {
            State::Open(log) => log,
            other => {
                self.state = other;
                return;
            }
        };

        let working = vltava_runtime::blocking::spawn_blocking(move || work(log));
        ctx.wait(wrap_future::<_, Self>(working).map(move |done, actor, ctx| match done {
            Ok(Ok(log)) => {
                actor.state = State::Open(log);
                next(actor, ctx);
            }
            Ok(Err(error)) => {
                tracing::error!(partition = %actor.spec.replica.name, %error, "work on the log failed: reopening it");
                actor.end_for_reopening(error.is_shortage(), ctx);
            }
            // `work` has panicked, and the log is gone with it.
            Err(_) => actor.fail(ctx),
        }));
    }
}
