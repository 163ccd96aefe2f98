//! Topics and their partitions, as data. The controller decides about leaders and replicas.

use std::ops::Bound;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{HashMap, OrdMap};

use vltava_protocol::extensions::tag;
use vltava_protocol::log_ends::Inherited;
use vltava_protocol::ordered_start::OrderedStart;
use vltava_protocol::types::{
    LeaderEpoch, NONE, NodeId, PartitionId, TopicId, TopicIdPartition, Uuid,
};
use vltava_protocol::wire::stored::metadata::PartitionRecord;

/// The directory of a replica from before the cluster tracked directories.
pub const DIRECTORY_MIGRATING: Uuid = Uuid::ZERO;
/// The directory of a replica that its broker has not placed yet.
pub const DIRECTORY_UNASSIGNED: Uuid = Uuid::ONE;
/// The directory of a replica whose disk has failed.
pub const DIRECTORY_LOST: Uuid = Uuid::from_bytes([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);

/// Whether `directory` is a reserved id instead of a real directory: unassigned, lost, migrating, or reserved for
/// later.
pub fn is_reserved(directory: &Uuid) -> bool {
    // Kafka reserves the first hundred uuids for special directory ids (`DirectoryId.reserved`).
    let (high, low) = directory.as_bytes().split_at(15);
    high.iter().all(|&byte| byte == 0) && low.iter().all(|&byte| byte < 100)
}

/// Whether the leader is recovering from an election outside the ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum LeaderRecoveryState {
    /// The leader was in sync when it was elected, or has recovered.
    #[default]
    Recovered,
    /// The leader was elected uncleanly and has not recovered yet.
    Recovering,
}

impl LeaderRecoveryState {
    /// The state's numeric code in records and requests.
    pub const fn code(self) -> i8 {
        match self {
            Self::Recovered => 0,
            Self::Recovering => 1,
        }
    }

    /// The state with the number `code`.
    pub const fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Recovered),
            1 => Some(Self::Recovering),
            _ => None,
        }
    }
}

/// A leader epoch after which every elected leader had all committed records. It comes from the replayed elections, and
/// snapshots pass it on. That is history and not state: comparisons ignore it.
#[derive(Clone, Copy, Eq, Debug, Default)]
pub struct CleanSince(pub LeaderEpoch);

impl CleanSince {
    /// Reads the value from the record of a partition. Kafka and earlier releases write none, so
    /// the worst is assumed then: that the latest election has lost records.
    pub(crate) fn from_record(record: &PartitionRecord) -> Self {
        let field = record.unknown_tags.get(tag::CLEAN_SINCE).unwrap_or_default();
        match *field.as_chunks().0 {
            // A recovery of the metadata raises the leader epoch, and knows nothing of the
            // elections that it skips.
            [since, up_to, ..] if LeaderEpoch::from_be_bytes(up_to) == record.leader_epoch => {
                Self(LeaderEpoch::from_be_bytes(since))
            }
            _ => Self(record.leader_epoch),
        }
    }

    /// Adds the value to the record of a partition, with the leader epoch up to which it holds.
    pub(crate) fn add_to(self, record: &mut PartitionRecord) {
        if self.0 < record.leader_epoch {
            let field = [self.0, record.leader_epoch].map(LeaderEpoch::to_be_bytes).concat();
            record.unknown_tags.push(tag::CLEAN_SINCE, &field);
        }
    }
}

