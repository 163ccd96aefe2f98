//! Tests of streams groups.

mod assignments;
mod client;
mod failures;
mod fuzz;
pub(super) mod scripting;
mod steps;
mod topics;
