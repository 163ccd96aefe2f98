//! The longest times for which one piece of work has kept a serving thread from its other
//! connections.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::recent::Recent;
use crate::{Family, Sample};
use vltava_protocol::types::Millis;

/// The recent pieces of long work, in µs, by the API or the coordinator's topic.
#[derive(Debug, Default)]
pub struct Held(Mutex<BTreeMap<&'static str, Recent>>);

impl Held {
    /// Records that work for `cause` has ended at `now`.
    pub fn add(&self, cause: &'static str, now: Millis, took: Duration) {
        self.0.lock().entry(cause).or_default().add(now, took.as_micros().try_into().unwrap_or(0));
    }

    pub(super) fn family(&self, now: Millis) -> Family {
        let mut by_cause = self.0.lock();
        let longest = by_cause.iter_mut().map(|(cause, times)| {
            let max_seconds = times.average_and_max(now).map_or(0.0, |(_, max_us)| max_us / 1e6);
            Sample::labelled("request", *cause, max_seconds)
        });
        Family::gauges(
            "vltava_serving_thread_held_max_seconds",
            "The longest CPU time in the last minute for which a request kept its thread from other connections.",
            longest,
        )
    }
}