impl PartialEq for CleanSince {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The state of one partition, as the metadata has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRegistration {
    /// The brokers with a replica, the preferred leader first unless the topic has `leader.racks`.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// The replicas in sync.
    pub isr: Vec<NodeId>,
    /// The replicas that a reassignment removes.
    pub removing_replicas: Vec<NodeId>,
    /// The replicas that a reassignment adds. One that a changed reassignment no longer wants, but
    /// that the partition cannot spare yet, is among `removing_replicas` too.
    pub adding_replicas: Vec<NodeId>,
    /// The eligible leader replicas: out of sync, but with all committed records (KIP-966).
    pub elr: Vec<NodeId>,
    /// The last known leader from before `isr` and `elr` became empty (KIP-966).
    pub last_known_elr: Vec<NodeId>,
    /// The leader, or −1.
    pub leader: NodeId,
    /// Whether the leader is still recovering from an unclean election.
    pub leader_recovery_state: LeaderRecoveryState,
    /// The leader epoch, which rises with each election.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which rises with each change.
    pub partition_epoch: i32,
    /// The epoch of the last election that may have lost committed records.
    pub clean_since: CleanSince,
    /// The last records that a leader has committed although other epochs lay between theirs and its own.
    pub inherited: Option<Inherited>,
    /// The last deletion of records that a replica has missed.
    pub ordered_start: Option<OrderedStart>,
}

impl Default for PartitionRegistration {
    fn default() -> Self {
        Self {
            replicas: Vec::new(),
            directories: Vec::new(),
            isr: Vec::new(),
            removing_replicas: Vec::new(),
            adding_replicas: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
            leader: NONE,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: 0,
            partition_epoch: 0,
            clean_since: CleanSince::default(),
            inherited: None,
            ordered_start: None,
        }
    }
}

impl PartitionRegistration {
    /// The leader, if there is one.
    pub fn leader(&self) -> Option<NodeId> {
        (self.leader != NONE).then_some(self.leader)
    }

    /// Whether `node` holds a replica.
    pub fn is_replica(&self, node: NodeId) -> bool {
        self.replicas.contains(&node)
    }

    /// Whether `node` is in sync.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        self.isr.contains(&node)
    }

    /// Whether the node has all committed records by the metadata: it is in sync, or an eligible leader.
    pub fn is_complete(&self, node: NodeId) -> bool {
        self.is_in_sync(node) || self.elr.contains(&node)
    }

    /// Whether the node is an eligible leader replica while another node, also with all committed records, leads.
    pub fn is_eligible_beside_leader(&self, node: NodeId) -> bool {
        self.leader().is_some() && self.elr.contains(&node)
    }

    /// Whether a reassignment is adding or removing replicas.
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The number of replicas without those that a reassignment is adding.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding_replicas.len())
    }

    /// The number of replicas once a reassignment has ended.
    pub fn target_replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.removing_replicas.len())
    }

    /// The number of replicas at which a leader caps `min.insync.replicas`.
    ///
    /// Those that a reassignment is adding do not count, or writes would stop until they are in
    /// sync. A controller of Kafka does count them, and so may name eligible leader replicas although
    /// the others are enough. The leader must commit nothing without those, and then counts as well.
    pub fn in_sync_required_max(&self) -> usize {
        if self.elr.is_empty() { self.replication_factor() } else { self.replicas.len() }
    }

    /// The log directory of `node`'s replica, if it has one.
    pub fn directory(&self, node: NodeId) -> Option<Uuid> {
        let index = self.replicas.iter().position(|&replica| replica == node)?;
        Some(self.directories.get(index).copied().unwrap_or(DIRECTORY_MIGRATING))
    }
}

/// One topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    pub name: Arc<str>,
    /// The topic's id, which is never used again.
    pub id: TopicId,
    /// The topic's partitions, by number.
    pub partitions: Partitions,
}

impl TopicImage {
    /// A topic without partitions.
    pub fn new(name: impl Into<Arc<str>>, id: TopicId) -> Self {
        Self { name: name.into(), id, partitions: Partitions::default() }
    }

    /// The partition `id`.
    pub fn partition(&self, id: PartitionId) -> Option<&PartitionRegistration> {
        self.partitions.get(id)
    }

    /// Every partition with its full id, lowest first.
    pub fn registrations(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &PartitionRegistration)> {
        let topic_id = self.id;
        self.partitions.iter().map(move |(partition, registration)| {
            (TopicIdPartition { topic_id, partition }, registration)
        })
    }
}

/// The partitions of a topic in order. A vector suffices, because the numbers have no gaps.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Partitions(Vec<(PartitionId, Arc<PartitionRegistration>)>);

impl Partitions {
    /// The number of partitions.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The partition `id`.
    pub fn get(&self, id: PartitionId) -> Option<&PartitionRegistration> {
        self.slot(id).ok().and_then(|index| self.0.get(index)).map(|(_, partition)| &**partition)
    }

