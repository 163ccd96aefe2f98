//! Decides when a link streams, and when a stream's next request leaves. Pure.
//!
//! On a short link one request at a time is best: the next leaves almost at once, and a busy node gets few, large
//! messages. A stream spreads its requests over a round trip, so under load they grow, and do not multiply.

use super::machine::Machine;
use vltava_protocol::stream::DEPTH;
use vltava_protocol::types::Millis;

/// The most requests under way. Those beyond [`DEPTH`] only leave to confirm something.
pub(super) const UNDER_WAY_MAX: usize = 2 * DEPTH;
/// The limit of one response of a stream, in bytes. With [`UNDER_WAY_MAX`] it is the stream's window.
pub(super) const RESPONSE_BYTES_MAX: i32 = 2 << 20;
/// The requests of a stream in one round trip, at most. The rest of [`DEPTH`] covers the time of the writes.
const PER_ROUND_TRIP: Millis = 20;
/// How long nothing must have ruled out a stream before one begins. Each end of a stream costs a
/// full request.
const CALM_MS: Millis = 250;
/// For so many partitions, that time grows by a millisecond.
const PARTITIONS_PER_MS: usize = 10;
/// The requests that measure a link before it counts as long. Any single one may have met a busy thread.
const PROBES: u32 = 8;

/// The way in which the next request of a link without a stream leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// As an ordinary fetch.
    Fetch,
    /// As a fetch that does not wait for records, and so takes one round trip.
    Probe,
    /// As the first of a stream.
    Stream,
}

/// The times of the link to one address.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The shortest time that any request has taken.
    round_trip_ms: Option<Millis>,
    /// The number of probes that have been sent.
    probes: u32,
    /// When something last ruled out a stream.
    interrupted_at: Millis,
    /// When the last request was sent.
    asked_at: Millis,
}

impl Pace {
    pub(super) const fn interrupted(&mut self, now: Millis) {
        self.interrupted_at = now;
    }

    pub(super) const fn asked(&mut self, now: Millis) {
        self.asked_at = now;
    }

    pub(super) fn answered(&mut self, took_ms: Millis) {
        self.round_trip_ms =
            Some(self.round_trip_ms.map_or(took_ms, |shortest| shortest.min(took_ms)));
    }

    /// Whether the round trip takes `min_ms` or more. None stands for no streams at all.
    pub(super) fn is_long(&self, min_ms: Option<Millis>) -> bool {
        min_ms.is_some() && self.round_trip_ms >= min_ms
    }

    /// Decides how the next request leaves while there is no stream. `min_ms` is as for
    /// [`Pace::is_long`].
    pub(super) fn next(&mut self, min_ms: Option<Millis>, partitions: usize, now: Millis) -> Next {
        let calm_ms = CALM_MS + (partitions / PARTITIONS_PER_MS) as Millis;
        if !self.is_long(min_ms) || now - self.interrupted_at < calm_ms {
            Next::Fetch
        } else if self.probes < PROBES {
            self.probes += 1;
            Next::Probe
        } else {
            Next::Stream
        }
    }

    /// The time of a stream's next request; none until something else has happened.
    pub(super) fn due_at(&self, machine: &Machine, under_way: usize) -> Option<Millis> {
        let wanted = if machine.has_progress() {
            UNDER_WAY_MAX
        } else if machine.is_busy() {
            // A confirmation will soon need a request anyway.
            DEPTH / 2
        } else {
            DEPTH
        };
        let spacing_ms = (self.round_trip_ms.unwrap_or(0) + PER_ROUND_TRIP / 2) / PER_ROUND_TRIP;
        (under_way < wanted && !machine.is_full()).then_some(self.asked_at + spacing_ms.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_streams_once_it_has_proved_long_and_calm() {
        let mut pace = Pace::default();
        pace.answered(20);
        assert_eq!(pace.next(None, 1, 1_000), Next::Fetch);
        assert!((0..PROBES).all(|_| pace.next(Some(3), 1, 1_000) == Next::Probe));
        assert_eq!(pace.next(Some(3), 1, 1_000), Next::Stream);
        pace.interrupted(1_000);
        assert_eq!(
            [1_249, 1_250].map(|now| pace.next(Some(3), 1, now)),
            [Next::Fetch, Next::Stream]
        );
        pace.answered(2);
        pace.answered(500);
        assert_eq!(pace.next(Some(3), 1, 9_000), Next::Fetch);
    }

    #[test]
    fn requests_are_spread_over_a_round_trip() {
        let mut pace = Pace::default();
        let machine = Machine::new(1_000);
        pace.answered(100);
        pace.asked(7);
        assert_eq!([DEPTH - 1, DEPTH].map(|count| pace.due_at(&machine, count)), [Some(12), None]);
    }
}
