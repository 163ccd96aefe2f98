//! Exponential backoff. It only computes delays: the caller sleeps or sets a timer, and decides when to give up.

use std::ops::Range;
use std::time::Duration;

use crate::types::Millis;

/// Delays that double with each attempt, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first_ms: Millis,
    longest_ms: Millis,
    doublings: u32,
}

impl Backoff {
    /// Delays from `first_ms` to `longest_ms`. The limit holds for the first delay too.
    pub const fn new(first_ms: Millis, longest_ms: Millis) -> Self {
        Self { first_ms, longest_ms, doublings: 0 }
    }

    /// Returns this backoff as it is after `delays` delays, for callers that count their failures.
    pub const fn after(self, delays: u32) -> Self {
        Self { doublings: delays, ..self }
    }

    /// The current delay.
    pub fn delay_ms(&self) -> Millis {
        self.first_ms.saturating_mul(2_i64.saturating_pow(self.doublings)).min(self.longest_ms)
    }

    /// The current delay.
    pub fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms().try_into().unwrap_or(0))
    }

    /// The current delay times a factor from `factors`, so that many clients do not retry together. `chance` is a
    /// random number from 0 to 1.
    pub fn jittered_ms(&self, factors: Range<f64>, chance: f64) -> Millis {
        (self.delay_ms() as f64 * (factors.start + (factors.end - factors.start) * chance))
            as Millis
    }

    /// Returns the current delay, and doubles it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay();
        self.doublings = self.doublings.saturating_add(1);
        delay
    }

    /// Whether the delay has reached its limit.
    pub fn is_longest(&self) -> bool {
        self.delay_ms() == self.longest_ms
    }

    /// Begins again with the first delay.
    pub fn reset(&mut self) {
        self.doublings = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_their_limit_until_a_reset() {
        let mut backoff = Backoff::new(20, 100);
        assert!(!backoff.is_longest());
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_millis()), [20, 40, 80, 100, 100]);
        assert!(backoff.is_longest());
        backoff.reset();
        assert_eq!(backoff.delay_ms(), 20);
    }

    #[test]
    fn no_number_of_failures_overflows() {
        let delay = |first, delays| Backoff::new(first, 30_000).after(delays).delay_ms();
        assert_eq!([0, 2, 63, u32::MAX].map(|n| delay(500, n)), [500, 2_000, 30_000, 30_000]);
        assert_eq!([delay(0, u32::MAX), delay(Millis::MAX, 0)], [0, 30_000]);
    }

    #[test]
    fn jitter_stays_within_its_factors() {
        let delay = |chance| Backoff::new(500, 500).jittered_ms(0.75..1.25, chance);
        assert_eq!([0.0, 0.5, 1.0].map(delay), [375, 500, 625]);
    }
}
