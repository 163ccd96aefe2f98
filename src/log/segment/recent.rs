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

impl Segment {
    /// Keeps a copy of a write at `position`, if it is small.
    pub(crate) fn keep_recent(self: &Arc<Self>, position: u64, slices: &[IoSlice<'_>]) {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if len > RECENT_BYTES {
            return;
        }
        let mut kept = self.recent.lock();
        let is_new = kept.is_none();
        let new = || Box::new(Recent { bytes: VecDeque::with_capacity(RECENT_BYTES), end: 0 });
        let recent = kept.get_or_insert_with(new);
        let stays = if recent.end == position { RECENT_BYTES - len } else { 0 };
        recent.bytes.drain(..recent.bytes.len().saturating_sub(stays));
        slices.iter().for_each(|slice| recent.bytes.extend(&**slice));
        recent.end = position + len as u64;
        drop(kept);
        if is_new {
            self.place.cache.keeps_recent(self);
        }
    }

    /// The bytes of the file in `range`, if all are in memory.
    pub(crate) fn recent(&self, range: Range<u64>) -> Option<Vec<u8>> {
        let kept = self.recent.lock();
        let Recent { bytes, end } = kept.as_deref()?;
        let index = |at| bytes.len().checked_sub(usize::try_from(end.checked_sub(at)?).ok()?);
        let from = index(range.start)?;
        let to = index(range.end)?;
        let (front, back) = bytes.as_slices();
        let turn = front.len();
        let behind = back.get(from.saturating_sub(turn)..to.saturating_sub(turn))?;
        Some([front.get(from.min(turn)..to.min(turn))?, behind].concat())
    }

    pub(crate) fn forget_recent(&self) {
        *self.recent.lock() = None;
    }
}
