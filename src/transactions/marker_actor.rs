//! Sends transaction markers. The actor asks each shard of this node for transactions that are ending, sends
//! WriteTxnMarkers to the leaders of their partitions until all have written their marker, and reports that to the
//! shard.
//!
//! Pending markers are recorded in the coordinator shards' logs, so nothing is lost if this actor dies; a reloaded
//! shard hands them out again. The first request to a shard also loads it after a node start, so that decided ends are
//! carried out, and timed-out transactions are aborted, without any client request.
//!
//! The actor decides nothing about transactions.
//!
//! ```text
//! shard ◀── AwaitMarkers ── sender ── WriteTxnMarkers ──▶ leaders, until each partition has its marker
//!       ── Markers ──▶             ◀── per partition ──
//!       ◀── MarkersWritten ──
//! ```
//!
//! A repeated marker has no effect, because the partition has no open transaction of that producer any more. So the
//! actor repeats every request with an unknown result. Before transaction version 2 the first marker could end the
//! producer's next transaction, if it arrived after the second. So a `Connection` withdraws requests that are late.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::Future;
use std::panic::resume_unwind;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::{Id, JoinError, JoinSet};

use crate::addressing::{apply_response, build_requests, make_pending_again};
use crate::machine::TransactionMachine;
use crate::request::{Markers, TransactionReply, TransactionRequest, Written};
use vltava_metadata::Image;
use vltava_metrics::{Metrics, Waiting};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, PartitionId};
use vltava_protocol::wire::messages::write_txn_markers::{
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_runtime::supervision::DeathWatch;

/// The most transactions of one coordinator shard whose markers are in flight; others wait in the shard. Those blocked
/// by an unavailable partition do not count: that may last hours, and the others must end meanwhile.
pub(super) const UNDER_WAY_MAX: usize = if cfg!(test) { 64 } else { 4_096 };
/// The most transactions in one request.
const BATCH_MAX: usize = 256;
/// The most completed transactions in one report to a shard: ids may be long, and batches are limited.
const REPORT_MAX: usize = 8;
/// The backoff before a retry.
const BACKOFF: Backoff = Backoff::new(20, 1_000);
/// The number of attempts to write markers after which a warning is logged: about half a minute.
const LASTING_ROUNDS: u64 = 35;
/// The time limit of a leader's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The future of a response.
pub type Answer<T> = Pin<Box<dyn Future<Output = T>>>;
/// Sends markers to the leader of their partitions. An error applies to all of them.
pub type MarkerSink = Arc<
    dyn Fn(NodeId, WriteTxnMarkersRequest) -> Answer<Result<WriteTxnMarkersResponse, ErrorCode>>
        + Send
        + Sync,
>;
/// Allocates a new producer id.
pub type ProducerIdSource = Arc<dyn Fn() -> Answer<Result<i64, ErrorCode>> + Send + Sync>;

/// The actor's configuration and its links to other parts.
#[derive(Clone)]
pub struct MarkerSpec {
    /// The shards of this node.
    pub shards: Shards<TransactionMachine>,
    /// The current metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// Sends markers to the partitions' leaders.
    pub sink: MarkerSink,
    pub producer_ids: ProducerIdSource,
    pub metrics: Arc<Metrics>,
}

/// A shard: its partition, and the leader epoch that it works for. That epoch is also the coordinator's epoch in the
/// markers, by which partitions refuse those of a former coordinator.
type ShardKey = (PartitionId, LeaderEpoch);

/// The state of the requests to one shard.
#[derive(Default)]
struct ShardLink {
    /// Whether a request to the coordinator shard is in flight, or scheduled after a backoff.
    has_request_in_flight: bool,
    /// Whether this actor has asked the shard before. The shard remembers the work that it has handed out.
    has_polled: bool,
    under_way: UnderWay,
    /// How many transactions under way are held up: a partition has no leader, or its leader refuses the marker for
    /// now, or does not answer.
    held_up: Arc<AtomicUsize>,
}

/// The transactions whose markers are being written. Each is removed before its shard learns that it is complete: the
/// producer's next transaction may have the same id and epoch, and may end while others are still in progress.
type UnderWay = Arc<Mutex<BTreeSet<Written>>>;

/// The actor that sends transaction markers.
pub struct MarkerSender {
    spec: MarkerSpec,
    links: BTreeMap<ShardKey, ShardLink>,
    deliveries: mpsc::Sender<Delivery>,
    /// The receiver of `deliveries`, until the actor has started.
    receiver: Option<mpsc::Receiver<Delivery>>,
    watch: DeathWatch,
}

impl MarkerSender {
    /// An actor that has asked no shard yet.
    pub fn new(spec: MarkerSpec, watch: DeathWatch) -> Self {
        let (deliveries, receiver) = mpsc::channel(1);
        Self { spec, links: BTreeMap::new(), deliveries, receiver: Some(receiver), watch }
    }

    /// Starts to ask the shards that are new on this node.
    fn link_shards(&mut self, ctx: &mut Context<Self>) {
        let led = self.spec.shards.led();
        self.links.retain(|(partition, epoch), link| {
            let leads = led.get(partition) == Some(epoch);
            link.has_request_in_flight &= leads;
            // Keep the entry while markers are in flight: a failed shard may restart in the same epoch, and if its
            // markers were sent twice, a late one could end the producer's next transaction.
            leads || !link.under_way.lock().is_empty()
        });
        for shard in led {
            self.links.entry(shard).or_default();
            self.poll_shard(shard, ctx);
        }
    }

    /// Waits for changes of this node's shards, for as long as the actor lives.
    fn watch_shards(&mut self, ctx: &mut Context<Self>) {
        // Subscribe before reading the shards, or a change in between would be missed.
        let mut changes = self.spec.shards.changes();
        self.link_shards(ctx);
        let change = async move { changes.changed().await.is_ok() };
        ctx.spawn(wrap_future::<_, Self>(change).map(|changed, sender, ctx| {
            if changed {
                sender.watch_shards(ctx);
            }
        }));
    }

    /// Asks a shard (the coordinator of one partition of `__transaction_state`) for transactions that
    /// need markers, unless a request is in flight already. The shard answers once it has some.
    fn poll_shard(&mut self, shard: ShardKey, ctx: &mut Context<Self>) {
        // A link is this actor's bookkeeping for one shard.
        let Some(link) = self.links.get_mut(&shard) else { return };
        let (partition, leader_epoch) = shard;
        // Do not poll a shard that has left this node. If it comes back, `link_shards` polls it again.
        if link.has_request_in_flight || !self.spec.shards.leads_in(partition, leader_epoch) {
            return;
        }
        link.has_request_in_flight = true;

        // Limit the number of transactions whose markers are being written. Those that are held up,
        // such as by a partition without a leader, do not count, so they cannot block the others.
        let under_way = link.under_way.lock().len();
        let max = room_for_new_work(under_way, link.held_up.load(Ordering::Relaxed)).min(BATCH_MAX);
        if max == 0 {
            // Too many transactions are in progress, so try again after a pause.
            let pause = BACKOFF.delay();
            ctx.run_later(pause, move |sender, ctx| sender.poll_again(shard, ctx));
            return;
        }

        // With `afresh`, the shard also returns the transactions that it has handed out before.
        let request = TransactionRequest::AwaitMarkers { afresh: !link.has_polled, max };
        let shards = self.spec.shards.clone();
        let asking = async move { shards.ask_in(shard, request).await };
        ctx.spawn(
            wrap_future::<_, Self>(asking)
                .map(move |answer, sender, ctx| sender.deliver_markers(shard, answer, ctx)),
        );
    }

    /// Starts a delivery for the transactions in a shard's answer, and then asks the shard again. A
    /// delivery is a task that has their markers written. Transactions whose markers are already
    /// being written are skipped.
    fn deliver_markers(
        &mut self,
        shard: ShardKey,
        answer: Result<TransactionReply, ErrorCode>,
        ctx: &mut Context<Self>,
    ) {
        if matches!(answer, Ok(TransactionReply::Done)) {
            // The shard answers `Done` to a request for work that a later request has replaced.
            return;
        }
        let Some(link) = self.links.get_mut(&shard) else { return };
        let Ok(TransactionReply::Markers { markers, needs_producer_id }) = answer else {
            // The shard is loading, failing or moving. Ask again shortly, and then for all ending
            // transactions, including those that were handed out before.
            link.has_polled = false;
            ctx.run_later(Duration::from_millis(100), move |sender, ctx| {
                sender.poll_again(shard, ctx);
            });
            return;
        };

        link.has_polled = true;
        let mut new_transactions = markers;
        // `insert` marks a transaction as in progress, and returns false if it was so already.
        new_transactions.retain(|transaction| link.under_way.lock().insert(written(transaction)));
        let under_way = link.under_way.clone();
        let held_up = link.held_up.clone();
        let delivery =
            Delivery::new(self.spec.clone(), shard, new_transactions, under_way, held_up);

        let deliveries = self.deliveries.clone();
        // The send cannot fail: the channel's receiver lives as long as this actor.
        let handing = async move {
            let _ = deliveries.send(delivery).await;
        };
        ctx.spawn(wrap_future::<_, Self>(handing).map(move |(), sender, ctx| {
            // The shard needs a new producer id to abort a transaction whose epochs are exhausted.
            if needs_producer_id {
                sender.send_producer_id(shard, ctx);
            } else {
                sender.poll_again(shard, ctx);
            }
        }));
    }

    /// Allocates a producer id and passes it to the shard, which needs it to abort a transaction
    /// whose epochs are exhausted. Then asks the shard for markers again.
    fn send_producer_id(&self, shard: ShardKey, ctx: &mut Context<Self>) {
        let shards = self.spec.shards.clone();
        let id = (self.spec.producer_ids)();
        let sending = async move {
            let request = TransactionRequest::ProducerId(id.await?);
            shards.ask_in(shard, request).await
        };
        ctx.spawn(wrap_future::<_, Self>(sending).map(move |answer, _, ctx| {
            let pause = pause_after(&answer);
            ctx.run_later(pause, move |sender, ctx| sender.poll_again(shard, ctx));
        }));
    }

    /// Allows the next request to the shard.
    fn poll_again(&mut self, shard: ShardKey, ctx: &mut Context<Self>) {
        if let Some(link) = self.links.get_mut(&shard) {
            link.has_request_in_flight = false;
        }
        self.poll_shard(shard, ctx);
    }
}

/// How many more transactions a shard may hand out, given those under way and those of them that are held up.
const fn room_for_new_work(under_way: usize, held_up: usize) -> usize {
    UNDER_WAY_MAX.saturating_sub(under_way.saturating_sub(held_up))
}

/// Runs each delivery of markers on its own task, for as long as the actor lives. Thousands may be waiting, and futures
/// spawned on the actor itself are all polled whenever one of them wakes.
async fn run_deliveries(mut receiver: mpsc::Receiver<Delivery>) {
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            // Poll the branches in a fixed order, so that a simulation can repeat a run.
            biased;
            Some(ended) = running.join_next() => {
                // A panic in a delivery ends the actor. The restarted actor asks the shards for the markers again.
                if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                    resume_unwind(panic);
                }
            }
            Some(delivery) = receiver.recv() => {
                running.spawn_local(delivery.run());
            }
            else => return,
        }
    }
}

