//! A broker's upload quota, and the time limit of an upload.

use vltava_protocol::types::Millis;

/// The bytes that were uploaded beyond the quota. As in Kafka a segment is never slowed down: the next one waits.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    debt: f64,
    at: Millis,
}

impl Pace {
    /// Counts an upload of `bytes`, or says how long it must wait. The quota of `window_ms` may be used in one burst.
    pub(crate) fn take(
        &mut self,
        bytes: u64,
        (per_second, window_ms): (i64, Millis),
        now: Millis,
    ) -> Result<(), Millis> {
        let per_ms = per_second as f64 / 1_000.0;
        self.debt = (self.debt - (now - self.at).max(0) as f64 * per_ms).max(0.0);
        self.at = now;
        let excess = self.debt - window_ms as f64 * per_ms;
        if excess > 0.0 {
            return Err((excess / per_ms).ceil() as Millis);
        }
        self.debt += bytes as f64;
        Ok(())
    }
}

/// The time limit for uploading `bytes`: five minutes plus a second per MiB. It doubles with the number of `failures`,
/// so that an upload over a slow network succeeds eventually.
pub(crate) fn deadline_ms(bytes: u64, failures: u32) -> Millis {
    (300_000 + (bytes >> 20) as Millis * 1_000) << failures.min(4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploads_keep_to_the_quota_in_the_long_run() {
        let (mut pace, quota, mut now, mut copied) = (Pace::default(), (1_000, 10_000), 0, 0);
        while now < 1_000_000 {
            match pace.take(3_000, quota, now) {
                Ok(()) => copied += 3_000,
                Err(pause_ms) => now += pause_ms,
            }
        }
        assert!((1_000_000..1_020_000).contains(&copied), "{copied}");
        assert!((0..9).all(|_| pace.take(u64::from(u32::MAX), (i64::MAX, 10_000), now).is_ok()));
    }
}
