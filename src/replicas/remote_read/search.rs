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
/// not. It may be above the high watermark. `local_error_code` gives the code for an error in a local segment.
pub async fn first_since(
    table: &PartitionTable,
    (replica, view): (&Arc<Replica>, &Arc<PartitionView>),
    timestamp: Millis,
    local_error_code: impl Fn(&SearchError) -> ErrorCode,
) -> Result<Option<TimedOffset>, ErrorCode> {
    // All records below this offset are older than `timestamp`.
    let mut searched_to = 0;
    loop {
        // Search the remote segments one by one, until the search has reached the local log.
        searched_to = view.log_start_offset().max(searched_to);
        if searched_to < view.local_start_offset() && replica.is_tiered() {
            let remote = Remote::new(table, replica, view)?;
            match remote.search_and_advance(timestamp, &mut searched_to).await {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                // The remote segment was deleted during the search.
                Err(_) if searched_to < view.log_start_offset() => {}
                Err(error) => return Err(remote.error_code(searched_to, &error)),
            }
            continue;
        }

        let local = view.clone();
        let found = replica.device().run(move || local.offset_for_timestamp(timestamp)).await?;
        // A local segment may have been deleted during the search. Its records are then only in a
        // remote segment, which has not been searched yet.
        let has_missed_records = replica.is_tiered()
            && searched_to.max(view.log_start_offset()) < view.local_start_offset();
        if has_missed_records {
            continue;
        }

        return match found.map_err(|error| local_error_code(&error))? {
            // The log of a diskless topic has only the batch's header. Its records are in a store.
            Some(batch) if replica.is_diskless() => {
                let diskless = table.diskless().ok_or(ErrorCode::KafkaStorageError)?;
                diskless.find_record(view, batch, timestamp).await
            }
            found => Ok(found),
        };
    }
}

impl Remote {
    /// Searches the first remote segment from `searched_to` on whose newest record is not older than
    /// `timestamp`. Returns `None` if that has no match, or if there is no such segment. Advances
    /// `searched_to` past the records that were ruled out, and the caller goes on from there.
    async fn search_and_advance(
        &self,
        timestamp: Millis,
        searched_to: &mut Offset,
    ) -> Result<Option<TimedOffset>, Error> {
        let local_start = self.view.local_start_offset();
        // The highest remote offset is unknown until the remote log metadata is loaded. The log may
        // lack old leader epochs until then, and a search would skip their segments.
        if self.view.highest_remote_offset().is_none() && self.piece(*searched_to).is_err() {
            return Err(not_ready());
        }

        let segments = self.copies()?;
        let epochs = self.view.epochs();
        // `chain` yields the remote segments that match the log's leader epochs, in offset order. A
        // piece is the part of such a segment that belongs to this log's history.
        let found = segments
            .chain(*searched_to, &epochs)
            .take_while(|(_, offsets)| offsets.start < local_start)
            .find(|(segment, _)| segment.max_timestamp >= timestamp)
            .map(|(segment, offsets)| (Piece::new(&segments, segment, offsets.end), offsets.start));
        let Some((piece, piece_start)) = found else {
            *searched_to = local_start.max(*searched_to);
            return Ok(None);
        };

        *searched_to = piece_start.max(*searched_to);
        if let Some(record) = self.search_piece(&piece, timestamp, *searched_to).await? {
            return Ok(Some(record));
        }
        // Always advance, so that the caller's loop ends.
        *searched_to = piece.until.max(*searched_to + 1);
        Ok(None)
    }

    /// Returns the first record of `piece`, from the offset `start` on, that is not older than
    /// `timestamp`.
    async fn search_piece(
        &self,
        piece: &Piece,
        timestamp: Millis,
        start: Offset,
    ) -> Result<Option<TimedOffset>, Error> {
        // The time index only tells where to begin. An entry beyond the segment is ignored.
        let index = self.index(piece, IndexKind::Time).await?;
        let relative_offset =
            run_blocking(move || Ok(offset_before_time(&index, timestamp))).await?;
        let indexed = piece.offsets.start + Offset::from(relative_offset);
        let mut from = if piece.offsets.end > indexed { indexed.max(start) } else { start };

        // From `until` on, the segment may have other records than this log.
        while from < piece.until {
            let batches = self.batches_in(piece, (from, piece.until), STEP_BYTES).await?;
            let Some(last) = split(&batches).flatten().last() else { break };
            let next_offset = last.header().next_offset();
            let record = run_blocking(move || first_since_in(&batches, timestamp, from)).await?;
            if record.is_some() {
                return Ok(record);
            }
            from = next_offset;
        }
        Ok(None)
    }

    /// The newest timestamp in the remote segment with `offset`, by the metadata alone.
    pub fn newest_timestamp_at(&self, offset: Offset) -> Option<Millis> {
        let segments = self.copies().ok()?;
        segments.at(offset, &self.view.epochs()).map(|segment| segment.max_timestamp)
    }
}