/// The backoff after a producer id was passed to a shard. While too few replicas are in sync it refuses the id, and
/// wants another one at once.
pub(super) fn pause_after(answer: &Result<TransactionReply, ErrorCode>) -> Duration {
    let has_taken_it = matches!(answer, Ok(TransactionReply::Done));
    if has_taken_it { Duration::ZERO } else { BACKOFF.after(u32::MAX).delay() }
}

/// Identifies a transaction in the report that its markers are written.
fn written(transaction: &Markers) -> Written {
    Written {
        transactional_id: transaction.transactional_id.clone(),
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch,
    }
}

/// The shard's reply to a report of completed transactions, and the transactions that were reported.
type ReportAnswer = (Result<TransactionReply, ErrorCode>, Vec<Written>);

/// The markers of some transactions of one shard, while they are being written.
struct Delivery {
    spec: MarkerSpec,
    shard: ShardKey,
    /// The transactions that still lack markers.
    open: Vec<Markers>,
    /// The answers of leaders, as they come.
    leader_answers: JoinSet<Result<WriteTxnMarkersResponse, ErrorCode>>,
    /// The leaders that have not answered yet, by the task that waits for the answer.
    awaited_leaders: HashMap<Id, NodeId>,
    /// The complete transactions that the shard does not know of yet.
    unreported: Vec<Written>,
    /// The shard's answers to reports of complete transactions, as they come.
    reports: JoinSet<ReportAnswer>,
    /// The complete transactions whose report the shard has refused.
    refused: Vec<Written>,
    under_way: UnderWay,
    /// The number of the shard's transactions that are held up, over all its deliveries.
    shard_held_up: Arc<AtomicUsize>,
    /// What this delivery has added to `shard_held_up`.
    held_up: usize,
    /// The counts of waiting transactions, for the metrics.
    waiting: Waiting,
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.set_waiting(Waiting::default(), 0);
        self.end_work_on(&self.unreported);
    }
}

