//! Decides in which log directory a replica of this node starts, and whether it may start without its records because
//! their directory is gone.
//!
//! A replica without its records must never lead: it would take them from all others. So it stays offline until the
//! directory is back, unless others have the records.

use super::manager_actor::PartitionManager;
use super::replica::Replica;
use crate::log::log_dir::LogDir;
use crate::metadata::Image;
use crate::metadata::topics::{
    DIRECTORY_LOST, DIRECTORY_MIGRATING, PartitionRegistration, is_reserved,
};
use crate::types::{TopicIdPartition, TopicPartition};

impl PartitionManager {
    /// The log directory of a new replica: the one in the metadata, or an inner `None` if any will do. An outer `None`
    /// if its records must be in a directory that is missing.
    pub(super) fn home(
        &self,
        name: &TopicPartition,
        id: TopicIdPartition,
        registration: &PartitionRegistration,
    ) -> Option<Option<usize>> {
        let dirs = self.spec.logs.dirs();
        let is_usable = |at: &usize| !dirs[*at].is_offline();
        let named = registration.directory(self.spec.node_id).filter(|id| !is_reserved(id));
        let Some(directory) = named else {
            let may_be_lost = !self.strays_told && self.misses_directories();
            return (!may_be_lost || self.has_found(name, id)).then_some(None);
        };
        let is_it = |at: &usize| self.spec.logs.directory_id(*at) == Some(directory);
        let found = (0..dirs.len()).find(is_it).filter(is_usable);
        // An operator may have moved the directory.
        (found.is_some() || self.has_found(name, id)).then_some(found)
    }

    /// Whether the records of a new replica are gone: the node has reported its log as lost, and the disk was replaced
    /// since.
    pub(super) fn is_gone(
        &self,
        name: &TopicPartition,
        id: TopicIdPartition,
        registration: &PartitionRegistration,
    ) -> bool {
        let directory = registration.directory(self.spec.node_id);
        directory == Some(DIRECTORY_LOST) && !self.has_found(name, id)
    }

    fn has_found(&self, name: &TopicPartition, id: TopicIdPartition) -> bool {
        self.places.found_in(name).iter().any(|at| self.is_own(*at, name, id))
    }

    /// Whether the directory with the partition's name is its own, and not that of a deleted topic.
    pub(super) fn is_own(
        &self,
        log_dir: usize,
        name: &TopicPartition,
        id: TopicIdPartition,
    ) -> bool {
        !self.spec.logs.is_of_another(log_dir, name, id.topic_id)
    }

    /// Whether a log directory of the configuration has failed. Records that are missing may be there.
    pub(super) fn misses_directories(&self) -> bool {
        self.spec.logs.dirs().iter().any(LogDir::is_offline)
    }

    /// Whether a replica whose directory is gone may copy its records from others: the disk was replaced.
    pub(super) fn may_copy(&self, image: &Image, registration: &PartitionRegistration) -> bool {
        let has_complete = !registration.isr.is_empty() || !registration.elr.is_empty();
        // An older image may not know that this replica was in sync when the node stopped.
        self.is_registered_in(image)
            && !self.misses_directories()
            && has_complete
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
        // Before the metadata shows the failure, the leader may be about to bring this replica in sync. Before metadata
        // version 3.7 it has no directories, and never shows the failure.
        let directory = registration.directory(self.spec.node_id);
        let is_known = matches!(directory, Some(DIRECTORY_LOST | DIRECTORY_MIGRATING));
        // Until somebody leads who can send the records, these files may be all that is left of them.
        let is_unusable = replica.is_log_unusable()
            && !self.replaced.contains(&replica.id)
            && is_known
            && registration.leader().is_some();
        replica.is_offline()
            && (is_unusable || self.home(&replica.name, replica.id, registration).is_none())
            && self.may_copy(image, registration)
    }

    /// Whether the image includes the registration of this process, and so all earlier decisions about this node.
    pub(super) fn is_registered_in(&self, image: &Image) -> bool {
        let me = image.cluster.brokers.get(&self.spec.node_id);
        me.is_some_and(|me| me.incarnation_id == self.spec.incarnation_id)
    }
}
