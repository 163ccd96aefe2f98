//! Asks a transaction's coordinator to add a partition, or whether it was added (KIP-890), before the first batch of a
//! transaction is appended to the partition.
//!
//! Without verification, a delayed batch could open a transaction after the coordinator has ended it. It would never
//! end, and `read_committed` consumers would be stuck. So the first batch of a transaction in each partition waits for
//! the coordinator:
//!
//! ```text
//! batch ─► is the producer in a transaction in this partition? ── yes ─► appended
//!                │ no
//!                ▼
//!          keep a guard ─► coordinator: was it added (v0–11)? add it (v12) ─► yes: appended under the guard
//!                │                                                       └─► no: refused, see `client_error`
//!                └─ a marker that arrives first removes the guard: the batch is refused
//! ```
//!
//! ```text
//! request               not in the transaction     not decided yet (CONCURRENT_TRANSACTIONS)
//! Produce v0–10         INVALID_TXN_STATE          waits a little, then NOT_ENOUGH_REPLICAS, and the client retries
//! Produce v11           TRANSACTION_ABORTABLE      the same
//! Produce v12–          is added now               waits a little, then CONCURRENT_TRANSACTIONS
//! ```
//!
//! If metadata arrive late, a replaced coordinator may be asked, and confirm a transaction that the new coordinator has
//! ended. If the producer epoch was raised, the partition refuses the batch. Before version 12 the epoch stays the
//! same, and the last marker reveals the problem: it has the epoch of the coordinator that sent it.

use tokio::time::Instant;

use super::context::Context;
use super::transactions::ask_here;
use vltava_log::producers::Beginning;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::topic_id;
use vltava_protocol::types::{
    LeaderEpoch, NONE, NodeId, TRANSACTION_TOPIC, TopicId, TopicPartition,
};
use vltava_protocol::wire::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
};
use vltava_replicas::coordinator_runtime::broker_batches::BatchItem;
use vltava_transactions::request::{Producer, TransactionReply, TransactionRequest};

/// The transaction features that a client supports, by the version of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Supports {
    /// The client understands only the error codes from before KIP-890.
    OldErrors,
    /// The client also understands TRANSACTION_ABORTABLE.
    Abortable,
    /// The broker adds partitions, and epochs rise with every transaction.
    AddPartition,
}

impl Supports {
    /// The features of a client that sends this version of Produce.
    pub(crate) const fn in_produce(version: i16) -> Self {
        match version {
            12.. => Self::AddPartition,
            11 => Self::Abortable,
            _ => Self::OldErrors,
        }
    }

    /// The features of a client that sends this version of TxnOffsetCommit.
    pub(crate) const fn in_txn_offset_commit(version: i16) -> Self {
        match version {
            5.. => Self::AddPartition,
            4 => Self::Abortable,
            _ => Self::OldErrors,
        }
    }

    /// Whether the broker adds partitions to the transaction. Older clients send
    /// AddPartitionsToTxn.
    pub(crate) const fn add_partition(self) -> bool {
        matches!(self, Self::AddPartition)
    }
}

/// Adds the partition to the new transaction, or verifies that it was added. `supports` tells by
/// the client's version which of the two is needed, and which errors the client knows.
///
/// `ended_by` is the epoch of the coordinator that has ended the producer's last transaction in
/// this partition.
pub(crate) async fn add_or_verify(
    context: &Context,
    transactional_id: &str,
    beginning: &Beginning,
    partition: (TopicPartition, TopicId),
    supports: Supports,
    ended_by: LeaderEpoch,
) -> Result<(), ErrorCode> {
    let began = Instant::now();
    let (node, epoch) = coordinator(context, transactional_id);
    let code = if !supports.add_partition() && ended_by > epoch {
        // A later coordinator has written a marker here, so this node's metadata names an outdated
        // one.
        ErrorCode::CoordinatorNotAvailable
    } else {
        ask(context, node, transactional_id, beginning, partition, supports).await
    };
    let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
    context.metrics.transactions.verified(took_us, code == ErrorCode::None);

    match code {
        ErrorCode::None => Ok(()),
        // Partition leaders know epochs but no transactional ids, so they report fencing as an invalid epoch.
        ErrorCode::ProducerFenced => Err(ErrorCode::InvalidProducerEpoch),
        ErrorCode::TransactionAbortable if supports == Supports::OldErrors => {
            Err(ErrorCode::InvalidTxnState)
        }
        code => Err(code),
    }
}

