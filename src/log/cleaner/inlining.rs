//! Rewrites a closed segment of a diskless topic, replacing its references with the real batches,
//! so that the cleaner can compact it like any log. The caller fetches the batches.
//!
//! A diskless topic stores its batches in object storage. Its log has only a small *reference* for
//! each batch, which says in which object the batch is.

use std::ops::Range;
use std::sync::Arc;

use super::output::{Output, Replacement};
use super::work::remove_leftovers;
use crate::names::LOG;
use crate::reference::ObjectSet;
use crate::segment::Segment;
use crate::settings::LogSettings;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::split;

/// A segment that is being rewritten with real batches in place of references. Its methods wait for the disk. If it is
/// dropped, the next compaction or startup removes its files.
#[derive(Debug)]
pub struct Inlining {
    old: Arc<Segment>,
    output: Output,
    /// The offsets that are still to be written, up to the end of the segment.
    remaining: Range<Offset>,
}

impl Inlining {
    /// Starts rewriting the first closed segment before offset `below` that has references, if there is one.
    pub fn begin(
        view: &PartitionView,
        settings: &LogSettings,
        below: Offset,
    ) -> Result<Option<Self>, Error> {
        let segments = view.segments();
        // Each segment is paired with the next one, at whose base offset it ends. That leaves out
        // the active segment.
        for pair in segments.windows(2).take_while(|pair| pair[0].base_offset() < below) {
            let old = &pair[0];
            let next = &pair[1];
            // Skip a segment that refers to no object: it has real batches already.
            let mut referenced_objects = ObjectSet::default();
            old.add_needs(&mut referenced_objects)?;
            if referenced_objects == ObjectSet::default() {
                continue;
            }

            let place = old.place();
            let base = old.base_offset();
            // Remove the files that an interrupted compaction may have left.
            remove_leftovers(place)?;
            let interval = settings.index_interval_bytes;
            let master_key = place.master_for_copies(settings)?;
            let output = Output::create(place, base, interval.into(), master_key.as_ref())?;
            // The offsets whose batches the caller has to fetch. Deleted records are not needed.
            let remaining = base.max(view.log_start_offset())..next.base_offset();
            return Ok(Some(Self { old: old.clone(), output, remaining }));
        }
        Ok(None)
    }

    /// The first offset whose batch is still missing, and the offset after the segment. `None` when
    /// the segment is complete.
    pub fn rest(&self) -> Option<(Offset, Offset)> {
        let Range { start, end } = self.remaining;
        (start < end).then_some((start, end))
    }

    /// Appends the next real batches, after checking them. Empty input means that the segment has no more.
    pub fn push(&mut self, batches: &[u8]) -> Result<(), Error> {
        if batches.is_empty() {
            self.remaining.start = self.remaining.end;
        }
        for batch in split(batches) {
            let batch = batch?;
            self.output.push(batch.header(), batch.bytes())?;
            self.remaining.start = batch.header().next_offset();
        }
        Ok(())
    }

    /// Completes the rewritten segment's files, and returns it as the replacement for the old segment.
    pub fn finish(mut self) -> Result<Replacement, Error> {
        // The new index of aborted transactions will be trusted, so a missing old index must be checked against the
        // batches.
        self.old.verify_missing_txn_index();
        for aborted in self.old.aborted()?.iter() {
            self.output.aborted(*aborted)?;
        }
        self.output.finish(self.old.place().files.modified(&self.old.path(LOG))?)?;
        Ok(self.output.replace(vec![self.old]))
    }
}
