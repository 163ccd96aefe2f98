//! The actor that watches the disks of a broker. It runs on the control thread, and never waits for one of them.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context};
use arc_swap::ArcSwap;

use super::machine::{CHECK_INTERVAL, Machine};
use crate::partition::fitness::watch::Watch;
use crate::partition::reports::Placed;
use crate::partition::table::PartitionTable;
use vltava_config::Config;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_runtime::device::{Call, Health};
use vltava_runtime::supervision::{DeathWatch, Port};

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
    /// Tells the controller of a replica that cannot serve, or can again.
    pub placed: Port<Placed>,
    pub clock: Clock,
}

/// The actor that watches the broker's disks for hangs.
pub struct DiskWatch {
    spec: DiskWatchSpec,
    /// The state of each disk, by the index of its log directory.
    disks: Vec<Machine>,
    replicas: Watch,
    _watch: DeathWatch,
}

impl DiskWatch {
    /// An actor that assumes at first that all disks are healthy.
    pub fn new(spec: DiskWatchSpec, watch: DeathWatch) -> Self {
        let disks = spec.logs.dirs().iter().map(|_| Machine::default()).collect();
        Self { spec, disks, replicas: Watch::default(), _watch: watch }
    }

    /// The regular check: updates the health of each disk, refuses the appends that wait for a
    /// stalled disk, and lets replicas that cannot serve give up their leadership.
    fn check(&mut self, ctx: &mut Context<Self>) {
        let config = self.spec.config.load_full();
        let logs = self.spec.logs.clone();
        let blocked = self.update_health(&config, &logs, ctx);
        self.publish_health(&config, &logs, blocked);

        if logs.devices().iter().any(|device| device.is_stalled()) {
            self.refuse_appends();
        }
        self.replicas.check(&self.spec, CHECK_INTERVAL);
    }

    /// Updates the health of each disk from how long its file system calls have been waiting, and
    /// starts a probe (a small synced write) where its health is in doubt. Returns for each disk
    /// whether it is blocked, which means that a write has been waiting for seconds.
    fn update_health(
        &mut self,
        config: &Config,
        logs: &Arc<LogManager>,
        ctx: &mut Context<Self>,
    ) -> Vec<bool> {
        let timeout =
            u64::try_from(config.log_dir_response_timeout_ms()).ok().map(Duration::from_millis);

        let mut blocked = Vec::with_capacity(self.disks.len());
        for (log_dir, dir) in logs.dirs().iter().enumerate() {
            let waits = dir.device().waits();
            let before = self.disks[log_dir].health();
            // A directory that has failed is not watched.
            let timeout = if dir.is_offline() { None } else { timeout };
            let needs_probe = self.disks[log_dir].check(waits, timeout);
            if needs_probe {
                let probing = wrap_future::<_, Self>(probe(logs.clone(), log_dir));
                ctx.spawn(probing.map(move |(), watch, _| watch.disks[log_dir].probed()));
            }
            blocked.push(self.disks[log_dir].is_blocked(waits));
            if self.disks[log_dir].health() != before {
                self.log_health(log_dir);
            }
        }
        blocked
    }

    /// Copies the health of each disk to its `Device`, where the rest of the node reads it, and
    /// decides which of the `blocked` disks are *stalled*: their appends are refused at once.
    fn publish_health(&self, config: &Config, logs: &LogManager, blocked: Vec<bool>) {
        // Requests that wait for a blocked disk hold up their connections, and so the partitions of
        // other disks. If another disk works, stall the blocked one before it is known to hang.
        let has_working = blocked.contains(&true) && has_working_disk(config, logs, &blocked);
        for ((disk, device), is_blocked) in
            self.disks.iter().zip(logs.devices().iter()).zip(blocked)
        {
            let health = disk.health();
            let health_before = device.health();
            let is_stalled = is_blocked && (has_working || health == Health::Hung);
            device.set_health(health, is_stalled);
            if health == Health::Hung && health_before != Health::Hung {
                // Makes the fetchers check their logs again, and leave out those on this disk.
                self.spec.table.count_log_failure();
            }
        }
    }

    fn log_health(&self, log_dir: usize) {
        let path = self.spec.logs.dirs()[log_dir].path().display();
        match self.disks[log_dir].health() {
            Health::Hung => {
                tracing::error!(%path, "the disk is not responding: its replicas give up their leadership wherever \
                     other replicas are in sync")
            }
            Health::Recovering => tracing::info!(%path, "the disk is responding again"),
            Health::Healthy => {
                tracing::info!(%path, "the disk is healthy again: its replicas rejoin")
            }
        }
    }

    /// Refuses the appends that wait for a stalled disk.
    fn refuse_appends(&self) {
        let mut replicas = self.spec.table.filtered(|replica| replica.device().is_stalled());
        // Sort the replicas: the partition table's order is random, and a simulation must be repeatable.
        replicas.sort_unstable_by_key(|replica| replica.id);
        for replica in &replicas {
            for append in replica.inbox().take_from_clients() {
                append.refuse(ErrorCode::KafkaStorageError);
            }
        }
    }
}

/// Whether a log directory that takes partitions is neither offline nor `blocked`.
fn has_working_disk(config: &Config, logs: &LogManager, blocked: &[bool]) -> bool {
    let data_dirs = config.log_dirs();
    logs.dirs().iter().zip(blocked).any(|(dir, is_blocked)| {
        !is_blocked && !dir.is_offline() && data_dirs.iter().any(|data_dir| data_dir == dir.path())
    })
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
        ctx.run_later(CHECK_INTERVAL, |watch, ctx| {
            // Creates the files of the probes while the disks are idle.
            for log_dir in
                (0..watch.disks.len()).filter(|log_dir| watch.spec.logs.is_working(*log_dir))
            {
                ctx.spawn(wrap_future(probe(watch.spec.logs.clone(), log_dir)));
            }
            watch.tick(ctx);
        });
    }
}

impl DiskWatch {
    /// Checks the disks, and schedules the next check. This is not an interval timer, which would
    /// make up for the checks that were missed while the process was paused.
    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.check(ctx);
        ctx.run_later(CHECK_INTERVAL, Self::tick);
    }
}

vltava_runtime::stops_at_once!(DiskWatch);