/// The coordinator of a transactional id in this node's metadata, and its epoch.
fn coordinator(context: &Context, transactional_id: &str) -> (Option<NodeId>, LeaderEpoch) {
    let image = context.image();
    let shard = context.transactions.partition_for(transactional_id);
    let registration = shard.and_then(|shard| image.topics.partition(TRANSACTION_TOPIC, shard));
    let epoch = registration.map_or(NONE, |registration| registration.leader_epoch);
    (registration.and_then(PartitionRegistration::leader), epoch)
}

/// Asks `coordinator`, which may be this node, to add or verify the partition. Returns its answer
/// for the partition; `ErrorCode::None` is success.
async fn ask(
    context: &Context,
    coordinator: Option<NodeId>,
    transactional_id: &str,
    beginning: &Beginning,
    (partition, topic_id): (TopicPartition, TopicId),
    supports: Supports,
) -> ErrorCode {
    // An old client has sent AddPartitionsToTxn before, so its batches must not add partitions.
    let verify_only = !supports.add_partition();
    if let Some(leader) = coordinator
        && leader != context.node_id
    {
        let item = PartitionOfTransaction {
            transactional_id: transactional_id.to_owned(),
            producer: (beginning.producer_id, beginning.producer_epoch),
            verify_only,
            partition,
            topic_id,
        };
        // The question joins others for the same node in one AddPartitionsToTxn request.
        return match context.verifications.ask(leader, item).await {
            Ok(code) => code,
            // The coordinator may return in a moment, or another may take over.
            Err(ErrorCode::BrokerNotAvailable) => ErrorCode::CoordinatorNotAvailable,
            Err(code) => code,
        };
    }

    let request = TransactionRequest::AddPartitions {
        transactional_id: transactional_id.to_owned(),
        producer_id: beginning.producer_id,
        producer_epoch: beginning.producer_epoch,
        partitions: vec![partition],
        verify_only,
        // The transaction version: from 2 on, brokers add partitions for their clients.
        client_version: if verify_only { 0 } else { 2 },
    };
    match ask_here(context, transactional_id, request).await {
        // The topic may have been deleted before the coordinator's decision. Its deletion has then
        // missed this transaction, so the batch is refused here.
        Ok(_) if context.image().topics.by_id(topic_id).is_none() => {
            ErrorCode::UnknownTopicOrPartition
        }
        Ok(TransactionReply::AddPartitions(results)) => {
            results.first().map_or(ErrorCode::UnknownServerError, |(_, code)| *code)
        }
        Ok(reply) => reply.error(),
        Err(code) => code,
    }
}

/// A partition that a transaction contains or shall contain, for a coordinator on another broker.
pub struct PartitionOfTransaction {
    transactional_id: String,
    producer: Producer,
    verify_only: bool,
    partition: TopicPartition,
    topic_id: TopicId,
}

impl PartitionOfTransaction {
    /// Finds this partition's error code in the response to a batch of requests.
    fn find_error_code(&self, response: &AddPartitionsToTxnResponse) -> Option<i16> {
        let transaction = response
            .results_by_transaction
            .iter()
            .find(|transaction| transaction.transactional_id == self.transactional_id)?;
        let topic =
            transaction.topic_results.iter().find(|topic| topic.name == self.partition.topic)?;
        let partition = topic
            .results_by_partition
            .iter()
            .find(|partition| partition.partition_index == self.partition.partition)?;
        Some(partition.partition_error_code)
    }
}

impl BatchItem for PartitionOfTransaction {
    type Request = AddPartitionsToTxnRequest;
    type Result = ErrorCode;

    /// Whether `self` and `other` cannot share a request, which has only one producer for each transactional id.
    fn conflicts(&self, other: &Self) -> bool {
        let are_namesakes =
            self.partition.topic == other.partition.topic && self.topic_id != other.topic_id;
        self.transactional_id == other.transactional_id
            && (self.producer != other.producer
                || self.verify_only != other.verify_only
                || are_namesakes)
    }

