//! Finds *holes*: offsets between two segments for which the log has no records, as when somebody
//! has removed a segment file from its middle.
//!
//! Opening a log does not look for holes, because that would read every segment. A reader looks
//! when it reaches the end of a segment, and the upkeep looks at the other segments. Compaction
//! leaves holes too, so the caller asks only about logs that were never compacted.

use std::ops::Range;
use std::sync::Arc;

use super::PartitionView;
use crate::segment::Segment;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;

impl PartitionView {
    /// Whether a read of `offsets` has reached the end of a closed segment.
    pub fn has_passed_segment(&self, offsets: &Range<Offset>) -> bool {
        let segments = self.segments.load();
        let is_in_active = segments.last().is_none_or(|last| last.base_offset() <= offsets.start);
        !is_in_active && passed(&segments, offsets).next().is_some()
    }

    /// Whether a read of `offsets` has reached the end of a segment that is not checked yet. Only
    /// then does [`PartitionView::check_ends`] have work.
    pub fn has_unchecked_end(&self, offsets: &Range<Offset>) -> bool {
        let segments = self.segments.load();
        passed(&segments, offsets).any(|(segment, _)| segment.findings.records_end().is_none())
    }

    /// Finds out where the records end in the segments whose ends a read of `offsets` has reached.
    /// Reads the disk.
    pub fn check_ends(&self, offsets: &Range<Offset>) -> Result<(), Error> {
        for (segment, next_base) in passed(&self.segments(), offsets) {
            if segment.findings.records_end().is_some() {
                continue;
            }
            let end = match records_end(segment, next_base) {
                // Readers do not get past damage, and report it themselves.
                Err(Error::Corrupt(_)) => next_base,
                end => end?,
            };
            segment.findings.set_records_end(end);
        }
        Ok(())
    }

    /// The first hole that a read of `offsets` has passed, among the segments that are checked.
    pub fn hole_in(&self, offsets: &Range<Offset>) -> Option<Range<Offset>> {
        let segments = self.segments.load();
        passed(&segments, offsets).find_map(|(segment, next_base)| {
            let start = segment.findings.records_end()?.max(self.log_start_offset());
            // No batch takes a reader across a gap at the log's end (`final_gap`).
            (start < next_base && next_base < self.log_end_offset()).then_some(start..next_base)
        })
    }
}

/// Where the records of `segment` end, or `next_base` if compaction explains a gap after them.
fn records_end(segment: &Arc<Segment>, next_base: Offset) -> Result<Offset, Error> {
    let end = segment.read_next_offset()?;
    // A replica that Kafka has copied from a compacted log has no other trace of that compaction.
    Ok(if end < next_base && segment.begins_compacted()? { next_base } else { end })
}

/// The segments whose ends a read of `offsets` has reached, each with the base offset of the next.
fn passed<'a>(
    segments: &'a [Arc<Segment>],
    offsets: &Range<Offset>,
) -> impl Iterator<Item = (&'a Arc<Segment>, Offset)> {
    let Range { start, end } = *offsets;
    let later = segments.partition_point(|segment| segment.base_offset() <= start);
    let pairs = segments[later.saturating_sub(1)..].windows(2);
    pairs.map(|pair| (&pair[0], pair[1].base_offset())).take_while(move |(_, next)| *next <= end)
}