impl Delivery {
    /// Prepares to write the markers of the transactions in `open`. `under_way` and `held_up` are shared
    /// by all deliveries of the shard: its transactions in progress, and how many of them are blocked.
    fn new(
        spec: MarkerSpec,
        shard: ShardKey,
        open: Vec<Markers>,
        under_way: UnderWay,
        held_up: Arc<AtomicUsize>,
    ) -> Self {
        let mut delivery = Self {
            unreported: open.iter().map(written).collect(),
            spec,
            shard,
            open,
            leader_answers: JoinSet::new(),
            awaited_leaders: HashMap::new(),
            reports: JoinSet::new(),
            refused: Vec::new(),
            under_way,
            shard_held_up: held_up,
            held_up: 0,
            waiting: Waiting::default(),
        };
        delivery.set_waiting(Waiting { under_way: delivery.open.len(), ..Waiting::default() }, 0);
        delivery
    }

    /// Updates this delivery's share of the metrics, and of the shard's count of held-up
    /// transactions.
    fn set_waiting(&mut self, waiting: Waiting, held_up: usize) {
        let before = std::mem::replace(&mut self.waiting, waiting);
        self.spec.metrics.transactions.wait_for(before, waiting);

        let before = std::mem::replace(&mut self.held_up, held_up);
        self.shard_held_up.fetch_add(held_up, Ordering::Relaxed);
        self.shard_held_up.fetch_sub(before, Ordering::Relaxed);
    }

