//! Finds the first record that is not older than a time: in the remote segments, then in the local segments.
//!
//! The metadata has the newest timestamp of each remote segment, so most searches read one remote segment, from where
//! its time index says.

use std::sync::Arc;

use super::{Piece, Remote, not_ready, run_blocking};
use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use vltava_log::copy::{first_since_in, offset_before_time};
use vltava_log::lookup::{SearchError, TimedOffset};
use vltava_log::view::PartitionView;
use vltava_objects::archive::IndexKind;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::split;

/// Bytes of batches that are searched at once.
const STEP_BYTES: usize = 1 << 20;

/// The first record of a partition that is not older than `timestamp`, whether the partition has remote segments or
/// not. It may be above the high watermark. `failed` gives the code for an error in a local segment.
pub async fn first_since(
    table: &PartitionTable,
    (replica, view): (&Arc<Replica>, &Arc<PartitionView>),
    timestamp: Millis,
    failed: impl Fn(&SearchError) -> ErrorCode,
) -> Result<Option<TimedOffset>, ErrorCode> {
    // All records below this offset are older than `timestamp`.
    let mut next = 0;
    loop {
        // Search the remote segments one by one, until `next` has reached the local log.
        next = view.log_start_offset().max(next);
        if next < view.local_start_offset() && replica.is_tiered() {
            let remote = Remote::new(table, replica, view)?;
            match remote.search(timestamp, &mut next).await {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                // The remote segment was deleted during the search.
                Err(_) if next < view.log_start_offset() => {}
                Err(error) => return Err(remote.error_code(next, &error)),
            }
            continue;
        }

        let local = view.clone();
        let found = replica.device().run(move || local.offset_for_timestamp(timestamp)).await?;
        // Trust the local result only if no local segment was deleted during the search.
        if !replica.is_tiered() || next.max(view.log_start_offset()) >= view.local_start_offset() {
            return match found.map_err(|error| failed(&error))? {
                // The log of a diskless topic has only the batch's header. Its records are in a
                // store.
                Some(batch) if replica.is_diskless() => {
                    let diskless = table.diskless().ok_or(ErrorCode::KafkaStorageError)?;
                    diskless.find_record(view, batch, timestamp).await
                }
                found => Ok(found),
            };
        }
    }
}

impl Remote {
    /// Searches the first remote segment from `next` on whose newest record is not older than
    /// `timestamp`. Returns `None` if that has no match, or if there is no such segment. `next` is
    /// then past the records that were ruled out, and the caller goes on from there.
    async fn search(
        &self,
        timestamp: Millis,
        next: &mut Offset,
    ) -> Result<Option<TimedOffset>, Error> {
        let local_start = self.view.local_start_offset();
        // The highest remote offset is unknown until the remote log metadata is loaded. The log may
        // lack old leader epochs until then, and a search would skip their segments.
        if self.view.highest_remote_offset().is_none() && self.piece(*next).is_err() {
            return Err(not_ready());
        }

        let segments = self.copies()?;
        let epochs = self.view.epochs();
        // `chain` yields the remote segments that match the log's leader epochs, in offset order. A
        // piece is the part of such a segment that belongs to this log's history.
        let found = segments
            .chain(*next, &epochs)
            .take_while(|(_, offsets)| offsets.start < local_start)
            .find(|(segment, _)| segment.max_timestamp >= timestamp)
            .map(|(segment, offsets)| (Piece::new(&segments, segment, offsets.end), offsets.start));
        let Some((piece, first)) = found else {
            *next = local_start.max(*next);
            return Ok(None);
        };

        *next = first.max(*next);
        // The time index only tells where to begin. An entry beyond the segment is ignored.
        let index = self.index(&piece, IndexKind::Time).await?;
        let relative_offset =
            run_blocking(move || Ok(offset_before_time(&index, timestamp))).await?;
        let indexed = piece.offsets.start + Offset::from(relative_offset);
        let mut from = if indexed < piece.offsets.end { indexed.max(*next) } else { *next };

        while from < piece.until {
            let batches = self.batches_in(&piece, (from, piece.until), STEP_BYTES).await?;
            let Some(last) = split(&batches).flatten().last() else { break };
            let next_offset = last.header().next_offset();
            let record = run_blocking(move || first_since_in(&batches, timestamp, from)).await?;
            if record.is_some() {
                return Ok(record);
            }
            from = next_offset;
        }
        // Always advance, so that the caller's loop ends.
        *next = piece.until.max(*next + 1);
        Ok(None)
    }

    /// The newest timestamp in the remote segment with `offset`, by the metadata alone.
    pub fn newest_timestamp_at(&self, offset: Offset) -> Option<Millis> {
        let segments = self.copies().ok()?;
        segments.at(offset, &self.view.epochs()).map(|segment| segment.max_timestamp)
    }
}
