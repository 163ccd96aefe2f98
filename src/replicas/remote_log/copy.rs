//! One remote segment, and the metadata records that describe it. Pure.
//!
//! A broker may know a million remote segments, so the usual one, with one leader epoch and no custom metadata, needs
//! no heap allocation.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use vltava_log::epochs::{EpochEntry, Epochs};
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::stored::remote_log::{
    RemoteLogSegmentIdEntry, RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord,
    SegmentLeaderEpochEntry, TopicIdPartitionEntry,
};

/// The states of a remote segment, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteSegmentState {
    /// Its objects are being written, or that has failed.
    Started = 0,
    /// The upload is complete.
    Finished = 1,
    /// Its objects are being deleted.
    Deleting = 2,
    /// Its objects are deleted.
    Gone = 3,
}

impl RemoteSegmentState {
    pub(super) fn from_code(code: i8) -> Option<Self> {
        [Self::Started, Self::Finished, Self::Deleting, Self::Gone]
            .into_iter()
            .find(|state| *state as i8 == code)
    }

    /// Whether an update may lead from this state to `next`. Kafka drops invalid transitions too.
    pub(super) fn may_become(self, next: Self) -> bool {
        match next {
            Self::Started => false,
            Self::Finished => matches!(self, Self::Started | Self::Finished),
            Self::Deleting => true,
            Self::Gone => self == Self::Deleting,
        }
    }
}

/// The fields that few remote segments have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Rare {
    /// The segment's leader epochs; empty if there is only one and it begins with the segment.
    epochs: Vec<EpochEntry>,
    custom_metadata: Option<Bytes>,
}

/// A segment in remote storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSegment {
    /// Its id, which no other attempt to upload the segment has.
    pub id: Uuid,
    /// The offset in the segment's name.
    pub start_offset: Offset,
    /// The last offset that the segment covers: one before the next segment's base offset.
    pub end_offset: Offset,
    /// The newest timestamp.
    pub max_timestamp: Millis,
    /// The time of its last change of state.
    pub changed_at: Millis,
    /// The length of its batches in bytes.
    pub size: u32,
    /// Whether no transaction was aborted in it.
    pub txn_index_empty: bool,
    pub state: RemoteSegmentState,
    first_epoch: LeaderEpoch,
    rare: Option<Arc<Rare>>,
}

impl RemoteSegment {
    /// A remote segment in the state `Started`, with the records at `offsets`, which have these epochs. None if Kafka
    /// would not accept it: a Kafka broker stops reading the topic at such a record.
    pub fn new(id: Uuid, offsets: Range<Offset>, epochs: Vec<EpochEntry>) -> Option<Self> {
        if offsets.start < 0 || offsets.is_empty() {
            return None;
        }
        let first = *epochs.first()?;
        let is_usual = epochs.len() == 1 && first.start_offset == offsets.start;
        Some(Self {
            id,
            start_offset: offsets.start,
            end_offset: offsets.end - 1,
            max_timestamp: -1,
            changed_at: 0,
            size: 0,
            txn_index_empty: true,
            state: RemoteSegmentState::Started,
            first_epoch: first.epoch,
            rare: (!is_usual).then(|| Arc::new(Rare { epochs, custom_metadata: None })),
        })
    }

    /// The remote segment that a record describes; none if the record is invalid.
    pub(super) fn from_record(record: &RemoteLogSegmentMetadataRecord) -> Option<Self> {
        let mut epochs: Vec<_> = record
            .segment_leader_epochs
            .iter()
            .map(|entry| EpochEntry { epoch: entry.leader_epoch, start_offset: entry.offset })
            .collect();
        epochs.sort_by_key(|entry| entry.epoch);
        let offsets = record.start_offset..record.end_offset.checked_add(1)?;
        let mut segment = Self {
            max_timestamp: record.max_timestamp_ms,
            changed_at: record.event_timestamp_ms,
            size: u32::try_from(record.segment_size_in_bytes).ok()?,
            txn_index_empty: record.txn_index_empty,
            state: RemoteSegmentState::from_code(record.remote_log_segment_state)?,
            ..Self::new(record.remote_log_segment_id.id, offsets, epochs)?
        };
        segment.set_custom_metadata(record.custom_metadata.as_deref());
        Some(segment)
    }

    /// The custom metadata that the store has returned for it.
    pub fn custom_metadata(&self) -> Option<&Bytes> {
        self.rare.as_ref()?.custom_metadata.as_ref()
    }

    /// Sets the custom metadata. The bytes are copied, so that they keep no larger buffer alive.
    pub fn set_custom_metadata(&mut self, metadata: Option<&[u8]>) {
        if metadata.is_some() || self.rare.is_some() {
            let rare = Arc::make_mut(self.rare.get_or_insert_default());
            rare.custom_metadata = metadata.map(Bytes::copy_from_slice);
        }
    }

