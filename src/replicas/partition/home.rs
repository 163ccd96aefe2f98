//! Decides in which log directory a replica of this node starts, and whether it may start without its records because
//! their directory is gone.
//!
//! A replica without its records must never lead: all other replicas would truncate theirs. So it stays offline until
//! the directory is back, or another replica leads.

use super::manager_actor::PartitionManager;
use super::replica::Replica;
use vltava_log::log_dir::LogDir;
use vltava_log::manager::LogManager;
use vltava_log::partition_metadata;
use vltava_metadata::Image;
use vltava_metadata::topics::{
    DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, PartitionRegistration, is_reserved,
};
use vltava_protocol::types::{TopicIdPartition, TopicPartition, Uuid};

/// The log directory in which a replica starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    /// The log directory that the metadata names, unless the log was found in another.
    Named(usize),
    /// The log directory in which the log was found; any log directory for a new log.
    Any,
    /// No log directory: the replica may have had records, and its log is missing.
    Missing,
    /// No log directory for now: nothing shows that the replica ever had a log, but one may be in a directory that has
    /// failed.
    Unknown,
}

/// The prefix of each [`unknown_directory`].
const UNKNOWN: &[u8] = b"vltava";

/// The placeholder directory id that the metadata gets for a replica in [`Home::Unknown`], or for
/// one that yields its leadership.
///
/// No directory has this id, so the replica counts as offline. Unlike `LOST`, it does not tell
/// later starts that a log existed: they would wait for ever for a log that was never created. It
/// is derived from the node's directory ids, so it changes when any disk is replaced.
pub(super) fn unknown_directory(logs: &LogManager) -> Uuid {
    let ids = logs.directory_ids().unwrap_or_default();
    let mixed = ids.iter().fold(0, |mixed, id| mixed ^ u128::from_be_bytes(*id.as_bytes()));
    let mut bytes = mixed.to_be_bytes();
    bytes[..UNKNOWN.len()].copy_from_slice(UNKNOWN);
    Uuid::from_bytes(bytes)
}

/// Whether the id is an [`unknown_directory`] placeholder, for the present set of disks or another.
pub(super) fn is_unknown_directory(directory: Uuid) -> bool {
    directory.as_bytes().starts_with(UNKNOWN)
}

/// The index of the log directory with this id, if it works.
pub(super) fn working_dir(logs: &LogManager, directory: Uuid) -> Option<usize> {
    (0..logs.dirs().len())
        .find(|&log_dir| logs.directory_id(log_dir) == Some(directory))
        .filter(|&log_dir| logs.is_working(log_dir))
}

/// Whether a log directory of the configuration has failed. Records that are missing may be there.
pub(super) fn has_failed_directory(logs: &LogManager) -> bool {
    logs.dirs().iter().any(LogDir::is_offline)
}

impl PartitionManager {
    /// Decides in which log directory a replica that has no actor yet starts:
    ///
    /// - `Named`: in the working directory that the metadata names.
    /// - `Any`: wherever its log was found, or in any directory if it is new.
    /// - `Missing`: nowhere, because it may have had records, and its log is gone.
    /// - `Unknown`: nowhere for now, because it may have a log in a directory that has failed.
    pub(super) fn home(
        &self,
        name: &TopicPartition,
        id: TopicIdPartition,
        registration: &PartitionRegistration,
    ) -> Home {
        let id_in_metadata = registration.directory(self.spec.node_id);
        // A reserved id, such as "lost", names no directory.
        let named_dir = id_in_metadata.filter(|id| !is_reserved(id));
        let working_index = named_dir.and_then(|id| working_dir(&self.spec.logs, id));
        let normal_home = working_index.map_or(Home::Any, Home::Named);
        // A log that was found counts wherever it is: a move was interrupted, or an operator has moved it.
        if self.has_found(name, id) {
            return normal_home;
        }

        let is_directory_gone = match named_dir {
            // In place of a directory, the metadata has a placeholder that is derived from the ids
            // of all the node's disks. If it has changed, a disk was replaced, maybe with the log.
            Some(placeholder) if is_unknown_directory(placeholder) => {
                let current_placeholder = unknown_directory(&self.spec.logs);
                placeholder != current_placeholder
            }
            Some(_) => working_index.is_none(),
            None => id_in_metadata == Some(DIRECTORY_LOST),
        };
        // Replicas that appear after the first applied metadata image are newly created.
        let is_from_earlier_run = !self.has_started;
        if is_directory_gone
            || (is_from_earlier_run && self.may_have_had_log(name, id, registration))
        {
            return Home::Missing;
        }

        if is_from_earlier_run && has_failed_directory(&self.spec.logs) {
            // The replica is from before the metadata recorded log directories.
            if id_in_metadata == Some(DIRECTORY_MIGRATING) {
                return Home::Missing;
            }
            return Home::Unknown;
        }
        normal_home
    }

