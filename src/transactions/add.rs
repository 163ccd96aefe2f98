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
    /// The transaction of this id, if this producer may change it.
    fn open_to(
        &self,
        transactional_id: &str,
        (producer_id, producer_epoch): Producer,
    ) -> Result<&Transaction, ErrorCode> {
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let Some(known) = self.transactions.get(transactional_id) else {
            return Err(ErrorCode::InvalidProducerIdMapping);
        };
        if known.producer_id != producer_id {
            Err(ErrorCode::InvalidProducerIdMapping)
        } else if known.producer_epoch != producer_epoch {
            Err(ErrorCode::ProducerFenced)
        } else if known.status.is_preparing() {
            Err(ErrorCode::ConcurrentTransactions)
        } else {
            Ok(known)
        }
    }

    /// Tells which partitions the transaction contains.
    pub(super) fn verify(
        &self,
        transactional_id: &str,
        producer: Producer,
        partitions: Vec<TopicPartition>,
    ) -> TransactionReply {
        let known = self.open_to(transactional_id, producer);
        let judge = |one: TopicPartition| {
            let code = match &known {
                Err(code) => *code,
                Ok(known) if known.holds(&one.topic, one.partition) => ErrorCode::None,
                Ok(_) => ErrorCode::TransactionAbortable,
            };
            (one, code)
        };
        TransactionReply::AddPartitions(partitions.into_iter().map(judge).collect())
    }

    /// Adds partitions to a transaction. Adding the first ones begins the transaction.
    pub(super) fn add(
        &mut self,
        transactional_id: &str,
        client: Client,
        partitions: Vec<TopicPartition>,
        now: Millis,
        out: &mut Decision<Self>,
    ) -> TransactionReply {
        let is_ending = |known: &Transaction| known.status.is_preparing();
        let known = match self.transactions.get(transactional_id) {
            // Check for an ending transaction before checking the producer: after epoch exhaustion it may already use
            // its next id, which becomes valid only when all markers are written.
            Some(known) if is_ending(known) => Err(ErrorCode::ConcurrentTransactions),
            _ if self.holds_back(transactional_id) => Err(ErrorCode::ConcurrentTransactions),
            _ => self.open_to(transactional_id, client.producer),
        };
        let added = known.map(|known| {
            let is_open = known.status == Status::Ongoing;
            let is_held = |one: &TopicPartition| known.holds(&one.topic, one.partition);
            // Write no record if the open transaction already has all these partitions.
            let is_news = !is_open || !partitions.iter().all(is_held);
            is_news.then(|| with(known, client.version, &partitions, now))
        });
        let code = match added {
            Err(code) => code,
            Ok(None) => ErrorCode::None,
            Ok(Some(next)) => match self.write(transactional_id, &next, out) {
                Ok(()) => ErrorCode::None,
                Err(code) => code,
            },
        };
        TransactionReply::AddPartitions(partitions.into_iter().map(|one| (one, code)).collect())
    }
}

/// The next state of the transaction, with the partitions `added`.
fn with(known: &Transaction, version: i16, added: &[TopicPartition], now: Millis) -> Transaction {
    let mut next = known.next(Status::Ongoing, now);
    if known.status != Status::Ongoing {
        next.started_ms = now;
        next.partitions = Partitions::new();
    }
    next.client_version = version;
    for one in added {
        let topic = next.partitions.entry(one.topic.as_str().into()).or_default();
        topic.insert(one.partition);
    }
    next
}
