//! Tells the controller which replicas are in sync (AlterPartition). The leaders of this node's partitions make the
//! proposals; this actor collects them, sends them, and returns the answers. It also has the leaders check for lagging
//! followers, twice in each `replica.lag.time.max.ms`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context};
use arc_swap::ArcSwap;
use tokio::sync::watch;

use crate::lifecycle::State;
use vltava_config::Config;
use vltava_controller::client::ControllerClient;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::ordered_start::partition_tags;
use vltava_protocol::types::{NodeId, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerState, PartitionData, TopicData,
};
use vltava_replicas::partition::machine::{Altered, Proposal};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::partition::table::PartitionTable;
use vltava_runtime::supervision::DeathWatch;

/// The backoff after a request that the controller has not answered.
const BACKOFF: Duration = Duration::from_millis(50);
/// The most partitions in one request.
const REQUEST_MAX: usize = 2_000;

/// The actor's configuration and its links to other parts.
#[derive(Clone)]
pub struct InSyncSpec {
    pub node_id: NodeId,
    /// The broker's state and epoch.
    pub state_and_epoch: Arc<watch::Sender<(State, i64)>>,
    /// The configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// This node's replicas.
    pub table: Arc<PartitionTable>,
    /// The active controller.
    pub controller: ControllerClient,
    /// Counts refused proposals.
    pub metrics: Arc<Metrics>,
    pub clock: Clock,
}

/// The actor that sends in-sync set proposals to the controller.
pub struct InSync {
    spec: InSyncSpec,
    /// The leader replicas with an ISR proposal to send.
    pending: BTreeMap<TopicIdPartition, Arc<Replica>>,
    /// Whether a request is under way or scheduled.
    is_sending_or_scheduled: bool,
    watch: DeathWatch,
}

/// Proposals that were sent.
type Sent = Vec<(Arc<Replica>, Proposal)>;

impl InSync {
    /// An actor without proposals. The first lag check finds those that an earlier incarnation did not send.
    pub fn new(spec: InSyncSpec, watch: DeathWatch) -> Self {
        Self { spec, pending: BTreeMap::new(), is_sending_or_scheduled: false, watch }
    }

    /// Has all leaders look for lagging followers, sends their proposals, and schedules the next
    /// check.
    fn check_lags(&mut self, ctx: &mut Context<Self>) {
        let now = self.spec.clock.monotonic();
        for replica in self.spec.table.all() {
            // An older proposal may have been lost in a restart of this actor.
            if replica.check_lag(now) || (!replica.is_alone() && replica.proposal().is_some()) {
                self.pending.insert(replica.id, replica);
            }
        }
        self.send_later(Duration::ZERO, ctx);
        let lag_max_ms = self.spec.config.load().replica_lag_time_max_ms();
        let pause = Duration::from_millis((lag_max_ms / 2).max(1).unsigned_abs());
        ctx.run_later(pause, Self::check_lags);
    }

    /// Sends the proposals that leaders make between two lag checks, as they come.
    fn await_proposals(&self, ctx: &mut Context<Self>) {
        let table = self.spec.table.clone();
        let next = wrap_future::<_, Self>(async move { table.next_proposals().await });
        ctx.spawn(next.map(|replicas, actor, ctx| {
            actor.pending.extend(replicas.into_iter().map(|replica| (replica.id, replica)));
            actor.send_later(Duration::ZERO, ctx);
            actor.await_proposals(ctx);
        }));
    }

    fn send_later(&mut self, wait: Duration, ctx: &mut Context<Self>) {
        if !self.is_sending_or_scheduled && !self.pending.is_empty() {
            self.is_sending_or_scheduled = true;
            ctx.run_later(wait, Self::send);
        }
    }

