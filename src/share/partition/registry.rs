//! The share partitions of this broker, by group and partition.
//!
//! A share partition is opened by the first request of a leader epoch. It continues in the next epoch if no other
//! broker has had its state in between.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::OnceCell;

pub use super::dependencies::{DeadLetterRange, DeadLetters, Dependencies, WriteLetters};
use super::handle::SharePartition;
pub use super::letters::Original;
use super::opening;
pub use super::settings::DEAD_LETTER_TOPIC;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NONE, TopicIdPartition};
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::task;

/// A share partition that is open, being opened, or could not be opened.
#[derive(Clone)]
struct RegistryEntry {
    replica: Arc<Replica>,
    leader_epoch: LeaderEpoch,
    /// The result of opening, shared by all requests that wait for it. After an error the next request gets a new
    /// entry.
    cell: Arc<OnceCell<Result<Arc<SharePartition>, ErrorCode>>>,
    /// The previous share partition, which may be continued.
    former: Option<Arc<SharePartition>>,
}

impl RegistryEntry {
    fn opened(&self) -> Option<&Arc<SharePartition>> {
        self.cell.get()?.as_ref().ok()
    }

    /// Whether the broker still leads the partition in this epoch, and nothing has ended the share partition.
    fn is_current(&self) -> bool {
        let is_usable = |partition: &Arc<SharePartition>| !partition.has_ended();
        self.replica.check_reader(NONE, false) == Ok(self.leader_epoch)
            && self.cell.get().is_none_or(|opened| opened.as_ref().is_ok_and(is_usable))
    }

    /// The share partition that has the present state, as far as this broker knows.
    fn latest(&self) -> Option<&Arc<SharePartition>> {
        self.opened().or(self.former.as_ref()).filter(|partition| partition.leads())
    }

    /// Whether this entry's share partition is in use, is being opened, or has unfinished work.
    fn is_needed(&self) -> bool {
        let is_being_opened = self.cell.get().is_none() && Arc::strong_count(&self.cell) > 1;
        let is_open = self.opened().is_some_and(|partition| partition.leads());
        is_open || is_being_opened || self.latest().is_some_and(|partition| partition.is_busy())
    }

    /// Keeps the share partition for a group that may come back.
    fn retire(&mut self) {
        self.former = self.latest().cloned();
        self.cell = Arc::default();
        if let Some(former) = &self.former {
            former.suspend();
        }
    }
}

#[derive(Default)]
struct RegistryEntries {
    entries: HashMap<Arc<str>, HashMap<TopicIdPartition, RegistryEntry>>,
    count: usize,
    /// The number of entries at which unneeded ones are removed.
    crowded_at: usize,
}

impl RegistryEntries {
    fn get(&self, group: &str, id: &TopicIdPartition) -> Option<&RegistryEntry> {
        self.entries.get(group)?.get(id)
    }

    fn remove_unneeded(&mut self) {
        self.entries.retain(|_, partitions| {
            partitions.retain(|_, entry| entry.is_needed());
            !partitions.is_empty()
        });
        self.count = self.entries.values().map(HashMap::len).sum();
        self.crowded_at = 64.max(2 * self.count);
    }
}

/// The share partitions whose topic partitions this broker leads. Cheap to clone.
#[derive(Clone)]
pub struct SharePartitions {
    pub(super) node: Arc<Dependencies>,
    entries: Arc<RwLock<RegistryEntries>>,
}

impl SharePartitions {
    /// Creates an empty registry of share partitions.
    pub fn new(node: Dependencies) -> Self {
        Self { node: Arc::new(node), entries: Arc::default() }
    }

    /// Returns the share partition. At its first use in a leader epoch, its state is read from the share coordinator.
    /// That read continues even if the caller stops waiting.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER`, `UNKNOWN_TOPIC_OR_PARTITION`, and errors of the share coordinator.
    pub async fn open(
        &self,
        group: &str,
        id: TopicIdPartition,
    ) -> Result<Arc<SharePartition>, ErrorCode> {
        if let Some(partition) = self.opened(group, id) {
            return Ok(partition);
        }
        let entry = self.current_entry(group, id)?;
        let node = self.node.clone();
        let group = group.to_owned();
        let opening = task::spawn(async move {
            let RegistryEntry { replica, leader_epoch, cell, former } = entry;
            let open = || opening::open(&node, &group, replica, leader_epoch, former);
            // Concurrent requests share one answer of the share coordinator. If each asked again after an error,
            // members' retries would pile up here while it is unavailable.
            cell.get_or_init(open).await.clone()
        });
        opening.await.unwrap_or(Err(ErrorCode::UnknownServerError))
    }

