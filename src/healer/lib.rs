//! The healer: moves replicas when a broker is gone, a disk is too full or has failed, a broker has too few replicas,
//! or the load is uneven. It runs beside the active controller.
//!
//! ```text
//! broker: load ── heartbeat ──▶ actor ───▶ view ──▶ machine ──▶ journal, reassignments ──▶ controller
//!                                image ──────╯          ╰──▶ status ──▶ `vltava why`, the console, metrics
//! ```
//!
//! The life of a move: the actor writes it to the journal, a setting of all brokers, and then requests the
//! reassignment. The new replica's fetcher finds it there, and keeps to the healer's rate. When the controller has
//! ended the reassignment, the next step takes it out of the journal.
//!
//! # In which order to read
//!
//! 1. [`settings`]; [`load`]: a broker's report; `journal`: the state that outlives a controller.
//! 2. [`view`]: the cluster at one moment. [`machine`]: follows moves, waits, and chooses new ones.
//! 3. [`load_actor`] measures each broker, and [`actor`] carries the decisions out. They meet heartbeats and tools in
//!    `broker::healer_reports`. [`example`]: a large cluster for measuring.
//!
//! # What must stay true
//!
//! * Below the level `on` no move begins, and nothing is written but the end of earlier moves.
//! * A move is in the journal before it begins. The journal also defines its throttle, so no throttle outlives its
//!   move.
//! * A move replaces one replica, which stays until the new one is in sync: the in-sync set never shrinks by it.
//! * No move raises the number of a partition's replicas in its fullest rack (`planner::racks`).
//! * Moves that are not in the journal are never touched.

pub mod actor;
pub mod example;
mod journal;
mod load;
pub mod load_actor;
pub mod machine;
mod settings;
mod view;

#[cfg(test)]
mod tests;
