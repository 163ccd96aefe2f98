//! Consumer groups (KIP-848). Members send heartbeats, the coordinator assigns partitions, and each member moves to its
//! new assignment by itself.
//!
//! A request goes through [`heartbeat`]: update the member's subscription, raise the group's epoch if necessary,
//! compute the target assignment ([`assign`], [`uniform`], [`range`]), and move the member towards it ([`reconcile`]).
//! Each step changes the group in memory and writes a record ([`records`]). A new shard replays the records and
//! gets the same group. While the shard runs, committed records change nothing.
//!
//! Never reads a clock, never waits, never does input or output.
//!
//! # Reading order
//!
//! 1. [`crate::modern`], then `member` and `protocol`: the state.
//! 2. [`heartbeat`] with `checks`: the only request of this protocol. `subscription`: changes of subscriptions, and the
//!    group's epoch.
//! 3. `target`: computes the target assignment. [`assign`], `range`, `uniform` and `uniform_mixed` are the assignors.
//! 4. `reconcile`: moves a member from its current assignment to its target, while other members do the same.
//! 5. `classic_members`, `migrate` and `classic_protocol`: members of the classic protocol in a consumer group.
//! 6. [`regex`], `describe`, `records`.
//!
//! # Three epochs
//!
//! ```text
//! group epoch              raised when a member joins, leaves or changes its subscription, or when topics change
//!   ≥ assignment epoch     the group epoch for which the target assignment was computed
//!     ≥ member epoch       the assignment epoch that the member has reached, after revoking what it must
//! ```
//!
//! The group is *Assigning* while the group epoch differs from the assignment epoch, *Reconciling* while a member's
//! epoch is behind, and *Stable* when all are equal.
//!
//! # The states of a member
//!
//! ```text
//!              the target has changed, and the member must revoke partitions
//!   ┌────────┐ ────────────────────────────────────────────────▶ ┌─────────────────────┐   rebalance
//!   │ Stable │                                                   │      Unrevoked      │ ── timeout ──▶ fenced
//!   └────────┘ ◀─────────╮                                       └─────────────────────┘
//!       │                │ all its partitions are free                │ the member has revoked them
//!       │ nothing to     │                                            │ and reaches the assignment epoch
//!       │ revoke, but    ╰──────────── ┌──────────────────────┐ ◀─────╯
//!       ╰ other members still have ──▶ │      Unreleased      │
//!         some of its partitions       └──────────────────────┘
//! ```
//!
//! # Invariants
//!
//! * A partition has one owner. It is not assigned to another member until its owner has revoked it.
//! * No member waits for members that are not affected by a change: there is no barrier.
//! * A heartbeat is checked completely before anything is written.
//! * Replaying a group's records gives the same group, except for volatile state: sessions, and classic members that
//!   must rejoin.
//!
//! # Different from Kafka
//!
//! During a change members get a heartbeat interval of 50 to 500 ms. Regular expressions are resolved by the heartbeat
//! that brings them, not on another thread.

pub(crate) mod assign;
mod checks;
mod classic_members;
mod classic_protocol;
mod describe;
pub mod heartbeat;
pub(crate) mod member;
mod migrate;
pub(crate) mod protocol;
mod range;
pub(crate) mod reconcile;
pub(crate) mod records;
pub mod regex;
mod subscription;
mod target;
mod uniform;
mod uniform_mixed;
