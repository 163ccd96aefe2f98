//! InitProducerId (22), versions 0–6: gives a producer its id, idempotent or transactional.
//!
//! v3 lets a producer continue after an error with the same id (KIP-360), v4 reports fencing (KIP-588). v6 is for
//! two-phase commit (KIP-939), of which Kafka 4.3 only has the unlimited timeout, and is not offered.
//!
//! With a transactional id the caller takes over: the epoch rises, the previous producer is fenced, and its open
//! transaction is aborted first (CONCURRENT_TRANSACTIONS until that is done, and the client retries). Without one, the
//! caller gets any unused id. INVALID_TRANSACTION_TIMEOUT: more than `transaction.max.timeout.ms`. INVALID_REQUEST: an
//! empty transactional id, or a producer id without an epoch. COORDINATOR_LOAD_IN_PROGRESS: the controller gives no ids
//! at the moment.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::transactions::{ask, fenced_before};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Kind;
use vltava_protocol::wire::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use vltava_transactions::request::{Producer, TransactionReply, TransactionRequest};
use vltava_transactions::state::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID};

pub(crate) async fn handle(call: Call, request: InitProducerIdRequest) -> InitProducerIdResponse {
    match initialise(&call, &request).await {
        Ok((producer_id, producer_epoch)) => {
            InitProducerIdResponse { producer_id, producer_epoch, ..Default::default() }
        }
        Err(code) => InitProducerIdResponse {
            error_code: fenced_before(4, call.version, code).code(),
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            ..Default::default()
        },
    }
}

/// Checks the permissions and the request, and returns the producer's id and epoch.
async fn initialise(call: &Call, request: &InitProducerIdRequest) -> Result<Producer, ErrorCode> {
    let Some(id) = request.transactional_id.as_deref() else {
        // An idempotent producer needs IdempotentWrite on the cluster, or Write on any topic.
        let granted = call.may_cluster(&permissions::INIT_PRODUCER).await
            || call.may_any(&permissions::INIT_PRODUCER_ANY_TOPIC).await;
        if !granted {
            return Err(permissions::INIT_PRODUCER.error);
        }
        // The producer id and epoch in the request are only validated: a producer without a
        // transactional id always gets a new id.
        current_producer(request)?;
        let producer_id = call.context.producer_ids.next(&call.context).await?;
        let first_epoch = 0;
        return Ok((producer_id, first_epoch));
    };

    call.check(&permissions::INIT_TRANSACTION, id).await?;
    if request.enable2_pc {
        call.check(&permissions::INIT_TWO_PHASE, id).await?;
    }
    // The id and epoch of a producer that continues after an error (KIP-360).
    let expected = current_producer(request)?;
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let timeout_ms = timeout_ms(call, request)?;

    // `fresh_id` is `None` at first. If the coordinator needs a new producer id, `ask` gets one and
    // sends the request again with it.
    let reply = ask(call, id, |fresh_id| TransactionRequest::Init {
        transactional_id: id.to_owned(),
        timeout_ms,
        expected,
        fresh_id,
    });
    let producer = match reply.await? {
        TransactionReply::Init(producer) => producer?,
        reply => return Err(reply.error()),
    };

    if call.is_by_admin(&request.unknown_tags) {
        let text = format!("aborted any open transaction of {id}, and fenced its producer");
        call.record_change(Kind::Data.event(text));
    }
    Ok(producer)
}

/// The id and epoch that the producer already has. It must give both or neither.
fn current_producer(request: &InitProducerIdRequest) -> Result<Option<Producer>, ErrorCode> {
    let id = request.producer_id;
    let epoch = request.producer_epoch;
    match (id == NO_PRODUCER_ID, epoch == NO_PRODUCER_EPOCH) {
        (true, true) => Ok(None),
        (false, false) => Ok(Some((id, epoch))),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// Validates the transaction's timeout and the options for two-phase commit, and returns the
/// timeout that applies.
fn timeout_ms(call: &Call, request: &InitProducerIdRequest) -> Result<i32, ErrorCode> {
    let config = call.context.config.load();
    if request.enable2_pc && !config.transaction_two_phase_commit_enable() {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if request.keep_prepared_txn {
        return Err(ErrorCode::UnsupportedVersion);
    }

    let asked_ms = request.transaction_timeout_ms;
    let max_ms = if request.enable2_pc { i32::MAX } else { config.transaction_max_timeout_ms() };
    if !(1..=max_ms).contains(&asked_ms) {
        return Err(ErrorCode::InvalidTransactionTimeout);
    }
    Ok(if request.enable2_pc { i32::MAX } else { asked_ms })
}
