//! AllocateProducerIds (67), version 0: gives a broker the next thousand producer ids (KIP-730).
//!
//! The block is written to the metadata log before the response, so that no controller ever gives out an id twice.

use crate::api::context::Call;
use crate::api::forward;
use crate::api::permissions;
use vltava_protocol::wire::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: AllocateProducerIdsRequest,
) -> AllocateProducerIdsResponse {
    let answer = match call.check_cluster(&permissions::ALLOCATE_PRODUCER_IDS) {
        Ok(()) => forward::ask(&call, request, None).await,
        Err(code) => Err(code),
    };
    answer.unwrap_or_else(|code| AllocateProducerIdsResponse {
        error_code: code.code(),
        ..Default::default()
    })
}
