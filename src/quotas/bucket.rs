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

use vltava_protocol::types::Millis;

/// The rate and the size of a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fill {
    /// Tokens per second.
    pub(super) limit: f64,
    /// The bucket's capacity, in tokens.
    pub(super) full: f64,
    /// The largest debt, in tokens.
    pub(super) debt: f64,
}

impl Fill {
    /// A bucket that fills in `full_ms`.
    pub(super) fn new(limit: f64, full_ms: Millis) -> Self {
        Self { limit, full: limit * full_ms as f64 / 1_000.0, debt: f64::INFINITY }
    }

    /// The time until `tokens` have arrived, in ms.
    pub(super) fn time(&self, tokens: f64) -> Millis {
        (tokens / self.limit * 1_000.0).round() as Millis
    }
}

/// A token bucket: the time and the tokens of its last use; none before the first, when it is full.
#[derive(Debug, Default)]
pub(super) struct Bucket(Option<(Millis, f64)>);

impl Bucket {
    /// The tokens at `now`. A negative number is a debt.
    pub(super) fn tokens(&mut self, fill: Fill, now: Millis) -> f64 {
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
    pub(super) fn spend(&mut self, count: f64, fill: Fill, now: Millis) -> f64 {
        let left = (self.tokens(fill, now) - count).max(-fill.debt);
        self.0 = Some((now, left));
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_of_tokens_becomes_a_throttle_time() {
        let (fill, mut bucket) = (Fill::new(10.0, 1_000), Bucket::default());
        assert_eq!(bucket.spend(10.0, fill, 5_000), 0.0);
        assert_eq!(bucket.spend(20.0, fill, 5_000), -20.0);
        assert_eq!(fill.time(20.0), 2_000);
        assert_eq!(bucket.tokens(fill, 7_000), 0.0);
        assert_eq!(bucket.tokens(fill, 60_000), 10.0);
        let little = Fill { debt: 5.0, ..fill };
        assert_eq!(bucket.spend(1_000.0, little, 60_000), -5.0);
    }
}