    /// Groups `items` by transaction and topic, into one request.
    fn request(items: &[&Self]) -> AddPartitionsToTxnRequest {
        let mut transactions: Vec<AddPartitionsToTxnTransaction> = Vec::new();
        for item in items {
            let (producer_id, producer_epoch) = item.producer;
            let existing = transactions
                .iter()
                .position(|transaction| transaction.transactional_id == item.transactional_id);
            let index = existing.unwrap_or(transactions.len());
            if existing.is_none() {
                transactions.push(AddPartitionsToTxnTransaction {
                    transactional_id: item.transactional_id.clone(),
                    producer_id,
                    producer_epoch,
                    verify_only: item.verify_only,
                    ..Default::default()
                });
            }

            let topics = &mut transactions[index].topics;
            let TopicPartition { topic, partition } = &item.partition;
            match topics.iter_mut().find(|listed| listed.name == *topic) {
                Some(listed) if listed.partitions.contains(partition) => {}
                Some(listed) => listed.partitions.push(*partition),
                None => topics.push(AddPartitionsToTxnTopic {
                    name: topic.clone(),
                    partitions: vec![*partition],
                    // The topic's id tells it from a deleted topic of the same name.
                    unknown_tags: topic_id::naming(item.topic_id),
                }),
            }
        }
        AddPartitionsToTxnRequest { transactions, ..Default::default() }
    }

    fn result(&self, response: &AddPartitionsToTxnResponse) -> ErrorCode {
        let code = match response.error_code {
            0 => self.find_error_code(response),
            code => Some(code),
        };
        match code.and_then(ErrorCode::from_code).unwrap_or(ErrorCode::UnknownServerError) {
            // This broker lacks the cluster permission, not the producer, so report another error.
            ErrorCode::ClusterAuthorizationFailed => ErrorCode::InvalidTxnState,
            code => code,
        }
    }
}

/// Asks the transaction's coordinator to add or verify the partition of a Produce request, and
/// returns the error that the client gets.
///
/// It retries for a short time while the previous transaction is still ending. Its markers are
/// usually written within a millisecond or two, so the first retries come sooner than configured.
pub(crate) async fn add_or_verify_with_retries(
    context: &Context,
    transactional_id: &str,
    beginning: &Beginning,
    partition: (TopicPartition, TopicId),
    supports: Supports,
    ended_by: LeaderEpoch,
) -> Result<(), ApiError> {
    let config = context.config.load_full();
    let mut backoff =
        Backoff::new(1, config.add_partitions_to_txn_retry_backoff_ms().max(1).into());
    let limit_ms = config.add_partitions_to_txn_retry_backoff_max_ms();
    let begun = context.clock.monotonic();

    loop {
        let partition = partition.clone();
        let answer =
            add_or_verify(context, transactional_id, beginning, partition, supports, ended_by)
                .await;
        let may_wait = context.clock.monotonic() - begun < i64::from(limit_ms);
        match answer {
            // Retry while the previous transaction is ending. Also retry if the topic is so new
            // that the coordinator's metadata lacks it: the other partitions of the same
            // transaction then get OPERATION_NOT_ATTEMPTED.
            Err(
                ErrorCode::ConcurrentTransactions
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::OperationNotAttempted,
            ) if may_wait => tokio::time::sleep(backoff.next_delay()).await,
            answer => return answer.map_err(|code| client_error(code, supports)),
        }
    }
}

/// The message for the first batch of a transaction if its partition was not added.
const NOT_ADDED: &str = "Partition was not added to the transaction";

/// The error in the Produce response. Old clients retry after NOT_ENOUGH_REPLICAS without refreshing their metadata.
fn client_error(code: ErrorCode, supports: Supports) -> ApiError {
    let should_retry = match code {
        ErrorCode::InvalidTxnState => return ApiError::new(code, NOT_ADDED),
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::OperationNotAttempted => true,
        ErrorCode::ConcurrentTransactions => !supports.add_partition(),
        _ => false,
    };
    if !should_retry {
        return code.into();
    }
    let text = format!(
        "The coordinator could not say whether the transaction has this partition: {}",
        code.name()
    );
    ApiError::new(ErrorCode::NotEnoughReplicas, text)
}

/// Whether the response includes the message of a failed append. As in Kafka, it does so after a failed verification.
pub(crate) fn sends_message(error: &ApiError) -> bool {
    match error.code {
        ErrorCode::NotEnoughReplicas => true,
        ErrorCode::InvalidTxnState => error.message.as_deref() == Some(NOT_ADDED),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_is_not_told_about_authorization_errors_of_brokers() {
        let asked = PartitionOfTransaction {
            topic_id: TopicId::ZERO,
            transactional_id: "t".to_owned(),
            producer: (1, 0),
            verify_only: false,
            partition: TopicPartition::new("orders", 0),
        };
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        let refused = AddPartitionsToTxnResponse { error_code, ..Default::default() };
        assert_eq!(asked.result(&refused), ErrorCode::InvalidTxnState);
    }
}
