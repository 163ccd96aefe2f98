//! Describes and lists transactions (KIP-664, KIP-994, KIP-1152). Changes nothing.
//!
//! A transaction must pass every kind of filter, and match any value of each. An unknown state matches nothing, and the
//! response names it.

use std::collections::HashSet;

use crate::machine::TransactionMachine;
use crate::state::{Status, Transaction};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::re2::{self, Pattern};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::describe_transactions::{self, TopicData};
use vltava_protocol::wire::messages::list_transactions::{
    ListTransactionsRequest, TransactionState,
};

impl TransactionMachine {
    /// Answers DescribeTransactions for one transactional id.
    pub(super) fn describe(
        &self,
        transactional_id: String,
    ) -> describe_transactions::TransactionState {
        if transactional_id.is_empty() {
            return refused(transactional_id, ErrorCode::InvalidRequest);
        }
        let Some(transaction) = self.transactions.get(transactional_id.as_str()) else {
            return refused(transactional_id, ErrorCode::TransactionalIdNotFound);
        };

        let topics = transaction.partitions.iter().map(|(topic, partitions)| TopicData {
            topic: topic.to_string(),
            partitions: partitions.iter().copied().collect(),
            ..Default::default()
        });
        describe_transactions::TransactionState {
            transactional_id,
            transaction_state: transaction.status.name().to_owned(),
            transaction_timeout_ms: transaction.timeout_ms,
            transaction_start_time_ms: transaction.started_ms,
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
            topics: topics.collect(),
            ..Default::default()
        }
    }

    pub(super) fn list(
        &self,
        filters: &Filters,
        now: Millis,
    ) -> Result<Vec<TransactionState>, ErrorCode> {
        let mut listed = Vec::new();
        for (id, transaction) in &self.transactions {
            if filters.matches(id, transaction, now)? {
                listed.push(TransactionState {
                    transactional_id: id.to_string(),
                    producer_id: transaction.producer_id,
                    transaction_state: transaction.status.name().to_owned(),
                    ..Default::default()
                });
            }
        }
        Ok(listed)
    }
}

fn refused(transactional_id: String, code: ErrorCode) -> describe_transactions::TransactionState {
    describe_transactions::TransactionState {
        error_code: code.code(),
        transactional_id,
        ..Default::default()
    }
}

/// The filters of a ListTransactions request.
#[derive(Debug)]
pub struct Filters {
    states: HashSet<String>,
    producers: HashSet<i64>,
    /// The shortest duration; negative for any.
    duration_ms_min: Millis,
    pattern: Option<Pattern>,
}

impl Filters {
    /// The filters of a request.
    ///
    /// # Errors
    /// `INVALID_REGULAR_EXPRESSION`.
    pub fn new(request: ListTransactionsRequest) -> Result<Self, ErrorCode> {
        let text = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
        let pattern = text.map(|text| re2::compile(text).map_err(invalid)).transpose()?;
        Ok(Self {
            states: request.state_filters.into_iter().collect(),
            producers: request.producer_id_filters.into_iter().collect(),
            duration_ms_min: request.duration_filter,
            pattern,
        })
    }

    /// The states in a request that do not exist.
    pub fn unknown_states(request: &ListTransactionsRequest) -> Vec<String> {
        request.state_filters.iter().filter(|name| !Status::is_name(name)).cloned().collect()
    }

    fn matches(&self, id: &str, transaction: &Transaction, now: Millis) -> Result<bool, ErrorCode> {
        let Self { states, producers, duration_ms_min, pattern } = self;
        let passes = (states.is_empty() || states.contains(transaction.status.name()))
            && (producers.is_empty() || producers.contains(&transaction.producer_id))
            && (*duration_ms_min < 0
                || now.saturating_sub(transaction.started_ms) > *duration_ms_min);
        match pattern {
            Some(pattern) if passes => pattern.is_match(id).map_err(invalid),
            _ => Ok(passes),
        }
    }
}

/// The error for an invalid pattern, whatever is wrong with it.
fn invalid(_why: &str) -> ErrorCode {
    ErrorCode::InvalidRegularExpression
}
