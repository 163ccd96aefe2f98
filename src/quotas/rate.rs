//! A rate over sliding windows, measured as in Kafka: the sum of the last windows, divided by the time that they cover.

use std::collections::VecDeque;

use vltava_protocol::types::Millis;

/// The number and the length of the windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) num: i64,
    pub(super) window_ms: Millis,
}

impl Shape {
    /// The shape for a number of windows and their length in seconds.
    pub(super) fn new(num: i32, seconds: i32) -> Self {
        Self { num: i64::from(num.max(1)), window_ms: Millis::from(seconds.max(1)) * 1_000 }
    }
}

/// The usage in one window, with the times of its first and its last value.
#[derive(Debug)]
struct Window {
    began: Millis,
    last: Millis,
    sum: f64,
}

/// The usage in the current windows.
#[derive(Debug, Default)]
pub(super) struct Rate {
    windows: VecDeque<Window>,
}

impl Rate {
    /// Adds to the window of `now`.
    pub(super) fn record(&mut self, value: f64, shape: Shape, now: Millis) {
        match self.windows.back_mut() {
            Some(window) if now - window.began < shape.window_ms => {
                window.sum += value;
                window.last = now;
            }
            _ => self.windows.push_back(Window { began: now, last: now, sum: value }),
        }
        self.purge(shape, now);
    }

    /// The rate per second.
    pub(super) fn measure(&mut self, shape: Shape, now: Millis) -> f64 {
        self.purge(shape, now);
        let sum: f64 = self.windows.iter().map(|window| window.sum).sum();
        sum * 1_000.0 / self.span_ms(shape, now) as f64
    }

    /// The time that the windows cover. It counts as at least all windows but one, or the first values would give a
    /// very high rate.
    pub(super) fn span_ms(&self, shape: Shape, now: Millis) -> Millis {
        let elapsed = self.windows.front().map_or(0, |oldest| now - oldest.began);
        let missing = (shape.num - 1 - elapsed / shape.window_ms).max(0);
        (elapsed + missing * shape.window_ms).max(1)
    }

    /// Drops the windows that are too old to count.
    fn purge(&mut self, shape: Shape, now: Millis) {
        let age = shape.num * shape.window_ms;
        while self.windows.front().is_some_and(|oldest| now - oldest.last >= age) {
            self.windows.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHAPE: Shape = Shape { num: 11, window_ms: 1_000 };

    #[test]
    fn the_first_sample_is_spread_over_all_windows_but_one() {
        let mut rate = Rate::default();
        rate.record(1_000.0, SHAPE, 5_000);
        assert_eq!(rate.span_ms(SHAPE, 5_000), 10_000);
        assert!((rate.measure(SHAPE, 5_000) - 100.0).abs() < 1e-9);
        assert!((rate.measure(SHAPE, 5_500) - 1_000.0 / 10.5).abs() < 1e-9);
    }

    #[test]
    fn old_windows_are_dropped() {
        let mut rate = Rate::default();
        for second in 0..100 {
            rate.record(7.0, SHAPE, second * 1_000);
            assert!(rate.windows.len() <= 12);
        }
        assert!((rate.measure(SHAPE, 99_999) - 7.0).abs() < 0.1, "{}", rate.measure(SHAPE, 99_999));
        assert_eq!(rate.measure(SHAPE, 111_000), 0.0);
    }
}
