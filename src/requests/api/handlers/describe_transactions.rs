//! DescribeTransactions (65), version 0: the state of transactions (KIP-664), without topics that the client may not
//! see.
//!
//! TRANSACTIONAL_ID_NOT_FOUND; NOT_COORDINATOR: another node coordinates the transactional id.

use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use vltava_transactions::request::{TransactionReply, TransactionRequest};

pub(crate) async fn handle(
    call: Call,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut response = DescribeTransactionsResponse::default();
    let mut transactional_ids = request.transactional_ids;
    dedup::keep_first(&mut transactional_ids, String::clone);
    for transactional_id in transactional_ids {
        let mut described = match describe(&call, &transactional_id).await {
            Ok(described) => described,
            Err(code) => {
                TransactionState { error_code: code.code(), transactional_id, ..Default::default() }
            }
        };
        let names = described.topics.iter().map(|topic| topic.topic.as_str());
        let hidden = call.denied(&permissions::DESCRIBE_TRANSACTION_TOPICS, names).await;
        described.topics.retain(|topic| !hidden.contains(&topic.topic));
        response.transaction_states.push(described);
    }
    response
}

async fn describe(call: &Call, transactional_id: &str) -> Result<TransactionState, ErrorCode> {
    call.check(&permissions::DESCRIBE_TRANSACTIONS, transactional_id).await?;
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let request = TransactionRequest::Describe { transactional_id: transactional_id.to_owned() };
    match call.context.transactions.ask(transactional_id, request).await? {
        TransactionReply::Describe(described) => Ok(described),
        reply => Err(reply.error()),
    }
}
