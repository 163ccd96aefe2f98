//! AddOffsetsToTxn (25), versions 0–4: adds the offsets of a group to a transaction, which means the group's partition
//! of `__consumer_offsets`. Clients that use TxnOffsetCommit version 5 leave this to the group coordinator.
//!
//! The errors are those of AddPartitionsToTxn. The group coordinator learns the outcome of the transaction from a
//! marker in that partition. Until then the offsets of TxnOffsetCommit are pending.

use super::find_coordinator::ensure_topic;
use crate::api::context::Call;
use crate::api::permissions;
use crate::api::transactions::{ask, fenced_before};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::partition_for;
use vltava_protocol::types::{OFFSETS_TOPIC, TopicPartition};
use vltava_protocol::wire::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use vltava_transactions::request::{TransactionReply, TransactionRequest};

pub(crate) async fn handle(call: Call, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let code = add(&call, request).await.err().unwrap_or(ErrorCode::None);
    let error_code = fenced_before(2, call.version, code).code();
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

/// Adds the group's partition of `__consumer_offsets` to the transaction.
async fn add(call: &Call, request: AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    call.check(&permissions::ADD_OFFSETS, &request.transactional_id).await?;
    call.check(&permissions::ADD_OFFSETS_GROUP, &request.group_id).await?;

    let Some(topic) = ensure_topic(call, OFFSETS_TOPIC).await else {
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    let partition = partition_for(&request.group_id, topic.partitions.len());

    // Send the request to the transaction coordinator on this node.
    let reply = ask(call, &request.transactional_id, |_| TransactionRequest::AddPartitions {
        transactional_id: request.transactional_id.clone(),
        producer_id: request.producer_id,
        producer_epoch: request.producer_epoch,
        partitions: vec![TopicPartition { topic: OFFSETS_TOPIC.to_owned(), partition }],
        verify_only: false,
        // The transaction version (KIP-890) is 0 for a client that adds partitions itself.
        client_version: 0,
    });
    match reply.await? {
        TransactionReply::AddPartitions(answers) => match answers.first() {
            Some((_, ErrorCode::None)) => Ok(()),
            Some((_, code)) => Err(*code),
            None => Err(ErrorCode::UnknownServerError),
        },
        reply => Err(reply.error()),
    }
}
