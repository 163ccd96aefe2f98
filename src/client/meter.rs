//! A counter of values with its total, and with rates, average and maximum of the last 30 to 60 seconds, as in Kafka's
//! clients.
//!
//! The caller passes in the time. There are two windows, so that a rate always covers at least one.

use std::time::{Duration, Instant};

/// The length of a window: Kafka's default of `metrics.sample.window.ms`.
const WINDOW: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
struct Sample {
    start: Instant,
    count: u64,
    sum: f64,
    max: f64,
}

/// The total of recorded values, with their recent rate, average and maximum.
#[derive(Clone, Copy, Debug, Default)]
pub struct Meter {
    count: u64,
    total: f64,
    /// The present window, and the one before it.
    samples: [Option<Sample>; 2],
}

impl Meter {
    /// Counts a value.
    pub(crate) fn record(&mut self, now: Instant, value: f64) {
        self.count += 1;
        self.total += value;
        let [current, before] = &mut self.samples;
        if let Some(old) = current.take_if(|sample| now.duration_since(sample.start) >= WINDOW) {
            *before = Some(old);
        }
        let fresh = Sample { start: now, count: 0, sum: 0.0, max: f64::NEG_INFINITY };
        let sample = current.get_or_insert(fresh);
        sample.count += 1;
        sample.sum += value;
        sample.max = sample.max.max(value);
    }

    /// The sum of all values.
    pub fn total(&self) -> f64 {
        self.total
    }

    /// The number of values.
    pub fn count(&self) -> f64 {
        self.count as f64
    }

    fn fresh(&self, now: Instant) -> impl Iterator<Item = &Sample> {
        self.samples
            .iter()
            .flatten()
            .filter(move |sample| now.duration_since(sample.start) < 2 * WINDOW)
    }

    /// The time that the windows cover, in seconds. If it is shorter than one window, a full window is added.
    fn seconds(&self, now: Instant) -> f64 {
        let starts = self.fresh(now).map(|sample| sample.start);
        let covered = starts.min().map_or(Duration::ZERO, |start| now.duration_since(start));
        let whole = if covered < WINDOW { covered + WINDOW } else { covered };
        whole.as_secs_f64()
    }

    fn sum(&self, now: Instant) -> f64 {
        // Not `sum`, which gives −0 for an empty iterator.
        self.fresh(now).fold(0.0, |sum, sample| sum + sample.sum)
    }

    fn occurrences(&self, now: Instant) -> u64 {
        self.fresh(now).map(|sample| sample.count).sum()
    }

    /// The recent sum of values per second.
    pub(crate) fn rate(&self, now: Instant) -> f64 {
        self.sum(now) / self.seconds(now)
    }

    /// The recent number of values per second.
    pub(crate) fn count_rate(&self, now: Instant) -> f64 {
        self.occurrences(now) as f64 / self.seconds(now)
    }

    /// The recent average; NaN without values.
    pub(crate) fn average(&self, now: Instant) -> f64 {
        let count = self.occurrences(now);
        if count == 0 { f64::NAN } else { self.sum(now) / count as f64 }
    }

    /// The recent maximum; NaN without values.
    pub(crate) fn max(&self, now: Instant) -> f64 {
        self.fresh(now).map(|sample| sample.max).fold(f64::NAN, f64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_covers_at_least_one_window() {
        let start = Instant::now();
        let mut meter = Meter::default();
        assert!(meter.average(start).is_nan() && meter.max(start).is_nan());
        assert!(meter.rate(start) == 0.0 && meter.rate(start).is_sign_positive());
        meter.record(start, 10.0);
        meter.record(start, 20.0);
        assert!((meter.rate(start) - 1.0).abs() < 1e-9);
        assert!((meter.count_rate(start) - 2.0 / 30.0).abs() < 1e-9);
        assert!((meter.average(start) - 15.0).abs() < 1e-9 && meter.max(start) >= 20.0);
    }

    #[test]
    fn old_values_count_only_in_the_total() {
        let start = Instant::now();
        let mut meter = Meter::default();
        meter.record(start, 8.0);
        let later = start + WINDOW;
        meter.record(later, 2.0);
        assert!((meter.rate(later) - 10.0 / 30.0).abs() < 1e-9);
        let late = later + WINDOW;
        assert!((meter.average(late) - 2.0).abs() < 1e-9);
        assert!((meter.total() - 10.0).abs() < 1e-9 && (meter.count() - 2.0).abs() < 1e-9);
    }
}
