//! Share groups (KIP-932). Their members read the same partitions, and each record goes to one of them. The coordinator
//! assigns partitions. The partition's leader decides which member gets which record.
//!
//! A partition is assigned only when it has state at the share coordinator. A heartbeat finds out which partitions need
//! state, and the caller has it initialized:
//!
//! ```text
//! heartbeat ──▶ machine ──▶ response, and partitions without state
//!                  ▲                        │
//!                  ╰── the result ── share coordinator
//! ```
//!
//! The share group code never reads a clock, never waits, and does no I/O.
//!
//! # Reading order
//!
//! 1. [`request`]: all requests about share groups, and their replies.
//! 2. [`crate::modern`], then `protocol` and `states`: the state.
//! 3. `heartbeat`; `assign`: the assignor; [`initialize`]: creating partition state at the share coordinator; `calls`:
//!    why late requests to that coordinator do no harm.
//! 4. `offsets`, `describe`, `records`, [`settings`].
//!
//! # Invariants
//!
//! * A member's epoch is never ahead of the assignment, and the assignment never ahead of the group.
//! * Only partitions with state are assigned, and each of them has a member if anybody subscribes to its topic.
//! * The share coordinator neither initializes nor deletes the state of a partition assigned to a member.
//! * Replaying a group's records gives the same group, except for volatile state.

pub(crate) mod assign;
pub(crate) mod calls;
mod describe;
mod heartbeat;
pub mod initialize;
mod offsets;
pub(crate) mod protocol;
mod records;
pub mod request;
pub mod settings;
pub(crate) mod states;
