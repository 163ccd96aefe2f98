//! The last small writes to a segment, in memory, for the readers that were waiting for them.
//!
//! The bytes were checked on their way in and have not been near a disk, so they need no further check.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use super::Segment;

/// The memory of one segment. Longer runs of records are read from the file.
pub(crate) const RECENT_BYTES: usize = 16 << 10;

/// A copy of the bytes of a file before the position `end`.
#[derive(Debug)]
pub(super) struct Recent {
    bytes: VecDeque<u8>,
    end: u64,
}

impl Recent {
    /// The index in `bytes` of a position in the file; none if the copy does not cover it.
    fn index_of(&self, position: u64) -> Option<usize> {
        let distance_from_end = usize::try_from(self.end.checked_sub(position)?).ok()?;
        self.bytes.len().checked_sub(distance_from_end)
    }
}

impl Segment {
    /// Copies a write at the file's `position` into the segment's memory of its last
    /// [`RECENT_BYTES`], where it pushes out the oldest bytes. A larger write is not copied.
    pub(crate) fn keep_recent(self: &Arc<Self>, position: u64, slices: &[IoSlice<'_>]) {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if len > RECENT_BYTES {
            return;
        }

        let mut guard = self.recent.lock();
        let is_new = guard.is_none();
        let recent = guard.get_or_insert_with(|| {
            Box::new(Recent { bytes: VecDeque::with_capacity(RECENT_BYTES), end: 0 })
        });
        // The older bytes stay only if this write continues them.
        let old_bytes_kept = if recent.end == position { RECENT_BYTES - len } else { 0 };
        recent.bytes.drain(..recent.bytes.len().saturating_sub(old_bytes_kept));
        for slice in slices {
            recent.bytes.extend(&**slice);
        }
        recent.end = position + len as u64;
        drop(guard);

        // Register the new copy with the node's cache, which limits how many segments have one.
        if is_new {
            self.place.cache.register_recent(self);
        }
    }

    /// The bytes of the file in `range`, if all are in memory.
    pub(crate) fn recent(&self, range: Range<u64>) -> Option<Vec<u8>> {
        let kept = self.recent.lock();
        let recent = kept.as_deref()?;
        let from = recent.index_of(range.start)?;
        let to = recent.index_of(range.end)?;

        // The ring buffer has its bytes in two slices, and the range may span both.
        let (front, back) = recent.bytes.as_slices();
        let split = front.len();
        let in_back = back.get(from.saturating_sub(split)..to.saturating_sub(split))?;
        let in_front = front.get(from.min(split)..to.min(split))?;
        Some([in_front, in_back].concat())
    }

    pub(crate) fn forget_recent(&self) {
        *self.recent.lock() = None;
    }
}
