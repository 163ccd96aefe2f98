//! Encodes and decodes the batches of the metadata log. Never touches a file.
//!
//! A batch is atomic: it is committed, delivered and replayed as a whole. A change that must be atomic and is too large
//! for one batch goes between `BeginTransactionRecord` and `EndTransactionRecord` (KIP-868), which `metadata::loader`
//! handles.

use bytes::Bytes;

use crate::control::Control;
use crate::events::{CommittedBatch, VersionedRecord};
use vltava_metadata::snapshot::BATCH_UNPACKED_MAX;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::wire::codec::EncodeError;
use vltava_protocol::wire::records::{Batch, BatchBuilder, split};
use vltava_protocol::wire::stored::metadata::MetadataRecord;

/// Encodes records in the log's format. Error: a record has a field that its version cannot hold.
pub(crate) fn encode_records(records: &[VersionedRecord]) -> Result<Vec<Bytes>, EncodeError> {
    records.iter().map(|(record, version)| record.encode(*version)).collect()
}

/// Encodes records as one batch with the base offset `first`.
pub(crate) fn encode(first: Offset, epoch: LeaderEpoch, now: Millis, records: &[Bytes]) -> Bytes {
    let mut batch = BatchBuilder::new().base_offset(first).partition_leader_epoch(epoch);
    for record in records {
        batch.append(now, None, Some(record));
    }
    batch.build()
}

/// A decoded batch of the metadata log.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Decoded {
    /// The batch's metadata records, for subscribers.
    pub batch: CommittedBatch,
    /// The batch's control records, for the quorum itself.
    pub control: Vec<Control>,
}

fn corrupt(offset: Offset, error: &dyn std::fmt::Display) -> Error {
    Error::Corrupt(format!("metadata log: batch at offset {offset}: {error}"))
}

/// Decodes the records of one batch: either metadata records, or the quorum's own control records.
/// The caller has checked the batch's checksum.
fn decode_batch(batch: &Batch<'_>) -> Result<Decoded, Error> {
    let header = *batch.header();
    let offset = header.base_offset;
    let mut decoded = Decoded {
        batch: CommittedBatch {
            first: offset,
            last: header.last_offset(),
            epoch: header.partition_leader_epoch,
            timestamp: header.max_timestamp,
            bytes: header.size_in_bytes(),
            records: Vec::new(),
        },
        control: Vec::new(),
    };

    let payload = batch.payload(BATCH_UNPACKED_MAX).map_err(|error| corrupt(offset, &error))?;
    for record in payload.records() {
        let record = record.map_err(|error| corrupt(offset, &error))?;
        if header.is_control() {
            decoded.control.push(Control::decode(record.key, record.value)?);
        } else {
            let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
            let record = MetadataRecord::decode(value).map_err(|error| corrupt(offset, &error))?;
            decoded.batch.records.push(record);
        }
    }
    Ok(decoded)
}

/// The whole batches in `bytes`, decoded one by one; an incomplete one at the end is left out.
///
/// Errors: bytes that are no batch, a wrong checksum, a record of an unknown type or version.
pub(crate) fn decode(bytes: &[u8]) -> impl Iterator<Item = Result<Decoded, Error>> {
    split(bytes).map(|batch| {
        let batch = batch.map_err(|error| corrupt(-1, &error))?;
        batch.check_crc().map_err(|error| corrupt(batch.header().base_offset, &error))?;
        decode_batch(&batch)
    })
}

/// The control records among the whole batches in `bytes`, by offset. Other batches are not decoded.
///
/// Errors: bytes that are no batch, and as for [`decode`].
pub(crate) fn control(bytes: &[u8]) -> Result<Vec<(Offset, Control)>, Error> {
    let mut records = Vec::new();
    for batch in split(bytes) {
        let batch = batch.map_err(|error| corrupt(-1, &error))?;
        if !batch.header().is_control() {
            continue;
        }
        batch.check_crc().map_err(|error| corrupt(batch.header().base_offset, &error))?;
        let decoded = decode_batch(&batch)?;
        records.extend((decoded.batch.first..).zip(decoded.control));
    }
    Ok(records)
}

/// The epoch, first and last offset of each whole batch in `bytes`.
///
/// Errors: bytes that are no batch, a wrong checksum.
pub(crate) fn outline(bytes: &[u8]) -> Result<Vec<(LeaderEpoch, Offset, Offset)>, Error> {
    split(bytes)
        .map(|batch| {
            let batch = batch.map_err(|error| corrupt(-1, &error))?;
            let header = batch.header();
            batch.check_crc().map_err(|error| corrupt(header.base_offset, &error))?;
            Ok((header.partition_leader_epoch, header.base_offset, header.last_offset()))
        })
        .collect()
}
