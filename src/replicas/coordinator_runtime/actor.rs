//! The actor of one coordinator shard: one partition of an internal topic with its state machine.
//!
//! The shard first replays its partition. From then on it passes requests and timers to its machine, appends the
//! records of the machine's decisions, and holds replies back until the records are committed. When an append fails or
//! lands at an unexpected offset, the shard stops as failed. Its successor replays the log, which is the only way to
//! recover. The actor itself decides nothing.
//!
//! A shard works for one leader epoch of its partition. Its appends carry that epoch, and the partition refuses them
//! once the metadata has a later one. The shard then resigns: every open request gets NOT_COORDINATOR, and nothing is
//! decided any more. The manager stops it, and starts another if this node leads again.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler, Message, SpawnHandle};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::RecvError;

use super::timers::Timers;
use super::transactional::EndTransaction;
use crate::deletions::Deletions;
use crate::partition::append::{Acks, Append, AppendResult};
use crate::partition::replica::Replica;
use vltava_coordinator::{Decision, Machine, MakeMachine, StoredRecord, Ticket, batch};
use vltava_log::append::Appended;
use vltava_metadata::Image;
use vltava_metrics::{Counted, ShardMetrics};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_runtime::supervision::{DeathWatch, Stop};
use vltava_runtime::turns::Stopwatch;

/// The delay before a shard fails after a rejected write: the supervisor gives up on a shard that fails ten times in a
/// minute.
const STORAGE_PAUSE: Duration = Duration::from_secs(7);

/// A shard that gets no request loads after this time, so that its timers run and expire dead
/// members and transactions. The delay leaves the disk to the node's start and to busy shards.
const LOAD_AFTER: Duration = Duration::from_secs(2);

/// The most messages in a shard's mailbox, and the most requests that wait while it loads.
pub(super) const MAILBOX: usize = 4096;

/// How often an expiry timer is retried while deletions are paused.
const PAUSED_CHECK_MS: Millis = 1_000;

/// A request for the state machine of a coordinator shard.
pub struct Ask<M: Machine> {
    pub request: M::Request,
    /// Receives the reply.
    pub reply: oneshot::Sender<M::Reply>,
    /// Counts the request in the queue metrics while it waits.
    pub queued: Counted,
}

impl<M: Machine> Message for Ask<M> {
    type Result = ();
}

/// The cluster's metadata has changed. The message carries no image: the shard may have loaded
/// with a newer one, and would take the topics that were created in between for deleted.
pub struct ImageChanged;

vltava_runtime::without_reply!(ImageChanged);

/// A coordinator shard's configuration and dependencies.
pub struct ShardSpec<M: Machine> {
    /// The partition that holds the shard's records.
    pub replica: Arc<Replica>,
    /// The leader epoch in which this node leads the partition.
    pub leader_epoch: LeaderEpoch,
    /// Creates an empty coordinator state machine.
    pub machine: MakeMachine<M>,
    /// The current metadata.
    pub image: Arc<arc_swap::ArcSwap<Image>>,
    /// The clock, for timers and timestamps.
    pub clock: Clock,
    /// Decides whether state may expire, and by which time.
    pub deletions: Arc<Deletions>,
    pub metrics: Arc<ShardMetrics>,
}

impl<M: Machine> ShardSpec<M> {
    /// The wall-clock time that the machine sees, and that its records are stamped with.
    pub(super) fn now(&self) -> Millis {
        self.deletions.stamp(&self.clock)
    }
}

impl<M: Machine> Clone for ShardSpec<M> {
    fn clone(&self) -> Self {
        Self {
            replica: self.replica.clone(),
            leader_epoch: self.leader_epoch,
            machine: self.machine.clone(),
            image: self.image.clone(),
            clock: self.clock.clone(),
            deletions: self.deletions.clone(),
            metrics: self.metrics.clone(),
        }
    }
}

impl<M: Machine> ShardSpec<M> {
    /// Whether this node still leads the partition, and has led it without a break.
    pub(super) fn leads(&self) -> bool {
        self.replica.leads() && self.replica.leader_epoch() == self.leader_epoch
    }
}

/// Replies and deletions that wait for the records on which they rely.
pub(super) enum Deferred<M: Machine> {
    Replies(Vec<(Ticket, M::Reply)>),
    /// The reply to the request to write a marker.
    End(oneshot::Sender<Result<(), ErrorCode>>, Result<(), ErrorCode>),
    /// A pending deletion of all records before this offset, which later records supersede.
    Prune(Offset),
}

struct Parked<M: Machine> {
    /// The offset up to which records must be committed before the deferred reply or deletion proceeds.
    after: Offset,
    held: Deferred<M>,
}

