//! Warns before the secret id of an AppRole expires. Vault tells that only if the node's policy allows the look-up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;

use crate::dependency::{Dependency, Fingerprint};
use vltava_protocol::calendar;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// The last secret id that Vault has accepted.
struct Used {
    id: Fingerprint,
    /// Its creation and its end, if it has one.
    life: Option<[Millis; 2]>,
}

/// The watch over a node's secret id.
pub(super) struct Watch {
    /// Separate from the session's dependency, which reports the expiry of the token.
    dependency: Arc<Dependency>,
    used: Mutex<Option<Used>>,
}

/// Reads one of Vault's timestamps. Returns `None` for "never".
fn time(value: &Value) -> Option<Millis> {
    // The year 1 stands for never.
    calendar::parse(value.as_str()?).filter(|time_ms| *time_ms > 0)
}

impl Watch {
    pub(super) fn new() -> Self {
        Self { dependency: Dependency::on("vault"), used: Mutex::default() }
    }

    /// Whether the last login that has succeeded was with this id.
    pub(super) fn has_used(&self, id: &str) -> bool {
        self.used.lock().as_ref().is_some_and(|used| used.id == Fingerprint::new(&[id]))
    }

    /// Notes an accepted id, with the answer to its look-up.
    pub(super) fn note_accepted(&self, id: &str, answer: &Value) {
        let [made, end] =
            ["creation_time", "expiration_time"].map(|name| time(&answer["data"][name]));
        let life = made.zip(end).map(<[Millis; 2]>::from);
        *self.used.lock() = Some(Used { id: Fingerprint::new(&[id]), life });
    }

    /// Returns the id's remaining time, but only in the last third of its life. Another program
    /// replaces short-lived ids, so an earlier warning would be a false alarm.
    pub(super) fn time_left_if_near_end(&self) -> Option<Duration> {
        let [made, end] = self.used.lock().as_ref()?.life?;
        let left_ms = end - Clock::System.now();
        (left_ms < (end - made) / 3).then(|| Duration::from_millis(left_ms.max(0).unsigned_abs()))
    }

    /// Sets or withdraws the warning.
    pub(super) fn warn(&self, left: Option<Duration>) {
        self.dependency.expires(left.map(|left| ("the secret id for Vault", left)));
    }
}