    /// Sends the pending proposals in one request, and schedules the next one when the answer has
    /// come.
    fn send(&mut self, ctx: &mut Context<Self>) {
        // This is the scheduled call, and no request is under way yet.
        self.is_sending_or_scheduled = false;
        let (_, broker_epoch) = *self.spec.state_and_epoch.borrow();
        let mut sent = Sent::new();
        while sent.len() < REQUEST_MAX
            && let Some((_, replica)) = self.pending.pop_first()
        {
            // A metadata update may have resolved the proposal in the meantime.
            if let Some(proposal) = replica.proposal() {
                sent.push((replica, proposal));
            }
        }
        if sent.is_empty() {
            return;
        }

        self.is_sending_or_scheduled = true;
        self.watch.detail(format!("{} partitions with in-sync changes", sent.len()));
        let proposals = sent.iter().map(|(replica, proposal)| (replica.id, proposal));
        let request = request(self.spec.node_id, broker_epoch, proposals);
        let asked = self.spec.controller.send(request);
        ctx.spawn(wrap_future::<_, Self>(asked).map(move |answer, actor, ctx| {
            actor.is_sending_or_scheduled = false;
            actor.answered(sent, answer);
            // Proposals that must be repeated, or have come meanwhile, wait for a short backoff.
            let wait = if actor.pending.is_empty() { Duration::ZERO } else { BACKOFF };
            actor.send_later(wait, ctx);
        }));
    }

    /// Passes the controller's answers to the leaders, and queues the proposals that must be sent
    /// again.
    fn answered(&mut self, sent: Sent, answer: Result<AlterPartitionResponse, ErrorCode>) {
        let answer = answer.and_then(|response| match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => Ok(response),
            code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        });

        let mut refusals = 0;
        for (replica, proposal) in sent {
            let result = match &answer {
                Ok(response) => partition_result(&replica.id, response),
                Err(code) => Err(*code),
            };
            // As in Kafka, a request that has failed as a whole does not count: it is sent again.
            refusals += u64::from(answer.is_ok() && result.is_err());
            tracing::debug!(partition = %replica.name, ?proposal, ?result, "proposed a new in-sync set");
            if replica.altered(&proposal, result) {
                self.pending.insert(replica.id, replica);
            }
        }
        self.spec.metrics.replication.in_sync_refused(refusals);
    }
}

/// The controller's answer about one partition.
pub fn partition_result(
    id: &TopicIdPartition,
    response: &AlterPartitionResponse,
) -> Result<Altered, ErrorCode> {
    let topic = response.topics.iter().find(|topic| topic.topic_id == id.topic_id);
    let mut partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
    let partition = partitions
        .find(|partition| partition.partition_index == id.partition)
        .ok_or(ErrorCode::UnknownServerError)?;
    match ErrorCode::from_code(partition.error_code) {
        Some(ErrorCode::None) => Ok(Altered {
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.clone(),
        }),
        code => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
    }
}

/// Builds the request that proposes in-sync sets. The proposals lack the epoch of this broker
/// itself, which is filled in here.
pub fn request<'a>(
    broker_id: NodeId,
    broker_epoch: i64,
    proposals: impl Iterator<Item = (TopicIdPartition, &'a Proposal)>,
) -> AlterPartitionRequest {
    let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
    for (partition, proposal) in proposals {
        let new_isr_with_epochs = proposal
            .isr
            .iter()
            .map(|&(id, epoch)| BrokerState {
                broker_id: id,
                broker_epoch: if id == broker_id { broker_epoch } else { epoch },
                ..Default::default()
            })
            .collect();
        topics.entry(partition.topic_id).or_default().push(PartitionData {
            partition_index: partition.partition,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            new_isr_with_epochs,
            // Extensions of Vltava's, which the controller stores for later elections and leaders.
            unknown_tags: partition_tags(proposal.inherited, proposal.ordered_start),
            ..Default::default()
        });
    }

    let topics = topics
        .into_iter()
        .map(|(topic_id, partitions)| TopicData { topic_id, partitions, ..Default::default() })
        .collect();
    AlterPartitionRequest { broker_id, broker_epoch, topics, ..Default::default() }
}

impl Actor for InSync {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.check_lags(ctx);
        self.await_proposals(ctx);
    }
}

vltava_runtime::stops_at_once!(InSync);
