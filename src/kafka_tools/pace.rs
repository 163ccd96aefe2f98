//! Limits a tool to a number of records a second.

use std::time::{Duration, Instant};

/// A wait that is longer than any tool runs.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// A limit of records a second.
pub(super) struct Pace {
    start: Instant,
    per_second: f64,
}

impl Pace {
    /// A limit that starts now; none is no limit.
    pub(super) fn new(per_second: Option<f64>) -> Self {
        Self { start: Instant::now(), per_second: per_second.unwrap_or(f64::INFINITY) }
    }

    /// Returns the time at which the next record may be sent after `count` records, or `None` if
    /// that is at once. With a limit of 0 only the first record is ever sent.
    pub(super) fn next(&self, count: u64) -> Option<Instant> {
        if self.per_second.is_infinite() || count == 0 {
            return None;
        }
        let wait = Duration::try_from_secs_f64(count as f64 / self.per_second).unwrap_or(NEVER);
        let due = self.start + wait.min(NEVER);
        (due > Instant::now()).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_record_is_due_later() {
        assert_eq!(Pace::new(None).next(1_000_000), None);
        let slow = Pace::new(Some(0.01));
        assert!(slow.next(0).is_none() && slow.next(1).is_some());
        for never in [0.0, f64::MIN_POSITIVE] {
            let none = Pace::new(Some(never));
            assert!(none.next(0).is_none() && none.next(1).is_some());
        }
    }
}
