//! Tells the controller of the [status] of this node's replicas, by their log directories (KIP-858).
//!
//! The controller elects a replica only while its directory works, and the next start looks for the records there. So
//! no report may get lost: the manager compares the metadata with the replicas after each change and every few seconds,
//! and reports each difference again. `broker::assignments_actor` sends the reports.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::home::{has_failed_directory, unknown_directory, working_dir};
use super::manager_actor::PartitionManager;
use super::replica::Replica;
use super::status::{self, Facts, Occasion, Status};
use super::table::PartitionTable;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::types::{NodeId, TopicIdPartition, Uuid};
use vltava_runtime::supervision::Port;

/// The log directory of a replica, for the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The replica.
    pub id: TopicIdPartition,
    /// The id of its log directory.
    pub directory: Uuid,
}

/// A report of a replica's log directory, whose sender waits until the controller has committed it.
#[derive(Debug)]
pub struct Announce {
    /// The replica and the log directory to report.
    pub placed: Placed,
    /// Answered when the controller has committed the directory, after all earlier reports. Dropped if it refuses, or
    /// if a report of another directory takes the place of this one.
    pub stored: oneshot::Sender<()>,
}

vltava_runtime::without_reply!(Placed, Announce);

/// The one place that turns the status of replicas into reports.
pub(super) struct Reporter {
    pub(super) node_id: NodeId,
    pub(super) table: Arc<PartitionTable>,
    pub(super) logs: Arc<LogManager>,
    pub(super) placed: Port<Placed>,
}

impl Reporter {
    /// Reports a replica, if the occasion calls for it. False if the queue is full: a later comparison then finds any
    /// difference again, but a resignation must be repeated.
    pub(super) fn report(&self, replica: &Replica, occasion: Occasion) -> bool {
        let image = self.table.image.load();
        let id = replica.id;
        let partition = image.topics.partition_by_id(id.topic_id, id.partition);
        let directory = self.directory(replica, occasion, partition);
        directory.is_none_or(|directory| self.send(replica, directory))
    }

    /// Reports a replica whose status differs from `partition` in the metadata. True if it differs.
    pub(super) fn compare(&self, replica: &Replica, partition: &PartitionRegistration) -> bool {
        let Some(directory) = self.directory(replica, Occasion::Comparison, Some(partition)) else {
            return false;
        };
        self.send(replica, directory);
        true
    }

    fn send(&self, replica: &Replica, directory: Uuid) -> bool {
        self.placed.try_send(Placed { id: replica.id, directory }).is_ok()
    }

    /// Returns the directory id that the controller must get for a replica, or `None` if it needs
    /// no report. `partition` is what the metadata says so far.
    fn directory(
        &self,
        replica: &Replica,
        occasion: Occasion,
        partition: Option<&PartitionRegistration>,
    ) -> Option<Uuid> {
        let me = self.node_id;
        let logs = &*self.logs;
        let status = replica.status();
        // `named` is the directory id in the metadata, and `own` that of the replica's real
        // directory.
        let named = partition.and_then(|partition| partition.directory(me)).unwrap_or(Uuid::ZERO);
        let own = own_directory(&self.table, logs, replica);
        // Nearly all calls are routine comparisons of a healthy replica with the metadata. They end
        // here, before the inputs of the full decision are gathered.
        if status == Status::Serving && occasion == Occasion::Comparison && own == Some(named) {
            return None;
        }

        let facts = Facts {
            named,
            named_works: working_dir(logs, named).is_some(),
            own,
            own_works: logs.is_working(replica.log_dir()),
            all_work: !has_failed_directory(logs),
            placeholder: unknown_directory(logs),
            is_alone: replica.is_alone(),
            is_eligible_beside_leader: partition
                .is_some_and(|partition| partition.is_eligible_beside_leader(me)),
        };
        status::report(status, occasion, &facts)
    }
}

/// The id of a replica's log directory, or of its future log's in the last phase of a move.
fn own_directory(table: &PartitionTable, logs: &LogManager, replica: &Replica) -> Option<Uuid> {
    let moving =
        table.moving(&replica.id).filter(|moving| moving.is_announced() && !replica.is_offline());
    let target = moving.map(|moving| moving.to).filter(|to| logs.is_working(*to));
    logs.directory_id(target.unwrap_or(replica.log_dir()))
}

/// The directory that the metadata must have for a replica that is online, for the [`Announce`] of a move.
pub(super) fn directory_to_announce(
    table: &PartitionTable,
    logs: &LogManager,
    replica: &Replica,
) -> Option<Uuid> {
    status::wanted(replica.status(), own_directory(table, logs, replica), unknown_directory(logs))
}

impl PartitionManager {
    /// Reports each replica whose log directory differs from the one in the metadata.
    pub(super) fn report_directories(&mut self, image: &Image) {
        let table = &self.spec.table;
        // Only these, or a move, can make a replica's directory differ from unchanged metadata.
        let mut agrees = table.move_count() == 0
            && table.filtered(|replica| replica.status() != Status::Serving).is_empty();
        if agrees && self.agreed.as_ref().is_some_and(|topics| topics.is_same(&image.topics)) {
            return;
        }
        for replica in table.all() {
            let id = replica.id;
            if let Some(partition) = image.topics.partition_by_id(id.topic_id, id.partition) {
                agrees &= !self.reporter.compare(&replica, partition);
            }
        }
        self.agreed = agrees.then(|| image.topics.clone());
    }
}
