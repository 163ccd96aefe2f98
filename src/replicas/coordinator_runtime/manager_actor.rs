//! Keeps the shards of one coordinator on this node: one for each partition of its topic that the node leads.
//!
//! An idle shard costs little, so each gets its actor at once. The manager never reads a shard's state.
//!
//! A shard lives for one leader epoch. When the epoch changes, another shard replays the partition, even if this node
//! leads again: another coordinator may have written in between, and the manager need not have seen that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, Addr, AsyncContext, Context, Handler};
use actix_rt::ArbiterHandle;
use arc_swap::ArcSwap;

use super::actor::{MAILBOX, Shard, ShardSpec};
use super::shards::{LedShard, Shards};
use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use vltava_coordinator::{Machine, MakeMachine};
use vltava_metadata::Image;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{LeaderEpoch, NodeId, PartitionId, TopicIdPartition, Uuid};
use vltava_runtime::supervision::{
    AddChild, Child, DeathWatch, Handle, Intensity, NotAdded, RemoveChild, Stop,
};

/// The backoff before a shard that kept failing is started again.
const GIVEN_UP_PAUSE: Duration = Duration::from_secs(60);

/// The cluster's metadata has changed, and the node's replicas have applied it.
pub struct ImageChanged(pub Arc<Image>);

/// A shard kept failing, and its supervisor has given it up.
struct GivenUp(PartitionId);

vltava_runtime::without_reply!(ImageChanged, GivenUp);

/// The shard manager's configuration and dependencies.
pub struct ManagerSpec<M: Machine> {
    pub node_id: NodeId,
    /// The id of this process, which the controller knows.
    pub incarnation_id: Uuid,
    /// The topic that the coordinator keeps its records in.
    pub topic: &'static str,
    /// Creates an empty coordinator state machine.
    pub machine: MakeMachine<M>,
    /// The registry in which requests find the shards.
    pub shards: Shards<M>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    /// The current metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The threads that run the shards.
    pub threads: Arc<[ArbiterHandle]>,
    pub clock: Clock,
}

impl<M: Machine> Clone for ManagerSpec<M> {
    fn clone(&self) -> Self {
        Self {
            node_id: self.node_id,
            incarnation_id: self.incarnation_id,
            topic: self.topic,
            machine: self.machine.clone(),
            shards: self.shards.clone(),
            table: self.table.clone(),
            image: self.image.clone(),
            threads: self.threads.clone(),
            clock: self.clock.clone(),
        }
    }
}

/// A shard with its replica. A topic that is deleted and created again has other replicas under the same names.
struct RunningShard<M: Machine> {
    replica: Arc<Replica>,
    shard: LedShard<M>,
}

impl<M: Machine> RunningShard<M> {
    fn serves(&self, replica: &Arc<Replica>, leader_epoch: LeaderEpoch) -> bool {
        Arc::ptr_eq(&self.replica, replica) && self.shard.leader_epoch == leader_epoch
    }
}

/// The actor that starts and stops the shards of one coordinator.
pub struct ShardManager<M: Machine> {
    spec: ManagerSpec<M>,
    led: BTreeMap<PartitionId, RunningShard<M>>,
    /// Shards that are stopping. A new shard of the same partition must wait for that.
    leaving: BTreeSet<PartitionId>,
    watch: DeathWatch,
}

impl<M: Machine> ShardManager<M> {
    /// A manager that has received no metadata yet.
    pub fn new(spec: ManagerSpec<M>, watch: DeathWatch) -> Self {
        Self { spec, led: BTreeMap::new(), leaving: BTreeSet::new(), watch }
    }

    /// Starts and stops shards until they match the partitions that this node leads in `image`, and
    /// publishes their handles, through which requests find the shards.
    fn follow(&mut self, image: &Arc<Image>, ctx: &mut Context<Self>) {
        let topic = image.topics.by_name(self.spec.topic);
        #[cfg(debug_assertions)]
        if let Some(topic) = topic {
            // A test can make the manager pause or panic here.
            vltava_runtime::faults::pass("shards", &topic.id.to_string());
        }

        // Every running shard must stop, unless the loop finds that it is still the right one.
        let mut to_stop: Vec<PartitionId> = self.led.keys().copied().collect();
        // Metadata from before this process has registered may be stale, and name this node as the
        // leader of partitions that another node has led since. No shard runs until then.
        let led = match topic {
            Some(topic) if self.is_registered(image) => self.led_replicas(topic),
            _ => Vec::new(),
        };
        for (replica, leader_epoch) in led {
            let partition = replica.name.partition;
            match self.led.get(&partition) {
                Some(running) if running.serves(&replica, leader_epoch) => {
                    to_stop.retain(|other| *other != partition);
                }
                None if !self.leaving.contains(&partition) => self.add(&replica, leader_epoch, ctx),
                // The old shard of this partition has to stop first. `on_stopped` then looks again.
                _ => {}
            }
        }
        for partition in to_stop {
            self.remove(partition, ctx);
        }

        let handles = self.led.iter().map(|(partition, led)| (*partition, led.shard.clone()));
        let partitions = topic.map_or(0, |topic| topic.partitions.len());
        self.spec.shards.lead(partitions, handles.collect());
        // Tell the running shards of the new metadata.
        self.spec.shards.image_changed();
    }

