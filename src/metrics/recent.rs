//! The average and the maximum of recent durations, as Kafka's sensors report them.

use vltava_protocol::types::Millis;

/// The shortest period of the average and the maximum, in ms. They reach back up to twice as far.
const WINDOW_MS: Millis = 30_000;

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    sum: Millis,
    max: Millis,
    number: u32,
}

/// The durations since `began`, and those of the period before.
#[derive(Debug, Default)]
pub(super) struct Recent {
    began: Millis,
    times: Times,
    before: Times,
}

impl Recent {
    /// Starts a new period if the current one is over at `now`.
    fn advance(&mut self, now: Millis) -> &mut Self {
        let passed_ms = now.saturating_sub(self.began);
        if passed_ms >= WINDOW_MS {
            let is_next = passed_ms < 2 * WINDOW_MS;
            self.before = if is_next { self.times } else { Times::default() };
            self.began = now;
            self.times = Times::default();
        }
        self
    }

    /// Records a duration of `took_ms` that ended at `now`.
    pub(super) fn add(&mut self, now: Millis, took_ms: Millis) {
        let times = &mut self.advance(now).times;
        times.sum += took_ms;
        times.max = times.max.max(took_ms);
        times.number = times.number.saturating_add(1);
    }

    /// The average and the longest duration lately; none without any.
    pub(super) fn average_and_max(&mut self, now: Millis) -> Option<(f64, f64)> {
        let Self { times, before, .. } = *self.advance(now);
        let number = f64::from(times.number) + f64::from(before.number);
        let average = (times.sum + before.sum) as f64 / number;
        (number > 0.0).then(|| (average, times.max.max(before.max) as f64))
    }
}
