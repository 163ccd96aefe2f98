//! The metadata quorum (KRaft, KIP-595): one replicated log from which every node builds its image of the cluster.
//!
//! The pure part is [`machine::Machine`]: `step(event, now)` gives [`machine::step::Effect`]s. A node has one
//! [`machine::role::Role`]. The [`voters::VoterSet`] is written in the log itself (KIP-853) or fixed in the
//! configuration. A node's epoch, leader and vote are its [`quorum_state`], which is on disk before a message that
//! depends on it is sent.
//!
//! The actor carries out the effects over [`vltava_log::Log`]: all proposals that wait while one sync is under way are
//! appended and synced together. The rest of the process holds a [`handle::Quorum`], which survives restarts of the
//! actor.
//!
//! # In which order to read
//!
//! 1. [`voters`] and [`machine::shape`]: the members, and the outline of a log (start, end, epochs), which is all that
//!    a decision needs.
//! 2. [`machine::step`]: events and effects, the whole interface of the machine on one page.
//! 3. [`machine::role`], [`machine`], `elections`, `transitions` and `following`, and [`machine::leader`];
//!    [`machine::history`], `changes` and `membership` for voters that come and go.
//! 4. [`store`]: the files; [`batch`], [`control`] and [`quorum_state`] are their contents. `repair` repairs them
//!    before they are opened: the log with `log_repair`, the latest snapshot with `snapshot_backup`. `configured`
//!    compares the configured voters with those of the last run.
//! 5. [`actor`]: events in, effects out, files and timers in between. `core` is its state while the files are open,
//!    `writer` writes them, `incoming` answers other nodes, `fetcher` and `messenger` send requests to them over
//!    [`peers`], `changer` handles changes of the voters.
//! 6. [`handle`] and [`events`]: the interface for the rest of the process; `subscriber` delivers the events.
//!
//! # The roles
//!
//! ```text
//!                 election timeout      majority of pre-votes      majority of votes
//!   ┌────────────┐ ─────────▶ ┌─────────────┐ ─────────▶ ┌───────────┐ ─────────▶ ┌────────┐
//!   │ Unattached │            │ Prospective │            │ Candidate │            │ Leader │
//!   └────────────┘ ◀───────── └─────────────┘ ◀───────── └───────────┘            └────────┘
//!      ▲     │ leader known       ▲     │ refused            lost                      │ no majority fetches,
//!      │     ▼                    │     ▼                                              ▼ or the node stops
//!      │   ┌──────────────────────────────┐                                      ┌──────────┐
//!      │   │           Follower           │                                      │ Resigned │
//!      │   └──────────────────────────────┘                                      └──────────┘
//!      ╰───────────────────────────────── in a later epoch ───────────────────────────╯
//! ```
//!
//! A later epoch makes any of them `Unattached` or `Follower`. A node without a vote is an `Observer`. The only voter
//! leads as soon as it starts.
//!
//! # The life of a record
//!
//! The controller proposes it ([`Quorum::propose`]) in the epoch that it believes it leads, at the offset that it
//! believes to be next: if either is wrong the whole decision rests on an outdated state, and is refused. The machine
//! gives it its offset; the actor encodes it and gathers what else waits; one write wakes the followers' fetches, and
//! one sync later the machine is told ([`machine::step::Event::Synced`]). When a majority has the record on its disks
//! the high watermark passes it, and the proposal is answered. In the same order every subscriber is told of the
//! committed batch: the controller itself, which applies it to its own state only now, and the broker's publisher,
//! which makes images of it.
//!
//! # What must stay true
//!
//! * The epoch and the committed offset never go back; both are asserted after each step.
//! * One voter changes at a time: a change begins when the one before it is committed, and a record of the leader's own
//!   epoch is.
//! * A node votes once an epoch, and the vote is on its disk before it is sent.
//! * Nothing of an earlier epoch is committed before a record of the leader's own is (Raft, section 5.4.2): hence the
//!   leader's change is the first record of each epoch.
//! * The position of a voter's fetch is the end of the part of its log that is on its disk.
//! * Subscribers see each committed record once, in order, without a gap, from the offset where the state that they
//!   were given ends. After a start, that state has all that was committed when the leader first answered.
//! * A snapshot covers only records that were committed and synced before; the log is deleted only as far as a snapshot
//!   covers it.
//! * A leader that starts again leads in a *new* epoch: it may have lost records that it had not synced, and no epoch
//!   and offset may name two records.

// The voters.
pub mod voters;

// The election state: Kafka's `quorum-state` file.
pub mod quorum_state;

// Changes of the configured voters.
mod configured;

// The decisions.
pub mod machine;

// Events of the metadata log, for subscribers.
pub mod events;

// Leader changes and voters, as records.
pub mod control;

// Batches of the metadata log.
mod batch;

// Repairs damaged files before they are opened.
mod log_repair;
mod repair;
mod snapshot_backup;

// The nodes that are known to be gone.
pub mod presence;

// The files.
pub mod store;

// A subscriber of the committed log, served at its own pace.
mod subscriber;

// The actor.
pub mod actor;

// Connections to other nodes.
pub mod peers;

// The handle on the actor.
pub mod handle;

pub use handle::{MAILBOX, Quorum};

#[cfg(test)]
mod actor_tests;
#[cfg(test)]
mod observer_tests;
#[cfg(test)]
mod quorum_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
