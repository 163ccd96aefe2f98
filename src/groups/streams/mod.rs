//! Streams groups (KIP-1071): the instances of a Kafka Streams application. The coordinator knows the application's
//! topology, has its internal topics created, and assigns its tasks.
//!
//! A request goes through `heartbeat`: check it (`checks`, `admission`), fit the topology to the topics that exist
//! ([`configure`], `partitions`), raise the group's epoch if something has changed, compute the target assignment
//! (`target`, [`assign`]), and move the member towards it ([`reconcile`]). Each step changes the group in memory
//! and writes a record (`records`). A new shard replays the records and gets the same group. While the shard runs,
//! committed records change nothing.
//!
//! This module never reads a clock, never waits, and does no I/O. The API handler creates missing topics.
//!
//! # Reading order
//!
//! 1. [`crate::modern`], then [`tasks`], [`topology`], `member` and `protocol`: the state.
//! 2. [`heartbeat`] with `checks` and `admission`; `answer` makes the response.
//! 3. [`configure`] and `partitions`; `target` and [`assign`]; [`reconcile`].
//! 4. `settings`, `describe`, `records`.
//!
//! Epochs and states of members are those of consumer groups ([`crate::consumer`]), with tasks in place of partitions.
//!
//! # The states of a group
//!
//! A group is *NotReady*, and no member has tasks, while topics are missing or wrongly partitioned. Otherwise it has a
//! consumer group's states: *Assigning*, *Reconciling*, *Stable*.
//!
//! # Invariants
//!
//! * An active task has one owner. It is not given to another member until its owner has given it up.
//! * No two members of a process have the same task in any role, because they share a state directory.
//! * A refused heartbeat changes nothing.
//!
//! # Different from Kafka
//!
//! During a change members get a heartbeat interval of 100 to 500 ms. A static member may repeat its first heartbeat
//! if the response was lost; Kafka answers `UNRELEASED_INSTANCE_ID`. A member that reports other tasks than it should
//! have is told its tasks again. A group without members accepts another topology.

mod admission;
mod answer;
pub(crate) mod assign;
mod checks;
pub mod configure;
mod describe;
pub mod heartbeat;
pub(crate) mod member;
mod partitions;
pub(crate) mod protocol;
pub(crate) mod reconcile;
mod records;
pub(crate) mod settings;
mod target;
pub(crate) mod tasks;
pub(crate) mod topology;
