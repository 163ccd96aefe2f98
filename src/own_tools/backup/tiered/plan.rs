//! Chooses among the remote segments of a partition. Pure.
//!
//! Remote segments overlap after a change of leader, and after an unclean election some have records
//! that the log has since truncated. Each remote segment carries the leader epochs of the log that
//! it came from. The epochs of the latest leader count as the partition's history, and a segment is
//! used as far as it agrees with them.

use std::cmp::Reverse;
use std::ops::Range;

use vltava_protocol::types::{LeaderEpoch, Offset};

/// The first offset of each epoch, in order.
pub(super) type Epochs = Vec<(LeaderEpoch, Offset)>;

/// The metadata of a complete remote segment.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) offsets: Range<Offset>,
    pub(super) epochs: Epochs,
    pub(super) bytes: u64,
    /// The log start that is noted beside the segment, or 0. The records before it were deleted.
    pub(super) log_start: Offset,
}

/// The offsets to take from one remote segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The place of the remote segment among those that the plan was made from.
    pub(super) segment_index: usize,
    pub(super) offsets: Range<Offset>,
}

/// Decides which offsets to take from which remote segment.
pub(super) struct Plan {
    pub(super) copies: Vec<Facts>,
    /// For each remote segment, the end of its usable offsets.
    pub(super) ends: Vec<Offset>,
    /// The lowest offset to restore.
    pub(super) start: Offset,
}

/// The output line that reports a range of offsets without records.
pub(super) fn missing(gap: &Range<Offset>) -> String {
    format!(
        "offsets {} to {} are missing: no intact remote segment has them",
        gap.start,
        gap.end - 1
    )
}

fn epoch_at(epochs: &Epochs, offset: Offset) -> Option<LeaderEpoch> {
    let after = epochs.partition_point(|(_, start)| *start <= offset);
    Some(epochs.get(after.checked_sub(1)?)?.0)
}

/// The epochs of the latest leader. A log forgets those before its start, so they come from older segments.
fn history(copies: &[Facts]) -> Epochs {
    let mut latest_first: Vec<_> = copies.iter().collect();
    latest_first.sort_by_key(|copy| {
        Reverse((epoch_at(&copy.epochs, copy.offsets.end - 1), copy.offsets.end))
    });
    let mut history = Epochs::new();
    for copy in latest_first {
        let (first_epoch, first_start) =
            history.first().copied().unwrap_or((LeaderEpoch::MAX, Offset::MAX));
        let earlier = copy.epochs.iter().filter(|&&(epoch, start)| {
            epoch <= first_epoch && start < first_start.min(copy.offsets.end)
        });
        history.splice(..0, earlier.copied());
    }
    history
}

/// The first offset at which a remote segment's epoch differs from the history, or else its end.
fn agreed_end(copy: &Facts, history: &Epochs) -> Offset {
    let changes = copy.epochs.iter().chain(history).map(|(_, start)| *start);
    let differs = |offset: &Offset| {
        let both = epoch_at(&copy.epochs, *offset).zip(epoch_at(history, *offset));
        copy.offsets.contains(offset) && both.is_some_and(|(epoch, expected)| epoch != expected)
    };
    changes.chain([copy.offsets.start]).filter(differs).min().unwrap_or(copy.offsets.end)
}

impl Plan {
    /// With `newest_bytes`, the plan takes only the newest remote segments that fit into that size.
    pub(super) fn new(copies: Vec<Facts>, newest_bytes: Option<u64>) -> Self {
        let history = history(&copies);
        let ends: Vec<_> = copies.iter().map(|copy| agreed_end(copy, &history)).collect();
        // A deletion counts only as far as its segment belongs to the history: after an unclean
        // election, other records may have the same offsets.
        let usable = copies.iter().zip(&ends).filter(|(copy, end)| copy.offsets.start < **end);
        let start = usable.map(|(copy, end)| copy.log_start.min(*end)).max().unwrap_or(0);
        let mut plan = Self { copies, ends, start };

        // Move the start back from the newest part for as long as the size allows, but take at
        // least one part.
        let mut bytes = 0;
        for (newer, part) in plan.parts().iter().rev().enumerate() {
            bytes += plan.copies[part.segment_index].bytes;
            if newer > 0 && newest_bytes.is_some_and(|most| bytes > most) {
                break;
            }
            plan.start = part.offsets.start;
        }
        plan
    }

    /// Returns the part to restore from `offset` on, or after the gap that begins there. Among
    /// remote segments that start equally early, it picks the one that reaches furthest.
    pub(super) fn part_at(&self, offset: Offset) -> Option<Part> {
        let segments = self.copies.iter().zip(&self.ends).enumerate();
        let parts = segments.map(|(segment_index, (facts, end))| Part {
            segment_index,
            offsets: facts.offsets.start.max(offset)..*end,
        });
        parts
            .filter(|part| !part.offsets.is_empty())
            .min_by_key(|part| (part.offsets.start, Reverse(part.offsets.end)))
    }

    /// Stops taking offsets from a remote segment that has turned out to be damaged.
    pub(super) fn exclude(&mut self, segment_index: usize) {
        self.ends[segment_index] = 0;
    }

    /// All offset ranges to restore, assuming that no remote segment turns out to be damaged.
    pub(super) fn parts(&self) -> Vec<Part> {
        std::iter::successors(self.part_at(self.start), |part| self.part_at(part.offsets.end))
            .collect()
    }

    /// The total size of the remote segments that the plan restores.
    pub(super) fn bytes(&self) -> u64 {
        self.parts().iter().map(|part| self.copies[part.segment_index].bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Given<'a> = (Range<Offset>, &'a [(LeaderEpoch, Offset)]);

    fn parts(copies: &[Given<'_>], newest_bytes: Option<u64>) -> Vec<(usize, Range<Offset>)> {
        let facts = |(offsets, epochs): &Given<'_>| Facts {
            offsets: offsets.clone(),
            epochs: epochs.to_vec(),
            bytes: 10,
            log_start: 0,
        };
        let plan = Plan::new(copies.iter().map(facts).collect(), newest_bytes);
        plan.parts().into_iter().map(|part| (part.segment_index, part.offsets)).collect()
    }

    #[test]
    fn each_offset_comes_from_one_remote_segment() {
        let old = &[(0, 0)][..];
        let new = &[(0, 0), (1, 250)][..];
        let copies = [(100..200, old), (150..180, old), (150..300, new), (400..500, new)];
        assert_eq!(parts(&copies, None), [(0, 100..200), (2, 200..300), (3, 400..500)]);
        assert_eq!(parts(&copies, Some(29)), [(2, 200..300), (3, 400..500)]);
        assert_eq!(parts(&copies, Some(1)), [(3, 400..500)]);
        assert_eq!(parts(&[], None), []);
    }

    #[test]
    fn records_that_an_unclean_election_truncated_are_left_out() {
        let old = &[(0, 0)][..];
        let new = &[(0, 0), (2, 150)][..];
        let copies = [(0..200, old), (200..900, old), (150..300, new)];
        assert_eq!(parts(&copies, None), [(0, 0..150), (2, 150..300)]);
        // The diverged records are left out even if the segment that replaced them is lost.
        assert_eq!(parts(&[(0..200, old), (300..400, new)], None), [(0, 0..150), (1, 300..400)]);
        // The latest log has forgotten its older epochs.
        let copies = [(0..400, old), (150..300, new), (300..400, &[(2, 300)][..])];
        assert_eq!(parts(&copies, None), [(0, 0..150), (1, 150..300), (2, 300..400)]);
    }
}
