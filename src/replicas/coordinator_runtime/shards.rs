//! The registry of one coordinator's shards on this node, which finds the shard of a request.
//!
//! All connections share it. A look-up costs one atomic load and one hash. A shard that is down or restarting stays
//! registered; a request to it gets an error that clients retry.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::{oneshot, watch};

use super::actor::{Ask, ImageChanged, Shard};
use super::transactional::{End, EndTransaction};
use vltava_coordinator::Machine;
use vltava_metrics::ShardMetrics;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{LeaderEpoch, PartitionId};
use vltava_runtime::supervision::{Handle, Refused};

/// The shards of one coordinator topic that this node leads.
pub struct Shards<M: Machine> {
    state: Arc<ArcSwap<State<M>>>,
    changes: watch::Sender<()>,
    metrics: Arc<ShardMetrics>,
}

struct State<M: Machine> {
    /// The number of partitions of the topic; 0 while the topic does not exist.
    partitions: usize,
    led: BTreeMap<PartitionId, LedShard<M>>,
}

/// A shard of this node.
pub struct LedShard<M: Machine> {
    /// The leader epoch that the shard works for.
    pub leader_epoch: LeaderEpoch,
    /// The shard's actor.
    pub handle: Handle<Shard<M>>,
}

impl<M: Machine> Clone for LedShard<M> {
    fn clone(&self) -> Self {
        Self { leader_epoch: self.leader_epoch, handle: self.handle.clone() }
    }
}

impl<M: Machine> Clone for Shards<M> {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            changes: self.changes.clone(),
            metrics: self.metrics.clone(),
        }
    }
}

impl<M: Machine> Default for Shards<M> {
    fn default() -> Self {
        Self {
            state: Arc::new(ArcSwap::from_pointee(State { partitions: 0, led: BTreeMap::new() })),
            changes: watch::Sender::new(()),
            metrics: Arc::default(),
        }
    }
}

impl<M: Machine> Shards<M> {
    /// The metrics of these shards.
    pub const fn metrics(&self) -> &Arc<ShardMetrics> {
        &self.metrics
    }

    /// Sets the shards that this node leads, and the number of all partitions.
    pub fn lead(&self, partitions: usize, led: BTreeMap<PartitionId, LedShard<M>>) {
        self.state.store(Arc::new(State { partitions, led }));
        self.changes.send_replace(());
    }

    /// Notifies of every possible change of [`Shards::led`].
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// The partitions whose shards this node leads, with their leader epochs.
    pub fn led(&self) -> BTreeMap<PartitionId, LeaderEpoch> {
        self.state
            .load()
            .led
            .iter()
            .map(|(partition, led)| (*partition, led.leader_epoch))
            .collect()
    }

    /// Whether this node has the shard of a partition for this leader epoch.
    pub fn leads_in(&self, partition: PartitionId, leader_epoch: LeaderEpoch) -> bool {
        self.state.load().led.get(&partition).is_some_and(|led| led.leader_epoch == leader_epoch)
    }

    /// The partition of `key`, by Java's hash of the key as in Kafka's coordinators. None while the topic does not
    /// exist.
    pub fn partition_for(&self, key: &str) -> Option<PartitionId> {
        let partitions = self.state.load().partitions;
        (partitions > 0).then(|| partition_for(key, partitions))
    }

    /// Sends a request to the shard of `key`.
    ///
    /// # Errors
    /// `NOT_COORDINATOR` when this node has no such shard: another node leads the partition, or the topic does not
    /// exist yet. `COORDINATOR_NOT_AVAILABLE` when the shard's mailbox is full.
    pub async fn ask(&self, key: &str, request: M::Request) -> Result<M::Reply, ErrorCode> {
        let Some(partition) = self.partition_for(key) else {
            return Err(ErrorCode::NotCoordinator);
        };
        self.ask_partition(partition, request).await
    }