    /// Opens a share partition only for its unfinished work, unless a member has opened it.
    pub(super) async fn open_without_member(
        &self,
        group: &str,
        id: TopicIdPartition,
    ) -> Result<(), ErrorCode> {
        if self.opened(group, id).is_some() {
            return Ok(());
        }
        self.open(group, id).await?;

        // The offsets of a group without members can be reset, so its next member must have the
        // state checked.
        let mut registry = self.entries.write();
        if let Some(entry) =
            registry.entries.get_mut(group).and_then(|entries| entries.get_mut(&id))
        {
            entry.retire();
        }
        Ok(())
    }

    /// The share partition, if it is open and delivers records.
    pub fn opened(&self, group: &str, id: TopicIdPartition) -> Option<Arc<SharePartition>> {
        let entries = self.entries.read();
        entries.get(group, &id).filter(|entry| entry.is_current())?.opened().cloned()
    }

    /// The share partition that acknowledgements go to. In a new leader epoch that is the previous epoch's, until the
    /// first fetch: the share coordinator refuses its writes if another leader has taken over.
    pub fn get(&self, group: &str, id: TopicIdPartition) -> Option<Arc<SharePartition>> {
        self.entries.read().get(group, &id)?.latest().cloned()
    }

    /// Closes the share partitions of a group that has no member left on this broker. Delayed records, and changes that
    /// are not stored yet, are kept for its next member.
    pub fn forget_group(&self, group: &str) {
        let mut registry = self.entries.write();
        let Some(partitions) = registry.entries.get_mut(group) else { return };
        for entry in partitions.values_mut() {
            entry.retire();
        }
    }

    /// All open share partitions.
    pub fn all(&self) -> Vec<Arc<SharePartition>> {
        let registry = self.entries.read();
        registry
            .entries
            .values()
            .flat_map(HashMap::values)
            .filter(|entry| entry.is_current())
            .filter_map(|entry| entry.opened().cloned())
            .collect()
    }

    /// The share partitions whose dead letters cannot be written, each with the reason. Their groups
    /// need not have members.
    pub fn with_waiting_letters(&self) -> Vec<(Arc<SharePartition>, String)> {
        let registry = self.entries.read();
        let entries = registry.entries.values().flat_map(HashMap::values);
        let partitions: Vec<_> = entries.filter_map(RegistryEntry::latest).cloned().collect();
        drop(registry);

        let waiting = partitions.into_iter().filter_map(|partition| {
            let why = partition.obstacle_to_letters()?;
            Some((partition, why))
        });
        waiting.collect()
    }

    /// Returns the entry of a share partition for the current leader epoch, and creates it if
    /// necessary.
    fn current_entry(&self, group: &str, id: TopicIdPartition) -> Result<RegistryEntry, ErrorCode> {
        let replica = self.replica(&id)?;
        let leader_epoch = replica.check_reader(NONE, false)?;
        let mut entries = self.entries.write();
        if let Some(entry) = entries.get(group, &id).filter(|entry| entry.is_current()) {
            return Ok(entry.clone());
        }

        if entries.count >= entries.crowded_at {
            entries.remove_unneeded();
        }
        let before = entries.get(group, &id).filter(|entry| Arc::ptr_eq(&entry.replica, &replica));
        let former = before.and_then(RegistryEntry::latest).cloned();
        let entry = RegistryEntry { replica, leader_epoch, cell: Arc::default(), former };
        let replaced = entries.entries.entry(group.into()).or_default().insert(id, entry.clone());
        entries.count += usize::from(replaced.is_none());
        Ok(entry)
    }

    fn replica(&self, id: &TopicIdPartition) -> Result<Arc<Replica>, ErrorCode> {
        let image = self.node.image.load();
        let is_known = || image.topics.partition_by_id(id.topic_id, id.partition).is_some();
        match self.node.table.get(id) {
            Some(replica) => Ok(replica),
            None if is_known() => Err(ErrorCode::NotLeaderOrFollower),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_replicas::partition::testing::running;

    #[test]
    fn the_request_after_a_failure_tries_again() {
        actix_rt::System::new().block_on(async {
            let (replica, _partition) = running().await;
            let entry = |result| {
                let replica = replica.clone();
                let cell = Arc::new(OnceCell::new_with(result));
                RegistryEntry { replica, leader_epoch: 0, cell, former: None }
            };
            assert!(entry(None).is_current(), "it is being opened");
            assert!(!entry(Some(Err(ErrorCode::CoordinatorNotAvailable))).is_current());
        });
    }
}
