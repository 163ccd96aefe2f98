//! Tests of consumer groups: random histories, large groups, assignments, offsets.

mod assignors;
mod classic;
pub(super) mod client;
mod filters;
mod fuzz;
mod invariants;
mod leaving;
mod migration;
mod retention;
pub(super) mod scripting;
mod size;