    /// Removes transactions from those in progress.
    fn end_work_on(&self, done: &[Written]) {
        let mut under_way = self.under_way.lock();
        for transaction in done {
            under_way.remove(transaction);
        }
    }

    fn is_done(&self) -> bool {
        self.open.is_empty() && self.refused.is_empty() && self.reports.is_empty()
    }

    /// Sends all markers, and reports each complete transaction to the shard. Failed requests are repeated
    /// with a backoff for as long as it takes, or until another broker coordinates the transactions.
    async fn run(mut self) {
        let mut backoff = BACKOFF;
        let mut rounds = 0;
        loop {
            let (partition, leader_epoch) = self.shard;
            let leads = self.spec.shards.leads_in(partition, leader_epoch);
            // If this node no longer leads the shard, stop, but not while a request to a
            // partition's leader is in flight. Otherwise a restarted shard could have the marker
            // sent again.
            if self.is_done() || (!leads && self.leader_answers.is_empty()) {
                return;
            }

            // `without_leader` counts the transactions with a partition that has no leader.
            let without_leader = if leads { self.send_to_leaders() } else { 0 };
            rounds += 1;
            // Warn once, after about half a minute.
            if rounds == LASTING_ROUNDS {
                self.warn_of_delay(without_leader);
            }

            // Some transactions have no partitions to mark, and are complete at once.
            self.report_to_shard();
            // Collect responses until the backoff has passed. Then count the transactions that are
            // held up, which the actor leaves out of its limit for new work. Once the backoff is
            // at its longest, those whose request is merely unanswered count as held up too.
            let counts_unanswered = backoff.is_longest();
            self.await_answers(backoff.next_delay()).await;
            self.count_held_up(without_leader, counts_unanswered);
        }
    }

    fn warn_of_delay(&self, without_leader: usize) {
        let partition = self.shard.0;
        let unreported = self.unreported.len();
        let id = self.unreported.first().map(|transaction| &*transaction.transactional_id);
        let without_markers = self.open.len();
        tracing::warn!(
            partition,
            id,
            unreported,
            without_markers,
            without_leader,
            "transactions cannot complete: their markers or final states are not written yet; retrying"
        );
    }

    /// Sends markers to all leaders without a request in flight, concurrently. Returns the number of transactions with
    /// a partition that has no leader.
    fn send_to_leaders(&mut self) -> usize {
        let image = self.spec.image.load_full();
        let (requests, without_leader) = build_requests(&image, self.shard.1, &mut self.open);
        for (leader, request) in requests {
            let sink = self.spec.sink.clone();
            let asking = self.leader_answers.spawn_local(async move {
                let answer = tokio::time::timeout(RESPONSE_TIMEOUT, sink(leader, request)).await;
                answer.unwrap_or(Err(ErrorCode::RequestTimedOut))
            });
            self.awaited_leaders.insert(asking.id(), leader);
        }
        without_leader
    }

