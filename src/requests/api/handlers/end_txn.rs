//! EndTxn (26), versions 0–5: commits or aborts a transaction. From v5 on each end raises the epoch, and the response
//! has the new one (KIP-890). The response is sent when the decision is committed, and the markers follow.
//!
//! A repeated commit or abort is no error, because the first response may have been lost. The opposite decision is
//! INVALID_TXN_STATE. PRODUCER_FENCED (before v2 INVALID_PRODUCER_EPOCH), INVALID_PRODUCER_ID_MAPPING: another producer
//! has taken over. CONCURRENT_TRANSACTIONS: an end is being decided or written, and the client retries.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::transactions::{ask, fenced_before};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use vltava_transactions::request::{Producer, TransactionReply, TransactionRequest};
use vltava_transactions::state::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};

/// The first EndTxn version in which each commit or abort bumps the producer epoch.
const EPOCH_RISES_FROM: i16 = 5;

pub(crate) async fn handle(call: Call, request: EndTxnRequest) -> EndTxnResponse {
    let (code, (producer_id, producer_epoch)) = match end(&call, &request).await {
        Ok(producer) => (ErrorCode::None, producer),
        Err(code) => (code, (NO_PRODUCER_ID, NO_PRODUCER_EPOCH)),
    };
    let error_code = fenced_before(2, call.version, code).code();
    EndTxnResponse { error_code, producer_id, producer_epoch, ..Default::default() }
}

async fn end(call: &Call, request: &EndTxnRequest) -> Result<Producer, ErrorCode> {
    let transactional_id = &request.transactional_id;
    call.check(&permissions::END_TRANSACTION, transactional_id).await?;
    let reply = ask(call, transactional_id, |fresh_id| TransactionRequest::End {
        transactional_id: transactional_id.clone(),
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        committed: request.committed,
        client_version: if call.version >= EPOCH_RISES_FROM { 2 } else { 0 },
        fresh_id,
    });
    match reply.await? {
        TransactionReply::End(producer) => producer,
        reply => Err(reply.error()),
    }
}
