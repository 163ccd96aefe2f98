//! The mean of the last minute, for the metrics of throttle times.

use vltava_protocol::types::Millis;

const WINDOW_MS: Millis = 30_000;

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    began: Millis,
    sum: f64,
    count: u32,
}

/// The mean of recent values, kept in two windows of half a minute.
#[derive(Debug, Default)]
pub(super) struct Average {
    older: Window,
    newer: Window,
}

impl Average {
    pub(super) fn record(&mut self, value: f64, now: Millis) {
        if now - self.newer.began >= WINDOW_MS {
            self.older = self.newer;
            self.newer = Window { began: now, ..Window::default() };
        }
        self.newer.sum += value;
        self.newer.count += 1;
    }

    /// The mean; 0 if nothing was recorded.
    pub(super) fn measure(&self, now: Millis) -> f64 {
        let mut sum = 0.0;
        let mut count = 0;
        for window in [self.older, self.newer] {
            if now - window.began < 2 * WINDOW_MS {
                sum += window.sum;
                count += window.count;
            }
        }
        if count == 0 { 0.0 } else { sum / f64::from(count) }
    }
}
