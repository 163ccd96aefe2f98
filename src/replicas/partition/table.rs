//! All replicas of this node, by topic id and by name. Every request reads the table; only the manager changes it.
//!
//! It is a persistent map behind an atomic pointer: a look-up takes no lock and never waits for a change, and a change
//! copies a few nodes of the map.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasherDefault, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use imbl::GenericHashMap;
use imbl::shared_ptr::DefaultSharedPtr;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::future_log::Move;
use super::places::PreferredDirs;
use super::replica::Replica;
use super::status::Cause;
use crate::deletions::Deletions;
use crate::diskless::Diskless;
use crate::remote_log::Tier;
use vltava_protocol::types::{Millis, NodeId, Offset, TopicIdPartition, TopicPartition};

/// A fast hash for topic ids. These are random, and come from the controller, so no client can produce collisions.
#[derive(Default)]
pub(super) struct Fold(u64);

impl Hasher for Fold {
    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(5) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u64(u64::from(*byte));
        }
    }

    fn finish(&self) -> u64 {
        // The upper bits are the most random ones, and the map uses the lower ones.
        self.0.rotate_left(32)
    }
}

type Ids =
    GenericHashMap<TopicIdPartition, Arc<Replica>, BuildHasherDefault<Fold>, DefaultSharedPtr>;
type Names = GenericHashMap<TopicPartition, Arc<Replica>, RandomState, DefaultSharedPtr>;

/// One snapshot of the node's replica table.
#[derive(Clone, Debug, Default)]
pub(super) struct Replicas {
    by_id: Ids,
    /// The node's replicas by topic name. If a topic was deleted and created again, this has the new one.
    by_name: Names,
}

impl Replicas {
    pub(super) fn insert(&mut self, replica: Arc<Replica>) {
        self.by_name.insert(replica.name.clone(), replica.clone());
        self.by_id.insert(replica.id, replica);
    }

    pub(super) fn remove(&mut self, replica: &Replica) {
        self.by_id.remove(&replica.id);
        if self.by_name.get(&replica.name).is_some_and(|named| named.id == replica.id) {
            self.by_name.remove(&replica.name);
        }
    }
}

/// The replicas of this node.
#[derive(Debug, Default)]
pub struct PartitionTable {
    replicas: ArcSwap<Replicas>,
    /// The replicas that are moving to another log directory.
    moves: Mutex<BTreeMap<TopicIdPartition, Arc<Move>>>,
    /// The log directories for replicas that do not exist yet.
    pub(super) preferred_dirs: Mutex<PreferredDirs>,
    /// The metadata that the manager applies, for its work in the background.
    pub(super) image: ArcSwap<vltava_metadata::Image>,
    /// The offset of the newest metadata image that all replicas have applied.
    applied_offset: watch::Sender<Offset>,
    /// The offset of the newest metadata that this node has loaded from a snapshot instead of replaying it. Why a
    /// replica is absent from a snapshot is unknown: the controllers may have lost their disks, or run on old backups.
    loaded_offset: AtomicI64,
    /// See [`PartitionTable::log_failures`].
    log_failures: AtomicU64,
    /// The replicas whose compaction has kept old tombstones or markers for another replica.
    held: Mutex<BTreeSet<TopicIdPartition>>,
    /// The partitions whose records from before their master key cannot be encrypted, each with the reason.
    pub unencrypted: Mutex<BTreeMap<String, String>>,
    /// The leaders with a new proposal for the controller.
    proposing: Mutex<BTreeSet<TopicIdPartition>>,
    has_proposals: Notify,
    /// See [`PartitionTable::keeping`].
    keeping: Arc<()>,
    /// See [`PartitionTable::notes_from`]; 0 if none is missing.
    notes_from: AtomicI64,
    /// The time at which undo was last switched on while this process had replicas; otherwise 0.
    pub(super) undo_from: AtomicI64,
    /// The keys of the entries in the metadata that this release cannot read.
    pub(super) unreadable: Mutex<BTreeSet<String>>,
    tier: Option<Arc<Tier>>,
    deletions: Arc<Deletions>,
}