    /// Collects responses from leaders and the shard until the backoff ends, so that a silent leader delays only its
    /// own partitions.
    async fn await_answers(&mut self, pause: Duration) {
        let mut pause = pin!(tokio::time::sleep(pause));
        while !self.is_done() {
            tokio::select! {
                // Poll the branches in a fixed order, so that a simulation can repeat a run.
                biased;
                Some(answer) = self.leader_answers.join_next_with_id() => self.leader_answered(answer),
                Some(answer) = self.reports.join_next() => self.shard_answered(answer),
                () = &mut pause => return,
            }
        }
    }

    /// Applies a leader's response, and reports the transactions that it completes.
    fn leader_answered(
        &mut self,
        answer: Result<(Id, Result<WriteTxnMarkersResponse, ErrorCode>), JoinError>,
    ) {
        let (task, answer) =
            answer.unwrap_or_else(|error| (error.id(), Err(ErrorCode::UnknownServerError)));
        let Some(leader) = self.awaited_leaders.remove(&task) else { return };

        make_pending_again(&mut self.open, leader);
        match answer {
            Ok(response) => {
                let marked = apply_response(&mut self.open, &response);
                self.spec.metrics.transactions.marked(marked);
                self.report_to_shard();
            }
            Err(code) => tracing::debug!(leader, ?code, "markers will be sent again"),
        }
    }

    /// Counts the transactions that wait for a retry. With `is_late`, those awaiting a response also count as held up.
    fn count_held_up(&mut self, without_leader: usize, is_late: bool) {
        let under_way = self.open.len();
        let waiting =
            self.open.iter().filter(|transaction| !transaction.partitions.is_empty()).count();
        let retried = waiting.saturating_sub(without_leader);
        let held_up = if is_late { under_way } else { waiting };
        self.set_waiting(Waiting { under_way, retried, without_leader }, held_up);
    }

    /// Reports the transactions that have all their markers to the shard, together with those whose
    /// report has failed. Each report runs on its own task, because it may take long if a replica
    /// of the shard's log hangs. A transaction that a partition refused is never reported, as in
    /// Kafka.
    fn report_to_shard(&mut self) {
        let mut done = std::mem::take(&mut self.refused);
        let ended = self
            .open
            .extract_if(.., |transaction| {
                transaction.partitions.is_empty() && transaction.asked.is_empty()
            })
            .filter(|transaction| !transaction.is_refused);
        done.extend(ended.map(|transaction| written(&transaction)));

        for done in done.chunks(REPORT_MAX) {
            self.end_work_on(done);
            self.unreported.retain(|transaction| !done.contains(transaction));
            let shards = self.spec.shards.clone();
            let shard = self.shard;
            let done = done.to_vec();
            self.reports.spawn_local(async move {
                let report = TransactionRequest::MarkersWritten(done.clone());
                (shards.ask_in(shard, report).await, done)
            });
        }
    }

    /// Handles the shard's answer to a report that some transactions have all their markers. Those whose
    /// final state it has not written are queued, to be reported again.
    fn shard_answered(&mut self, answer: Result<ReportAnswer, JoinError>) {
        // A panic in the reporting task ends the actor, like any panic in a delivery.
        let (answer, reported) = answer.unwrap_or_else(|error| resume_unwind(error.into_panic()));

        // `reported` are the transactions in the report. The shard hands out no transaction twice,
        // so this actor must repeat a report that has failed. It must not repeat any other: before
        // transaction version 2, the producer's next transaction has the same epoch, and a repeated
        // report would complete that transaction without its markers.
        let to_repeat = match answer {
            Ok(TransactionReply::NotCompleted(not_completed)) => not_completed,
            // The shard's mailbox was full, or too few replicas are in sync.
            Ok(TransactionReply::Refused(_)) | Err(ErrorCode::CoordinatorNotAvailable) => reported,
            Ok(_) => return,
            // The shard is gone. The shard that loads its log next will have all markers written
            // again, which does no harm.
            Err(code) => {
                tracing::debug!(?self.shard, ?code, "a shard went away before it recorded its completed transactions");
                return;
            }
        };

        tracing::debug!(?self.shard, count = to_repeat.len(), "a report to a shard will be repeated");
        // Mark these transactions as in progress again: if a restarted shard hands them out, their markers must not be
        // written in parallel.
        self.under_way.lock().extend(to_repeat.iter().cloned());
        self.unreported.extend_from_slice(&to_repeat);
        self.refused.extend(to_repeat);
    }
}

impl Actor for MarkerSender {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let _ = &self.watch;
        if let Some(receiver) = self.receiver.take() {
            ctx.spawn(wrap_future::<_, Self>(run_deliveries(receiver)));
        }
        self.watch_shards(ctx);
    }
}

vltava_runtime::stops_at_once!(MarkerSender);
