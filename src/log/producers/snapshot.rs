//! `<offset>.snapshot`: the producers at an offset, so that a start need not read the log.
//!
//! ```text
//! version i16 = 1 │ crc-32c u32 of all behind it │ count i32 │ count × 46 bytes:
//! producer id i64 │ epoch i16 │ last sequence i32 │ last offset i64 │ offset delta i32 │ timestamp i64
//! │ coordinator epoch i32 │ first offset of the open transaction i64, or −1
//! ```
//!
//! Only the newest batch of each producer is kept. A torn file is recognized by its crc, and an older snapshot is used
//! instead.

use bytes::{Buf, TryGetError};

use super::entry::{AppendedBatch, ProducerEntry};
use vltava_protocol::wire::records::checksum;

const VERSION: i16 = 1;
/// The position of the first byte that the snapshot's crc covers.
const ENTRIES_AT: usize = 6;
const ENTRY_SIZE: usize = 46;

/// Encodes these producers.
pub fn encode<'a>(producers: impl ExactSizeIterator<Item = (i64, &'a ProducerEntry)>) -> Vec<u8> {
    let count = i32::try_from(producers.len()).expect("there is no memory for more producers");
    let mut bytes = Vec::with_capacity(ENTRIES_AT + 4 + producers.len() * ENTRY_SIZE);
    bytes.extend(VERSION.to_be_bytes());
    bytes.extend([0; 4]);
    bytes.extend(count.to_be_bytes());
    for (id, entry) in producers {
        let none = AppendedBatch { last_sequence: -1, last_offset: -1, ..AppendedBatch::default() };
        let last = entry.last_batch().unwrap_or(&none);
        bytes.extend(id.to_be_bytes());
        bytes.extend(entry.epoch.to_be_bytes());
        bytes.extend(last.last_sequence.to_be_bytes());
        bytes.extend(last.last_offset.to_be_bytes());
        bytes.extend(last.offset_delta.to_be_bytes());
        bytes.extend(entry.last_timestamp.to_be_bytes());
        bytes.extend(entry.coordinator_epoch.to_be_bytes());
        bytes.extend(entry.txn_first_offset.unwrap_or(-1).to_be_bytes());
    }
    let crc = checksum(&bytes[ENTRIES_AT..]);
    bytes[2..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Decodes a snapshot. Error: a description of the damage.
pub fn decode(bytes: &[u8]) -> Result<Vec<(i64, ProducerEntry)>, String> {
    let mut head = bytes;
    let (Ok(version), Ok(crc)) = (head.try_get_i16(), head.try_get_u32()) else {
        return Err("cut short".into());
    };
    if version != VERSION {
        return Err(format!("version {version} is unknown"));
    }
    if checksum(head) != crc {
        return Err("the crc does not match".into());
    }
    let count =
        head.try_get_i32().ok().and_then(|count| usize::try_from(count).ok()).ok_or("no count")?;
    if head.len() != count.saturating_mul(ENTRY_SIZE) {
        return Err(format!("{} bytes for {count} producers", head.len()));
    }
    head.chunks_exact(ENTRY_SIZE)
        .map(|chunk| entry(chunk).map_err(|_| "cut short".into()))
        .collect()
}

fn entry(mut fields: &[u8]) -> Result<(i64, ProducerEntry), TryGetError> {
    let id = fields.try_get_i64()?;
    let mut entry = ProducerEntry::default();
    entry.epoch = fields.try_get_i16()?;
    let (last_sequence, last_offset, offset_delta) =
        (fields.try_get_i32()?, fields.try_get_i64()?, fields.try_get_i32()?);
    entry.last_timestamp = fields.try_get_i64()?;
    entry.coordinator_epoch = fields.try_get_i32()?;
    entry.txn_first_offset = Some(fields.try_get_i64()?).filter(|offset| *offset >= 0);
    if last_offset >= 0 {
        entry.remember(AppendedBatch {
            last_sequence,
            last_offset,
            offset_delta,
            timestamp: entry.last_timestamp,
        });
    }
    Ok((id, entry))
}
