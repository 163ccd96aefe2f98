//! Tests of streams groups.

mod assignments;
mod client;
mod fuzz;
mod mishaps;
pub(super) mod scripting;
mod steps;
mod topics;