/// A unit of work for the shard.
pub(super) enum Work<M: Machine> {
    Ask(Ask<M>),
    /// Write a transaction marker.
    End(EndTransaction),
}

pub(super) enum ShardPhase<M: Machine> {
    /// Idle, with nothing replayed. A request or a timer starts the replay. The image is the last metadata that the
    /// shard saw; it ignores later changes while idle.
    AtRest(Arc<Image>),
    /// Replaying the partition. Requests wait here, but not for long.
    Loading { waiting: Vec<Work<M>>, limit: Option<SpawnHandle> },
    /// Loaded, and serving requests.
    Ready(M),
    /// Failed, or no longer the coordinator. The machine may be ahead of the log, so it must answer no more requests.
    Over,
}

/// The actor of one shard.
#[doc(alias = "CoordinatorRuntime")]
pub struct Shard<M: Machine> {
    pub(super) spec: ShardSpec<M>,
    pub(super) phase: ShardPhase<M>,
    /// Counts the shard in the metric for its current state.
    pub(super) state_gauge: Option<Counted>,
    /// The reason why the last load has failed.
    pub(super) load_error: Option<ErrorCode>,
    /// Work that waits for the partition to accept or refuse a transactional append. The mailbox waits too.
    pub(super) backlog: VecDeque<Work<M>>,
    /// Whether the partition has yet to accept or refuse a transactional append.
    pub(super) awaits_append: bool,
    /// The offset of the next record.
    pub(super) next_offset: Offset,
    /// All records before this offset are committed.
    pub(super) committed: Offset,
    /// Replies that wait for their records to be committed, in the order of the log.
    parked: VecDeque<Parked<M>>,
    /// Open requests: their replies are held back or not decided yet.
    waiting: HashMap<Ticket, oneshot::Sender<M::Reply>>,
    /// The next request id of this incarnation; no id is used twice.
    next_ticket: u64,
    /// The offset of the last image that was passed to the machine.
    image_offset: Offset,
    timers: Timers<M::Timer>,
    /// The single actix timer, set for the state machine's earliest timer.
    alarm: Option<(Millis, SpawnHandle)>,
    watch: DeathWatch,
}

impl<M: Machine> Shard<M> {
    /// Creates an idle shard.
    pub fn new(spec: ShardSpec<M>, watch: DeathWatch) -> Self {
        Self {
            phase: ShardPhase::AtRest(spec.image.load_full()),
            spec,
            state_gauge: None,
            load_error: None,
            backlog: VecDeque::new(),
            awaits_append: false,
            next_offset: 0,
            committed: 0,
            parked: VecDeque::new(),
            waiting: HashMap::new(),
            next_ticket: 0,
            image_offset: -1,
            timers: Timers::new(),
            alarm: None,
            watch,
        }
    }

    /// Stops the shard as failed, so that the supervisor starts a successor that replays the log.
    /// If the leadership has moved, the shard resigns instead.
    pub(super) fn fail(&mut self, ctx: &mut Context<Self>, why: &str) {
        if !self.spec.leads() {
            return self.resign();
        }
        tracing::warn!(partition = %self.spec.replica.name, why, "coordinator shard failed: dropping its state, to reload it from the log");
        self.phase = ShardPhase::Over;
        self.watch.fail();
        ctx.stop();
    }

    /// Ends the work because the leadership has moved. All open requests get NOT_COORDINATOR. The shard goes on to
    /// refuse requests until the manager stops it: its end must not look like a failure, after which it would start
    /// again.
    fn resign(&mut self) {
        tracing::info!(partition = %self.spec.replica.name, leader_epoch = self.spec.leader_epoch, "coordinator shard resigns");
        if let ShardPhase::Loading { waiting, .. } =
            std::mem::replace(&mut self.phase, ShardPhase::Over)
        {
            for work in waiting {
                work.refuse(ErrorCode::NotCoordinator);
            }
        }
        for work in self.backlog.drain(..) {
            work.refuse(ErrorCode::NotCoordinator);
        }

        self.state_gauge = None;
        self.timers.clear();
        self.parked.clear();
        // Callers treat a dropped sender as NOT_COORDINATOR.
        self.waiting.clear();
    }

    /// Fails after a delay, so that a disk that stays full does not make the supervisor give up on the shard.
    fn fail_slowly(&mut self, ctx: &mut Context<Self>, why: &'static str) {
        let pause = wrap_future::<_, Self>(tokio::time::sleep(STORAGE_PAUSE));
        ctx.wait(pause.map(move |(), shard, ctx| shard.fail(ctx, why)));
    }

