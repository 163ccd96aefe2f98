//! The remote segments that one partition of `__remote_log_metadata` describes. Pure.
//!
//! A catalog has the remote segments of all topic partitions that map to it, not only of this broker's replicas: a
//! replica that is added later needs no second read. Deleted segments leave nothing behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::copies::RemoteSegments;
use super::copy::{RemoteSegment, RemoteSegmentState};
use vltava_client::partitioner::partition_of;
use vltava_protocol::types::{Offset, PartitionId, TopicIdPartition};
use vltava_protocol::wire::stored::remote_log::{
    RemoteLogRecord, RemoteLogSegmentMetadataRecord, TopicIdPartitionEntry,
};

/// Kafka's number for a partition whose remote segments are all deleted.
const PARTITION_DELETED: i8 = 2;

/// Java's hash of a `long`: the exclusive or of its halves.
const fn hash_long(long: u64) -> i32 {
    (long ^ (long >> 32)) as i32
}

/// The partition of `__remote_log_metadata`, out of `partitions`, with the records about the partition `id`.
pub(super) fn metadata_partition(id: &TopicIdPartition, partitions: u32) -> PartitionId {
    let bits = u128::from_be_bytes(*id.topic_id.as_bytes());
    let parts = [hash_long(bits as u64), hash_long((bits >> 64) as u64), id.partition];
    let hash = parts.into_iter().fold(1i32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    partition_of(&hash.to_be_bytes(), partitions) as PartitionId
}

/// The state that results from the records of one metadata partition.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// The offset of the next record.
    pub next_offset: Offset,
    /// The offset that the catalog must reach before it is used; none until the leader has reported it.
    pub needed_offset: Option<Offset>,
    partitions: BTreeMap<TopicIdPartition, Arc<RemoteSegments>>,
}

impl Catalog {
    /// Whether the catalog has applied all records that were written before reading began.
    pub fn is_complete(&self) -> bool {
        self.needed_offset.is_some_and(|needed| self.next_offset >= needed)
    }

    /// The remote segments of a partition; none if it has none.
    pub fn get(&self, id: &TopicIdPartition) -> Option<&Arc<RemoteSegments>> {
        self.partitions.get(id)
    }

    /// The remote segments of all partitions that have any.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<RemoteSegments>> {
        self.partitions.values()
    }

    /// Applies the record at `offset`, unless it was applied before. An invalid record changes nothing.
    pub fn apply(&mut self, offset: Offset, record: &RemoteLogRecord) {
        if offset < self.next_offset {
            return;
        }
        self.next_offset = offset + 1;
        match record {
            RemoteLogRecord::RemoteLogSegmentMetadata(record) => {
                // A new segment must begin in the state `Started`. `restore` adds it to the
                // catalog.
                if record.remote_log_segment_state == RemoteSegmentState::Started as i8 {
                    self.restore(record);
                }
            }
            RemoteLogRecord::RemoteLogSegmentMetadataUpdate(update) => {
                let id = partition_id(&update.remote_log_segment_id.topic_id_partition);
                let state = RemoteSegmentState::from_code(update.remote_log_segment_state);
                // Ignore an update of an unknown partition, or to an unknown state.
                let Some((segments, state)) = self.partitions.get_mut(&id).zip(state) else {
                    return;
                };
                Arc::make_mut(segments).update(update.remote_log_segment_id.id, state, |segment| {
                    segment.changed_at = update.event_timestamp_ms;
                    segment.set_custom_metadata(update.custom_metadata.as_deref());
                });
                // The update may have removed the partition's last segment.
                if segments.iter().len() == 0 {
                    self.partitions.remove(&id);
                }
            }
            RemoteLogRecord::RemotePartitionDeleteMetadata(deleted) => {
                if deleted.remote_partition_delete_state == PARTITION_DELETED {
                    self.partitions.remove(&partition_id(&deleted.topic_id_partition));
                }
            }
            // This record type names no partition, and is never written to the topic.
            RemoteLogRecord::RemoteLogSegmentMetadataSnapshot(_) => {}
        }
    }

    /// Adds a remote segment in whichever state its record has.
    pub fn restore(&mut self, record: &RemoteLogSegmentMetadataRecord) {
        let Some(segment) = RemoteSegment::from_record(record) else { return };
        let entry = &record.remote_log_segment_id.topic_id_partition;
        let id = partition_id(entry);
        let segments = self
            .partitions
            .entry(id)
            .or_insert_with(|| Arc::new(RemoteSegments::new(&entry.name, id)));
        Arc::make_mut(segments).insert(segment);
    }
}

const fn partition_id(entry: &TopicIdPartitionEntry) -> TopicIdPartition {
    TopicIdPartition { topic_id: entry.id, partition: entry.partition }
}
