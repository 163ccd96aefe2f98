//! Decides whether a copy of a compacted log may have missed a tombstone, or the marker of a transaction. Pure.
//!
//! Compaction leaves a gap in the offsets when it removes one. After a missed tombstone its key would stay for ever;
//! after a missed abort marker, the producer's next marker would commit the aborted records.
//!
//! Our brokers remove neither while a replica is out of sync (`partition::compaction`), and a leader tells from which
//! offset on its log has them all. That leaves Kafka's leaders, the sources of mirrors, a leader that has restarted,
//! and a copy that has gone back: to an old disk, or before damage. There, time decides: both stay for at least
//! `delete.retention.ms`. A follower that may have missed one copies the log anew, and a mirror fails.

use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::split;

/// The time that a first copy may always take. No reader could meet a `delete.retention.ms` near zero.
const FIRST_COPY_MS: Millis = 10_000;

/// Whether the batches that were fetched from the offset `end` have gaps, within or before them.
pub fn has_gaps(records: &[u8], mut end: Offset) -> bool {
    split(records).map_while(Result::ok).any(|batch| {
        let header = batch.header();
        let next = header.base_offset.saturating_add(Offset::from(header.last_offset_delta) + 1);
        let expected = std::mem::replace(&mut end, next);
        header.base_offset > expected || header.records_count <= header.last_offset_delta
    })
}

/// Whether a copy that has been behind for `behind_ms` may have missed what stays for `delete_retention_ms`.
pub fn outlasts(behind_ms: Millis, delete_retention_ms: Millis, is_first_copy: bool) -> bool {
    behind_ms > delete_retention_ms.max(if is_first_copy { FIRST_COPY_MS } else { 0 })
}

/// The facts that a follower has when it meets a gap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    /// The end of the follower's log.
    pub(crate) end: Offset,
    /// The offset from which on the leader has all tombstones and markers, if it tells.
    pub(crate) complete_from: Option<Offset>,
    /// The leader's high watermark.
    pub(crate) high_watermark: Offset,
    /// The time since the follower began to copy its whole log from this leader, if it has.
    pub(crate) copied_ms: Option<Millis>,
    /// The greatest age that a record in the gap can have.
    pub(crate) age_ms: Millis,
    pub(crate) delete_retention_ms: Millis,
}

impl Gap {
    /// Whether the leader knows that the gap had no tombstone or marker. Compaction removes only committed records.
    pub(crate) fn is_vouched_for(&self) -> bool {
        self.end >= self.complete_from.unwrap_or(self.high_watermark)
    }

    /// Whether the follower may have records that the gap had a tombstone or a marker for.
    pub(crate) fn is_harmful(&self) -> bool {
        // A leader removes a tombstone long after the values of its key, so a first copy has not got those.
        let is_too_slow = |copied_ms| {
            self.complete_from.is_none() && outlasts(copied_ms, self.delete_retention_ms, true)
        };
        !self.is_vouched_for()
            && self.copied_ms.is_none_or(is_too_slow)
            && outlasts(self.age_ms, self.delete_retention_ms, false)
            && !vltava_runtime::faults::is_planted("tombstones-go-by-time")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let gap = Gap {
                end: 10,
                complete_from,
                high_watermark: 50,
                copied_ms,
                age_ms,
                delete_retention_ms: day,
            };
            assert_eq!(gap.is_harmful(), is_harmful, "{gap:?}");
        }
    }
}