    /// Whether the metadata has the registration of this process. Before that it may be stale, and name this node as
    /// the leader of partitions that another node has led since.
    fn is_registered(&self, image: &Image) -> bool {
        let me = image.cluster.brokers.get(&self.spec.node_id);
        me.is_some_and(|me| me.incarnation_id == self.spec.incarnation_id)
    }

    /// Has the supervisor start a shard for `replica`.
    fn add(&mut self, replica: &Arc<Replica>, leader_epoch: LeaderEpoch, ctx: &mut Context<Self>) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        let partition = replica.name.partition;
        let shard = LedShard { leader_epoch, handle: Handle::default() };
        let adding = supervisor.send(AddChild(self.child(replica, &shard, ctx.address())));
        self.led.insert(partition, RunningShard { replica: replica.clone(), shard });
        ctx.spawn(wrap_future::<_, Self>(adding).map(move |added, manager, ctx| {
            // A crashed manager left this shard behind, and no request would find it through the new handle.
            if matches!(added, Ok(Err(NotAdded::Exists))) {
                manager.remove(partition, ctx);
            }
        }));
    }

    /// Stops a shard. If the node still leads the partition, a new shard starts afterwards.
    fn remove(&mut self, partition: PartitionId, ctx: &mut Context<Self>) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        self.led.remove(&partition);
        self.leaving.insert(partition);
        let removal = supervisor.send(RemoveChild(self.name(partition).into()));
        let gone = wrap_future::<_, Self>(removal);
        ctx.spawn(gone.map(move |_, manager, ctx| manager.on_stopped(partition, ctx)));
    }

    /// Handles a shard that has stopped. By now the metadata may require a new one.
    fn on_stopped(&mut self, partition: PartitionId, ctx: &mut Context<Self>) {
        self.leaving.remove(&partition);
        let image = self.spec.image.load_full();
        self.follow(&image, ctx);
    }

    /// The replicas of `topic` that this node leads, with their leader epochs.
    fn led_replicas(&self, topic: &TopicImage) -> Vec<(Arc<Replica>, LeaderEpoch)> {
        topic
            .partitions
            .iter()
            .filter(|(_, registration)| registration.leader == self.spec.node_id)
            .filter_map(|(partition, registration)| {
                let id = TopicIdPartition { topic_id: topic.id, partition };
                Some((self.spec.table.get(&id)?, registration.leader_epoch))
            })
            .collect()
    }

    fn name(&self, partition: PartitionId) -> String {
        format!("{}-{partition}", self.spec.topic)
    }

    /// Describes a shard to the supervisor. `manager` is told if the supervisor gives the shard up.
    fn child(&self, replica: &Arc<Replica>, shard: &LedShard<M>, manager: Addr<Self>) -> Child {
        let spec = ShardSpec {
            replica: replica.clone(),
            leader_epoch: shard.leader_epoch,
            machine: self.spec.machine.clone(),
            image: self.spec.image.clone(),
            clock: self.spec.clock.clone(),
            deletions: self.spec.table.deletions().clone(),
            metrics: self.spec.shards.metrics().clone(),
        };
        let thread = replica.thread(self.spec.threads.len());
        let arbiter = self.spec.threads[thread].clone();
        let partition = replica.name.partition;

        Child::on_arbiter(self.name(partition), arbiter, MAILBOX, &shard.handle, move |watch| {
            Shard::new(spec.clone(), watch)
        })
        .intensity(Intensity::per_minute(10))
        .on_give_up(move |name| {
            tracing::error!(
                shard = name,
                "the coordinator shard keeps failing: restarts are suspended for a minute"
            );
            manager.do_send(GivenUp(partition));
        })
    }
}

impl<M: Machine> Actor for ShardManager<M> {
    type Context = Context<Self>;

    /// After a restart the manager uses the current metadata: the next change may be far away.
    fn started(&mut self, ctx: &mut Self::Context) {
        let image = self.spec.image.load_full();
        self.follow(&image, ctx);
    }
}

impl<M: Machine> Handler<ImageChanged> for ShardManager<M> {
    type Result = ();

    fn handle(&mut self, ImageChanged(image): ImageChanged, ctx: &mut Self::Context) {
        self.follow(&image, ctx);
    }
}

impl<M: Machine> Handler<GivenUp> for ShardManager<M> {
    type Result = ();

    fn handle(&mut self, GivenUp(partition): GivenUp, ctx: &mut Self::Context) {
        ctx.run_later(GIVEN_UP_PAUSE, move |manager, ctx| {
            // The shard may have been stopped and started again meanwhile.
            if manager.led.get(&partition).is_some_and(|led| !led.shard.handle.is_up()) {
                manager.remove(partition, ctx);
            }
        });
    }
}

impl<M: Machine> Handler<Stop> for ShardManager<M> {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
