//! Snapshots of a partition's producers.
//!
//! ```text
//!  version 2 │ crc 4, of all that follows │ count 4 │ entries of 46: producer 8, epoch 2, last sequence 4,
//!  last offset 8, offset delta 4, timestamp 8, coordinator epoch 4, first offset of the open transaction 8
//! ```

use std::path::Path;

use bytes::Buf;

use super::batches::optional;
use super::{Dump, Failure, read};
use vltava_protocol::wire::records::{checksum, decrement_sequence};

const ENTRY: usize = 46;
const HEAD: usize = 10;

impl Dump<'_> {
    /// Prints the producers of a snapshot. A damaged snapshot is reported, and is no failure of the tool.
    pub(super) fn producer_snapshot(&mut self, file: &Path) -> Result<(), Failure> {
        match entries(&read(file)?) {
            Ok(entries) => {
                for entry in entries.chunks_exact(ENTRY) {
                    writeln!(self.out, "{}", describe(entry))?;
                }
            }
            Err(fault) => {
                self.out.flush()?;
                writeln!(self.err, "{fault}")?;
            }
        }
        Ok(())
    }
}

/// Checks the version and the checksum of a snapshot, and returns the bytes of its entries.
fn entries(mut bytes: &[u8]) -> Result<&[u8], String> {
    if bytes.len() < HEAD {
        return Err("Snapshot failed schema validation: the file is too short".to_owned());
    }
    let version = bytes.get_i16();
    if version != 1 {
        return Err(format!("Snapshot contained an unknown file version {version}"));
    }

    let stored = bytes.get_u32();
    let computed = checksum(bytes);
    if stored != computed {
        return Err(format!(
            "Snapshot is corrupt: it has the checksum {stored}, and its bytes give {computed}"
        ));
    }

    let count = usize::try_from(bytes.get_i32()).unwrap_or(usize::MAX);
    let entries = count.checked_mul(ENTRY).and_then(|length| bytes.get(..length));
    entries
        .ok_or_else(|| format!("Snapshot failed schema validation: no room for {count} producers"))
}

/// Formats one producer's entry of a snapshot as Kafka's tool does.
fn describe(mut entry: &[u8]) -> String {
    let producer = entry.get_i64();
    let epoch = entry.get_i16();
    let last_sequence = entry.get_i32();
    let last_offset = entry.get_i64();
    let offset_delta = entry.get_i32();
    let timestamp = entry.get_i64();
    let coordinator_epoch = entry.get_i32();
    let first_open_offset = entry.get_i64();
    let open_since = optional((first_open_offset >= 0).then_some(first_open_offset));

    let mut line = format!(
        "producerId: {producer} producerEpoch: {epoch} coordinatorEpoch: {coordinator_epoch} currentTxnFirstOffset: \
         {open_since} lastTimestamp: {timestamp}"
    );
    // A producer without a last batch has the last offset -1.
    if last_offset >= 0 {
        // The snapshot stores only the last sequence number of that batch. Count back, with
        // wrap-around.
        let first_sequence = decrement_sequence(last_sequence, offset_delta);
        line += &format!(
            " firstSequence: {first_sequence} lastSequence: {last_sequence} lastOffset: {last_offset} offsetDelta: \
             {offset_delta} timestamp: {timestamp}"
        );
    }
    line
}
