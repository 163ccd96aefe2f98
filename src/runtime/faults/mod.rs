//! Faults that are planted in this program on purpose. A released binary has none.
//!
//! [`is_planted`] checks for one of [`PLANTED`], deliberate bugs that the simulator must find, to prove that it can
//! find any. `points` has panics and delays for the tests of single nodes. Debug builds have both kinds; the feature
//! `faults` brings the bugs into an optimised build. Bugs that only the search of all states must find are not in the
//! list: its tests name them.

mod points;

#[cfg(any(debug_assertions, feature = "faults"))]
use std::cell::Cell;

pub use points::{HoldGuard, hold, pass, plant};

/// Every deliberate bug that tests can enable. Those that begin with `mirror-` or `switch-` need two clusters,
/// those with `disaster-` a run with a disaster, those with `table-` one with tables, those with `undo-` one with
/// undo, and those with `group-` one with consumer groups.
#[cfg(any(debug_assertions, feature = "faults"))]
pub const PLANTED: [&str; 65] = [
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
    "short-leader-skips-records",
    "sent-counts-as-written",
    "uncommitted-from-memory",
    "journal-not-synced",
    "sole-copy-not-synced",
    "stale-bytes-beat-journal",
    "short-read-is-end",
    "full-follower-keeps-records",
    "deletion-skips-eligible",
    "snapshot-has-one-batch",
    "tombstones-go-by-time",
    "group-old-generation-commits",
    "group-removed-member-commits",
    "group-offset-of-other-partition",
    "group-loaded-without-sessions",
    "table-committed-twice",
    "table-living-file-deleted",
    "table-delete-missing",
    "undo-ends-later-transactions",
    "disaster-last-leader-leads",
    "disaster-first-replica-leads",
    "disaster-cut-keeps-nothing",
    "disaster-own-clock-trusted",
    "disaster-batch-overtakes",
    "disaster-any-history-followed",
    "disaster-stray-ignored",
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
    "switch-lifts-fence-early",
    "switch-ignores-ends",
    "switch-keeps-copied-offsets",
    "switch-skips-last-acls",
    "hub-cuts-uploads",
];

/// Empty: a released binary has no deliberate bugs.
#[cfg(not(any(debug_assertions, feature = "faults")))]
pub const PLANTED: [&str; 0] = [];

#[cfg(any(debug_assertions, feature = "faults"))]
thread_local! {
    /// The deliberate bug enabled in this thread. Simulations have their own threads, so no other test is affected.
    static HERE: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Enables the deliberate bug `name` for all code that runs in this thread; `None` disables it.
#[cfg(any(debug_assertions, feature = "faults"))]
pub fn plant_here(name: Option<&'static str>) {
    HERE.set(name);
}

/// Whether the deliberate bug `name` is enabled in this thread.
#[cfg(any(debug_assertions, feature = "faults"))]
pub fn is_planted(name: &str) -> bool {
    HERE.get() == Some(name)
}

/// Does nothing: a released binary has no deliberate bugs.
#[cfg(not(any(debug_assertions, feature = "faults")))]
pub fn plant_here(_: Option<&'static str>) {}

/// Always false: a released binary has no deliberate bugs.
#[cfg(not(any(debug_assertions, feature = "faults")))]
#[inline(always)]
pub const fn is_planted(_: &str) -> bool {
    false
}
