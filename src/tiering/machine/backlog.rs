//! The segments that are due for upload, and how long they have been due.

use vltava_protocol::types::{Millis, Offset};

/// A closed segment that is not uploaded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Closed {
    /// The first offset of the next segment.
    pub(crate) end: Offset,
    /// The segment's size in bytes.
    pub(crate) size: u64,
}

/// The state and settings of a log that decide which of its closed segments are due for upload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) last_stable_offset: Offset,
    /// The size of the active segment.
    pub(crate) active_bytes: u64,
    /// The age in ms, and the newer bytes, at which a segment is due (KIP-1241); −1 for never.
    pub(crate) lag: (Millis, i64),
}

/// How many of the first segments are due for upload. `age_ms` gives the age of a segment's newest record by its
/// index, and may need the disk.
pub(crate) fn due(closed: &[Closed], limits: Limits, age_ms: impl Fn(usize) -> Millis) -> usize {
    // A negative lag is never reached.
    let (lag_ms, lag_bytes) = limits.lag;
    let mut newer_bytes =
        limits.active_bytes + closed.iter().map(|segment| segment.size).sum::<u64>();

    for (index, segment) in closed.iter().enumerate() {
        newer_bytes -= segment.size;
        if segment.end > limits.last_stable_offset {
            return index;
        }
        if lag_bytes >= 0 && newer_bytes >= lag_bytes.unsigned_abs() {
            continue;
        }

        let is_old_enough = match lag_ms {
            ..0 => false,
            0 => true,
            // A timestamp in the future must not delay a segment's upload for ever.
            1.. => {
                let age_ms = age_ms(index);
                age_ms >= lag_ms || age_ms < 0
            }
        };
        if !is_old_enough {
            return index;
        }
    }
    closed.len()
}

/// The longest wait for an upload. A busy partition always has a segment that is due, so one
/// particular segment is timed: this holds its end offset, and the time since when it is due.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waiting(Option<(Offset, Millis)>);

impl Waiting {
    /// Updates the wait: the records below `copied` are uploaded, and those below `due` should be.
    pub(crate) fn note(&mut self, copied: Offset, due: Offset, now: Millis) {
        let timed = self.0.filter(|(end, _)| *end > copied);
        self.0 = (due > copied).then(|| timed.unwrap_or((due, now)));
    }

    /// A lower bound for how long the oldest due segment has waited for its upload.
    pub(crate) fn for_ms(self, now: Millis) -> Millis {
        self.0.map_or(0, |(_, since)| now - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The due count for three 100-byte segments with newest records 30, 20 and 10 ms old, and 50 active bytes.
    fn count(last_stable_offset: Offset, lag: (Millis, i64)) -> usize {
        let closed = [10, 20, 30].map(|end| Closed { end, size: 100 });
        due(&closed, Limits { last_stable_offset, active_bytes: 50, lag }, |at| [30, 20, 10][at])
    }

    #[test]
    fn segments_wait_for_the_last_stable_offset() {
        assert_eq!([9, 10, 29, 30].map(|stable| count(stable, (0, -1))), [0, 1, 2, 3]);
    }

    #[test]
    fn either_lag_makes_a_segment_due() {
        let lags =
            [(-1, -1), (-1, 0), (20, -1), (21, -1), (-1, 150), (-1, 151), (31, 251), (31, 50)];
        assert_eq!(lags.map(|lag| count(99, lag)), [0, 3, 2, 1, 2, 1, 0, 3]);
    }

    #[test]
    fn a_timestamp_in_the_future_is_no_reason_to_wait() {
        let limits = Limits { last_stable_offset: 10, active_bytes: 0, lag: (1_000, -1) };
        assert_eq!(due(&[Closed { end: 10, size: 1 }], limits, |_| -5), 1);
    }

    #[test]
    fn a_busy_partition_waits_only_if_it_falls_behind() {
        let mut waiting = Waiting::default();
        waiting.note(0, 10, 0);
        waiting.note(10, 30, 100);
        assert_eq!(waiting.for_ms(100), 0);
        waiting.note(20, 50, 200);
        assert_eq!(waiting.for_ms(250), 150);
        waiting.note(50, 50, 300);
        assert_eq!(waiting.for_ms(900), 0);
    }
}
