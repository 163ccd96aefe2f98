//! The keys and values of `__share_group_state`, as Kafka writes them.
//!
//! ```text
//! key    i16 0 (snapshot) or 1 (update) │ group │ topic id │ partition
//! value  i16 version │ epochs │ start offset │ batches │ tagged: how many records are done
//! ```
//!
//! A snapshot without a value deletes the partition's state.

use super::batches::Batch;
use super::state::{SharePartition, Snapshot, Update};
use vltava_coordinator::StoredRecord;
use vltava_protocol::wire::codec::{DecodeError, EncodeError};
use vltava_protocol::wire::stored::share::{
    ShareKey, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, ShareValue,
    StateBatch,
};

/// The type of a snapshot's key.
const SNAPSHOT: i16 = 0;
/// The type of an update's key.
const UPDATE: i16 = 1;

/// The content of one record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// A share partition's whole state; none for a tombstone.
    Snapshot(SharePartition, Option<Snapshot>),
    /// An incremental change of a share partition's state.
    Update(SharePartition, Update),
    /// A type of record that Kafka 4.4 does not know.
    Unknown,
}

/// The record of a partition's whole state.
pub(super) fn snapshot(of: &SharePartition, state: &Snapshot) -> Result<StoredRecord, EncodeError> {
    let value = ShareSnapshotValue {
        snapshot_epoch: state.snapshot_epoch,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start_offset,
        create_timestamp: state.created_ms,
        write_timestamp: state.written_ms,
        state_batches: state.batches.iter().map(stored).collect(),
        delivery_complete_count: state.complete_count,
        ..Default::default()
    };
    let value = ShareValue::ShareSnapshot(value).encode(0)?;
    Ok(StoredRecord { key: snapshot_key(of)?, value: Some(value) })
}

/// The record that deletes a partition's state.
pub(super) fn tombstone(of: &SharePartition) -> Result<StoredRecord, EncodeError> {
    Ok(StoredRecord { key: snapshot_key(of)?, value: None })
}

/// The record of a change.
pub(super) fn update(of: &SharePartition, update: &Update) -> Result<StoredRecord, EncodeError> {
    let key = ShareUpdateKey {
        group_id: of.group_id.to_string(),
        topic_id: of.topic_id,
        partition: of.partition,
        ..Default::default()
    };
    let value = ShareUpdateValue {
        snapshot_epoch: update.snapshot_epoch,
        leader_epoch: update.leader_epoch,
        start_offset: update.start_offset,
        state_batches: update.batches.iter().map(stored).collect(),
        delivery_complete_count: update.complete_count,
        ..Default::default()
    };
    let value = ShareValue::ShareUpdate(value).encode(0)?;
    Ok(StoredRecord { key: ShareKey::ShareUpdate(key).encode()?, value: Some(value) })
}

fn snapshot_key(of: &SharePartition) -> Result<bytes::Bytes, EncodeError> {
    let key = ShareSnapshotKey {
        group_id: of.group_id.to_string(),
        topic_id: of.topic_id,
        partition: of.partition,
        ..Default::default()
    };
    ShareKey::ShareSnapshot(key).encode()
}

fn stored(batch: &Batch) -> StateBatch {
    StateBatch {
        first_offset: batch.first,
        last_offset: batch.last,
        delivery_state: batch.state,
        delivery_count: batch.count,
        ..Default::default()
    }
}

fn batches(stored: &[StateBatch]) -> Vec<Batch> {
    let batch = |one: &StateBatch| Batch {
        first: one.first_offset,
        last: one.last_offset,
        state: one.delivery_state,
        count: one.delivery_count,
    };
    stored.iter().map(batch).collect()
}

/// Reads a record.
pub(super) fn parse(record: &StoredRecord) -> Result<Entry, DecodeError> {
    let kind = record.key.first_chunk().map(|kind| i16::from_be_bytes(*kind));
    if !matches!(kind, Some(SNAPSHOT | UPDATE)) {
        return Ok(Entry::Unknown);
    }
    let value = record.value.clone();
    match ShareKey::decode(record.key.clone())? {
        ShareKey::ShareSnapshot(key) => {
            let topic_id = key.topic_id;
            let partition = key.partition;
            let of = SharePartition { topic_id, partition, group_id: key.group_id.into() };
            let Some(value) = value else { return Ok(Entry::Snapshot(of, None)) };
            match ShareValue::decode(SNAPSHOT, value)? {
                ShareValue::ShareSnapshot(value) => Ok(Entry::Snapshot(of, Some(whole(&value)))),
                ShareValue::ShareUpdate(_) => Ok(Entry::Unknown),
            }
        }
        ShareKey::ShareUpdate(key) => {
            let topic_id = key.topic_id;
            let partition = key.partition;
            let of = SharePartition { topic_id, partition, group_id: key.group_id.into() };
            let value = value.map(|value| ShareValue::decode(UPDATE, value)).transpose()?;
            match value {
                Some(ShareValue::ShareUpdate(value)) => Ok(Entry::Update(of, change(&value))),
                _ => Ok(Entry::Unknown),
            }
        }
    }
}

fn whole(value: &ShareSnapshotValue) -> Snapshot {
    Snapshot {
        snapshot_epoch: value.snapshot_epoch,
        state_epoch: value.state_epoch,
        leader_epoch: value.leader_epoch,
        start_offset: value.start_offset,
        complete_count: value.delivery_complete_count,
        batches: batches(&value.state_batches),
        created_ms: value.create_timestamp,
        written_ms: value.write_timestamp,
    }
}

fn change(value: &ShareUpdateValue) -> Update {
    Update {
        snapshot_epoch: value.snapshot_epoch,
        leader_epoch: value.leader_epoch,
        start_offset: value.start_offset,
        complete_count: value.delivery_complete_count,
        batches: batches(&value.state_batches),
    }
}
