//! Replicas in memory, for the tests of all crates that use partitions.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use actix::Actor;
use actix_rt::Arbiter;

use super::actor::PartitionSpec;
#[cfg(test)]
use super::machine::Progress;
use super::opening::Opening;
use super::replica::Replica;
use super::reports::Reporter;
use super::settings::ReplicaSettings;
use super::starting::child;
use super::writers::Writers;
use vltava_config::{Config, LogConfig};
use vltava_log::Log;
use vltava_log::cache::Limits;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::manager::LogManager;
use vltava_metadata::topics::PartitionRegistration;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{
    LeaderEpoch, NodeId, PartitionId, TopicIdPartition, TopicPartition, Uuid,
};
use vltava_runtime::supervision::{Intensity, Port, Supervisor};

/// The settings of a node that syncs only closed segments.
pub(crate) fn config() -> Config {
    Config::combined([
        ("log.dirs", "/one,/two"),
        ("log.segment.bytes", "1048576"),
        ("log.flush.interval.messages", "9223372036854775807"),
    ])
}

/// A replica without an actor.
pub fn replica() -> Arc<Replica> {
    replica_of(0)
}

pub(super) fn replica_of(partition: PartitionId) -> Arc<Replica> {
    replica_with_id(7, partition)
}

/// A replica of the topic `t` with an id of this byte.
pub(super) fn replica_with_id(topic_id: u8, partition: PartitionId) -> Arc<Replica> {
    let name = TopicPartition::new("t", partition);
    let id = TopicIdPartition { topic_id: Uuid::from_bytes([topic_id; 16]), partition };
    let config = config();
    let topic = LogConfig::lenient(&config, &Default::default());
    let settings = ReplicaSettings::new(Arc::new(topic), &config);
    Arc::new(Replica::new(
        name,
        id,
        [Arc::default(), Arc::default()].into(),
        settings,
        Metrics::new().topics.counts("t"),
    ))
}

/// The logs of two directories in memory.
pub fn log_manager(files: MemoryFiles) -> LogManager {
    let dirs = [PathBuf::from("/one"), PathBuf::from("/two")];
    let logs = LogManager::open(Arc::new(files), &dirs, Limits::default()).expect("one disk works");
    logs.files().fsync_dir(Path::new("/")).expect("memory does not fail");
    logs.begin();
    logs
}

/// The dependencies of a partition actor whose log is in the first log directory.
pub(super) fn spec(
    logs: &Arc<LogManager>,
    replica: &Arc<Replica>,
    turns: &Arc<Opening>,
) -> PartitionSpec {
    let opened = logs.clone();
    let closed = logs.clone();
    let open = move |replica: &Replica, now| {
        let view = replica.shared_view();
        let settings = replica.settings().log.clone();
        opened.open_log(0, view.clone(), settings, replica.owner(), now)
    };
    let closed = move |replica: &Replica, log: &Log| closed.closed(0, &replica.name, log.offsets());
    PartitionSpec {
        replica: replica.clone(),
        table: Arc::default(),
        open: Arc::new(open),
        opening: turns.clone(),
        closing: turns.clone(),
        closed: Arc::new(closed),
        reporter: Arc::new(Reporter {
            node_id: 1,
            table: Arc::default(),
            logs: logs.clone(),
            placed: Port::from_fn(|_| Ok(())),
        }),
        metrics: Metrics::new(),
        clock: Clock::System,
    }
}

/// A partition that this node leads, with its running actor. The supervisor ends it.
pub async fn running() -> (Arc<Replica>, actix::Addr<Supervisor>) {
    running_on(MemoryFiles::new(), replica_of(0)).await
}

/// Like `running`, for a given replica on given files.
pub async fn running_on(
    files: MemoryFiles,
    replica: Arc<Replica>,
) -> (Arc<Replica>, actix::Addr<Supervisor>) {
    let logs = Arc::new(log_manager(files));
    replica.set_leadership(1, true, 0);
    let top = start(spec(&logs, &replica, &Opening::new(2, 2))).await;
    (replica, top)
}

/// A supervisor that restarts nothing.
pub(super) fn supervisor() -> Supervisor {
    Supervisor::new("partitions", Intensity::per_minute(0), Clock::System)
}

/// Starts the actor of a partition on this thread, and waits until it is up.
pub(super) async fn start(spec: PartitionSpec) -> actix::Addr<Supervisor> {
    let replica = spec.replica.clone();
    let top = supervisor().child(child(spec, &Writers::sharing(Arbiter::current()))).start();
    while !replica.actor().is_up() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    top
}

/// Moves the leadership of a replica of node 1, as new metadata do.
pub fn elect(replica: &Replica, leader: NodeId, leader_epoch: LeaderEpoch) {
    replica.set_leadership(leader, leader == 1, leader_epoch);
}

/// Gives node 1 the leadership of a partition that node 2 follows, in sync.
pub fn lead_with_follower(replica: &Replica, leader_epoch: LeaderEpoch) {
    let nodes = vec![1, 2];
    let replicas = nodes.clone();
    let isr = nodes;
    replica.update(
        1,
        0,
        &PartitionRegistration { replicas, isr, leader: 1, leader_epoch, ..Default::default() },
    );
}

/// Simulates a fetch that shows the follower has all records below `log_end`.
#[cfg(test)]
pub(crate) fn follower_has(replica: &Replica, log_end: vltava_protocol::types::Offset) {
    let progress = Progress {
        follower: 2,
        broker_epoch: -1,
        log_end,
        log_start: 0,
        leader_epoch: replica.leader_epoch(),
        leader_end: log_end,
        is_eligible: true,
        session: (0, 0),
        unanswered: 0,
    };
    replica.follower_fetched(&progress, 0).expect("the node leads");
}