    /// Fails this incarnation after an append that is missing from the log, or that landed at an unexpected offset.
    pub(super) fn append_failed(
        &mut self,
        answer: &Result<AppendResult, RecvError>,
        ctx: &mut Context<Self>,
    ) {
        if !self.spec.leads() {
            return self.resign();
        }
        match answer {
            // A full disk may refuse a large append and accept the small one after it.
            Ok(Ok(_)) => self.fail_slowly(ctx, "an append landed at an unexpected offset"),
            Ok(Err(error)) if error.code == ErrorCode::KafkaStorageError => {
                self.fail_slowly(ctx, "the disk rejected an append")
            }
            Ok(Err(_)) | Err(_) => self.fail(ctx, "an append failed"),
        }
    }

    /// Passes new metadata to the machine, if the shard is loaded.
    pub(super) fn apply_image(&mut self, image: &Arc<Image>, ctx: &mut Context<Self>) {
        let now = self.spec.now();
        if let ShardPhase::Ready(machine) = &mut self.phase {
            self.image_offset = image.provenance.offset;
            let decision = machine.image_changed(image, now);
            self.carry_out(decision, now, ctx);
        }
    }

    /// Processes the backlog of requests, up to the next transactional append.
    pub(super) fn process_backlog(&mut self, ctx: &mut Context<Self>) {
        while !self.awaits_append
            && matches!(self.phase, ShardPhase::Ready(_))
            && let Some(work) = self.backlog.pop_front()
        {
            match work {
                Work::Ask(ask) => self.decide(ask, ctx),
                Work::End(end) => self.end_transaction(end, ctx),
            }
        }
    }

    /// The coordinator's state machine, if the shard is loaded.
    pub(super) const fn machine(&mut self) -> Option<&mut M> {
        match &mut self.phase {
            ShardPhase::Ready(machine) => Some(machine),
            _ => None,
        }
    }

    /// Passes a request to the state machine, and carries out the machine's decision. The request
    /// gets a ticket, under which its reply channel waits. The machine answers by naming that
    /// ticket, in this decision or in a later one.
    fn decide(&mut self, ask: Ask<M>, ctx: &mut Context<Self>) {
        // Catch up with the metadata first. The client may already know of a change, such as a
        // deletion, for which this shard's `ImageChanged` message is still in the mailbox.
        if self.spec.image.load().provenance.offset != self.image_offset {
            self.apply_image(&self.spec.image.load_full(), ctx);
        }
        // With fewer replicas in sync than `min.insync.replicas`, the append would fail, and with
        // it the whole shard. So refuse the request before the machine has changed its state.
        if M::writes(&ask.request) && !self.spec.replica.has_enough_in_sync() {
            return Work::Ask(ask).refuse(ErrorCode::CoordinatorNotAvailable);
        }

        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.waiting.insert(ticket, ask.reply);
        let now = self.spec.now();
        let ShardPhase::Ready(machine) = &mut self.phase else { return };
        // A test can make the shard pause or panic here.
        #[cfg(debug_assertions)]
        vltava_runtime::faults::pass("decide", &self.spec.replica.id.topic_id.to_string());

        // A survey only reports on the shard, so its reply need not wait for any commit.
        let is_survey = M::surveys(&ask.request);
        let decision = machine.decide(ticket, ask.request, now);
        if is_survey {
            return self.answer(decision.replies);
        }
        self.carry_out(decision, now, ctx);
    }

    /// Carries out a decision that the machine has made at the time `now`: sets its timers, appends
    /// its records, and holds its replies until the records are committed.
    pub(super) fn carry_out(
        &mut self,
        decision: Decision<M>,
        now: Millis,
        ctx: &mut Context<Self>,
    ) {
        let Decision { records, replies, timers, transaction, redundant_before } = decision;
        debug_assert!(
            replies.iter().all(|(ticket, _)| self.waiting.contains_key(ticket)),
            "{}: a request would get a second reply",
            self.spec.replica.name
        );

        // The machine's deadlines are wall-clock times, and the wall clock may jump. So the timers
        // run on the monotonic clock, which the wall clock was ahead of by `ahead_ms` at `now`.
        let ahead_ms = now - self.spec.clock.monotonic();
        for (timer, deadline) in timers {
            self.timers.set(timer, deadline.map(|deadline| deadline.saturating_sub(ahead_ms)));
        }
        if let Some(offset) = redundant_before {
            // Records that were appended earlier supersede all those before `offset`. Delete the
            // superseded records once everything that is written so far is committed.
            self.hold(Deferred::Prune(offset));
        }

        // The partition may refuse transactional records, so they take a path of their own.
        if let Some(transaction) = transaction
            && !records.is_empty()
        {
            self.set_alarm(ctx);
            return self.append_in_transaction(records, replies, transaction, ctx);
        }
        // If the append fails, so does the shard, and the replies are dropped with it.
        if !records.is_empty() && !self.append(&records, ctx) {
            return;
        }
        // Hold replies even if no records were written: they may depend on records that are not committed yet.
        if !replies.is_empty() {
            self.hold(Deferred::Replies(replies));
        }
        self.set_alarm(ctx);
    }

