//! The actor that watches the disks of a broker. It runs on the control thread, and never waits for one of them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context};
use arc_swap::ArcSwap;

use super::machine::{LOOK_EVERY, Machine};
use crate::partition::replica::Replica;
use crate::partition::reports::Placed;
use crate::partition::table::PartitionTable;
use vltava_config::Config;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metadata::topics::{DIRECTORY_LOST, DIRECTORY_MIGRATING};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_runtime::device::{Call, Health};
use vltava_runtime::supervision::{DeathWatch, Port};

/// The time for followers on a hung disk to stop fetching, here and on nodes that share the disk. Before that, their
/// leaders would readmit them to the ISR at once, or hand leadership to them.
const FETCHES_END: Duration = Duration::from_secs(1);

/// The dependencies of the actor that watches the disks.
#[derive(Clone)]
pub struct DiskWatchSpec {
    /// The node's configuration, dynamic values included.
    pub config: Arc<ArcSwap<Config>>,
    /// The current metadata.
    pub image: Arc<ArcSwap<Image>>,
    /// The log directories.
    pub logs: Arc<LogManager>,
    /// The node's replicas.
    pub table: Arc<PartitionTable>,
    /// Tells the controller of a replica that must leave the in-sync set because its disk hangs.
    pub placed: Port<Placed>,
    /// The clock.
    pub clock: Clock,
}

/// The actor that watches the broker's disks for hangs.
pub struct DiskWatch {
    spec: DiskWatchSpec,
    /// The state of each disk, by the index of its log directory.
    disks: Vec<Machine>,
    /// The replicas that were reported during the present hang, with the partition's epoch at that time.
    reported: HashMap<TopicIdPartition, i32>,
    _watch: DeathWatch,
}

impl DiskWatch {
    /// An actor that assumes at first that all disks are healthy.
    pub fn new(spec: DiskWatchSpec, watch: DeathWatch) -> Self {
        let disks = spec.logs.dirs().iter().map(|_| Machine::default()).collect();
        Self { spec, disks, reported: HashMap::new(), _watch: watch }
    }

    fn look(&mut self, ctx: &mut Context<Self>) {
        let (config, logs) = (self.spec.config.load_full(), self.spec.logs.clone());
        let timeout =
            u64::try_from(config.log_dir_response_timeout_ms()).ok().map(Duration::from_millis);
        let mut blocked = Vec::with_capacity(self.disks.len());
        for (at, dir) in logs.dirs().iter().enumerate() {
            let (waits, before) = (dir.device().waits(), self.disks[at].health());
            if self.disks[at].look(waits, timeout.filter(|_| !dir.is_offline())) {
                let probing = wrap_future::<_, Self>(probe(logs.clone(), at));
                ctx.spawn(probing.map(move |(), watch, _| watch.disks[at].probed()));
            }
            blocked.push(self.disks[at].is_blocked(waits));
            if self.disks[at].health() != before {
                self.announce(at);
            }
        }
        let has_working = blocked.contains(&true) && {
            let own = config.log_dirs();
            let mut dirs = logs.dirs().iter().zip(&blocked);
            dirs.any(|(dir, is_blocked)| {
                !is_blocked && !dir.is_offline() && own.iter().any(|one| one == dir.path())
            })
        };
        for ((disk, device), is_blocked) in
            self.disks.iter().zip(logs.devices().iter()).zip(blocked)
        {
            let (health, was) = (disk.health(), device.health());
            device.set_health(health, is_blocked && (has_working || health == Health::Hung));
            if health == Health::Hung && was != Health::Hung {
                // Makes the fetchers check their logs again, and leave out those on this disk.
                self.spec.table.count_log_failure();
            }
        }
        match logs.devices().iter().any(|device| device.is_stuck()) {
            true => self.relieve(),
            false => self.reported = HashMap::new(),
        }
    }

    fn announce(&self, log_dir: usize) {
        let path = self.spec.logs.dirs()[log_dir].path().display();
        match self.disks[log_dir].health() {
            Health::Hung => {
                tracing::error!(%path, "the disk is not responding: its replicas step aside where other replicas are in sync")
            }
            Health::Recovering => tracing::info!(%path, "the disk is responding again"),
            Health::Healthy => {
                tracing::info!(%path, "the disk is healthy again: its replicas rejoin")
            }
        }
    }

    /// Moves work away from the disks that are stuck.
    fn relieve(&mut self) {
        let image = self.spec.image.load_full();
        let mut replicas = self.spec.table.all();
        replicas.retain(|replica| replica.device().is_stuck());
        // Sort the replicas: the partition table's order is random, and a simulation must be repeatable.
        replicas.sort_unstable_by_key(|replica| replica.id);
        for replica in replicas {
            if replica.device().is_stalled() {
                let waiting = replica.inbox().take_of_clients().into_iter();
                waiting.for_each(|append| append.refuse(ErrorCode::KafkaStorageError));
            }
            if let Some(epoch) = self.may_step_aside(&image, &replica)
                && self.reported.get(&replica.id) != Some(&epoch)
                && self
                    .spec
                    .placed
                    .try_send(Placed { id: replica.id, directory: DIRECTORY_LOST })
                    .is_ok()
            {
                self.reported.insert(replica.id, epoch);
            }
        }
    }

    /// The partition's epoch if the replica is in sync on a hung disk, and another one can go on without it.
    fn may_step_aside(&self, image: &Image, replica: &Replica) -> Option<i32> {
        let (disk, me) = (&self.disks[replica.log_dir()], self.spec.config.load().node_id());
        let waited =
            disk.age().checked_sub(FETCHES_END).filter(|_| disk.health() == Health::Hung)?;
        let partition = image.topics.partition_by_id(replica.id.topic_id, replica.id.partition)?;
        let since = self.spec.clock.monotonic()
            - Millis::try_from(waited.min(FETCHES_END * 2).as_millis()).ok()?;
        let may = partition.is_in_sync(me)
            // Before metadata version 3.7 the controller knows no directories.
            && partition.directory(me) != Some(DIRECTORY_MIGRATING)
            && partition.isr.iter().any(|id| *id != me && image.cluster.is_alive(*id))
            && (partition.leader != me || replica.hears_others(since));
        may.then_some(partition.partition_epoch)
    }
}

/// Ends when the disk has completed a write. An error counts as a response: the file layer reports errors that matter.
async fn probe(logs: Arc<LogManager>, log_dir: usize) {
    logs.devices()[log_dir].delay(Call::Long).await;
    let probing = move || logs.dirs()[log_dir].probe(&**logs.files());
    drop(vltava_runtime::blocking::spawn_blocking(probing).await);
}

impl Actor for DiskWatch {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_later(LOOK_EVERY, |watch, ctx| {
            // Creates the files of the probes while the disks are idle.
            for at in (0..watch.disks.len()).filter(|at| watch.spec.logs.is_working(*at)) {
                ctx.spawn(wrap_future(probe(watch.spec.logs.clone(), at)));
            }
            watch.tick(ctx);
        });
    }
}

impl DiskWatch {
    /// Schedules the next check. Not an interval timer, which would make up for the checks missed while the process was
    /// paused.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.look(ctx);
        ctx.run_later(LOOK_EVERY, Self::tick);
    }
}

vltava_runtime::stops_at_once!(DiskWatch);
