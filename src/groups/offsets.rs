//! Committed offsets, and the offsets of open transactions.
//!
//! ```text
//! committed   group → topic → partition → offset              the result of OffsetFetch
//! pending     producer → group → topic → partition → offset   committed or discarded by the transaction's marker
//! open        group → topic → partition → producers           the same by partition: may this offset change soon?
//! ```
//!
//! `pending` and `open` always have the same entries. A tombstone of an offset removes it from both, as in Kafka.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU32;
use std::sync::Arc;

use vltava_protocol::extensions::tag;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, PartitionId, TopicId};
use vltava_protocol::wire::codec::UnknownTags;

pub(crate) type ProducerId = i64;

/// The committed offset of one group for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    /// The offset of the commit's record in `__consumer_offsets`.
    pub(crate) record_offset: Offset,
    /// The next offset to read.
    pub(crate) offset: Offset,
    /// The epoch of the last record read; −1 if the client did not send it.
    pub(crate) leader_epoch: LeaderEpoch,
    /// The client's metadata.
    pub(crate) metadata: Box<str>,
    pub(crate) commit_timestamp: Millis,
    /// The expiry time, if an old client has set one.
    pub(crate) expire_timestamp: Option<Millis>,
    /// The topic's id; zero if it is not known.
    pub(crate) topic_id: TopicId,
    /// Identifies the origin of an offset that a cluster link has copied; none for a local commit.
    pub(crate) origin: Option<NonZeroU32>,
}

/// Reads the origin of copied offsets from the tagged fields of a request or record.
pub(super) fn origin_in(tags: &UnknownTags) -> Option<NonZeroU32> {
    NonZeroU32::new(u32::from_be_bytes(*tags.get(tag::ORIGIN)?.first_chunk()?))
}

impl Committed {
    /// An offset that is committed now, without an expiry time or a topic id.
    pub(super) fn now(
        offset: Offset,
        leader_epoch: LeaderEpoch,
        metadata: Option<&str>,
        now: Millis,
    ) -> Self {
        Self {
            record_offset: -1,
            offset,
            leader_epoch,
            metadata: metadata.unwrap_or_default().into(),
            commit_timestamp: now,
            expire_timestamp: None,
            topic_id: TopicId::ZERO,
            origin: None,
        }
    }
}

/// Offsets of one group by topic and partition.
pub(crate) type Topics = BTreeMap<Arc<str>, BTreeMap<PartitionId, Committed>>;

/// The partitions of one group with pending offsets, and their producers.
type Open = BTreeMap<Arc<str>, BTreeMap<PartitionId, BTreeSet<ProducerId>>>;

/// All offsets of one shard.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    /// The committed offsets. Groups and topics without offsets have no entry.
    committed: HashMap<Arc<str>, Topics>,
    pending: HashMap<ProducerId, HashMap<Arc<str>, Topics>>,
    /// The producers with pending offsets for a partition.
    open: HashMap<Arc<str>, Open>,
    /// All topics with committed offsets, and the number of groups for each. Each name is stored once.
    names: HashMap<Arc<str>, usize>,
}

impl Offsets {
    pub(crate) fn committed_by(&self, group: &str) -> Option<&Topics> {
        self.committed.get(group)
    }

