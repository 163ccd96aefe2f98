//! Groups neighbouring segments that become one: by size, by the size of their indexes, and by the range of offsets.
//!
//! Compaction shrinks segments, so without merging a log would consist of ever more small files. Grouping uses the
//! sizes before compaction: a new segment may be far below the limits, but never above them.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::segment::Segment;
use vltava_protocol::types::Offset;

/// The limits for one merged segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) segment_bytes: u64,
    pub(super) index_bytes: u64,
    /// The first offset that is not compacted.
    pub(super) end: Offset,
}

/// Groups segments that will be merged into one. `index_bytes` gives the sizes of a segment's two indexes.
pub(super) fn group(
    segments: &[Arc<Segment>],
    bounds: Bounds,
    index_bytes: impl Fn(&Segment) -> (u64, u64),
) -> VecDeque<Vec<Arc<Segment>>> {
    let mut groups: VecDeque<Vec<Arc<Segment>>> = VecDeque::new();
    // The log, offset index and time index sizes of the group that is being filled.
    let mut bytes = 0;
    let mut offsets = 0;
    let mut times = 0;
    for (at, segment) in segments.iter().enumerate() {
        let (more_offsets, more_times) = index_bytes(segment);
        // A segment's last offset is below the first one of the next segment; relative offsets have 32 bits.
        let last = segments.get(at + 1).map_or(bounds.end, |next| next.base_offset()) - 1;
        let fits = groups.back().and_then(|group| group.first()).is_some_and(|first| {
            bytes + segment.size() <= bounds.segment_bytes
                && offsets + more_offsets <= bounds.index_bytes
                && times + more_times <= bounds.index_bytes
                && (segment.size() == 0 || last - first.base_offset() <= Offset::from(i32::MAX))
        });
        match groups.back_mut().filter(|_| fits) {
            Some(group) => {
                group.push(segment.clone());
                bytes += segment.size();
                offsets += more_offsets;
                times += more_times;
            }
            None => {
                groups.push_back(vec![segment.clone()]);
                bytes = segment.size();
                offsets = more_offsets;
                times = more_times;
            }
        }
    }
    groups
}
