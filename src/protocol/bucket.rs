//! A token bucket. It fills at the quota's rate, and can go into debt.
//!
//! Kafka compares sums over sliding windows with the quota. That allows a burst, and then blocks the client until the
//! burst has left the windows, again and again. A bucket gives the client its quota from the first second on.
//!
//! ```text
//!  full ┤‾‾‾‾‾‾‾\                      /‾‾   what one window brings: a burst of that size costs nothing
//!       │        \        silent     /
//!     0 ┼─────────\────────────────/──────
//!       │          \____________ /           owed: paid by the time that passes, `debt / limit` seconds
//!       └────────────────────────────────► time
//! ```

use crate::types::Millis;

/// The rate and the size of a bucket.
#[derive(Clone, Copy, Debug)]
pub struct Fill {
    /// Tokens per second.
    pub limit: f64,
    /// The bucket's capacity, in tokens.
    pub full: f64,
    /// The largest debt, in tokens.
    pub debt: f64,
}

impl Fill {
    /// Describes a bucket that gains `limit` tokens per second, and fills from empty in `full_ms`.
    ///
    /// Kafka's settings say "no limit" with their largest value. Such a bucket never goes into debt.
    pub fn new(limit: f64, full_ms: Millis) -> Self {
        let debt = if limit < i64::MAX as f64 { f64::INFINITY } else { 0.0 };
        Self { limit, full: limit * full_ms as f64 / 1_000.0, debt }
    }

    /// A bucket for a setting in bytes per second.
    pub fn from_rate(rate: i64, full_ms: Millis) -> Self {
        Self::new(rate.max(1) as f64, full_ms)
    }

    /// The time until `tokens` have arrived, in ms.
    pub fn time(&self, tokens: f64) -> Millis {
        (tokens / self.limit * 1_000.0).round() as Millis
    }
}

/// A token bucket. It stores the time of its last use and the tokens that it had then. Before its
/// first use it stores `None`, and is full.
#[derive(Debug, Default)]
pub struct Bucket(Option<(Millis, f64)>);

impl Bucket {
    /// Refills the bucket up to the time `now`, and returns its tokens. A negative number is a debt.
    pub fn tokens(&mut self, fill: Fill, now: Millis) -> f64 {
        let tokens = match self.0 {
            None => fill.full,
            Some((then, tokens)) => {
                (tokens + fill.limit * (now - then).max(0) as f64 / 1_000.0).min(fill.full)
            }
        };
        self.0 = Some((now, tokens));
        tokens
    }

    /// Takes tokens, into debt if necessary. Returns the remaining tokens.
    pub fn spend(&mut self, count: f64, fill: Fill, now: Millis) -> f64 {
        let left = (self.tokens(fill, now) - count).max(-fill.debt);
        self.0 = Some((now, left));
        left
    }

    /// The time in ms until the debt is paid. That is sooner if the rate has been raised.
    pub fn wait_ms(&mut self, fill: Fill, now: Millis) -> Millis {
        fill.time(-self.tokens(fill, now).min(0.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_of_tokens_becomes_a_throttle_time() {
        let fill = Fill::new(10.0, 1_000);
        let mut bucket = Bucket::default();
        assert_eq!(bucket.spend(10.0, fill, 5_000), 0.0);
        assert_eq!(bucket.spend(20.0, fill, 5_000), -20.0);
        assert_eq!(fill.time(20.0), 2_000);
        assert_eq!(bucket.tokens(fill, 7_000), 0.0);
        assert_eq!(bucket.tokens(fill, 60_000), 10.0);
        let little = Fill { debt: 5.0, ..fill };
        assert_eq!(bucket.spend(1_000.0, little, 60_000), -5.0);
    }

    #[test]
    fn a_rate_is_enforced_and_no_limit_means_no_wait() {
        let mut bucket = Bucket::default();
        let rate = |rate| Fill::from_rate(rate, 0);
        bucket.spend(1e6, rate(i64::MAX), 0);
        assert_eq!(bucket.wait_ms(rate(100), 0), 0);
        bucket.spend(1_000.0, rate(10_000), 5);
        assert_eq!(bucket.wait_ms(rate(10_000), 5), 100);
        bucket.spend(1_000.0, rate(10_000), 55);
        assert_eq!([10_000, i64::MAX].map(|it| bucket.wait_ms(rate(it), 55)), [150, 0]);
        assert_eq!(bucket.wait_ms(rate(10_000), 1_000), 0);
        let none = Fill::new(f64::MAX, 300);
        assert!(bucket.spend(1e12, none, 1_000) >= 0.0 && bucket.wait_ms(none, 1_000) == 0);
    }

    #[test]
    fn slow_rates_are_kept_too_and_a_raised_one_counts_at_once() {
        let mut bucket = Bucket::default();
        let slow = Fill::from_rate(1_024, 0);
        bucket.spend(f64::from(1 << 20), slow, 0);
        assert_eq!(bucket.wait_ms(slow, 0), 1_024_000);
        assert_eq!(bucket.wait_ms(Fill::from_rate(1 << 20, 0), 0), 1_000);
        assert_eq!(bucket.wait_ms(slow, 1_000_000), 24_000);
    }

    #[test]
    fn the_rate_holds_in_the_long_run_also_after_the_clock_was_set_back() {
        let mut bucket = Bucket::default();
        let fill = Fill::from_rate(1_000, 10_000);
        bucket.spend(1.0, fill, 9_000_000);
        let mut now = 0;
        let mut copied = 0;
        while now < 1_000_000 {
            bucket.spend(3_000.0, fill, now);
            copied += 3_000;
            now = now + bucket.wait_ms(fill, now);
        }
        assert!((1_000_000..1_020_000).contains(&copied), "{copied}");
    }
}
