//! The records that clients write, and those in the response to a fetch. Records of aborted transactions are left out
//! where the request asked for committed ones.

use std::collections::BTreeSet;

use bytes::Bytes;

use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::fetch::PartitionData;
use vltava_protocol::wire::records::{BatchBuilder, split};

/// Encodes one batch, with the current time: brokers forget producers whose records are old. Each record has `key`,
/// which nobody reads.
pub(super) fn write(
    key: &[u8],
    values: impl IntoIterator<Item = impl AsRef<[u8]>>,
    (id, epoch, sequence): (i64, i16, i32),
    is_transactional: bool,
    now: Millis,
) -> Bytes {
    let mut batch = BatchBuilder::new().producer(id, epoch, sequence);
    batch = batch.transactional(is_transactional);
    for value in values {
        batch.append(now, Some(key), Some(value.as_ref()));
    }
    batch.build()
}

/// The first offset of the last batch in a response.
pub(super) fn last_batch(partition: &PartitionData) -> Option<Offset> {
    let batches = split(partition.records.as_deref()?).map_while(Result::ok);
    batches.last().map(|batch| batch.header().base_offset)
}

/// The records from `from` on, and the offset to continue with.
///
/// # Errors
/// The bytes are not valid records.
pub(crate) fn read(
    partition: &PartitionData,
    from: Offset,
) -> Result<(Vec<(Offset, String)>, Offset), String> {
    let aborted = partition
        .aborted_transactions
        .iter()
        .flatten()
        .map(|one| (one.first_offset, one.producer_id))
        .collect();
    parse(partition.records.as_deref().unwrap_or_default(), aborted, from)
}

/// Like `read`, for bare batches. `begun` has the first offset and the producer of each aborted transaction.
///
/// # Errors
/// The bytes are not valid records.
pub(crate) fn parse(
    batches: &[u8],
    mut begun: Vec<(Offset, i64)>,
    from: Offset,
) -> Result<(Vec<(Offset, String)>, Offset), String> {
    begun.sort_unstable();
    let mut begun = begun.into_iter().peekable();
    let mut aborted = BTreeSet::new();
    let mut found = Vec::new();
    let mut next = from;
    for batch in split(batches) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let header = batch.header();
        while let Some((_, producer)) = begun.next_if(|(first, _)| *first <= header.last_offset()) {
            aborted.insert(producer);
        }
        next = next.max(header.next_offset());
        if header.is_control() {
            // A marker ends the transaction of its producer.
            aborted.remove(&header.producer_id);
            continue;
        }
        if header.is_transactional() && aborted.contains(&header.producer_id) {
            continue;
        }
        let payload = batch.payload(1 << 20).map_err(|error| error.to_string())?;
        for record in payload.records() {
            let record = record.map_err(|error| error.to_string())?;
            let value = String::from_utf8_lossy(record.value.unwrap_or_default());
            if record.offset >= from {
                found.push((record.offset, value.into_owned()));
            }
        }
    }
    Ok((found, next))
}
