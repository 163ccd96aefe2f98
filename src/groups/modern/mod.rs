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
//! 5. Move the member one reconciliation step towards its target assignment.
//! 6. Extend the member's session, and respond.
//!
//! # Reading order
//!
//! 1. [`member`] and [`group`]: the state. [`records`]: a change of it is a record.
//! 2. [`protocol`]: the parts that differ.
//! 3. [`checks`] and `steps`: the steps above. `leaving`: how members leave, and time out.
//! 4. [`any`]: a group of any of these protocols, as the machine sees it. [`offsets`]: the checks of commits.
//! 5. [`assign`]: the interface of assignors for topic partitions. [`java`]: the order in which they see their input.

pub(crate) mod any;
pub(crate) mod assign;
pub(crate) mod checks;
pub(crate) mod epochs;
pub(crate) mod group;
pub(crate) mod hash;
pub(crate) mod java;
mod leaving;
pub(crate) mod member;
pub(crate) mod offsets;
mod owners;
pub(crate) mod protocol;
pub(crate) mod records;
pub(crate) mod settings;
mod steps;
pub(crate) mod subscribers;
