//! The common base of all protocols in which the coordinator assigns: consumer groups (KIP-848), share groups (KIP-932)
//! and streams groups (KIP-1071). Each has a folder of its own, where it implements [`protocol::Protocol`].
//!
//! Nothing here knows a protocol's messages.
//!
//! # A heartbeat
//!
//! Each protocol takes the same steps in its `heartbeat.rs`, and adds its own between them:
//!
//! 1. Check the request, the size of the group and the sender ([`checks`]). A refused heartbeat changes nothing.
//! 2. Store the member's profile. A static member that has come back replaces its earlier id first.
//! 3. Raise the group's epoch if members or topics have changed ([`epochs`], [`hash`]).
//! 4. Compute the target assignment if one is due, and store it.
//! 5. Move the member one step towards its target.
//! 6. Extend its session, and answer.
//!
//! # Reading order
//!
//! 1. [`member`] and [`group`]: the state. [`records`]: a change of it is a record.
//! 2. [`protocol`]: the parts that differ.
//! 3. [`checks`] and `steps`: the steps above. `leaving`: how members leave, and time out.
//! 4. [`any`]: a group of any of these protocols, as the machine sees it. [`offsets`]: the checks of commits.
//! 5. [`assign`]: the interface of assignors for topic partitions. [`java`]: the order in which they see their input.

// A group of any protocol.
pub(crate) mod any;
// The interface of assignors.
pub(crate) mod assign;
// Checks of heartbeats.
pub(crate) mod checks;
// The epochs of a group.
pub(crate) mod epochs;
// The state of one group.
pub(crate) mod group;
// The hash that reveals changes of topics.
pub(crate) mod hash;
// The iteration order of Java's collections.
pub(crate) mod java;
// Members that leave or time out.
mod leaving;
// One member.
pub(crate) mod member;
// The checks of OffsetCommit and OffsetFetch.
pub(crate) mod offsets;
// The owners of partitions or tasks.
mod owners;
// The parts in which protocols differ.
pub(crate) mod protocol;
// The records that all protocols have.
pub(crate) mod records;
// The settings of all groups and of single ones.
pub(crate) mod settings;
// The common steps of a heartbeat.
mod steps;
// The number of subscribers of each topic.
pub(crate) mod subscribers;
