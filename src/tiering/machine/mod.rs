//! The decision logic of tiered storage. No I/O: time and randomness are passed in.

pub(super) mod backlog;
pub(super) mod census;
pub(super) mod expiry;
pub(super) mod ids;
pub(super) mod ledger;
pub(super) mod schedule;
