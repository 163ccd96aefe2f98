//! The decisions of tiered storage. Pure: time and chance are passed in.

// The segments that are due to be copied, and since when.
pub(super) mod backlog;

// The shared objects that replicas of diskless topics need.
pub(super) mod census;

// The copies that are to be deleted.
pub(super) mod expiry;

// The ids of copies, which tell their cluster.
pub(super) mod ids;

// The shared objects that a broker knows to be its cluster's.
pub(super) mod ledger;

// The quota of copies, and the pauses after failures.
pub(super) mod pace;

// The turns of the partitions.
pub(super) mod schedule;
