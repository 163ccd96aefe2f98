//! The records that clients write, and those in the response to a fetch. Records of aborted transactions are left out
//! where the request asked for committed ones.

use std::collections::BTreeSet;

use bytes::Bytes;

use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::messages::fetch::PartitionData;
use vltava_protocol::wire::records::{BatchBuilder, split};

/// Encodes one batch. `producer` is the producer's id, its epoch and the batch's first sequence
/// number. `now` must be the current time: brokers forget producers whose records are old. Each
/// record has `key`, which nobody reads.
pub(super) fn write(
    key: &[u8],
    values: impl IntoIterator<Item = impl AsRef<[u8]>>,
    producer: (i64, i16, i32),
    is_transactional: bool,
    now: Millis,
) -> Bytes {
    let (id, epoch, sequence) = producer;
    let mut batch =
        BatchBuilder::new().producer(id, epoch, sequence).transactional(is_transactional);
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
        .map(|transaction| (transaction.first_offset, transaction.producer_id))
        .collect();
    parse(partition.records.as_deref().unwrap_or_default(), aborted, from)
}

/// Decodes `batches` as a consumer does. Returns the offset and value of each record from the
/// offset `from` on, and the offset to continue with. `aborted` has the first offset and the
/// producer of each aborted transaction, whose records are left out.
///
/// # Errors
/// The bytes are not valid records.
pub(crate) fn parse(
    batches: &[u8],
    mut aborted: Vec<(Offset, i64)>,
    from: Offset,
) -> Result<(Vec<(Offset, String)>, Offset), String> {
    aborted.sort_unstable();
    let mut upcoming_aborts = aborted.into_iter().peekable();
    // The producers that are within an aborted transaction at the current batch.
    let mut aborting = BTreeSet::new();
    let mut records = Vec::new();
    let mut next = from;
    for batch in split(batches) {
        let batch = batch.map_err(|error| error.to_string())?;
        batch.check_crc().map_err(|error| error.to_string())?;
        let header = batch.header();

        while let Some((_, producer)) =
            upcoming_aborts.next_if(|(first, _)| *first <= header.last_offset())
        {
            aborting.insert(producer);
        }
        next = next.max(header.next_offset());
        if header.is_control() {
            // A marker ends the transaction of its producer.
            aborting.remove(&header.producer_id);
            continue;
        }
        if header.is_transactional() && aborting.contains(&header.producer_id) {
            continue;
        }

        let bytes_max = 1 << 20;
        let payload = batch.payload(bytes_max).map_err(|error| error.to_string())?;
        for record in payload.records() {
            let record = record.map_err(|error| error.to_string())?;
            let value = String::from_utf8_lossy(record.value.unwrap_or_default());
            if record.offset >= from {
                records.push((record.offset, value.into_owned()));
            }
        }
    }
    Ok((records, next))
}
