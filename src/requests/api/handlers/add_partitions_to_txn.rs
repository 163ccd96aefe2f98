//! AddPartitionsToTxn (24), versions 0–5: adds partitions to a transaction.
//!
//! Until v3 clients send it for their own transaction. From v4 on brokers send it for clients, for several transactions
//! at once, and can also ask whether partitions were added (KIP-890).
//!
//! Errors of a partition: UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED. The others then get
//! OPERATION_NOT_ATTEMPTED, because either all partitions are added or none. Errors of the coordinator apply to all
//! partitions. INVALID_PRODUCER_ID_MAPPING, PRODUCER_FENCED (before v2 INVALID_PRODUCER_EPOCH): another producer uses
//! the transactional id now. CONCURRENT_TRANSACTIONS: the previous transaction has not ended everywhere, and the client
//! retries. TRANSACTION_ABORTABLE: a broker has asked for a partition that was not added.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::transactions::{ask, fenced_before};
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::topic_id::may_mean;
use vltava_protocol::types::{PartitionId, TopicPartition, is_internal_topic};
use vltava_protocol::wire::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use vltava_runtime::together::together;
use vltava_transactions::request::{TransactionReply, TransactionRequest};

/// The first version for brokers.
const BROKERS_FROM: i16 = 4;
/// The most transactions of a request that are handled at the same time.
const TOGETHER_MAX: usize = 64;
/// The transaction version in which brokers add partitions for clients.
const BROKER_ADDS: i16 = 2;
/// How long the response to a broker waits for one transaction.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Answers a client's request for its own transaction, or a broker's request for several.
pub(crate) async fn handle(
    call: Call,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    if call.version < BROKERS_FROM {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
            ..Default::default()
        };
        let results_by_topic_v3_and_below = add(&call, transaction).await;
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() };
    }

    if let Err(code) = call.check_cluster(&permissions::ADD_PARTITIONS_AS_BROKER).await {
        return AddPartitionsToTxnResponse { error_code: code.code(), ..Default::default() };
    }
    let mut response = AddPartitionsToTxnResponse::default();
    let mut transactions = request.transactions.into_iter().peekable();
    while transactions.peek().is_some() {
        // Handle the transactions concurrently, because each waits until its record is committed.
        let chunk = transactions.by_ref().take(TOGETHER_MAX);
        let results = together(chunk.map(|transaction| add_for_broker(&call, transaction))).await;
        response.results_by_transaction.extend(results);
    }
    response
}

async fn add_for_broker(
    call: &Call,
    transaction: AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let transactional_id = transaction.transactional_id.clone();
    let topic_results = add(call, transaction).await;
    AddPartitionsToTxnResult { transactional_id, topic_results, ..Default::default() }
}

/// Has the transaction coordinator add partitions to one transaction, all or none, and returns the
/// result of each partition. Permissions are checked only for a client's own request: a broker has
/// checked those of its client already.
async fn add(
    call: &Call,
    transaction: AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let AddPartitionsToTxnTransaction { transactional_id, topics, .. } = &transaction;
    let is_client = call.version < BROKERS_FROM;
    if is_client && let Err(code) = call.check(&permissions::ADD_PARTITIONS, transactional_id).await
    {
        return results(named(topics).map(|partition| (partition, code)));
    }

    let mut codes = check_partitions(call, topics, is_client).await;
    if is_client && codes.values().any(|code| *code == ErrorCode::UnknownTopicOrPartition) {
        // After this error librdkafka aborts the transaction, which may never have begun, and stops
        // if the abort is refused. So the coordinator is told to accept that abort. The client's
        // answer is the same if telling it fails.
        let _ = ask(call, transactional_id, |_| {
            TransactionRequest::Attempted(transactional_id.clone())
        })
        .await;
    }

    // If any partition has an error, none is added.
    if codes.values().any(|code| *code != ErrorCode::None) {
        for code in codes.values_mut() {
            if *code == ErrorCode::None {
                *code = ErrorCode::OperationNotAttempted;
            }
        }
        return results(codes.into_iter());
    }

    // Copy the names only after all partitions were found: a request may name a million that do not exist.
    let partitions: Vec<TopicPartition> =
        codes.into_keys().map(|(topic, partition)| TopicPartition::new(topic, partition)).collect();
    let reply = ask(call, transactional_id, |_| TransactionRequest::AddPartitions {
        transactional_id: transactional_id.clone(),
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch,
        partitions: partitions.clone(),
        verify_only: transaction.verify_only,
        // The transaction version (KIP-890): 0 if the client adds partitions itself, and 2 if a
        // broker does so for it.
        client_version: if is_client { 0 } else { BROKER_ADDS },
    });
    let reply = if is_client { reply.await } else { with_time_limit(reply).await };

    // If a topic was deleted between the check above and the coordinator's decision, the deletion
    // has missed this transaction. So for a broker's request the topics are checked again.
    let topics_still_exist =
        is_client || topics.iter().all(|topic| is_same_topic(&call.context.image(), topic));
    let common_code = match reply {
        Ok(_) if !topics_still_exist => ErrorCode::UnknownTopicOrPartition,
        Ok(TransactionReply::AddPartitions(answers)) => {
            return results(answers.iter().map(|(partition, code)| {
                // PRODUCER_FENCED exists from version 2 of this API on.
                (name(partition), fenced_before(2, call.version, *code))
            }));
        }
        Ok(reply) => reply.error(),
        Err(code) => code,
    };
    results(partitions.iter().map(|partition| (name(partition), common_code)))
}