    /// Whether an earlier process may have had a log that was not found, although the metadata names no lost directory.
    fn may_have_had_log(
        &self,
        name: &TopicPartition,
        id: TopicIdPartition,
        registration: &PartitionRegistration,
    ) -> bool {
        let logs = &self.spec.logs;
        // During a move, the metadata names the future log's directory shortly before the swap.
        let has_copy = self.places.copy_path(name).is_some_and(|path| {
            let owner = partition_metadata::read(&**logs.files(), path);
            owner.is_ok_and(|owner| owner == Some(id.topic_id))
        });
        // Somebody has removed the partition's directory. A single replica may be emptied in that way.
        let was_removed = registration.replicas.len() > 1 && logs.has_vanished(name);
        // A new replica takes records before the controller knows its directory, which may be the lost one.
        let was_unreported =
            registration.directory(self.spec.node_id) == Some(DIRECTORY_UNASSIGNED);
        has_copy || was_removed || (was_unreported && logs.has_lost_disk())
    }

    /// Whether the node found a directory of this partition, with this topic id, when it started.
    pub(super) fn has_found(&self, name: &TopicPartition, id: TopicIdPartition) -> bool {
        self.places.found_in(name).iter().any(|log_dir| self.has_topic_id(*log_dir, name, id))
    }

    /// Whether the directory with the partition's name belongs to this topic id, and not to a deleted topic.
    pub(super) fn has_topic_id(
        &self,
        log_dir: usize,
        name: &TopicPartition,
        id: TopicIdPartition,
    ) -> bool {
        !self.spec.logs.belongs_to_other_topic(log_dir, name, id.topic_id)
    }

    /// Whether a replica may begin with an empty log, and copy its records from the leader.
    pub(super) fn may_copy(&self, image: &Image, registration: &PartitionRegistration) -> bool {
        // An older image may not know that this replica was in sync when the node stopped. And while nobody leads, the
        // controller may fall back on the last leader, even if it is neither in sync nor eligible.
        self.is_registered_in(image)
            && !has_failed_directory(&self.spec.logs)
            && registration.leader().is_some()
            && !registration.is_complete(self.spec.node_id)
    }

    /// Whether an offline replica should be replaced by a new one, which copies its records from others: its directory
    /// is gone, or its log is damaged.
    pub(super) fn is_replaceable(
        &self,
        replica: &Replica,
        image: &Image,
        registration: &PartitionRegistration,
    ) -> bool {
        // Until the metadata shows the log as lost, the leader may be about to add this replica to the ISR. Below
        // metadata version 3.7, the metadata has no directories and never shows the loss.
        let directory = registration.directory(self.spec.node_id);
        let is_loss_recorded = matches!(directory, Some(DIRECTORY_LOST | DIRECTORY_MIGRATING));
        let status = replica.status();
        let is_unusable =
            status.has_unusable_log() && !self.replaced.contains(&replica.id) && is_loss_recorded;
        (is_unusable || status.lacks_log()) && self.may_copy(image, registration)
    }

    /// Whether the image includes the registration of this process, and so all earlier decisions about this node.
    pub(super) fn is_registered_in(&self, image: &Image) -> bool {
        let me = image.cluster.brokers.get(&self.spec.node_id);
        me.is_some_and(|me| me.incarnation_id == self.spec.incarnation_id)
    }
}
