//! ListTransactions (66), versions 0–2: the transactions that this node coordinates (KIP-664).
//!
//! v1 adds a filter by duration (KIP-994), v2 by a pattern for transactional ids (KIP-1152).
//!
//! All shards are asked. If one is still loading, the whole request fails with COORDINATOR_LOAD_IN_PROGRESS, because an
//! incomplete list would look complete. Unknown states in the filter are no error, and are returned.
//! INVALID_REGULAR_EXPRESSION.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use vltava_transactions::list::Filters;
use vltava_transactions::request::{TransactionReply, TransactionRequest};

pub(crate) async fn handle(
    call: Call,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, ErrorCode> {
    let unknown_state_filters = Filters::unknown_states(&request);
    let filters = Arc::new(Filters::new(request)?);
    let mut response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };

    for answer in
        call.context.transactions.ask_all(|| TransactionRequest::List(filters.clone())).await
    {
        let mut transactions = transactions_in(answer)?;
        let ids = transactions.iter().map(|transaction| transaction.transactional_id.as_str());
        let hidden = call.denied(&permissions::LIST_TRANSACTIONS, ids).await;
        transactions.retain(|transaction| !hidden.contains(&transaction.transactional_id));
        response.transaction_states.extend(transactions);
    }
    Ok(response)
}

/// The transactions of one shard. If it has moved, its new coordinator lists them.
fn transactions_in(
    answer: Result<TransactionReply, ErrorCode>,
) -> Result<Vec<TransactionState>, ErrorCode> {
    match answer {
        Ok(TransactionReply::List(transactions)) => Ok(transactions),
        Ok(TransactionReply::Refused(ErrorCode::NotCoordinator))
        | Err(ErrorCode::NotCoordinator) => Ok(Vec::new()),
        Ok(reply) => Err(reply.error()),
        Err(code) => Err(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_moves_does_not_spoil_the_list() {
        let refused = |code| transactions_in(Ok(TransactionReply::Refused(code)));
        assert_eq!(refused(ErrorCode::NotCoordinator), Ok(Vec::new()));
        let loading = ErrorCode::CoordinatorLoadInProgress;
        assert_eq!(refused(loading), Err(loading));
    }
}
