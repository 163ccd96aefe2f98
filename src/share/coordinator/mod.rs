//! The share coordinator: keeps the state of share partitions in `__share_group_state` (KIP-932).
//!
//! A share partition is a partition of a topic as one share group reads it. Its leader decides which member gets which
//! records, and writes the outcome here, so that its successor continues where it stopped. The group coordinator
//! initializes and deletes the states.
//!
//! ```text
//! leader of a partition ──▶ persister ──▶ shard of `group:topic id:partition`, here or on another broker
//! ```
//!
//! # In which order to read
//!
//! 1. [`state`]: the state of one share partition. [`batches`]: the records in flight, as ranges.
//! 2. [`request`], then [`machine`]. `operations`: the five operations. `upkeep`: keeps the state
//!    topic small.
//! 3. [`service`]: requests to the shards of this node. [`by_partition`]: the shape that all requests have.
//! 4. [`persister`], and `network` behind it: requests to all coordinators.
//!
//! # What must stay true
//!
//! * A partition leader that has read a share partition's state fences all earlier leaders: their writes are refused.
//! * A group that initializes a partition again fences all earlier states of it, by the state epoch.
//! * Writing the same change twice is the same as writing it once, so a leader may always try again.
//! * The start offset of a partition goes back only when its state is initialized again.

mod batches;
pub mod by_partition;
pub mod machine;
#[cfg(test)]
mod memory;
pub mod network;
mod operations;
pub mod persister;
mod records;
mod request;
pub mod service;
pub mod settings;
pub mod state;
#[cfg(test)]
mod tests;
mod upkeep;
