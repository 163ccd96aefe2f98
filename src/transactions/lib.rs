//! Transactions: the machine behind one partition of `__transaction_state` (KIP-98, KIP-360, KIP-890).
//!
//! [`machine::TransactionMachine`] keeps the state of each transactional id ([`state`]). It decides which producer may
//! use the id ([`init`]), which partitions the transaction contains ([`add`]), and how it ends ([`end`]). An end is
//! first written as `PrepareCommit` or `PrepareAbort`, and is irrevocable from then on. [`marker_actor`] has a marker
//! written to every partition, and then the machine writes `CompleteCommit` or `CompleteAbort`.
//!
//! Partition leaders ask the coordinator with [`request::TransactionRequest::AddPartitions`], sent
//! to `Context::transactions` with the transactional id as the key. The reply has an error for each
//! partition. With `verify_only` the request changes nothing, and returns `TRANSACTION_ABORTABLE`
//! for a partition that the transaction does not contain. Otherwise it adds the partitions.
//! `client_version` is 2 for clients that leave adding to the leader (Produce from version 12,
//! TxnOffsetCommit from 5), else 0.
//!
//! The first batch of a transaction waits in `partition::actor::verifying` until
//! `api::verification` has asked the coordinator (KIP-890). The marker moves the last stable
//! offset, and an abort is also recorded in `.txnindex`. Verification requests and markers for
//! other brokers are combined by `coordinator_runtime::broker_batches`. Markers for
//! `__consumer_offsets` go through the groups' shard, which applies the offsets once the partition
//! has accepted them.
//!
//! # In which order to read
//!
//! 1. [`state`]: the state of one transactional id.
//! 2. [`request`], then the pure [`machine`]: the requests, and the indexes that are kept in memory beside the ids.
//! 3. `init`, `add`, `end`: a producer's lifecycle, one file each. `markers`: how ended transactions are completed.
//! 4. [`marker_actor`]: the only part that communicates with others.
//! 5. [`deleted_topics`]; `switching`; [`list`]; `records`; [`settings`].
//!
//! # The states of a transactional id
//!
//! ```text
//!                    AddPartitions                EndTxn(commit)                  all partitions have their markers
//!   ┌───────┐      ┌─────────┐             ┌───────────────┐            ┌────────────────┐
//!   │ Empty │ ───▶ │ Ongoing │ ──────────▶ │ PrepareCommit │ ─────────▶ │ CompleteCommit │
//!   └───────┘      └─────────┘ ──────╮     └───────────────┘            └────────────────┘
//!     ▲   │            ▲             │     ┌───────────────┐            ┌────────────────┐
//!     │   │            │             ╰───▶ │ PrepareAbort  │ ─────────▶ │ CompleteAbort  │
//!     │   │            │                   └───────────────┘            └────────────────┘
//!     │   ╰── EndTxn(abort), version 2 ───────▲  EndTxn(abort), the timeout, another producer of the same id
//!     ╰── InitProducerId ── either of the Complete ── AddPartitions ──▶ Ongoing
//! ```
//!
//! # Producers and epochs
//!
//! A producer identifies itself by its id and epoch. A producer with an older epoch is fenced, and gets
//! `PRODUCER_FENCED` (`INVALID_PRODUCER_EPOCH` in versions before that error existed). InitProducerId raises the epoch,
//! and so fences the previous producer of the id. From transaction version 2 on, every end raises it too, so that a
//! late batch or a late end belongs to no transaction (KIP-890). When the epochs are exhausted (32,766), the producer
//! gets a fresh id, which comes from the controller: the machine requests it by its reply
//! ([`request::TransactionReply::NeedsProducerId`]), and the caller sends the request again with the new id.
//!
//! # What must stay true
//!
//! * Once the commit or abort decision is written, it cannot change: a prepared commit becomes a complete one, however
//!   long that takes.
//! * The epoch of a producer id never goes back.
//! * A producer learns that its transaction has ended when the decision is committed. The markers follow. The
//!   producer's next transaction waits for them (`early`), or gets `CONCURRENT_TRANSACTIONS`, which clients retry.
//! * The log records hold the whole state of a transactional id, except for the epoch before the latest bump.
//!
//! # What is missing
//!
//! Two-phase commit by external coordinators (KIP-939): its timeouts work, its requests are not served.

mod add;
mod addressing;
pub mod deleted_topics;
mod early;
mod end;
mod init;
pub mod list;
pub mod machine;
pub mod marker_actor;
mod markers;
mod records;
pub mod request;
pub mod settings;
pub mod state;
mod switching;
#[cfg(test)]
mod tests;