    /// Every partition, lowest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (PartitionId, &PartitionRegistration)> {
        self.0.iter().map(|(id, partition)| (*id, &**partition))
    }

    /// Adds `partition` as number `id`, or replaces the one there.
    pub fn insert(&mut self, id: PartitionId, partition: PartitionRegistration) {
        match self.slot(id) {
            Ok(index) => {
                if let Some(slot) = self.0.get_mut(index) {
                    slot.1 = Arc::new(partition);
                }
            }
            Err(index) => self.0.insert(index, (id, Arc::new(partition))),
        }
    }

    /// The partition `id`, to be changed.
    pub fn get_mut(&mut self, id: PartitionId) -> Option<&mut PartitionRegistration> {
        let index = self.slot(id).ok()?;
        self.0.get_mut(index).map(|(_, partition)| Arc::make_mut(partition))
    }

    /// Whether `self` and `other` both have the partition `id`, in the same state. Shared
    /// partitions are recognized by their pointers alone.
    pub fn is_same(&self, other: &Self, id: PartitionId) -> bool {
        let (Ok(index), Ok(other_index)) = (self.slot(id), other.slot(id)) else { return false };
        match (self.0.get(index), other.0.get(other_index)) {
            (Some((_, a)), Some((_, b))) => Arc::ptr_eq(a, b) || a == b,
            _ => false,
        }
    }

    /// The index of the partition `id`, or, as the error, the index at which it belongs.
    fn slot(&self, id: PartitionId) -> Result<usize, usize> {
        match usize::try_from(id) {
            // Partition 7 is at index 7, except while a replayed log leaves gaps.
            Ok(index) if self.0.get(index).is_some_and(|(number, _)| *number == id) => Ok(index),
            _ => self.0.binary_search_by_key(&id, |(number, _)| *number),
        }
    }
}

/// A topic's entry in the index by name.
#[derive(Clone, Debug)]
struct Revision {
    id: TopicId,
    /// A new allocation after each change of the topic, so that a diff of two indexes finds it.
    mark: Arc<()>,
}

impl Revision {
    fn new(id: TopicId) -> Self {
        Self { id, mark: Arc::default() }
    }
}

impl PartialEq for Revision {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.mark, &other.mark)
    }
}

/// Every topic, by id and by name.
#[derive(Clone, Debug, Default)]
pub struct TopicsImage {
    /// The topics by id. `by_name` holds the same topics.
    by_id: HashMap<TopicId, Arc<TopicImage>>,
    by_name: OrdMap<Arc<str>, Revision>,
}

impl PartialEq for TopicsImage {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl Eq for TopicsImage {}

impl TopicsImage {
    /// Whether this image and `other` are the same. May return false for equal images, if a topic was changed and
    /// changed back.
    pub fn is_same(&self, other: &Self) -> bool {
        self.by_id.ptr_eq(&other.by_id) && self.by_name.ptr_eq(&other.by_name)
    }

