//! The keys and values of `__transaction_state`: writes what Kafka 4.3 writes at each level of `transaction.version`,
//! and reads all versions.
//!
//! ```text
//! key    i16 0 │ transactional id
//! value  i16 version │ producer id, epoch, timeout │ state │ partitions (null in Empty) │ last update │ start
//!        version 1 (level 1 and above), tagged: previous and next producer id, the client's transaction version
//! ```

use std::sync::Arc;

use crate::state::{NO_PRODUCER_EPOCH, Partitions, Status, Transaction};
use vltava_coordinator::StoredRecord;
use vltava_protocol::wire::codec::{DecodeError, EncodeError};
use vltava_protocol::wire::stored::transaction::{
    PartitionsSchema, TransactionKey, TransactionLogKey, TransactionLogValue, TransactionValue,
};

/// The longest transactional id in a record, in bytes.
const ID_LEN_MAX: usize = i16::MAX as usize;

/// Whether a transactional id fits into a record. Every id that the protocol can carry does.
pub(super) const fn is_writable(transactional_id: &str) -> bool {
    transactional_id.len() <= ID_LEN_MAX
}

/// The content of one record.
pub(super) enum Entry {
    /// The state of an id; none if the id is removed.
    Transaction { transactional_id: Arc<str>, state: Option<Box<Transaction>> },
    /// A type of record that Kafka 4.3 does not know.
    Unknown,
}

/// Encodes the state of a transactional id. `level` is the cluster's `transaction.version`, which
/// decides the version of the record.
pub(super) fn transaction(
    transactional_id: &str,
    state: &Transaction,
    level: i16,
) -> Result<StoredRecord, EncodeError> {
    // Only version 1 of the record has tagged fields.
    let is_tagged = level >= 1;
    let topics = state.partitions.iter().map(|(topic, partitions)| PartitionsSchema {
        topic: topic.to_string(),
        partition_ids: partitions.iter().copied().collect(),
        ..Default::default()
    });
    let partitions = if state.status == Status::Empty { None } else { Some(topics.collect()) };

    let mut value = TransactionLogValue {
        producer_id: state.producer_id,
        producer_epoch: state.producer_epoch,
        transaction_timeout_ms: state.timeout_ms,
        transaction_status: state.status.id(),
        transaction_partitions: partitions,
        transaction_last_update_timestamp_ms: state.updated_ms,
        transaction_start_timestamp_ms: state.started_ms,
        ..Default::default()
    };
    if is_tagged {
        value.previous_producer_id = state.previous_producer_id;
        value.next_producer_id = state.next_producer_id;
        value.client_transaction_version = state.client_version;
    }

    let version = if is_tagged { 1 } else { 0 };
    let value = TransactionValue::TransactionLog(value).encode(version)?;
    Ok(StoredRecord { key: key(transactional_id)?, value: Some(value) })
}

/// The record that removes an id.
pub(super) fn tombstone(transactional_id: &str) -> Result<StoredRecord, EncodeError> {
    Ok(StoredRecord { key: key(transactional_id)?, value: None })
}

fn key(transactional_id: &str) -> Result<bytes::Bytes, EncodeError> {
    let key =
        TransactionLogKey { transactional_id: transactional_id.to_owned(), ..Default::default() };
    TransactionKey::TransactionLog(key).encode()
}

/// Decodes a record. One with an unknown key type or an unknown state is [`Entry::Unknown`].
pub(super) fn parse(record: &StoredRecord) -> Result<Entry, DecodeError> {
    // A key begins with its type, and only type 0 exists.
    if record.key.get(..2) != Some(&[0, 0]) {
        return Ok(Entry::Unknown);
    }
    let TransactionKey::TransactionLog(key) = TransactionKey::decode(record.key.clone())?;
    let transactional_id = key.transactional_id.into();
    let Some(value) = record.value.clone() else {
        return Ok(Entry::Transaction { transactional_id, state: None });
    };

    let TransactionValue::TransactionLog(value) = TransactionValue::decode(0, value)?;
    let Some(status) = Status::from_id(value.transaction_status) else {
        return Ok(Entry::Unknown);
    };
    let mut partitions = Partitions::new();
    for schema in value.transaction_partitions.unwrap_or_default() {
        partitions.entry(schema.topic.into()).or_default().extend(schema.partition_ids);
    }

    let state = Transaction {
        producer_id: value.producer_id,
        previous_producer_id: value.previous_producer_id,
        next_producer_id: value.next_producer_id,
        producer_epoch: value.producer_epoch,
        // The record does not have this epoch, which is kept only in memory.
        last_producer_epoch: NO_PRODUCER_EPOCH,
        timeout_ms: value.transaction_timeout_ms,
        status,
        partitions,
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        client_version: value.client_transaction_version,
    };
    Ok(Entry::Transaction { transactional_id, state: Some(Box::new(state)) })
}
