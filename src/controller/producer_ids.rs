//! Allocates blocks of producer ids, each to one broker (KIP-730). Brokers assign the single ids.
//!
//! The rest of an unused block is lost, which does not matter with 2⁶³ ids. A block that was allocated twice would give
//! two producers the same id.

use crate::machine::Machine;
use crate::requests::Decision;
use vltava_metadata::mirrors::LINKED_PRODUCER_IDS;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, ProducerIdsRecord};
use vltava_raft::events::VersionedRecord;

/// The number of ids in a block.
const BLOCK_SIZE: i32 = 1_000;
/// Linked clusters begin at a multiple of the first number, as recoveries do. They stay below the second one, up to
/// which JSON has exact numbers.
const LINKED: (i64, i64) = (1_000_000_000, 1 << 53);

impl Machine {
    /// The record that gives a linked cluster a range of its own; none if it has one.
    pub(crate) fn own_producer_ids(&mut self) -> Option<VersionedRecord> {
        (self.image().next_producer_id < LINKED_PRODUCER_IDS).then(|| {
            let first = LINKED_PRODUCER_IDS / LINKED.0 + 1;
            let end = LINKED.1 / LINKED.0;
            let next_producer_id =
                (first + self.random.below((end - first) as usize) as i64) * LINKED.0;
            let record = ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id,
                ..Default::default()
            };
            (MetadataRecord::ProducerIds(record), 0)
        })
    }

    /// Allocates the next block to the broker that asks.
    pub(crate) fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Decision<AllocateProducerIdsResponse> {
        let broker_id = request.broker_id;
        let broker_epoch = request.broker_epoch;
        let refuse = |code: ErrorCode| {
            Decision::reply(AllocateProducerIdsResponse {
                error_code: code.code(),
                ..Default::default()
            })
        };
        if let Err(error) = self.check_broker_epoch(broker_id, broker_epoch) {
            return refuse(error.code);
        }
        // If the response is lost or the broker dies, the block is not allocated again.
        let start = self.image().next_producer_id;
        let Some(next_producer_id) = start.checked_add(i64::from(BLOCK_SIZE)) else {
            tracing::error!(start, "no producer ids are left to allocate");
            return refuse(ErrorCode::UnknownServerError);
        };
        let record =
            ProducerIdsRecord { broker_id, broker_epoch, next_producer_id, ..Default::default() };
        let response = AllocateProducerIdsResponse {
            producer_id_start: start,
            producer_id_len: BLOCK_SIZE,
            ..Default::default()
        };
        Decision::of(vec![(MetadataRecord::ProducerIds(record), 0)], response)
    }
}
