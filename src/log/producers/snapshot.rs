//! `<offset>.snapshot`: the producers at an offset, so that a start need not read the log.
//!
//! ```text
//! version i16 = 1 │ crc-32c u32 of all behind it │ count i32 │ count × 46 bytes:
//! producer id i64 │ epoch i16 │ last sequence i32 │ last offset i64 │ offset delta i32 │ timestamp i64
//! │ coordinator epoch i32 │ first offset of the open transaction i64, or −1
//! ```
//!
//! Kafka writes one entry for a producer, with its newest batch. We write one for each of its last five batches, the
//! newest last. Kafka and earlier releases read that too, and keep the last entry.
//!
//! A torn file is recognized by its crc, and an older snapshot is used instead.

use bytes::{Buf, TryGetError};

use super::entry::{AppendedBatch, ProducerEntry};
use vltava_protocol::wire::records::checksum;
use vltava_runtime::faults;

const VERSION: i16 = 1;
/// The position of the first byte that the snapshot's crc covers.
const ENTRIES_AT: usize = 6;
const ENTRY_SIZE: usize = 46;

/// Encodes the snapshot of these producers, which come with their ids.
pub fn encode<'a>(producers: impl ExactSizeIterator<Item = (i64, &'a ProducerEntry)>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ENTRIES_AT + 4 + producers.len() * ENTRY_SIZE);
    bytes.extend(VERSION.to_be_bytes());
    // The crc and the count are filled in at the end.
    bytes.extend([0; 8]);

    for (id, entry) in producers {
        // A producer without batches still needs an entry, for its epoch and its transaction.
        let no_batch =
            AppendedBatch { last_sequence: -1, last_offset: -1, ..AppendedBatch::default() };
        let (last, earlier) = entry.batches().split_last().unwrap_or((&no_batch, &[]));
        // A deliberate bug, which the simulator must find: only the newest batch is stored.
        let earlier = if faults::is_planted("snapshot-has-one-batch") { &[] } else { earlier };
        // Kafka skips expired entries and keeps the last one that is left. So no earlier entry may
        // be younger than the last, or Kafka could take it for the producer's newest batch.
        let earlier =
            earlier.iter().map(|batch| (batch, batch.timestamp.min(entry.last_timestamp)));

        for (batch, timestamp) in earlier.chain([(last, entry.last_timestamp)]) {
            bytes.extend(id.to_be_bytes());
            bytes.extend(entry.epoch.to_be_bytes());
            bytes.extend(batch.last_sequence.to_be_bytes());
            bytes.extend(batch.last_offset.to_be_bytes());
            bytes.extend(batch.offset_delta.to_be_bytes());
            bytes.extend(timestamp.to_be_bytes());
            bytes.extend(entry.coordinator_epoch.to_be_bytes());
            bytes.extend(entry.txn_first_offset.unwrap_or(-1).to_be_bytes());
        }
    }

    // The division drops the file's header, which is shorter than an entry.
    let count =
        i32::try_from(bytes.len() / ENTRY_SIZE).expect("there is no memory for more entries");
    bytes[ENTRIES_AT..ENTRIES_AT + 4].copy_from_slice(&count.to_be_bytes());
    let crc = checksum(&bytes[ENTRIES_AT..]);
    bytes[2..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Decodes a snapshot into the producers' ids and states. The error describes the damage.
pub fn decode(bytes: &[u8]) -> Result<Vec<(i64, ProducerEntry)>, String> {
    let mut rest = bytes;
    let (Ok(version), Ok(crc)) = (rest.try_get_i16(), rest.try_get_u32()) else {
        return Err("cut short".into());
    };
    if version != VERSION {
        return Err(format!("version {version} is unknown"));
    }
    if checksum(rest) != crc {
        return Err("the crc does not match".into());
    }

    let count =
        rest.try_get_i32().ok().and_then(|count| usize::try_from(count).ok()).ok_or("no count")?;
    if rest.len() != count.saturating_mul(ENTRY_SIZE) {
        return Err(format!("{} bytes for {count} producers", rest.len()));
    }

    let mut producers: Vec<(i64, ProducerEntry)> = Vec::new();
    for chunk in rest.chunks_exact(ENTRY_SIZE) {
        let (id, mut entry) = decode_entry(chunk).map_err(|_| "cut short")?;
        // The entries of one producer follow each other, the newest last. Merge them: the new entry
        // takes over the batches of the previous one.
        if let Some((_, earlier)) = producers.pop_if(|(previous_id, _)| *previous_id == id) {
            entry.remember_earlier(&earlier);
        }
        producers.push((id, entry));
    }
    Ok(producers)
}

/// Decodes one entry: a producer's id, and its state with at most one batch.
fn decode_entry(mut fields: &[u8]) -> Result<(i64, ProducerEntry), TryGetError> {
    let id = fields.try_get_i64()?;
    let mut entry = ProducerEntry::default();
    entry.epoch = fields.try_get_i16()?;
    let last_sequence = fields.try_get_i32()?;
    let last_offset = fields.try_get_i64()?;
    let offset_delta = fields.try_get_i32()?;
    entry.last_timestamp = fields.try_get_i64()?;
    entry.coordinator_epoch = fields.try_get_i32()?;
    let txn_first_offset = fields.try_get_i64()?;
    entry.txn_first_offset = (txn_first_offset >= 0).then_some(txn_first_offset);
    if last_offset >= 0 {
        entry.remember(AppendedBatch {
            last_sequence,
            last_offset,
            offset_delta,
            timestamp: entry.last_timestamp,
        });
        entry.may_lack_batches = true;
    }
    Ok((id, entry))
}
