//! The decisions of tiered storage. Pure: time and chance are passed in.

// The segments that are due for upload, and since when.
pub(super) mod backlog;

// The shared objects that replicas of diskless topics need.
pub(super) mod census;

// The remote segments that are to be deleted.
pub(super) mod expiry;

// The ids of remote segments, which identify their cluster.
pub(super) mod ids;

// The shared objects that a broker knows to be its cluster's.
pub(super) mod ledger;

// The upload quota, and the backoff after failures.
pub(super) mod pace;

// The scheduling of the partitions' work.
pub(super) mod schedule;
