//! Counts events: the total, and the rate of the last half minute or more, as Kafka's `Meter` shows both.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::Family;
use vltava_protocol::types::Millis;

/// The shortest period of a rate, if there was a scrape that long ago, in ms.
const WINDOW_MS: Millis = 30_000;

/// The growth of a number per second. Holds the times and values of two earlier scrapes, older
/// first.
#[derive(Debug, Default)]
pub struct Rate(Mutex<Option<[(Millis, u64); 2]>>);

impl Rate {
    /// The growth per second since the older of two scrapes, given the current `value`; 0 at the first scrape.
    pub fn per_second(&self, value: u64, now: Millis) -> f64 {
        let mut scrapes = self.0.lock();
        let scrapes = scrapes.get_or_insert([(now, value); 2]);
        let (since, before) = scrapes[0];
        // Once the newer scrape is a window old, it becomes the base, so rates span one to two
        // windows.
        if now.saturating_sub(scrapes[1].0) >= WINDOW_MS {
            scrapes.swap(0, 1);
            scrapes[1] = (now, value);
        }

        let passed_ms = now.saturating_sub(since);
        if passed_ms > 0 {
            value.saturating_sub(before) as f64 * 1e3 / passed_ms as f64
        } else {
            0.0
        }
    }
}

/// A count with its rate.
#[derive(Debug, Default)]
pub struct Meter {
    count: AtomicU64,
    rate: Rate,
}

impl Meter {
    /// Counts `times` more events.
    pub fn add(&self, times: u64) {
        self.count.fetch_add(times, Ordering::Relaxed);
    }

    /// The number of events so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Events per second since the older of two scrapes; 0 at the first.
    pub(crate) fn rate(&self, now: Millis) -> f64 {
        self.rate.per_second(self.count(), now)
    }

    /// The count and the rate under `name`, as Kafka's sensors have them.
    pub(super) fn families(&self, name: &str, help: &'static str, now: Millis) -> [Family; 2] {
        [
            Family::counter(&format!("{name}_count"), help, self.count() as f64),
            Family::gauge(&format!("{name}_rate"), help, self.rate(now)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_recent_and_a_count_is_cumulative() {
        let meter = Meter::default();
        meter.add(1_000);
        assert_eq!(meter.rate(0), 0.0);
        meter.add(100);
        assert_eq!(meter.rate(10_000), 10.0);
        assert_eq!(meter.rate(50_000), 2.0);
        // Events older than the rate window do not count towards the rate.
        assert_eq!(
            (meter.rate(100_000), meter.rate(150_000), meter.rate(200_000)),
            (1.0, 0.0, 0.0)
        );
        assert_eq!(meter.count(), 1_100);
    }
}
