//! Allocates blocks of producer ids, each to one broker (KIP-730). Brokers assign the single ids.
//!
//! The rest of an unused block is lost, which does not matter with 2⁶³ ids. A block that was allocated twice would give
//! two producers the same id.

use crate::machine::Machine;
use crate::requests::Decision;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, ProducerIdsRecord};

/// The number of ids in a block.
const BLOCK_SIZE: i32 = 1_000;

impl Machine {
    /// Allocates the next block to the broker that asks.
    pub(crate) fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Decision<AllocateProducerIdsResponse> {
        let broker_id = request.broker_id;
        let broker_epoch = request.broker_epoch;
        if let Err(error) = self.check_broker_epoch(broker_id, broker_epoch) {
            return refusal(error.code);
        }

        // The record moves `next_producer_id` past the block before the broker hears of it. So the
        // block is not allocated again, even if the response is lost or the broker dies.
        let start = self.image().next_producer_id;
        let Some(next_producer_id) = start.checked_add(i64::from(BLOCK_SIZE)) else {
            tracing::error!(start, "no producer ids are left to allocate");
            return refusal(ErrorCode::UnknownServerError);
        };
        let record =
            ProducerIdsRecord { broker_id, broker_epoch, next_producer_id, ..Default::default() };
        let response = AllocateProducerIdsResponse {
            producer_id_start: start,
            producer_id_len: BLOCK_SIZE,
            ..Default::default()
        };
        Decision::non_atomic(vec![(MetadataRecord::ProducerIds(record), 0)], response)
    }
}

fn refusal(code: ErrorCode) -> Decision<AllocateProducerIdsResponse> {
    Decision::reply(AllocateProducerIdsResponse { error_code: code.code(), ..Default::default() })
}