    /// The leader epochs of its records, oldest first. There is at least one.
    pub fn epochs(&self) -> impl Iterator<Item = EpochEntry> {
        let listed = self.rare.as_ref().map_or(&[][..], |rare| &rare.epochs[..]);
        let only = EpochEntry { epoch: self.first_epoch, start_offset: self.start_offset };
        listed.is_empty().then_some(only).into_iter().chain(listed.iter().copied())
    }

    /// The leader epoch of its last records.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs().last().map_or(self.first_epoch, |entry| entry.epoch)
    }

    /// Each leader epoch of the segment with its offsets. Kafka also lists epochs without records,
    /// which are left out here.
    pub(super) fn runs(&self) -> impl Iterator<Item = (LeaderEpoch, Range<Offset>)> {
        let end = self.end_offset + 1;
        let ends = self.epochs().skip(1).map(|next| next.start_offset).chain([end]);
        let runs = self.epochs().zip(ends).map(move |(entry, until)| {
            (entry.epoch, entry.start_offset.max(self.start_offset)..until.min(end))
        });
        runs.filter(|(_, offsets)| !offsets.is_empty())
    }

    /// The offset ranges in which this segment matches a log with these leader epochs.
    pub(super) fn agreeing(&self, epochs: &Epochs) -> impl Iterator<Item = Range<Offset>> {
        let shared = self.runs().filter_map(move |(epoch, in_segment)| {
            let in_log = epoch_range(epochs, epoch)?;
            Some(in_segment.start.max(in_log.start)..in_segment.end.min(in_log.end))
        });
        shared.filter(|offsets| !offsets.is_empty())
    }

    /// The first offset at or after `offset` at which this segment stops matching a log with these leader epochs.
    pub fn agrees_until(&self, offset: Offset, epochs: &Epochs) -> Offset {
        let mut until = offset;
        for run in self.agreeing(epochs) {
            if run.contains(&until) {
                until = run.end;
            }
        }
        until
    }

    /// Whether this segment matches a log with these leader epochs at any offset from `offset` on.
    pub fn agrees_behind(&self, offset: Offset, epochs: &Epochs) -> bool {
        self.agreeing(epochs).any(|run| run.end > offset)
    }

    fn segment_id(&self, topic: &str, id: TopicIdPartition) -> RemoteLogSegmentIdEntry {
        let topic_id_partition = TopicIdPartitionEntry {
            name: topic.to_owned(),
            id: id.topic_id,
            partition: id.partition,
            ..Default::default()
        };
        RemoteLogSegmentIdEntry { topic_id_partition, id: self.id, ..Default::default() }
    }

    /// The metadata record that fully describes this segment. May be written to the topic only in state `Started`.
    pub fn record(
        &self,
        (topic, id): (&str, TopicIdPartition),
        broker_id: NodeId,
    ) -> RemoteLogSegmentMetadataRecord {
        let segment_leader_epochs = self
            .epochs()
            .map(|entry| SegmentLeaderEpochEntry {
                leader_epoch: entry.epoch,
                offset: entry.start_offset,
                ..Default::default()
            })
            .collect();

        RemoteLogSegmentMetadataRecord {
            remote_log_segment_id: self.segment_id(topic, id),
            start_offset: self.start_offset,
            end_offset: self.end_offset,
            broker_id,
            max_timestamp_ms: self.max_timestamp,
            event_timestamp_ms: self.changed_at,
            segment_leader_epochs,
            segment_size_in_bytes: i32::try_from(self.size).unwrap_or(i32::MAX),
            custom_metadata: self.custom_metadata().cloned(),
            remote_log_segment_state: self.state as i8,
            txn_index_empty: self.txn_index_empty,
            ..Default::default()
        }
    }

    /// The metadata record that moves this segment to a later state.
    pub fn update(
        &self,
        (topic, id): (&str, TopicIdPartition),
        state: RemoteSegmentState,
        broker_id: NodeId,
        now: Millis,
    ) -> RemoteLogSegmentMetadataUpdateRecord {
        assert!(
            state != RemoteSegmentState::Started,
            "an update to the state Started would make a Kafka broker stop reading the topic"
        );
        RemoteLogSegmentMetadataUpdateRecord {
            remote_log_segment_id: self.segment_id(topic, id),
            broker_id,
            event_timestamp_ms: now,
            custom_metadata: self.custom_metadata().cloned(),
            remote_log_segment_state: state as i8,
            ..Default::default()
        }
    }
}

/// The offsets of an epoch in a log. The first epoch reaches back without end, because the list is cut at the log
/// start, and the last one has no end yet.
fn epoch_range(epochs: &Epochs, epoch: LeaderEpoch) -> Option<Range<Offset>> {
    let entries = epochs.entries();
    let index = entries.binary_search_by_key(&epoch, |entry| entry.epoch).ok()?;
    let start = if index == 0 { 0 } else { entries[index].start_offset };
    Some(start..entries.get(index + 1).map_or(Offset::MAX, |next| next.start_offset))
}