    /// The number of topics.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The topic called `name`.
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&self.by_name.get(name)?.id)
    }

    /// The topic whose id is `id`.
    pub fn by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// The id of the topic called `name`.
    pub fn id(&self, name: &str) -> Option<TopicId> {
        self.by_name.get(name).map(|revision| revision.id)
    }

    /// The name of the topic whose id is `id`.
    pub fn name(&self, id: TopicId) -> Option<&Arc<str>> {
        self.by_id.get(&id).map(|topic| &topic.name)
    }

    /// The partition `partition` of the topic called `name`.
    pub fn partition(&self, name: &str, partition: PartitionId) -> Option<&PartitionRegistration> {
        self.by_name(name)?.partition(partition)
    }

    /// The partition `partition` of the topic whose id is `id`.
    pub fn partition_by_id(
        &self,
        id: TopicId,
        partition: PartitionId,
    ) -> Option<&PartitionRegistration> {
        self.by_id(id)?.partition(partition)
    }

    /// Every topic, in the order of names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values().filter_map(|revision| self.by_id.get(&revision.id))
    }

    /// The topics that `other` lacks or may have in another state, in the order of names. If one image follows from the
    /// other, this costs only as much as has changed between them.
    pub fn differing_from<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        other.by_name.diff(&self.by_name).filter_map(|item| match item {
            DiffItem::Add(_, revision) | DiffItem::Update { new: (_, revision), .. } => {
                self.by_id.get(&revision.id)
            }
            DiffItem::Remove(..) => None,
        })
    }

    /// The topics of this image that `later` lacks. It costs as much as [`Self::differing_from`].
    pub fn gone_in<'a>(&'a self, later: &'a Self) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.differing_from(later).filter(|topic| later.by_id(topic.id).is_none())
    }

    /// Whether both images have the same partitions on the same brokers, whoever leads them or is in sync. It costs as
    /// much as [`Self::differing_from`].
    pub fn has_layout_of(&self, other: &Self) -> bool {
        fn layout(topic: &TopicImage) -> impl Iterator<Item = &[NodeId]> {
            topic.partitions.iter().map(|(_, partition)| &*partition.replicas)
        }

        self.len() == other.len()
            && self.differing_from(other).all(|topic| {
                other.by_name(&topic.name).is_some_and(|counterpart| {
                    counterpart.id == topic.id && layout(counterpart).eq(layout(topic))
                })
            })
    }

    /// The names of all topics, in their order.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_name.keys()
    }

    /// The topics whose names are `first` or later, in the order of names.
    pub fn starting_at<'a>(&'a self, first: &str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.by_name
            .range::<_, str>((Bound::Included(first), Bound::Unbounded))
            .filter_map(|(_, revision)| self.by_id.get(&revision.id))
    }

    /// Adds `topic`, and removes an older one with the same id or name.
    pub fn insert(&mut self, topic: TopicImage) {
        let name = topic.name.clone();
        let id = topic.id;
        if let Some(old) = self.by_id.insert(id, Arc::new(topic))
            && old.name != name
        {
            self.by_name.remove(&old.name);
        }
        if let Some(old) = self.by_name.insert(name, Revision::new(id))
            && old.id != id
        {
            self.by_id.remove(&old.id);
        }
    }

    /// Removes the topic `id`.
    pub fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.remove(&id)?;
        self.by_name.remove(&topic.name);
        debug_assert_eq!(
            self.by_id.len(),
            self.by_name.len(),
            "the topic indexes by id and by name differ in size"
        );
        Some(topic)
    }

    /// The topic `id`, to be changed. Its name and id must stay.
    pub fn get_mut(&mut self, id: TopicId) -> Option<&mut TopicImage> {
        let topic = self.by_id.get_mut(&id)?;
        self.by_name.insert(topic.name.clone(), Revision::new(id));
        Some(Arc::make_mut(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_images_tell_what_has_changed_between_them() {
        let id = |n: u8| Uuid::from_bytes([n; 16]);
        let mut before = TopicsImage::default();
        for n in 1..=200 {
            let mut topic = TopicImage::new(format!("t{n}"), id(n));
            topic.partitions.insert(0, PartitionRegistration::default());
            before.insert(topic);
        }
        let mut now = before.clone();
        fn first(topics: &mut TopicsImage, id: TopicId) -> &mut PartitionRegistration {
            topics.get_mut(id).and_then(|it| it.partitions.get_mut(0)).expect("it exists")
        }
        first(&mut now, id(7)).leader = 3;
        assert!(
            now.differing_from(&before).map(|it| it.id).eq([id(7)]) && now.has_layout_of(&before)
        );
        first(&mut now, id(7)).replicas.push(3);
        assert!(!now.has_layout_of(&before));
        now.insert(TopicImage::new("t9", id(201)));
        now.remove(id(8));
        assert!(now.differing_from(&before).map(|it| it.id).eq([id(7), id(201)]));
        assert!(before.gone_in(&now).map(|it| it.id).eq([id(8), id(9)]));
    }

    #[test]
    fn no_change_is_missed_wherever_it_is_in_the_tree() {
        let id = |n: u128| Uuid::from_bytes(n.to_be_bytes());
        let mut before = TopicsImage::default();
        (1..=5_000).for_each(|n| before.insert(TopicImage::new(format!("t{n}"), id(n))));
        for n in 1..=5_000 {
            let mut changed = before.clone();
            let mut without = before.clone();
            changed.get_mut(id(n));
            without.remove(id(n));
            for other in [changed, without] {
                assert!(before.differing_from(&other).map(|it| it.id).eq([id(n)]), "topic {n}");
                assert!(other.differing_from(&before).all(|it| it.id == id(n)), "topic {n}");
            }
        }
    }
}
