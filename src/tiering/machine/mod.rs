//! The decisions of tiered storage. Pure: time and chance are passed in.

pub(super) mod backlog;
pub(super) mod census;
pub(super) mod expiry;
pub(super) mod ids;
pub(super) mod ledger;
pub(super) mod pace;
pub(super) mod schedule;
