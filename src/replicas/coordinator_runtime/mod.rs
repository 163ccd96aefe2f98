//! The runtime of all coordinators: a pure state machine, and the actor that drives one shard of it.
//!
//! # In which order to read
//!
//! 1. [`vltava_coordinator`]: the trait. Groups and transactions implement it.
//! 2. [`actor`]: the shard, which is one machine and one partition. `loading` replays the partition. [`transactional`]
//!    handles records that belong to a producer's transaction.
//! 3. [`shards`]: finds the shard of a request. [`manager_actor`]: starts and stops the shards of this node.
//! 4. [`peers`] and [`broker_batches`]: requests to other brokers.
//!
//! # The lifecycle of a request
//!
//! ```text
//! key ──hash──▶ shard ──▶ decide ──▶ records ──▶ append ──▶ committed ──▶ replies, in the order of the log
//!                                        ╰──▶ apply, at once
//! ```
//!
//! Kafka's `CoordinatorRuntime` keeps two versions of every state, the current and the committed one, to roll back when
//! an append fails. Here nothing is rolled back: records are applied at once, and replies wait. When an append fails,
//! the shard stops and drops its state, and its successor replays the partition. So the log always holds everything
//! that a client was told, and there is only one way to build a state.
//!
//! # What must stay true
//!
//! * The machine's state equals the replay of its partition, except for the state that is documented as never written.
//! * A shard is the only writer of its partition. An append at an unexpected offset ends the shard.
//! * A shard works for one leader epoch. After that its appends are refused, and its replies are never sent: another
//!   node may be the coordinator already.
//! * Replies leave in the order of the log, and only after their records are committed.
//! * A panic in a coordinator's state machine ends one shard, not the node.

pub mod actor;
pub mod broker_batches;
mod loading;
pub mod manager_actor;
mod marker_batches;
pub mod peers;
mod pruning;
pub mod shards;
mod timers;
pub mod transactional;
