//! Faults that are planted in this program on purpose. A released binary has none.
//!
//! [`is_planted`] asks for one of [`PLANTED`], mistakes that the simulator must find: without them, nobody would know
//! whether it can find any. `points` has panics and delays for the tests of single nodes. Debug builds have both
//! kinds; the feature `faults` brings the mistakes into an optimised build.

mod points;

#[cfg(any(debug_assertions, feature = "faults"))]
use std::cell::Cell;

pub use points::{Held, hold, pass, plant};

/// Every mistake that can be planted. Those that begin with `mirror-` need a run with two clusters.
#[cfg(any(debug_assertions, feature = "faults"))]
pub const PLANTED: [&str; 34] = [
    "acknowledged-before-replicated",
    "no-deduplication-after-election",
    "high-watermark-ahead",
    "truncated-to-high-watermark",
    "joined-with-old-epoch",
    "vote-not-synced",
    "stale-controller-accepted",
    "fenced-broker-leads",
    "snapshot-without-tail",
    "end-applied-twice",
    "accepted-before-stored",
    "aborted-value-replaces",
    "compacted-not-synced",
    "deleted-before-copied",
    "failed-copy-finished",
    "start-raised-to-local",
    "copy-without-aborted",
    "copy-expired-early",
    "reference-without-object",
    "needed-object-swept",
    "backup-skips-empty-answer",
    "healer-counts-racks",
    "upload-without-receipt",
    "unknown-run-swept",
    "mirror-keeps-tail",
    "mirror-remembers-producers",
    "mirror-leaves-transactions",
    "mirror-ends-not-compared",
    "mirror-takes-writes",
    "mirror-follows-losses",
    "mirror-default-is-unset",
    "mirror-adopts-start",
    "mirror-trusts-epochs",
    "mirror-outlasts-tombstones",
];

/// No mistake can be planted in a released binary.
#[cfg(not(any(debug_assertions, feature = "faults")))]
pub(crate) const PLANTED: [&str; 0] = [];

#[cfg(any(debug_assertions, feature = "faults"))]
thread_local! {
    /// The mistake planted in this thread. Simulations have their own threads, so no other test is affected.
    static HERE: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Plants the mistake `name` in everything that runs in this thread; none removes it.
#[cfg(any(debug_assertions, feature = "faults"))]
pub fn plant_here(name: Option<&'static str>) {
    HERE.set(name);
}

/// Whether the mistake `name` is planted in this thread.
#[cfg(any(debug_assertions, feature = "faults"))]
pub fn is_planted(name: &str) -> bool {
    HERE.get() == Some(name)
}

/// Nothing can be planted in a released binary.
#[cfg(not(any(debug_assertions, feature = "faults")))]
pub(crate) fn plant_here(_: Option<&'static str>) {}

/// Nothing is planted in a released binary.
#[cfg(not(any(debug_assertions, feature = "faults")))]
#[inline(always)]
pub(crate) const fn is_planted(_: &str) -> bool {
    false
}