    /// Defers a reply or deletion until all records written so far are committed.
    pub(super) fn hold(&mut self, held: Deferred<M>) {
        if self.committed >= self.next_offset {
            return self.release(held);
        }
        debug_assert!(
            self.parked.back().is_none_or(|last| last.after <= self.next_offset),
            "parked replies must be in log order"
        );
        self.parked.push_back(Parked { after: self.next_offset, held });
    }

    /// Sends the replies, or starts the deletion, that had to wait for a commit.
    pub(super) fn release(&mut self, held: Deferred<M>) {
        match held {
            Deferred::Replies(replies) => self.answer(replies),
            // The caller may have given up; that is no error.
            Deferred::End(reply, result) => drop(reply.send(result)),
            Deferred::Prune(offset) => self.prune(offset),
        }
    }

    /// Passes an append to the partition, which refuses it once the leadership has moved. Too few replicas in sync are
    /// no reason to refuse it: the records may be applied already.
    pub(super) fn send(&self, append: Append) -> Result<(), ErrorCode> {
        let leader_epoch = self.spec.leader_epoch;
        let acks = Acks::AllWhenEnough;
        self.spec.replica.append(Append { leader_epoch, acks, ..append })
    }

    /// Applies the records at once and sends them to the partition. Returns `false` if the shard is
    /// not ready, or has failed because the partition refused them.
    fn append(&mut self, records: &[StoredRecord], ctx: &mut Context<Self>) -> bool {
        let now = self.spec.now();
        let ShardPhase::Ready(machine) = &self.phase else { return false };
        let base = self.next_offset;
        let batch = batch(records.iter(), machine.codec(), now);
        let (reply, appended) = oneshot::channel();
        if self.send(Append::from_coordinator(batch, reply)).is_err() {
            self.fail(ctx, "the partition does not accept appends");
            return false;
        }

        let ShardPhase::Ready(machine) = &mut self.phase else { return false };
        for (record, offset) in records.iter().zip(base..) {
            machine.apply(offset, now, record);
        }
        self.next_offset = base + records.len() as Offset;
        self.await_commit(base, self.next_offset, appended, ctx);
        true
    }

    /// Waits for the partition's answer to the append of the records from `base` to `end`.
    pub(super) fn await_commit(
        &self,
        base: Offset,
        end: Offset,
        answer: oneshot::Receiver<AppendResult>,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn(wrap_future::<_, Self>(answer).map(move |answer, shard, ctx| match answer {
            Ok(Ok(Appended { base_offset, .. })) if base_offset == base => {
                shard.mark_committed(end)
            }
            failed => shard.append_failed(&failed, ctx),
        }));
    }

    /// Notes that the records before `end` are committed, and releases what has waited for them.
    fn mark_committed(&mut self, end: Offset) {
        debug_assert!(
            end <= self.next_offset,
            "offset {end} is committed, but the next offset is only {}",
            self.next_offset
        );
        self.committed = self.committed.max(end);
        while self.parked.front().is_some_and(|parked| parked.after <= self.committed) {
            if let Some(parked) = self.parked.pop_front() {
                self.release(parked.held);
            }
        }
    }

    fn answer(&mut self, replies: Vec<(Ticket, M::Reply)>) {
        for (ticket, reply) in replies {
            if let Some(waiting) = self.waiting.remove(&ticket) {
                // The caller may have given up; that is no error.
                let _ = waiting.send(reply);
            }
        }
    }

    /// Sets the actix timer for the earliest timer of the state machine.
    fn set_alarm(&mut self, ctx: &mut Context<Self>) {
        let Some(deadline) = self.timers.earliest() else { return };
        if self.alarm.as_ref().is_some_and(|(set_for, _)| *set_for <= deadline) {
            return;
        }
        if let Some((_, later_alarm)) = self.alarm.take() {
            ctx.cancel_future(later_alarm);
        }

        let delay_ms = (deadline - self.spec.clock.monotonic()).max(0);
        let delay = Duration::from_millis(delay_ms.unsigned_abs());
        let alarm = ctx.run_later(delay, move |shard, ctx| {
            // Actix may still run a cancelled timer. Ignore it, or it would start a second timer
            // loop.
            if shard.alarm.as_ref().is_some_and(|(set_for, _)| *set_for == deadline) {
                shard.on_alarm(ctx);
            }
        });
        self.alarm = Some((deadline, alarm));
    }

