//! Describes and lists transactions (KIP-664, KIP-994, KIP-1152). Changes nothing.
//!
//! A transaction must pass every kind of filter, and match any value of each. An unknown state matches nothing, and the
//! response names it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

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
    pub(super) fn describe(
        &self,
        transactional_id: String,
    ) -> describe_transactions::TransactionState {
        let refused = |transactional_id, code: ErrorCode| describe_transactions::TransactionState {
            error_code: code.code(),
            transactional_id,
            ..Default::default()
        };
        if transactional_id.is_empty() {
            return refused(transactional_id, ErrorCode::InvalidRequest);
        }
        let Some(known) = self.transactions.get(transactional_id.as_str()) else {
            return refused(transactional_id, ErrorCode::TransactionalIdNotFound);
        };
        let topic = |(topic, partitions): (&Arc<str>, &BTreeSet<i32>)| TopicData {
            topic: topic.to_string(),
            partitions: partitions.iter().copied().collect(),
            ..Default::default()
        };
        describe_transactions::TransactionState {
            transactional_id,
            transaction_state: known.status.name().to_owned(),
            transaction_timeout_ms: known.timeout_ms,
            transaction_start_time_ms: known.started_ms,
            producer_id: known.producer_id,
            producer_epoch: known.producer_epoch,
            topics: known.partitions.iter().map(topic).collect(),
            ..Default::default()
        }
    }

    pub(super) fn list(
        &self,
        filters: &Filters,
        now: Millis,
    ) -> Result<Vec<TransactionState>, ErrorCode> {
        let mut shown = Vec::new();
        for (id, one) in &self.transactions {
            if filters.pass(id, one, now)? {
                shown.push(TransactionState {
                    transactional_id: id.to_string(),
                    producer_id: one.producer_id,
                    transaction_state: one.status.name().to_owned(),
                    ..Default::default()
                });
            }
        }
        Ok(shown)
    }
}

/// The filters of a ListTransactions request.
#[derive(Debug)]
pub struct Filters {
    states: HashSet<String>,
    producers: HashSet<i64>,
    /// The shortest duration; negative for any.
    ran_ms: Millis,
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
            ran_ms: request.duration_filter,
            pattern,
        })
    }

    /// The states in a request that do not exist.
    pub fn unknown_states(request: &ListTransactionsRequest) -> Vec<String> {
        let is_unknown = |name: &&String| !Status::is_name(name);
        request.state_filters.iter().filter(is_unknown).cloned().collect()
    }

    fn pass(&self, id: &str, one: &Transaction, now: Millis) -> Result<bool, ErrorCode> {
        let Self { states, producers, ran_ms, pattern } = self;
        let passes = (states.is_empty() || states.contains(one.status.name()))
            && (producers.is_empty() || producers.contains(&one.producer_id))
            && (*ran_ms < 0 || now.saturating_sub(one.started_ms) > *ran_ms);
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
