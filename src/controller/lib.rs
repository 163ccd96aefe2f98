//! The controller: decides about topics, partitions and brokers, and writes the decisions to the quorum's log. The
//! controller on the quorum's leader is active, the others are standbys.
//!
//! `machine` is pure: it makes the decisions and applies the records. Its parts are files named after their subject
//! (`create_topics`, `brokers`, `elections` …). `actor` runs it over the quorum.
//!
//! # In which order to read
//!
//! 1. `requests`: all requests to the controller, and the form of a decision: records and a response.
//! 2. `machine`: dispatches requests, and applies records. `lookups` finds things in the state, and `index` holds
//!    derived data for that.
//! 3. `elections`: builds every change of a partition, so that its rules hold everywhere. `leaders`, `alter_partition`,
//!    `reassign` and `directories` request such changes. `eligible` keeps a partition without a leader electable when
//!    settings change. `best_copy` compares the logs when no replica is known to have all records.
//! 4. `registration`, `brokers` and `heartbeats`: a broker's lifecycle. `support` keeps out nodes that lack an ability.
//! 5. `create_topics` (with `names`, `topic_configs`, `internal_topics`), `topics`, `configs`, `features`,
//!    `acls`, `quotas`, `scram`, `delegation_tokens`, `producer_ids`: one kind of request each.
//!    `topic_rules` checks the resulting topics against the operator's rules.
//! 6. `actor`, with `activation`, `timers` and `batches`: runs the machine over a `proposer`, the quorum.
//! 7. `client`: finds the active controller for each request, in this process or in another.
//!    `handle` reaches the controller in this process.
//!
//! # The life of a change
//!
//! ```text
//! request ──▶ decide (on the latest applied state) ──▶ records ──▶ apply, at once ──▶ propose to the quorum
//!                          ╰──▶ the response, held back until the records, and all before them, are committed
//! ```
//!
//! A handler passes the request to `api::forward`, and `client` to the active controller, on another node in an
//! envelope. Each node's `broker::publisher_actor` makes an image of the committed records, so other nodes may show a
//! change a moment after its response.
//!
//! Kafka's `QuorumController` works in the same way, and keeps old versions of its state to go back when a proposal
//! fails. Here the machine is dropped instead: a new one starts from the committed state, and all waiting callers get
//! `NOT_CONTROLLER`.
//!
//! # The life of a broker, as the controller sees it
//!
//! ```text
//!              registers                   has read the metadata up to there, and wants in
//!  (unknown) ───────────▶ fenced ──────────────────────────────────────────────────────▶ unfenced
//!                           ▲  ▲          silent for broker.session.timeout.ms             │   │ wants to stop
//!                           │  ╰───────────────────────────────────────────────────────────╯   ▼
//!                           │  leads nothing, and all others have read that        controlled shutdown
//!                           ╰────────────────────────────────────────────────────────────────  │
//!                              (told to stop: the session ends at once)          ◀──────────────╯
//! ```
//!
//! # What must stay true
//!
//! * Only `apply` changes the state that records hold, in the same way for new records, replayed ones, and those of
//!   another controller.
//! * A partition's leader is in sync, or there is none. In-sync replicas are replicas. No replica is both in sync and
//!   merely eligible.
//! * A broker's epoch is the offset of its registration: unique, and higher for each incarnation.
//! * A producer id belongs to one block, and a block to one broker.
//! * The same requests, times and seed give the same records.
//!
//! # What is missing
//!
//! Unsafe downgrades of metadata (Kafka refuses them too).
//!
//! # Other files
//!
//! * `history/` describes decisions for `vltava events`.
//! * `additions.rs` has the places where the decisions above meet the features that Kafka lacks.
//! * `masks.rs` guards masked tags.
//! * `mirrors/`: links, the phases of mirrored topics, and switches.
//! * `rack_leaders.rs` brings leaders into their chosen racks.
//! * `undo/` records destructive changes for `vltava undo`, and checks the restoring of topics.

pub mod actor;
pub mod client;
pub mod handle;
pub mod internal_topics;
pub mod machine;
pub mod names;
mod proposer;
pub mod requests;
pub mod topic_rules;

mod acls;
mod activation;
mod additions;
mod alter_partition;
mod batches;
mod best_copy;
mod brokers;
mod captures;
mod changes;
mod configs;
mod copies;
mod create_topics;
pub mod delegation_tokens;
mod directories;
mod elections;
mod eligible;
mod features;
mod heartbeats;
mod history;
mod index;
mod leaders;
mod lookups;
mod masks;
mod mirrors;
mod producer_ids;
mod quotas;
mod rack_leaders;
mod reassign;
mod registration;
mod scram;
mod support;
mod tables;
mod tenants;
mod timers;
mod topic_configs;
mod topics;
mod undo;

pub use topics::deletion_disabled;

pub mod testing;
#[cfg(test)]
mod tests;
