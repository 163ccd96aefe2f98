//! Decides whether a copy of a compacted log may have missed a tombstone, or the marker of a transaction. Pure.
//!
//! Compaction leaves a gap in the offsets when it removes a tombstone or a marker. After a missed
//! tombstone its key would stay for ever. After a missed abort marker, the producer's next marker
//! would commit the aborted records.
//!
//! Our brokers remove neither while a replica is out of sync (`partition::compaction`). Two cases
//! remain: a new replica whose leader changes during its first copy, and a replica that has gone
//! back, to an old disk or to an offset before damage. For those, two stored offsets decide
//! ([`vltava_log::removals`]): how far the leader has removed tombstones, and how far the follower
//! is free of the records that they would delete. A follower that may have missed a tombstone or a
//! marker copies the log anew.
//!
//! Kafka, releases up to 0.3.0 and the sources of mirrors report no such offset. There, time
//! decides: tombstones and markers stay for at least `delete.retention.ms`.

use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::split;

/// The time that a first copy may always take. No reader could meet a `delete.retention.ms` near zero.
const FIRST_COPY_MS: Millis = 10_000;

/// Returns the offset after the last gap within or before the batches of `records`, which were
/// fetched from `fetch_offset`. A gap within a batch counts to the end of that batch. Returns
/// `None` if no offset is missing.
pub fn end_of_gaps(records: &[u8], fetch_offset: Offset) -> Option<Offset> {
    let mut expected = fetch_offset;
    let mut gaps_end = None;
    for batch in split(records).map_while(Result::ok) {
        let header = batch.header();
        let next = header.base_offset.saturating_add(Offset::from(header.last_offset_delta) + 1);
        let has_gap_within = header.records_count <= header.last_offset_delta;
        if has_gap_within {
            gaps_end = Some(next);
        } else if header.base_offset > expected {
            gaps_end = Some(header.base_offset);
        }
        expected = next;
    }
    gaps_end
}

/// Whether a replica that has been behind for `behind_ms` may have missed a tombstone, which stays
/// for `delete_retention_ms`.
pub fn may_have_missed_tombstones(
    behind_ms: Millis,
    delete_retention_ms: Millis,
    is_first_copy: bool,
) -> bool {
    behind_ms > delete_retention_ms.max(if is_first_copy { FIRST_COPY_MS } else { 0 })
}

/// The facts that a follower has when it meets a gap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    /// The end of the follower's log.
    pub(crate) end: Offset,
    /// The offset after the last gap in the leader's response.
    pub(crate) gaps_end: Offset,
    /// The follower has no record that a tombstone or an abort marker before this offset would remove.
    pub(crate) compacted_to: Offset,
    /// The first offset of a transaction that is open in the follower's log, with records from an earlier leader.
    pub(crate) open_before_leader: Option<Offset>,
    /// The offset from which the leader has all tombstones and markers, if it reports that.
    pub(crate) complete_from: Option<Offset>,
    /// Whether the leader keeps that offset across restarts.
    pub(crate) is_stored: bool,
    /// The leader's high watermark.
    pub(crate) high_watermark: Offset,
    /// The time since the follower began to copy its whole log from this leader, if it has.
    pub(crate) copied_ms: Option<Millis>,
    /// The greatest age that a record in the gap can have.
    pub(crate) age_ms: Millis,
    /// The topic's `delete.retention.ms`.
    pub(crate) delete_retention_ms: Millis,
}

impl Gap {
    /// The offset before which the leader may lack tombstones and markers. Compaction removes only committed records.
    fn leader_complete_from(&self) -> Offset {
        self.complete_from.unwrap_or(self.high_watermark)
    }

    /// The end of the gaps that may have had a tombstone or a marker.
    fn doubtful_to(&self) -> Offset {
        self.leader_complete_from().min(self.gaps_end)
    }

    /// Returns the offset from which the follower has all tombstones and markers once it has stored
    /// this response. `before` is that offset without the response.
    pub(crate) fn inherited(&self, before: Offset) -> Offset {
        if self.doubtful_to() > before.max(self.end) { self.leader_complete_from() } else { before }
    }

    /// Returns the offset from which the follower must fetch again, because it may hold records
    /// whose tombstone or marker was in a gap. Returns `None` if it can go on.
    pub(crate) fn fetch_again_from(&self) -> Option<Offset> {
        // A leader removes a tombstone only with the values of its key, and none while this follower copies.
        let is_too_slow = |copied_ms| {
            self.complete_from.is_none()
                && may_have_missed_tombstones(copied_ms, self.delete_retention_ms, true)
        };
        let may_miss = self.doubtful_to() > self.end
            && self.copied_ms.is_none_or(is_too_slow)
            && (self.is_stored
                || may_have_missed_tombstones(self.age_ms, self.delete_retention_ms, false))
            && !vltava_runtime::faults::is_planted("tombstones-go-by-time");
        if !may_miss {
            return None;
        }
        if self.doubtful_to() > self.compacted_to {
            return Some(0);
        }

        // This leader may have removed a commit marker with records that the earlier one still had.
        self.open_before_leader
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRESH: Gap = Gap {
        end: 10,
        gaps_end: 20,
        compacted_to: 0,
        open_before_leader: None,
        complete_from: Some(30),
        is_stored: true,
        high_watermark: 50,
        copied_ms: None,
        age_ms: 0,
        delete_retention_ms: 86_400_000,
    };

    #[test]
    fn a_gap_is_harmful_unless_the_leader_or_the_time_rules_that_out() {
        let day = 86_400_000;
        let table = [
            // The leader's word, the time of a first copy, the age of the gap, and the verdict.
            (Some(10), None, 3 * day, false),
            (Some(11), None, 3 * day, true),
            (Some(11), None, day, false),
            (Some(11), Some(3 * day), 3 * day, false),
            (None, None, 3 * day, true),
            (None, None, day, false),
            (None, Some(day), 3 * day, false),
            (None, Some(day + 1), 3 * day, true),
        ];
        for (complete_from, copied_ms, age_ms, is_harmful) in table {
            let gap = Gap { complete_from, copied_ms, age_ms, is_stored: false, ..FRESH };
            assert_eq!(gap.fetch_again_from().is_some(), is_harmful, "{gap:?}");
        }
    }

    #[test]
    fn stored_offsets_decide_without_the_time() {
        assert_eq!(FRESH.fetch_again_from(), Some(0));
        let copy = Gap { compacted_to: 20, age_ms: Millis::MAX, ..FRESH };
        assert_eq!(copy.fetch_again_from(), None);
        assert_eq!(Gap { gaps_end: 21, ..copy }.fetch_again_from(), Some(0));
        assert_eq!(Gap { open_before_leader: Some(7), ..copy }.fetch_again_from(), Some(7));
    }
}
