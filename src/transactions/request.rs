//! The requests and replies of the transaction coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::list::Filters;
use crate::state::Partitions;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::answers;
use vltava_protocol::mirrors::switch::SwitchId;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::describe_transactions;
use vltava_protocol::wire::messages::list_transactions::TransactionState;

/// A producer id and its epoch.
pub type Producer = (i64, i16);

/// A request to one shard.
#[derive(Clone, Debug)]
pub enum TransactionRequest {
    /// Give a transactional id to a producer, or let the producer continue after an error. An open transaction is
    /// aborted first.
    Init {
        transactional_id: String,
        /// The time limit of the producer's transactions.
        timeout_ms: i32,
        /// The producer's current identity, if it is recovering from an error.
        expected: Option<Producer>,
        /// A new producer id, after the machine has asked for one.
        fresh_id: Option<i64>,
    },
    /// Add partitions to the transaction, or check whether it contains them.
    AddPartitions {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        /// The partitions, without duplicates.
        partitions: Vec<TopicPartition>,
        /// Whether to change nothing, and only check.
        verify_only: bool,
        /// The client's transaction version: 2 if the leader adds partitions for it, else 0.
        client_version: i16,
    },
    End {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        /// Whether to commit or to abort.
        committed: bool,
        /// The client's transaction version: 2 from EndTxn version 5, else 0.
        client_version: i16,
        /// A new producer id, after the machine has asked for one.
        fresh_id: Option<i64>,
    },
    /// Abort the open transaction now, as if it had timed out. Only `vltava dev --test` asks for that.
    Expire {
        transactional_id: String,
        /// A new producer id, in case the epochs are exhausted.
        fresh_id: i64,
    },
    Describe {
        transactional_id: String,
    },
    /// List the ids of this shard that pass the filters.
    List(Arc<Filters>),
    /// The marker sender asks for transactions that need markers. The reply is held back until there are some.
    AwaitMarkers {
        /// Whether the marker sender has just started, and so must be given all pending transactions again.
        afresh: bool,
        /// The most transactions that the marker sender takes at once.
        max: usize,
    },
    /// All markers of these transactions are written.
    MarkersWritten(Vec<Written>),
    /// A new producer id, for a producer beyond its time limit whose epochs are exhausted.
    ProducerId(i64),
    /// The producer with this transactional id has tried to add a topic that does not exist.
    Attempted(String),
    /// Return all transactional ids, for a switch that moves the clients away from this cluster.
    Export(SwitchId),
    /// Store the transactional ids of another cluster. With none, this only checks that the shard
    /// is loaded.
    Import(SwitchId, Vec<answers::Producer>),
    /// Count the transactions in each state, for the metrics.
    Survey,
}

/// A transaction that is ending, with the partitions that need a marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    pub transactional_id: Arc<str>,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Whether the transaction commits or aborts.
    pub committed: bool,
    /// The client's transaction version. From 2 on, the markers' epoch is above the transaction's.
    pub client_version: i16,
    /// The partitions without a marker whose leader must be asked for it.
    pub partitions: Partitions,
    /// The partitions whose leader has not answered yet.
    pub asked: BTreeMap<NodeId, Partitions>,
    /// Whether a partition has refused its marker for good. The others still get theirs, but the transaction is never
    /// complete.
    pub is_refused: bool,
}

/// A transaction with all its markers written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Written {
    pub transactional_id: Arc<str>,
    pub producer_id: i64,
    /// The epoch of the markers.
    pub producer_epoch: i16,
}

/// The reply to one [`TransactionRequest`], by the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactionReply {
    /// Answers [`TransactionRequest::Init`] with the producer's new id and epoch.
    Init(Result<Producer, ErrorCode>),
    /// Answers [`TransactionRequest::AddPartitions`], in the order of the request.
    AddPartitions(Vec<(TopicPartition, ErrorCode)>),
    /// Answers [`TransactionRequest::End`] with the new id and epoch; both −1 for clients before version 2.
    End(Result<Producer, ErrorCode>),
    /// Answers [`TransactionRequest::Init`] or [`TransactionRequest::End`]: resend it with a new producer id.
    NeedsProducerId,
    /// Answers [`TransactionRequest::Describe`].
    Describe(describe_transactions::TransactionState),
    /// Answers [`TransactionRequest::List`].
    List(Vec<TransactionState>),
    /// Answers [`TransactionRequest::AwaitMarkers`].
    Markers {
        /// The transactions to end.
        markers: Vec<Markers>,
        /// Whether the shard needs a new producer id.
        needs_producer_id: bool,
    },
    /// Answers [`TransactionRequest::MarkersWritten`], [`TransactionRequest::ProducerId`],
    /// [`TransactionRequest::Expire`], [`TransactionRequest::Import`], and a
    /// [`TransactionRequest::AwaitMarkers`] that a later one replaces.
    Done,
    /// Answers [`TransactionRequest::MarkersWritten`]: the final state of these transactions cannot be written. The
    /// others are complete.
    NotCompleted(Vec<Written>),
    /// Answers [`TransactionRequest::Survey`] with the number of transactions in each state, by state number.
    Survey([usize; 6]),
    /// Answers [`TransactionRequest::Export`] with all ids. The error is an id whose transaction
    /// has not ended.
    Exported(Result<Vec<answers::Producer>, String>),
    /// Answers any request that the shard cannot handle.
    Refused(ErrorCode),
}

impl TransactionReply {
    /// Whether the reply is an error that is fatal for the producer or its transaction. A deposed coordinator could
    /// send one from stale state.
    pub fn is_fatal_for_producer(&self) -> bool {
        let is_fatal = |code: ErrorCode| {
            matches!(
                code,
                ErrorCode::ProducerFenced
                    | ErrorCode::InvalidProducerIdMapping
                    | ErrorCode::InvalidTxnState
                    | ErrorCode::TransactionAbortable
            )
        };
        match self {
            Self::Init(Err(code)) | Self::End(Err(code)) => is_fatal(*code),
            Self::AddPartitions(results) => results.iter().any(|(_, code)| is_fatal(*code)),
            _ => false,
        }
    }

    /// The error code to return when this is not the kind of reply that the caller expected.
    pub fn error(&self) -> ErrorCode {
        match self {
            Self::Refused(code) => *code,
            _ => ErrorCode::UnknownServerError,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_producers_retry_are_answered_without_a_check() {
        let answer = |code| {
            let partition = |partition| TopicPartition::new("t", partition);
            let partitions = vec![(partition(0), ErrorCode::None), (partition(1), code)];
            TransactionReply::AddPartitions(partitions)
        };
        for code in [ErrorCode::ProducerFenced, ErrorCode::TransactionAbortable] {
            assert!(TransactionReply::End(Err(code)).is_fatal_for_producer());
            assert!(answer(code).is_fatal_for_producer());
        }
        for code in [ErrorCode::None, ErrorCode::ConcurrentTransactions] {
            assert!(!answer(code).is_fatal_for_producer());
        }
        assert!(!TransactionReply::Init(Ok((7, 0))).is_fatal_for_producer());
    }
}
