//! Remembers when a partition has refused producers because its topic is *fenced*, which means that
//! another cluster takes its writes. Pure.

use vltava_protocol::types::Millis;

/// After this long without a refusal, the producers count as gone.
const QUIET_MS: Millis = 60_000;

/// The latest series of refusals without a long pause between them.
#[derive(Debug, Default)]
pub struct FenceRefusals {
    first_and_last: Option<(Millis, Millis)>,
}

impl FenceRefusals {
    pub(super) fn note(&mut self, now: Millis) {
        let first = self.current(now).map_or(now, |(first, _)| first);
        self.first_and_last = Some((first, now));
    }

    /// The time from the first refusal to the last, or `None` if there has been none lately.
    pub fn lasted_ms(&self, now: Millis) -> Option<Millis> {
        self.current(now).map(|(first, last)| (last - first).max(0))
    }

    fn current(&self, now: Millis) -> Option<(Millis, Millis)> {
        self.first_and_last.filter(|(_, last)| now - last <= QUIET_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_minute_ends_a_series_of_refusals() {
        let mut refusals = FenceRefusals::default();
        assert_eq!(refusals.lasted_ms(0), None);

        refusals.note(1_000);
        refusals.note(4_000);
        assert_eq!(refusals.lasted_ms(4_000 + QUIET_MS), Some(3_000));
        assert_eq!(refusals.lasted_ms(4_001 + QUIET_MS), None);

        refusals.note(100_000);
        assert_eq!(refusals.lasted_ms(100_000), Some(0));
    }
}
