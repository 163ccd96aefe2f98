//! The common part of the transaction APIs: requests to shards, markers for partition leaders, and producer ids.
//! Decides nothing.
//!
//! A shard never waits for another node, so it cannot fetch a producer id. It replies `NeedsProducerId`, and gets the
//! same request again with an id. An unused id is lost, which does not matter: there are 2⁶³.
//!
//! Better than Kafka on purpose: before a coordinator refuses a producer, it confirms that it is still the coordinator.
//! If it is cut off from the cluster, the producer may have continued with the new coordinator.

use super::context::{Call, Context};
use super::handlers::write_txn_markers;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TRANSACTION_TOPIC};
use vltava_protocol::wire::messages::write_txn_markers::{
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use vltava_runtime::together::together;
use vltava_transactions::request::{TransactionReply, TransactionRequest};

/// Sends a request to the shard of `transactional_id`, with a new producer id if the shard needs one.
///
/// `request` makes the request for each attempt. It gets the new producer id, or `None` at first.
pub(crate) async fn ask(
    call: &Call,
    transactional_id: &str,
    request: impl Fn(Option<i64>) -> TransactionRequest,
) -> Result<TransactionReply, ErrorCode> {
    // One retry to supply a producer id for a new transactional id, more if another request exhausts the epochs.
    const ROUNDS: usize = 3;
    let mut fresh_id = None;
    for _ in 0..ROUNDS {
        match ask_here(&call.context, transactional_id, request(fresh_id)).await? {
            TransactionReply::NeedsProducerId => {
                fresh_id = Some(fresh_producer_id(&call.context).await?);
            }
            TransactionReply::Refused(code) => return Err(code),
            reply => return Ok(reply),
        }
    }
    Err(ErrorCode::ConcurrentTransactions)
}

/// Sends a request to the shard of `transactional_id` on this node.
///
/// # Errors
/// Those of the shard, and `NOT_COORDINATOR` if the shard would refuse a producer and this node cannot confirm
/// its leadership.
pub(super) async fn ask_here(
    context: &Context,
    transactional_id: &str,
    request: TransactionRequest,
) -> Result<TransactionReply, ErrorCode> {
    let reply = context.transactions.ask(transactional_id, request).await?;
    let partition = context.transactions.partition_for(transactional_id);
    if reply.is_fatal_for_producer()
        && !context.still_coordinates(TRANSACTION_TOPIC, partition).await
    {
        return Err(ErrorCode::NotCoordinator);
    }
    Ok(reply)
}

/// Replaces PRODUCER_FENCED by the error that clients expect before `first_version` of an API
/// (KIP-588).
pub(crate) fn fenced_before(first_version: i16, version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if version < first_version => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// Has the broker `leader`, which may be this node, write the markers in `request`.
///
/// # Errors
/// An error to retry after: the leader could not be reached.
pub async fn send_markers(
    context: &Context,
    leader: NodeId,
    request: WriteTxnMarkersRequest,
) -> Result<WriteTxnMarkersResponse, ErrorCode> {
    if leader == context.node_id {
        return Ok(write_txn_markers::write(context, request).await);
    }

    let markers = request.markers.into_iter();
    let sent = together(markers.map(|marker| context.markers.ask(leader, marker))).await;
    // All markers fail if the leader does not answer. The caller repeats those without a result.
    let markers = sent.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?;
    Ok(WriteTxnMarkersResponse { markers, ..Default::default() })
}

/// A producer id that no other producer of the cluster has.
///
/// # Errors
/// An error to retry after: the controller gives no ids.
pub async fn fresh_producer_id(context: &Context) -> Result<i64, ErrorCode> {
    context.producer_ids.next(context).await
}
