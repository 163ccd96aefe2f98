//! The values that handlers of requests pass to a share partition.

use vltava_protocol::types::Offset;
use vltava_protocol::wire::messages::{share_acknowledge, share_fetch};

/// A record batch that was read from the log for a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchedBatch {
    /// The offset of the batch's first record.
    pub base: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// Whether the batch is skipped: its transaction was aborted, and the group reads only committed records.
    pub is_aborted: bool,
}

/// The start offset and the limits of one acquisition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireLimits {
    /// The offset at which the batches were read.
    pub from: Offset,
    /// The most records. Whole batches may exceed it, unless `is_strict` is set.
    pub records_max: usize,
    /// The member's preferred number of records in one range of the response.
    pub batch_size: usize,
    /// Whether `records_max` is an exact limit (KIP-1206).
    pub is_strict: bool,
}

/// A member's acknowledgement of a range of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    pub first: Offset,
    pub last: Offset,
    /// One type for all records, or one for each: gap 0, accept 1, release 2, reject 3, renew 4.
    pub types: Vec<i8>,
}

impl From<share_fetch::AcknowledgementBatch> for AcknowledgementBatch {
    fn from(batch: share_fetch::AcknowledgementBatch) -> Self {
        Self { first: batch.first_offset, last: batch.last_offset, types: batch.acknowledge_types }
    }
}

impl From<share_acknowledge::AcknowledgementBatch> for AcknowledgementBatch {
    fn from(batch: share_acknowledge::AcknowledgementBatch) -> Self {
        Self { first: batch.first_offset, last: batch.last_offset, types: batch.acknowledge_types }
    }
}
