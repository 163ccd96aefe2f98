//! Decides which part of a batch is kept: all of it unchanged, some records under the old header, or the header alone.
//!
//! If all records stay, the batch is copied byte for byte, so a clean log costs no compression. Otherwise it is built
//! again under the old header: the same first and last offset, the same producer, the same last sequence number,
//! another crc.

use bytes::Bytes;

use super::offset_map::OffsetMap;
use super::records::for_each_record;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::compression::Compression;
use vltava_protocol::wire::records::{
    Batch, BatchBuilder, BatchHeader, Record, RecordsError, empty_batch,
};

/// The result for one batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kept {
    /// The batch is kept as it is.
    Whole,
    /// A rebuilt batch that replaces the original.
    Rebuilt(Bytes),
    /// The batch is dropped.
    Nothing,
}

/// The cleaner's decisions for a batch as a whole, before its records are read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Verdict {
    /// Whether all records of the batch are removed.
    pub(super) discard: bool,
    /// Whether the header stays even without records: for its producer's sequence numbers, or as
    /// the end of a segment.
    pub(super) keep_header: bool,
    /// Whether the batch is the marker of a transaction with no records left, so its delete horizon starts now.
    pub(super) is_idle_marker: bool,
    /// Whether the batch's delete horizon has passed, so that its tombstones are removed.
    pub(super) expired: bool,
}

impl Verdict {
    /// What is kept of a batch that loses all its records.
    fn without_records(self, header: &BatchHeader) -> Kept {
        if self.keep_header { Kept::Rebuilt(empty_batch(header)) } else { Kept::Nothing }
    }
}

/// The rules for keeping records, for all batches of one compaction run.
pub(super) struct Rules<'a> {
    pub(super) map: &'a OffsetMap,
    pub(super) now: Millis,
    pub(super) delete_retention_ms: Millis,
}

impl Rules<'_> {
    /// Whether a data record is kept. `expired` says that the delete horizon of its batch has passed.
    fn keeps(&self, record: &Record<'_>, expired: bool) -> bool {
        // The offset map filled up before this offset, so later records of the key are not known.
        if record.offset > self.map.latest() {
            return true;
        }
        // A record without a key is from before the topic was compacted, and nothing replaces it.
        let Some(key) = record.key else { return true };
        // A key with no record in the dirty range is not in the offset map, and its record stays.
        let is_latest = self.map.get(key).is_none_or(|latest| record.offset >= latest);
        is_latest && (record.value.is_some() || !expired)
    }

    /// Decides how much of a batch the compaction keeps. A first pass counts the records that stay.
    /// The batch is rebuilt in a second pass only if it loses records or gets a delete horizon.
    ///
    /// `verdict` has what the cleaner has decided from the batch's header: whether all records are
    /// discarded, whether the header stays even then, and whether the delete horizon has passed.
    ///
    /// The delete horizon is the time from which the batch's tombstones or its transaction marker
    /// may be removed: `delete.retention.ms` after the first compaction that finds them.
    pub(super) fn filter(&self, batch: &Batch<'_>, verdict: Verdict) -> Result<Kept, RecordsError> {
        let header = batch.header();
        if verdict.discard {
            return Ok(verdict.without_records(header));
        }

        // A transaction marker is never removed here, only through `verdict.discard`.
        let survives =
            |record: &Record<'_>| header.is_control() || self.keeps(record, verdict.expired);
        let mut kept_count = 0;
        let mut record_count = 0;
        let mut has_tombstones = false;
        for_each_record(batch, |record| {
            record_count += 1;
            if survives(record) {
                kept_count += 1;
                has_tombstones |= record.key.is_some() && record.value.is_none();
            }
            true
        })?;
        if kept_count == 0 {
            return Ok(verdict.without_records(header));
        }

        // The first compaction that finds tombstones in the batch sets its delete horizon, and
        // later ones keep that value. A marker gets its horizon once it is *idle*, which means that
        // no record of its transaction is left.
        let starts_horizon =
            (has_tombstones || verdict.is_idle_marker) && !header.has_delete_horizon();
        if kept_count == record_count && !starts_horizon {
            return Ok(Kept::Whole);
        }

        let horizon = if starts_horizon {
            Some(self.now.saturating_add(self.delete_retention_ms))
        } else {
            header.delete_horizon_ms()
        };
        let mut builder = BatchBuilder::like(header, Compression::from(header.codec()?))
            .delete_horizon(horizon)
            .last_offset(header.last_offset());
        for_each_record(batch, |record| {
            if survives(record) {
                builder.append_record(record);
            }
            true
        })?;
        Ok(Kept::Rebuilt(builder.build()))
    }
}
