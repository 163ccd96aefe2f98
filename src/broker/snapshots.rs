//! Decides when a snapshot of the metadata is due: after a number of bytes of log, or after a time.

use vltava_protocol::types::Millis;

/// The progress towards the next snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotSchedule {
    /// `metadata.log.max.record.bytes.between.snapshots`.
    bytes_max: u64,
    /// `metadata.log.max.snapshot.interval.ms`; none when it is 0.
    interval_ms: Option<Millis>,
    /// The bytes of log since the last snapshot.
    bytes: u64,
    /// The monotonic time of the last snapshot.
    last: Millis,
}

impl SnapshotSchedule {
    /// Starts a snapshot schedule at `now`. An `interval_ms` of 0 turns off snapshots by time.
    pub(crate) fn new(bytes_max: i64, interval_ms: Millis, now: Millis) -> Self {
        let bytes_max = u64::try_from(bytes_max).unwrap_or(0).max(1);
        Self {
            bytes_max,
            interval_ms: (interval_ms > 0).then_some(interval_ms),
            bytes: 0,
            last: now,
        }
    }

    /// Counts the `bytes` of log that a loaded state has beyond its snapshot.
    pub(crate) const fn loaded(&mut self, bytes: u64) {
        self.bytes = bytes;
    }

    /// Counts newly committed bytes.
    pub(crate) const fn committed(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Whether a snapshot is due. If so, counting starts again.
    pub(crate) fn take(&mut self, now: Millis) -> bool {
        let waited = self.interval_ms.is_some_and(|interval| now - self.last >= interval);
        let due = self.bytes >= self.bytes_max || (waited && self.bytes > 0);
        if due {
            self.bytes = 0;
            self.last = now;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_or_time_make_a_snapshot_due() {
        let mut schedule = SnapshotSchedule::new(100, 1_000, 0);
        assert!(!schedule.take(5_000), "nothing new");
        schedule.committed(99);
        assert!(!schedule.take(999));
        schedule.committed(1);
        assert!(schedule.take(999) && !schedule.take(999));
        schedule.committed(1);
        assert!(!schedule.take(1_998) && schedule.take(1_999));
        let mut never_by_time = SnapshotSchedule::new(100, 0, 0);
        never_by_time.loaded(99);
        assert!(!never_by_time.take(Millis::MAX));
    }
}