    /// All groups with committed offsets.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&Arc<str>, &Topics)> {
        self.committed.iter()
    }

    /// All topics with committed or pending offsets. A topic can be listed twice.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.names.keys().chain(self.open.values().flat_map(BTreeMap::keys))
    }

    /// The groups and partitions of a topic with pending offsets.
    pub(crate) fn pending_in_topic(
        &self,
        topic: &str,
    ) -> impl Iterator<Item = (&Arc<str>, PartitionId)> {
        self.open
            .iter()
            .filter_map(move |(group, topics)| Some((group, topics.get(topic)?)))
            .flat_map(|(group, partitions)| {
                partitions.keys().map(move |partition| (group, *partition))
            })
    }

    pub(crate) fn get(
        &self,
        group: &str,
        topic: &str,
        partition: PartitionId,
    ) -> Option<&Committed> {
        self.committed.get(group)?.get(topic)?.get(&partition)
    }

    /// Whether there is a pending offset for this partition.
    pub(crate) fn is_pending_in_transaction(
        &self,
        group: &str,
        topic: &str,
        partition: PartitionId,
    ) -> bool {
        self.open
            .get(group)
            .and_then(|topics| topics.get(topic))
            .is_some_and(|open| open.contains_key(&partition))
    }

    pub(crate) fn has_pending(&self, group: &str) -> bool {
        self.open.contains_key(group)
    }

    /// The partitions of a group with committed or pending offsets, each once.
    pub(crate) fn partitions(&self, group: &str) -> BTreeSet<(Arc<str>, PartitionId)> {
        let mut result = BTreeSet::new();
        for (topic, partitions) in self.committed.get(group).into_iter().flatten() {
            result.extend(partitions.keys().map(|partition| (topic.clone(), *partition)));
        }
        for (topic, partitions) in self.open.get(group).into_iter().flatten() {
            result.extend(partitions.keys().map(|partition| (topic.clone(), *partition)));
        }
        result
    }

    /// Stores a group's committed offset for a partition, in place of any earlier one.
    pub(crate) fn put(
        &mut self,
        group: &str,
        topic: &str,
        partition: PartitionId,
        committed: Committed,
    ) {
        // `entry` would allocate the group's name for each commit.
        if !self.committed.contains_key(group) {
            self.committed.insert(group.into(), Topics::new());
        }
        let topics = self.committed.get_mut(group).expect("the group's entry was just inserted");
        if let Some(partitions) = topics.get_mut(topic) {
            partitions.insert(partition, committed);
            return;
        }

        // This is the group's first offset in the topic. All groups share one copy of the topic's
        // name, which `names` holds together with the number of groups that use it.
        let name = match self.names.get_key_value(topic) {
            Some((name, _)) => name.clone(),
            None => topic.into(),
        };
        *self.names.entry(name.clone()).or_default() += 1;
        topics.insert(name, BTreeMap::from([(partition, committed)]));
    }

    /// Adds a pending offset.
    pub(crate) fn put_pending(
        &mut self,
        producer: ProducerId,
        group: &str,
        topic: &str,
        partition: PartitionId,
        committed: Committed,
    ) {
        let group: Arc<str> = group.into();
        let topic: Arc<str> = topic.into();
        let pending = self.pending.entry(producer).or_default().entry(group.clone()).or_default();
        pending.entry(topic.clone()).or_default().insert(partition, committed);
        let open = self.open.entry(group).or_default().entry(topic).or_default();
        open.entry(partition).or_default().insert(producer);
    }

    /// Removes the committed and the pending offsets of a partition.
    pub(crate) fn remove(&mut self, group: &str, topic: &str, partition: PartitionId) {
        self.remove_committed(group, topic, partition);

        let open =
            self.open.get(group).and_then(|topics| topics.get(topic)?.get(&partition)).cloned();
        for producer in open.unwrap_or_default() {
            self.remove_open(producer, group, topic, partition);
            let Some(groups) = self.pending.get_mut(&producer) else { continue };
            if let Some(topics) = groups.get_mut(group) {
                if let Some(partitions) = topics.get_mut(topic) {
                    partitions.remove(&partition);
                }
                topics.retain(|_, partitions| !partitions.is_empty());
            }
            groups.retain(|_, topics| !topics.is_empty());
        }
        self.pending.retain(|_, groups| !groups.is_empty());
    }

    /// Removes a committed offset, and the entries that become empty.
    fn remove_committed(&mut self, group: &str, topic: &str, partition: PartitionId) {
        let Some(topics) = self.committed.get_mut(group) else { return };
        let Some(partitions) = topics.get_mut(topic) else { return };
        partitions.remove(&partition);
        if !partitions.is_empty() {
            return;
        }

        topics.remove(topic);
        if topics.is_empty() {
            self.committed.remove(group);
        }

        if let Some(count) = self.names.get_mut(topic) {
            debug_assert!(*count > 0, "the reference count of topic {topic} is already zero");
            *count -= 1;
            if *count == 0 {
                self.names.remove(topic);
            }
        }
    }

    /// Removes a producer's entry for a partition from `open`, and the entries that become empty.
    fn remove_open(
        &mut self,
        producer: ProducerId,
        group: &str,
        topic: &str,
        partition: PartitionId,
    ) {
        let Some(topics) = self.open.get_mut(group) else { return };
        let Some(partitions) = topics.get_mut(topic) else { return };
        if let Some(producers) = partitions.get_mut(&partition) {
            producers.remove(&producer);
            if producers.is_empty() {
                partitions.remove(&partition);
            }
        }

        if partitions.is_empty() {
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.open.remove(group);
        }
    }

    /// Ends a producer's transaction. If it is committed, its pending offsets become the committed
    /// ones, except where a later record has already committed an offset for the partition. The
    /// position in the log decides, because compaction may have removed the records between them.
    pub(crate) fn end_transaction(&mut self, producer: ProducerId, is_committed: bool) {
        for (group, topics) in self.pending.remove(&producer).unwrap_or_default() {
            for (topic, partitions) in topics {
                for (partition, committed) in partitions {
                    self.remove_open(producer, &group, &topic, partition);
                    let is_latest = self
                        .get(&group, &topic, partition)
                        .is_none_or(|current| committed.record_offset > current.record_offset);
                    if is_committed && is_latest {
                        self.put(&group, &topic, partition, committed);
                    }
                }
            }
        }
    }
}
