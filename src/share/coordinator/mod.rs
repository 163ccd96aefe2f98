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
//! 2. [`request`], then [`machine`]. `operations`: the five operations. `upkeep`: how the topic stays small.
//! 3. [`service`]: requests to the shards of this node. [`by_partition`]: the shape that all requests have.
//! 4. [`persister`], and `network` behind it: requests to all coordinators.
//!
//! # What must stay true
//!
//! * A leader that has read the state fences all earlier leaders: their writes are refused.
//! * A group that initializes a partition again fences all earlier states of it, by the state epoch.
//! * Writing the same change twice is the same as writing it once, so a leader may always try again.
//! * The start offset of a partition goes back only when its state is initialized again.

// Ranges of records, and how they are combined.
mod batches;
// The common shape of the requests.
pub mod by_partition;
// One shard of the share coordinator.
pub mod machine;
// A coordinator for tests.
#[cfg(test)]
mod memory;
// Requests to the coordinators of the cluster.
pub mod network;
// The requests and their replies.
mod operations;
// Finds the coordinator of each share partition, and asks it.
pub mod persister;
// The keys and values of `__share_group_state`.
mod records;
// The requests and replies of a shard.
mod request;
// Requests to the shards of this node.
pub mod service;
// The settings of the share coordinator.
pub mod settings;
// The state of one share partition.
pub mod state;
#[cfg(test)]
mod tests;
// Keeps the topic small.
mod upkeep;
