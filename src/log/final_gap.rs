//! A log that ends in offsets without records: a power failure has left an empty segment behind lost records, or a
//! compacted log was cut where it has none.
//!
//! No batch advances a reader past such a gap. Readers that must reach the end of the log use
//! [`PartitionView::behind_gap`](crate::view::PartitionView::behind_gap).

use crate::Log;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};

impl Log {
    /// Tells the log's shared view whether the log ends in offsets without records.
    pub(super) fn find_final_gap(&self) {
        let segments = self.view.segments();
        let end = self.log_end_offset();
        let records_end = match segments.iter().rfind(|segment| segment.size() > 0) {
            // If the last segment cannot be read, assume that its records reach the log end.
            Some(last) => last.read_next_offset().inspect(|_| last.close_file()).unwrap_or(end),
            None => self.local_start_offset(),
        };
        self.view.set_final_gap(if records_end < end { records_end..end } else { 0..0 });
    }

    /// Returns the [`Log::gap`], if it looks like the lost end of a closed segment. A log that is
    /// or was compacted has other causes for its gaps, and so returns `None`.
    pub fn lost_tail(&self) -> Option<Offset> {
        let gap = self.gap()?;
        if self.settings.compact || self.was_compacted {
            return None;
        }

        let segments = self.view.segments();
        let segment = segments.iter().rfind(|segment| segment.base_offset() <= gap)?;
        (segment.read_next_offset().ok()? <= gap).then_some(gap)
    }

    /// Moves the end of the log to `offset` without records, to match the log that this one replicates.
    pub fn skip_to(&mut self, offset: Offset, now: Millis) -> Result<(), Error> {
        self.check_usable()?;
        if offset > self.log_end_offset() {
            self.roll(Some(offset), now)?;
            self.publish_end(offset);
            self.find_final_gap();
        }
        Ok(())
    }
}
