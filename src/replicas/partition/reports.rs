//! Decides which log directory the controller must know for each replica of this node (KIP-858).
//!
//! The controller elects a replica only while its directory works, and the next start looks for the records there. So
//! no report may get lost: the manager compares the metadata with the replicas after each change and every few seconds,
//! and reports each difference again. `broker::assignments_actor` sends the reports.

use tokio::sync::oneshot;

use super::home::{is_unknown_directory, unknown_directory};
use super::manager_actor::PartitionManager;
use super::replica::Replica;
use super::table::PartitionTable;
use vltava_log::manager::LogManager;
use vltava_metadata::Image;
use vltava_metadata::topics::{DIRECTORY_LOST, PartitionRegistration, is_reserved};
use vltava_protocol::types::{TopicIdPartition, Uuid};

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

/// The directory id that the metadata must have for an online replica: its future log's in the last phase of a move,
/// else its own, or a placeholder while it stands aside. None if the directory has no id.
pub(super) fn directory_to_report(
    table: &PartitionTable,
    logs: &LogManager,
    replica: &Replica,
) -> Option<Uuid> {
    if replica.stands_aside() {
        return Some(unknown_directory(logs));
    }
    let target = table.moving(&replica.id).filter(|moving| moving.is_announced());
    let target = target.map(|moving| moving.to).filter(|to| logs.is_working(*to));
    logs.directory_id(target.unwrap_or(replica.log_dir()))
}

impl PartitionManager {
    /// Reports each replica whose log directory differs from the one in the metadata.
    pub(super) fn report_directories(&mut self, image: &Image) {
        let table = &self.spec.table;
        // Only these, or a move, can make a replica's directory differ from unchanged metadata.
        let may_differ = |replica: &Replica| replica.is_offline() || replica.stands_aside();
        let mut agrees = table.move_count() == 0 && table.filtered(may_differ).is_empty();
        if agrees && self.agreed.as_ref().is_some_and(|topics| topics.is_same(&image.topics)) {
            return;
        }
        for replica in table.all() {
            let id = replica.id;
            if let Some(registration) = image.topics.partition_by_id(id.topic_id, id.partition) {
                agrees &= !self.report_directory(&replica, registration);
            }
        }
        self.agreed = agrees.then(|| image.topics.clone());
    }

    /// Reports the log directory of a replica, or its loss, unless the metadata has that. True if it reports.
    pub(super) fn report_directory(
        &self,
        replica: &Replica,
        registration: &PartitionRegistration,
    ) -> bool {
        let named = registration.directory(self.spec.node_id);
        let directory = match replica.is_offline() {
            true => self.must_report_loss(replica, registration).then(|| self.lost_in(replica)),
            false => directory_to_report(&self.spec.table, &self.spec.logs, replica)
                .filter(|directory| named != Some(*directory)),
        };
        if let Some(directory) = directory {
            // If the queue is full, the next comparison finds the difference again.
            let _ = self.spec.placed.try_send(Placed { id: replica.id, directory });
        }
        directory.is_some()
    }

    /// The directory to report for an offline replica. `LOST` says that there was a log, and later starts wait for it.
    /// But the log may never have been created, and then the replica must resume when its disks are back.
    fn lost_in(&self, replica: &Replica) -> Uuid {
        let (logs, at) = (&self.spec.logs, replica.log_dir());
        if self.unknown.contains(&replica.id) {
            return unknown_directory(logs);
        }
        let is_disk_failure =
            !replica.is_homeless() && !replica.is_log_unusable() && !logs.is_working(at);
        logs.directory_id(at).filter(|_| is_disk_failure).unwrap_or(DIRECTORY_LOST)
    }

    /// Whether the controller has to act on an offline replica. It learns of failed directories by heartbeats.
    fn must_report_loss(&self, replica: &Replica, registration: &PartitionRegistration) -> bool {
        let me = self.spec.node_id;
        let Some(named) = registration.directory(me).filter(|_| !replica.is_alone()) else {
            return false;
        };
        let is_for_good =
            replica.is_log_unusable() || replica.is_homeless() && !self.misses_directories();
        let counts_as_working = is_reserved(&named) || self.working_dir(named).is_some();
        // All disks work and one was replaced, so the log of unknown location now counts as lost.
        let is_known_now = is_for_good && is_unknown_directory(named);
        // The first loss report takes the replica out of the ISR, perhaps into the eligible leader set, where it cannot
        // be replaced. So report again.
        is_for_good && registration.is_eligible_beside_leader(me)
            || named != DIRECTORY_LOST
                && (counts_as_working || is_known_now || replica.is_log_unusable())
    }
}
