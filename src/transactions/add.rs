//! Adds partitions to a transaction, and checks whether a transaction contains one (KIP-98, KIP-890).
//!
//! Clients before transaction version 2 send AddPartitionsToTxn before they produce. The leader of a partition then
//! only verifies (`verify_only`) that they did. Clients of version 2 just produce, and the leader adds the partition
//! for them. Either way the coordinator knows every partition of a transaction, so no transaction can hang.

use crate::machine::TransactionMachine;
use crate::request::{Producer, TransactionReply};
use crate::state::{Partitions, Status, Transaction};
use vltava_coordinator::Decision;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, TopicPartition};

/// The producer whose partitions are added or verified.
#[derive(Clone, Copy)]
pub(super) struct Client {
    pub(super) producer: Producer,
    /// The producer's transaction version.
    pub(super) version: i16,
}

impl TransactionMachine {
    /// Finds the transaction of this id, and checks that the producer may write to it: it must be
    /// the current producer, and its last transaction must not be ending.
    fn writable_transaction(
        &self,
        transactional_id: &str,
        producer: Producer,
    ) -> Result<&Transaction, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let Some(transaction) = self.transactions.get(transactional_id) else {
            return Err(ErrorCode::InvalidProducerIdMapping);
        };

        let (producer_id, producer_epoch) = producer;
        if transaction.producer_id != producer_id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if transaction.producer_epoch != producer_epoch {
            Err(ErrorCode::ProducerFenced)
        } else if transaction.status.is_preparing() {
            Err(ErrorCode::ConcurrentTransactions)
        } else {
            Ok(transaction)
        }
    }

    /// Checks that the transaction contains the partitions, without changing it. A partition that
    /// it lacks gets `TRANSACTION_ABORTABLE`.
    pub(super) fn verify(
        &self,
        transactional_id: &str,
        producer: Producer,
        partitions: Vec<TopicPartition>,
    ) -> TransactionReply {
        let transaction = self.writable_transaction(transactional_id, producer);
        let results = partitions.into_iter().map(|partition| {
            let code = match &transaction {
                Err(code) => *code,
                Ok(transaction) if transaction.contains(&partition.topic, partition.partition) => {
                    ErrorCode::None
                }
                Ok(_) => ErrorCode::TransactionAbortable,
            };
            (partition, code)
        });
        TransactionReply::AddPartitions(results.collect())
    }

    /// Adds partitions to a transaction. Adding the first ones begins the transaction. The reply
    /// has the same result for all partitions.
    pub(super) fn add(
        &mut self,
        transactional_id: &str,
        client: Client,
        partitions: Vec<TopicPartition>,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        let code = self
            .try_add(transactional_id, client, &partitions, now, out)
            .err()
            .unwrap_or(ErrorCode::None);
        TransactionReply::AddPartitions(
            partitions.into_iter().map(|partition| (partition, code)).collect(),
        )
    }

    /// Checks the producer, and adds to `out` the record of its transaction with the new partitions.
    /// `CONCURRENT_TRANSACTIONS` makes the client retry: while its last transaction is ending, and while
    /// a planned switch moves the clients to another cluster.
    fn try_add(
        &mut self,
        transactional_id: &str,
        client: Client,
        partitions: &[TopicPartition],
        now: Millis,
        out: &mut Decision<Self>,
    ) -> Result<(), ErrorCode> {
        // Check for an ending transaction before checking the producer. If the producer's epochs
        // have run out, it may already use its next producer id, which becomes valid only when all
        // markers are written. It must then be told to retry, and not that its id is wrong.
        let is_ending =
            self.transactions.get(transactional_id).is_some_and(|last| last.status.is_preparing());
        if is_ending || self.must_wait_for_switch(transactional_id) {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        let transaction = self.writable_transaction(transactional_id, client.producer)?;

        // Write no record if the open transaction already has all these partitions.
        if transaction.status == Status::Ongoing
            && partitions
                .iter()
                .all(|partition| transaction.contains(&partition.topic, partition.partition))
        {
            return Ok(());
        }

        let next = with_partitions(transaction, client.version, partitions, now);
        self.write(transactional_id, &next, out)
    }
}

/// The next state of a transactional id, with the partitions `added`. Begins a transaction if none
/// is open.
fn with_partitions(
    current: &Transaction,
    version: i16,
    added: &[TopicPartition],
    now: Millis,
) -> Transaction {
    let mut next = current.next(Status::Ongoing, now);
    if current.status != Status::Ongoing {
        next.started_ms = now;
        next.partitions = Partitions::new();
    }
    next.client_version = version;

    for partition in added {
        let topic = next.partitions.entry(partition.topic.as_str().into()).or_default();
        topic.insert(partition.partition);
    }
    next
}
