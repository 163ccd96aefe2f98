//! Reads the records of a batch one by one, with at most one of them in memory, and the type of control batches.

use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{Batch, ControlType, Record, RecordsError};

/// Calls `visit` with each record of `batch` until it returns false.
pub(crate) fn for_each_record(
    batch: &Batch<'_>,
    mut visit: impl FnMut(&Record<'_>) -> bool,
) -> Result<(), RecordsError> {
    if batch.header().codec()? == Codec::None {
        for record in batch.payload(usize::MAX)?.records() {
            if !visit(&record?) {
                break;
            }
        }
        return Ok(());
    }

    let mut stream = batch.stream(i32::MAX as usize)?;
    while let Some(record) = stream.next_record()? {
        if !visit(&record) {
            break;
        }
    }
    Ok(())
}

/// The type of a control batch; none if its record was removed.
pub(super) fn control_type(batch: &Batch<'_>) -> Result<Option<ControlType>, RecordsError> {
    let mut kind = Ok(None);
    for_each_record(batch, |record| {
        kind = ControlType::parse(record.key).map(Some);
        false
    })?;
    kind
}
