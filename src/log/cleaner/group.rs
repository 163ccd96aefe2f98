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

/// Splits `segments` into groups of neighbours, each of which fits into one segment within
/// `bounds`. `index_bytes` returns the sizes of a segment's offset index and time index.
pub(super) fn group(
    segments: &[Arc<Segment>],
    bounds: Bounds,
    index_bytes: impl Fn(&Segment) -> (u64, u64),
) -> VecDeque<Vec<Arc<Segment>>> {
    let mut groups: VecDeque<Vec<Arc<Segment>>> = VecDeque::new();
    // The log, offset index and time index sizes of the group that is being filled.
    let mut bytes = 0;
    let mut offset_index_bytes = 0;
    let mut time_index_bytes = 0;

    for (index, segment) in segments.iter().enumerate() {
        let (its_offset_index_bytes, its_time_index_bytes) = index_bytes(segment);
        // A segment's last offset is below the first one of the next segment.
        let last_offset = segments.get(index + 1).map_or(bounds.end, |next| next.base_offset()) - 1;
        let fits = groups.back().and_then(|group| group.first()).is_some_and(|first| {
            // The indexes store offsets in 32 bits, relative to the group's first offset, which
            // limits the range of a group. An empty segment has no offset that could exceed it.
            bytes + segment.size() <= bounds.segment_bytes
                && offset_index_bytes + its_offset_index_bytes <= bounds.index_bytes
                && time_index_bytes + its_time_index_bytes <= bounds.index_bytes
                && (segment.size() == 0
                    || last_offset - first.base_offset() <= Offset::from(i32::MAX))
        });

        if fits && let Some(group) = groups.back_mut() {
            group.push(segment.clone());
            bytes += segment.size();
            offset_index_bytes += its_offset_index_bytes;
            time_index_bytes += its_time_index_bytes;
        } else {
            groups.push_back(vec![segment.clone()]);
            bytes = segment.size();
            offset_index_bytes = its_offset_index_bytes;
            time_index_bytes = its_time_index_bytes;
        }
    }
    groups
}
