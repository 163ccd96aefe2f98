//! Finds the part of a log that may be compacted, and decides whether it should be compacted now. Reads a few headers
//! at most, and changes nothing.
//!
//! Kafka's names: `firstDirtyOffset` and `firstUncleanableDirtyOffset` in `LogCleanerManager.cleanableOffsets`, and
//! `LogToClean.cleanableRatio`.

use std::sync::Arc;

use crate::segment::Segment;
use crate::settings::LogSettings;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};

/// The part of a log that may be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Candidate {
    /// The first offset that is not compacted.
    pub first_dirty: Offset,
    /// The first offset that may not be compacted yet. A segment begins there.
    pub first_uncleanable: Offset,
    /// Bytes of compacted segments.
    pub clean_bytes: u64,
    /// Bytes of segments that may be compacted.
    pub cleanable_bytes: u64,
    /// The time in ms since something should have been compacted (`max.compaction.lag.ms`).
    pub overdue_ms: Millis,
    /// Whether the log's cleaner checkpoint is invalid, and should be reset to `first_dirty`.
    pub reset: bool,
}

impl Candidate {
    /// The cleanable share of all bytes that are clean or cleanable, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        match self.clean_bytes + self.cleanable_bytes {
            0 => 0.0,
            total => self.cleanable_bytes as f64 / total as f64,
        }
    }

    /// Whether the log should be compacted now.
    pub fn is_due(&self, settings: &LogSettings) -> bool {
        (self.overdue_ms > 0 && self.cleanable_bytes > 0)
            || self.ratio() > settings.min_cleanable_dirty_ratio
    }
}

/// The segments from the one that contains the offset `from` up to the one that begins at `to`,
/// exclusively.
fn between(segments: &[Arc<Segment>], from: Offset, to: Offset) -> &[Arc<Segment>] {
    let first = segments.partition_point(|segment| segment.base_offset() <= from).saturating_sub(1);
    let end = segments.partition_point(|segment| segment.base_offset() < to).max(first);
    &segments[first..end]
}

fn total_size(segments: &[Arc<Segment>], settings: &LogSettings) -> u64 {
    segments.iter().map(|segment| settings.counted_size(segment)).sum()
}

/// Finds the cleanable part of a log whose records below `checkpoint` are compacted. That part
/// excludes the active segment, and records that are unsynced, too recent or in open transactions.
///
/// Records that are not compacted yet are called *dirty*. Besides the range of offsets, the result
/// has what is needed to choose among logs: the sizes of the compacted and the cleanable part, and
/// by how long `max.compaction.lag.ms` is exceeded.
pub fn candidate(
    view: &PartitionView,
    settings: &LogSettings,
    checkpoint: Option<Offset>,
    now: Millis,
) -> Result<Candidate, Error> {
    let segments = view.segments();
    let start = view.log_start_offset();
    let checkpointed = checkpoint.unwrap_or(start);
    // A checkpoint outside the log is invalid: the log was truncated since it was written, or its
    // records were deleted. Then the whole log counts as dirty.
    let reset = checkpointed < start || checkpointed > view.log_end_offset();
    let first_dirty = if reset { start } else { checkpointed };
    let active_base = segments.last().map_or(first_dirty, |active| active.base_offset());

    // Compaction stops at the first of three offsets:
    // - The last stable offset, because records beyond it may still be aborted.
    // - The recovery point, up to which the log is synced. An old value may only be removed when
    //   the new one is synced, or a power loss could take both. Closed segments are synced every
    //   few seconds.
    // - The start of the active segment, which is still being written.
    let mut limit = view.last_stable_offset().min(view.recovery_point()).min(active_base);
    let closed_dirty_segments =
        if first_dirty > active_base { &[] } else { between(&segments, first_dirty, active_base) };
    // Stop at the first segment with a record that is younger than `min.compaction.lag.ms`.
    if settings.min_compaction_lag_ms > 0 {
        for segment in closed_dirty_segments {
            if segment.newest_or_modified()? > now.saturating_sub(settings.min_compaction_lag_ms) {
                limit = limit.min(segment.base_offset());
                break;
            }
        }
    }

    // Only whole segments are compacted, so round the limit down to the start of its segment.
    let limit = limit.max(first_dirty);
    let first_uncleanable = if limit > active_base {
        active_base
    } else {
        between(&segments, limit, active_base)
            .first()
            .map_or(active_base, |segment| segment.base_offset())
    };

    let dirty = between(&segments, first_dirty.min(first_uncleanable), first_uncleanable);
    let clean_count = segments.partition_point(|segment| segment.base_offset() < first_dirty);
    Ok(Candidate {
        first_dirty,
        first_uncleanable,
        clean_bytes: total_size(&segments[..clean_count], settings),
        cleanable_bytes: if first_dirty < first_uncleanable {
            total_size(dirty, settings)
        } else {
            0
        },
        overdue_ms: overdue_ms(closed_dirty_segments, settings, now)?,
        reset,
    })
}

/// Returns by how many milliseconds the oldest first batch of `segments` has exceeded
/// `max.compaction.lag.ms`, or 0.
fn overdue_ms(
    segments: &[Arc<Segment>],
    settings: &LogSettings,
    now: Millis,
) -> Result<Millis, Error> {
    let due_before = now.saturating_sub(settings.max_compaction_lag_ms.max(0));
    // Most topics have no such limit, and nothing is read for them.
    if due_before <= 0 {
        return Ok(0);
    }

    let mut earliest = Millis::MAX;
    for segment in segments {
        if let Some(first) = segment.locate(segment.base_offset(), segment.size())?
            && first.header.max_timestamp > 0
        {
            earliest = earliest.min(first.header.max_timestamp);
        }
    }
    Ok(if earliest < due_before { due_before - earliest } else { 0 })
}
