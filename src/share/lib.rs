//! Share groups (KIP-932): the state that decides which records a member gets. Their membership is in `groups::share`.
//!
//! # Files
//!
//! * `partition/opening.rs` finds the start offset.

// The state of share partitions, in `__share_group_state`.
pub mod coordinator;

// Share partitions: the records that members of share groups hold or have accepted.
pub mod partition;

// Writes the records that a group has given up to its dead-letter queue.
pub mod dead_letters;
