//! Groups and their offsets: the state machine behind one partition of `__consumer_offsets`.
//!
//! [`machine::GroupMachine`] finds the group of a request. A classic group ([`classic`]) runs the protocol of
//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup ([`join`], [`rebalance`], [`sync`], [`heartbeat`]). [`offsets`] keeps
//! committed offsets. A classic group lives in memory. It writes a snapshot of itself only when it is stable with
//! assignments, or empty, and a new shard starts from those snapshots.
//!
//! Never reads a clock, never waits, never does input or output.
//!
//! # Reading order
//!
//! 1. [`request`]: all requests to a shard, and their replies.
//! 2. [`machine`] dispatches requests to groups. `replay` loads records. `step` collects the results of one decision.
//! 3. Classic groups: [`classic`] (members and states) and `member`, then the transitions in `join`, `rebalance`,
//!    `sync` and `heartbeat`.
//! 4. [`offsets`]; `commit` and `transactional` write them, and `expiry` removes them.
//! 5. [`modern`]: the common base of all protocols in which the coordinator assigns. [`consumer`]: groups of KIP-848.
//!    [`share`]: share groups. [`streams`]: groups of KIP-1071.
//! 6. `records`: the format of all of them in `__consumer_offsets`.
//!
//! # The states of a classic group
//!
//! ```text
//!            a member joins               all have joined or timed out
//!   ┌───────┐ ───────────▶ ┌────────────────────┐ ───────────▶ ┌─────────────────────┐
//!   │ Empty │              │ PreparingRebalance │              │ CompletingRebalance │
//!   └───────┘ ◀─────────── └────────────────────┘ ◀─────────── └─────────────────────┘
//!       nobody has joined        ▲     ▲ a member joins, leaves, or times out │ the leader's SyncGroup
//!                                │     ╰──────────────────────────────────┐   ▼
//!                                │  a member joins, leaves, changes     ┌────────┐
//!                                ╰───────────────────────────────────── │ Stable │
//!                                                                       └────────┘
//! ```
//!
//! Members wait for each other in two places: in JoinGroup during PreparingRebalance, and in SyncGroup during
//! CompletingRebalance (all but the leader). All of them are answered together. Three timers limit the waits: `Join`
//! (the longest rebalance timeout of a member; for the first generation `group.initial.rebalance.delay.ms`, extended
//! while more members arrive), `Sync` (the same timeout), and `Session` for each member.
//!
//! # Invariants
//!
//! * The request id of a waiting member is stored in one place, and answered once: with the response, or with the error
//!   that makes the client rejoin.
//! * The generation only grows. A request with another generation gets `ILLEGAL_GENERATION` and changes nothing.
//! * Assignments are sent when their record is committed, so that a new shard knows every assignment that a member has
//!   seen.
//! * Offsets change only by their records, in the order of the log, so that memory and log never differ.
//! * Each member has exactly one `Session` timer, except while it waits for the others.
//!
//! # Other files
//!
//! * `commit.rs` checks, commits and fetches offsets. `describe.rs` lists, describes and deletes
//!   groups. `expiry.rs` removes expired offsets and groups.
//! * `losses.rs` reports offsets that are deleted or overwritten, for `vltava undo`.
//! * `switching.rs` handles members that move between linked clusters.

pub(crate) mod classic;
mod commit;
pub mod commit_messages;
pub mod consumer;
pub mod describe;
mod expiry;
mod heartbeat;
mod history;
mod join;
pub(crate) mod kind;
pub mod losses;
pub mod machine;
mod member;
pub mod member_count;
pub(crate) mod modern;
pub(crate) mod offsets;
mod rebalance;
mod receipts;
mod records;
mod replay;
pub mod request;
mod restoring;
pub mod settings;
pub mod share;
mod step;
pub mod streams;
mod switching;
mod sync;
#[cfg(test)]
mod tests;
mod transactional;
