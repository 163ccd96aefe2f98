//! Limits the rate of copying, between log directories and from leaders: copied bytes are a debt that the rate pays
//! off. The caller sleeps.

use vltava_protocol::types::Millis;

/// The budget that all copies of one kind share. The debt is counted in bytes, so that it is paid sooner if the rate is
/// raised.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// The debt in thousandths of a byte: a rate in bytes per second pays a whole number of these in each ms.
    owed: i64,
    /// The time at which `owed` was computed.
    since: Millis,
}

impl Throttle {
    /// Adds `bytes` that were copied at `now`. `rate` is in bytes per second.
    pub(crate) fn spend(&mut self, bytes: usize, rate: i64, now: Millis) {
        if rate == i64::MAX {
            *self = Self::default();
            return;
        }
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.owed = self.owed(rate, now).saturating_add(bytes.saturating_mul(1_000));
        self.since = now;
    }

    /// The time in ms before more bytes may be copied.
    pub(crate) fn wait_ms(&self, rate: i64, now: Millis) -> Millis {
        if rate == i64::MAX { 0 } else { self.owed(rate, now) / rate.max(1) }
    }

    fn owed(&self, rate: i64, now: Millis) -> i64 {
        let paid = now.saturating_sub(self.since).max(0).saturating_mul(rate.max(1));
        self.owed.saturating_sub(paid).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_enforced_and_no_limit_means_no_wait() {
        let mut throttle = Throttle::default();
        throttle.spend(1_000_000, i64::MAX, 0);
        assert_eq!(throttle.wait_ms(100, 0), 0);
        throttle.spend(1_000, 10_000, 5);
        assert_eq!(throttle.wait_ms(10_000, 5), 100);
        throttle.spend(1_000, 10_000, 55);
        assert_eq!((throttle.wait_ms(10_000, 55), throttle.wait_ms(i64::MAX, 55)), (150, 0));
        assert_eq!(throttle.wait_ms(10_000, 1_000), 0);
    }

    #[test]
    fn slow_rates_are_kept_too_and_a_raised_one_counts_at_once() {
        let mut throttle = Throttle::default();
        throttle.spend(1 << 20, 1_024, 0);
        assert_eq!(throttle.wait_ms(1_024, 0), 1_024_000);
        assert_eq!(throttle.wait_ms(1_024, 1_000_000), 24_000);
        assert_eq!(throttle.wait_ms(1 << 20, 0), 1_000);
    }
}