/// The result for one of the transactions in a broker's request, with a timeout. A shard responds late if a follower
/// does not replicate its records. That must not delay the other transactions, or the broker's next request. After a
/// timeout the producer retries.
async fn with_time_limit<T>(
    answer: impl Future<Output = Result<T, ErrorCode>>,
) -> Result<T, ErrorCode> {
    timeout(TIME_LIMIT, answer).await.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
}

/// Checks each partition: it must exist, and a client must be allowed to write to it. No client may
/// add an internal topic. If the sender gives a topic's id too, the topic of that name must have
/// this id, and not have been deleted and created again.
async fn check_partitions<'a>(
    call: &Call,
    topics: &'a [AddPartitionsToTxnTopic],
    is_client: bool,
) -> BTreeMap<Named<'a>, ErrorCode> {
    let image = call.context.image();
    let mut codes = BTreeMap::new();
    for topic in topics {
        let may_write = !is_client
            || (!is_internal_topic(&topic.name)
                && call.may(&permissions::ADD_PARTITIONS_TOPIC, &topic.name).await);
        for partition in &topic.partitions {
            let code = if !may_write {
                permissions::ADD_PARTITIONS_TOPIC.error
            } else if image.topics.partition(&topic.name, *partition).is_none()
                || !is_same_topic(&image, topic)
            {
                ErrorCode::UnknownTopicOrPartition
            } else {
                ErrorCode::None
            };
            codes.insert((&*topic.name, *partition), code);
        }
    }
    codes
}

/// Whether the topic that this node has under the name is the one that the sender means, and not
/// another with the same name.
fn is_same_topic(image: &Image, topic: &AddPartitionsToTxnTopic) -> bool {
    image.topics.id(&topic.name).is_some_and(|id| may_mean(&topic.unknown_tags, id))
}

/// A partition with its topic's name, borrowed from the request.
type Named<'a> = (&'a str, PartitionId);

fn name(partition: &TopicPartition) -> Named<'_> {
    (&partition.topic, partition.partition)
}

fn named(topics: &[AddPartitionsToTxnTopic]) -> impl Iterator<Item = Named<'_>> {
    topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|partition| (&*topic.name, *partition)))
}

/// Groups the codes of partitions by topic, for the response.
fn results<'a>(
    answers: impl Iterator<Item = (Named<'a>, ErrorCode)>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut by_topic: BTreeMap<&str, Vec<AddPartitionsToTxnPartitionResult>> = BTreeMap::new();
    for ((topic, partition), code) in answers {
        by_topic.entry(topic).or_default().push(AddPartitionsToTxnPartitionResult {
            partition_index: partition,
            partition_error_code: code.code(),
            ..Default::default()
        });
    }
    by_topic
        .into_iter()
        .map(|(name, results_by_partition)| AddPartitionsToTxnTopicResult {
            name: name.to_owned(),
            results_by_partition,
            ..Default::default()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_shard_delays_other_transactions_only_briefly() {
        let silent = std::future::pending::<Result<(), ErrorCode>>();
        assert_eq!(with_time_limit(silent).await, Err(ErrorCode::CoordinatorNotAvailable));
    }
}