impl PartitionTable {
    /// A table without replicas, on a node with this tiered storage.
    pub fn new(tier: Option<Arc<Tier>>, deletions: Deletions) -> Self {
        Self { tier, deletions: Arc::new(deletions), ..Self::default() }
    }

    /// Decides whether anything of these replicas may expire, and by which time.
    pub const fn deletions(&self) -> &Arc<Deletions> {
        &self.deletions
    }

    /// The tiered storage of the replicas; none without `remote.log.storage.system.enable`.
    pub const fn tier(&self) -> Option<&Arc<Tier>> {
        self.tier.as_ref()
    }

    /// The shared objects of diskless topics, which are in the store of tiered storage.
    pub fn diskless(&self) -> Option<&Arc<Diskless>> {
        self.tier.as_ref().map(|tier| &tier.diskless)
    }

    /// The replica of a partition, if this node has one.
    pub fn get(&self, id: &TopicIdPartition) -> Option<Arc<Replica>> {
        self.replicas.load().by_id.get(id).cloned()
    }

    /// The replica of a partition by its topic's name.
    pub fn find(&self, name: &TopicPartition) -> Option<Arc<Replica>> {
        self.replicas.load().by_name.get(name).cloned()
    }

    /// All replicas, in no particular order.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        self.replicas.load().by_id.values().cloned().collect()
    }

    /// The replicas that pass `filter`, in no particular order. Cheaper than [`PartitionTable::all`] if few do.
    pub(crate) fn filtered(&self, filter: impl Fn(&Replica) -> bool) -> Vec<Arc<Replica>> {
        self.replicas.load().by_id.values().filter(|replica| filter(replica)).cloned().collect()
    }

    /// The number of replicas.
    pub fn len(&self) -> usize {
        self.replicas.load().by_id.len()
    }

    /// Whether there are no replicas.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The replicas that are moving to another log directory.
    pub fn moves(&self) -> Vec<Arc<Move>> {
        self.moves.lock().values().cloned().collect()
    }

    /// How many replicas are moving.
    pub fn move_count(&self) -> usize {
        self.moves.lock().len()
    }

    /// The move of a replica, if there is one.
    pub fn moving(&self, id: &TopicIdPartition) -> Option<Arc<Move>> {
        self.moves.lock().get(id).cloned()
    }

    /// Has a leader's new proposal sent to the controller.
    pub fn note_proposal(&self, id: TopicIdPartition) {
        self.proposing.lock().insert(id);
        self.has_proposals.notify_one();
    }

    /// Waits for leaders with new proposals, and returns them.
    pub async fn next_proposals(&self) -> Vec<Arc<Replica>> {
        self.has_proposals.notified().await;
        let ids = std::mem::take(&mut *self.proposing.lock());
        ids.iter().filter_map(|id| self.get(id)).collect()
    }

    /// Notes that the compaction of this partition has kept tombstones for a lagging replica.
    pub(super) fn note_held_tombstones(&self, id: TopicIdPartition) {
        self.held.lock().insert(id);
    }

    /// Returns, for each broker, the partitions that this node leads and whose compaction keeps
    /// tombstones because that broker is out of sync. Forgets the partitions that no longer wait.
    pub fn awaited_by_compaction(&self) -> BTreeMap<NodeId, Vec<TopicPartition>> {
        let image = self.image.load();
        let mut awaited = BTreeMap::<_, Vec<_>>::new();
        self.held.lock().retain(|id| {
            let partition = image.topics.partition_by_id(id.topic_id, id.partition);
            let Some((replica, partition)) = self.get(id).zip(partition) else { return false };
            for node in &partition.replicas {
                if replica.leads() && !partition.is_in_sync(*node) {
                    awaited.entry(*node).or_default().push(replica.name.clone());
                }
            }
            replica.redundancy().has_lagging
        });
        awaited
    }

    /// How often logs have failed. After each failure, a follower's log may lack records that its leader counts on.
    pub(crate) fn log_failures(&self) -> u64 {
        self.log_failures.load(Ordering::SeqCst)
    }

    /// Counts a log failure. Called before the controller is told: the fetchers read the count before each request, and
    /// would otherwise bring the replica back in sync.
    pub(super) fn count_log_failure(&self) {
        self.log_failures.fetch_add(1, Ordering::SeqCst);
    }

    /// Takes the replicas in failed log directories offline. Uses no files, and may be called on any thread.
    pub fn take_offline(&self, has_failed: impl Fn(usize) -> bool) {
        for replica in self.replicas.load().by_id.values() {
            if !replica.is_offline() && has_failed(replica.log_dir()) {
                tracing::error!(partition = %replica.name, "the replica is offline because its log directory has failed");
                replica.set_offline(Cause::DirectoryFailed);
            }
        }
        self.count_log_failure();
    }

    /// Waits until every replica has applied the metadata up to `offset` and its actor takes messages.
    pub async fn until_applied(&self, offset: Offset) {
        // The channel cannot close: the sender is in `self`.
        let _ = self.applied_offset.subscribe().wait_for(|applied| *applied >= offset).await;
    }

    /// A token to hold during background work that keeps something for `vltava undo`.
    pub fn keeping(&self) -> Arc<()> {
        self.keeping.clone()
    }

    /// Records that a coordinator's note for `vltava undo` could not be written.
    pub fn miss_note(&self, time: Millis) {
        self.notes_from.fetch_max(time.saturating_add(1), Ordering::Relaxed);
    }

    /// The time before which this process has missed such a note.
    pub fn notes_from(&self) -> Option<Millis> {
        let time = self.notes_from.load(Ordering::Relaxed);
        (time > 0).then_some(time)
    }

    /// Whether all that must be kept of the deletions up to this offset of the metadata is in its folders.
    pub fn has_kept(&self, offset: Offset) -> bool {
        *self.applied_offset.borrow() >= offset && Arc::strong_count(&self.keeping) == 1
    }

    /// Records the offset of metadata loaded from a snapshot, before the replicas apply it.
    pub fn set_loaded_offset(&self, offset: Offset) {
        self.loaded_offset.fetch_max(offset, Ordering::SeqCst);
    }

    /// Whether this node has replayed every record between the image that its replicas follow and any newer one.
    pub(super) fn has_seen_all_changes(&self) -> bool {
        *self.applied_offset.borrow() >= self.loaded_offset.load(Ordering::SeqCst)
    }

    pub(super) fn set_applied_offset(&self, offset: Offset) {
        self.applied_offset.send_modify(|applied| *applied = offset.max(*applied));
    }

    pub(super) fn begin_move(&self, moving: Arc<Move>) {
        self.moves.lock().insert(moving.replica.id, moving);
    }

    /// Removes a move, unless a newer one has replaced it.
    pub(super) fn end_move(&self, moving: &Arc<Move>) {
        let mut moves = self.moves.lock();
        if moves.get(&moving.replica.id).is_some_and(|current| Arc::ptr_eq(current, moving)) {
            moves.remove(&moving.replica.id);
        }
    }

    /// Changes the table atomically.
    pub(super) fn change(&self, change: impl FnOnce(&mut Replicas)) {
        // Only the partition manager changes the table, so there are no concurrent changes.
        let mut replicas = Replicas::clone(&self.replicas.load());
        change(&mut replicas);
        self.replicas.store(Arc::new(replicas));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::testing::replica_with_id;

    #[test]
    fn a_failed_directory_is_noticed_by_the_fetchers() {
        let table = PartitionTable::default();
        let replica = replica_with_id(7, 0);
        table.change(|table| table.insert(replica.clone()));
        let before = table.log_failures();
        table.take_offline(|log_dir| log_dir == 0);
        assert!(replica.is_offline() && table.log_failures() > before);
    }

    #[test]
    fn the_newest_replica_of_a_name_is_found_until_it_is_removed() {
        let table = PartitionTable::default();
        let [old, new] = [7, 8].map(|topic| replica_with_id(topic, 3));
        let other = replica_with_id(8, 4);
        for replica in [&old, &new, &other] {
            table.change(|table| table.insert(replica.clone()));
        }
        let find = || table.find(&new.name).map(|found| found.id);
        assert_eq!((find(), table.len()), (Some(new.id), 3));
        table.change(|table| table.remove(&old));
        assert_eq!(find(), Some(new.id));
        table.change(|table| table.remove(&new));
        assert_eq!((find(), table.len()), (None, 1));
        assert!(table.find(&other.name).is_some());
    }
}
