//! Keeps the producer ids of linked clusters apart. Pure.

use crate::machine::Machine;
use vltava_metadata::mirrors::LINKED_PRODUCER_IDS;
use vltava_protocol::wire::stored::metadata::{MetadataRecord, ProducerIdsRecord};
use vltava_raft::events::VersionedRecord;

/// The range of a cluster with mirror links begins at a multiple of this number, as after a
/// recovery.
const LINKED_RANGE_SIZE: i64 = 1_000_000_000;
/// Those ranges stay below this id, up to which JSON has exact numbers.
const LINKED_IDS_END: i64 = 1 << 53;

impl Machine {
    /// The record that moves the producer ids of a cluster with mirror links to a random range,
    /// apart from the ids in mirrored records. `None` if the cluster already has such a range.
    pub(crate) fn claim_producer_id_range(&mut self) -> Option<VersionedRecord> {
        if self.image().next_producer_id >= LINKED_PRODUCER_IDS {
            return None;
        }

        let first_range = LINKED_PRODUCER_IDS / LINKED_RANGE_SIZE + 1;
        let end_range = LINKED_IDS_END / LINKED_RANGE_SIZE;
        let range = first_range + self.random.below((end_range - first_range) as usize) as i64;
        let record = ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id: range * LINKED_RANGE_SIZE,
            ..Default::default()
        };
        Some((MetadataRecord::ProducerIds(record), 0))
    }
}