    /// Sends a request to the shard of a partition.
    ///
    /// # Errors
    /// As [`Shards::ask`].
    pub(crate) async fn ask_partition(
        &self,
        partition: PartitionId,
        request: M::Request,
    ) -> Result<M::Reply, ErrorCode> {
        ask(&self.shard(partition)?, request, &self.metrics).await
    }

    /// As [`Shards::ask_partition`], but returns when the request waits in the shard's mailbox. A dropped sender means
    /// `NOT_COORDINATOR`.
    ///
    /// # Errors
    /// As [`Shards::ask`].
    pub fn send(
        &self,
        partition: PartitionId,
        request: M::Request,
    ) -> Result<oneshot::Receiver<M::Reply>, ErrorCode> {
        send(&self.shard(partition)?, request, &self.metrics)
    }

    /// As [`Shards::ask_partition`], but only if the shard works for this leader epoch.
    ///
    /// # Errors
    /// As [`Shards::ask`].
    pub async fn ask_in(
        &self,
        (partition, leader_epoch): (PartitionId, LeaderEpoch),
        request: M::Request,
    ) -> Result<M::Reply, ErrorCode> {
        let shard = self.state.load().led.get(&partition).cloned();
        let Some(shard) = shard.filter(|led| led.leader_epoch == leader_epoch) else {
            return Err(ErrorCode::NotCoordinator);
        };
        ask(&shard.handle, request, &self.metrics).await
    }

    fn shard(&self, partition: PartitionId) -> Result<Handle<Shard<M>>, ErrorCode> {
        let handle = self.state.load().led.get(&partition).map(|led| led.handle.clone());
        handle.ok_or(ErrorCode::NotCoordinator)
    }

    /// Has the shard of a partition write the marker that ends a transaction, and apply its effect. The result comes
    /// when the marker is committed; a dropped sender means `NOT_COORDINATOR`.
    ///
    /// # Errors
    /// As [`Shards::ask`], and those by which a partition refuses markers.
    pub fn end_transaction(
        &self,
        partition: PartitionId,
        end: End,
    ) -> Result<oneshot::Receiver<Result<(), ErrorCode>>, ErrorCode> {
        let (reply, result) = oneshot::channel();
        match self.shard(partition)?.try_send(EndTransaction { end, reply }) {
            Ok(()) => Ok(result),
            Err(Refused::Full(_) | Refused::Down(_)) => Err(ErrorCode::CoordinatorNotAvailable),
        }
    }

    /// Sends a request to every shard of this node, one after the other. A shard that cannot answer contributes its
    /// error.
    pub async fn ask_all(
        &self,
        mut request: impl FnMut() -> M::Request,
    ) -> Vec<Result<M::Reply, ErrorCode>> {
        let shards: Vec<_> = self.state.load().led.values().cloned().collect();
        let mut answers = Vec::with_capacity(shards.len());
        for shard in shards {
            answers.push(ask(&shard.handle, request(), &self.metrics).await);
        }
        answers
    }

    /// Has every shard look at the metadata.
    pub(crate) fn image_changed(&self) {
        for shard in self.state.load().led.values() {
            if shard.handle.try_send(ImageChanged).is_err() {
                tracing::debug!(
                    "a coordinator shard missed a metadata update; it will get the next one"
                );
            }
        }
    }
}

async fn ask<M: Machine>(
    shard: &Handle<Shard<M>>,
    request: M::Request,
    metrics: &Arc<ShardMetrics>,
) -> Result<M::Reply, ErrorCode> {
    send(shard, request, metrics)?.await.map_err(|_| ErrorCode::NotCoordinator)
}

fn send<M: Machine>(
    shard: &Handle<Shard<M>>,
    request: M::Request,
    metrics: &Arc<ShardMetrics>,
) -> Result<oneshot::Receiver<M::Reply>, ErrorCode> {
    let (reply, answer) = oneshot::channel();
    match shard.try_send(Ask { request, reply, queued: metrics.queue() }) {
        Ok(()) => Ok(answer),
        Err(Refused::Full(_) | Refused::Down(_)) => Err(ErrorCode::CoordinatorNotAvailable),
    }
}