    fn on_alarm(&mut self, ctx: &mut Context<Self>) {
        self.alarm = None;
        self.fire_due(ctx);
    }

    /// Fires the state machine's timers that are due, and carries out its decisions.
    ///
    /// No timer fires while a transactional append is under way, because nothing else may be
    /// written until the offset of that append is known. This function is called again right after
    /// such an append, since under load the runtime's own timer may fire late.
    pub(super) fn fire_due(&mut self, ctx: &mut Context<Self>) {
        let now = self.spec.now();
        let monotonic_now = self.spec.clock.monotonic();
        while !self.awaits_append
            && let Some(timer) = self.timers.take_due(monotonic_now)
        {
            let ShardPhase::Ready(machine) = &mut self.phase else { return };

            // This node's clock may be ahead, and must not make state expire early. So a timer that
            // expires state gets the time that the other nodes' clocks confirm. There is no such
            // time while deletions are paused on this broker, and the timer is put off then.
            let time = if M::expires(&timer) {
                self.spec.deletions.expiry_time(&self.spec.clock)
            } else {
                Some(now)
            };
            let Some(time) = time else {
                self.timers.set(timer, Some(monotonic_now + PAUSED_CHECK_MS));
                continue;
            };

            let mut decision = machine.fire(timer, time);
            // The new deadlines are relative to `time`, but `carry_out` takes them relative to
            // `now`.
            for deadline in decision.timers.iter_mut().filter_map(|(_, deadline)| deadline.as_mut())
            {
                *deadline = deadline.saturating_add(now - time);
            }
            self.carry_out(decision, now, ctx);
        }
        if !self.awaits_append {
            self.set_alarm(ctx);
        }
    }
}

impl<M: Machine> Actor for Shard<M> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_later(LOAD_AFTER, |shard, ctx| {
            let leads = shard.spec.leads();
            if leads && let ShardPhase::AtRest(since) = &shard.phase {
                shard.load(None, since.clone(), ctx);
            }
        });
    }
}

impl<M: Machine> Work<M> {
    /// Answers the request with the error `code`.
    pub(super) fn refuse(self, code: ErrorCode) {
        // The caller may have given up; that is no error.
        match self {
            Self::Ask(ask) => drop(ask.reply.send(M::refused(&ask.request, code))),
            Self::End(end) => drop(end.reply.send(Err(code))),
        }
    }
}

impl<M: Machine> Shard<M> {
    /// Runs, queues or refuses `work`, depending on the shard's phase. An idle shard starts to
    /// load.
    pub(super) fn accept_work(&mut self, work: Work<M>, ctx: &mut Context<Self>) {
        if !self.spec.leads() && !matches!(self.phase, ShardPhase::Over) {
            self.resign();
        }
        match &mut self.phase {
            ShardPhase::AtRest(since) => {
                let since = since.clone();
                self.load(Some(work), since, ctx);
            }
            ShardPhase::Loading { waiting, limit: Some(_) } if waiting.len() < MAILBOX => {
                waiting.push(work)
            }
            ShardPhase::Loading { .. } => work.refuse(ErrorCode::CoordinatorLoadInProgress),
            ShardPhase::Over => work.refuse(ErrorCode::NotCoordinator),
            ShardPhase::Ready(_) => {
                self.backlog.push_back(work);
                self.process_backlog(ctx);
            }
        }
    }
}

impl<M: Machine> Handler<Ask<M>> for Shard<M> {
    type Result = ();

    fn handle(&mut self, ask: Ask<M>, ctx: &mut Context<Self>) {
        let stopwatch = Stopwatch::start(tokio::time::Instant::now());
        self.accept_work(Work::Ask(ask), ctx);
        let (took, is_long) = stopwatch.stop();
        if is_long && let Some((held, name)) = self.spec.metrics.held.get() {
            held.add(name, self.spec.clock.monotonic(), took);
        }
    }
}

impl<M: Machine> Handler<ImageChanged> for Shard<M> {
    type Result = ();

    fn handle(&mut self, _: ImageChanged, ctx: &mut Context<Self>) {
        self.apply_image(&self.spec.image.load_full(), ctx);
    }
}

impl<M: Machine> Handler<Stop> for Shard<M> {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}

#[cfg(test)]
#[path = "actor_tests.rs"]
mod tests;
