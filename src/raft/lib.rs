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
//! 4. [`store`]: the files; [`batch`], [`control`] and [`quorum_state`] are their contents.
//!    `repair` repairs the files before they are opened: the log with `log_repair`, the latest
//!    snapshot with `snapshot_backup`. `configured` compares the configured voters with the voters
//!    of the last run.
//! 5. [`actor`]: events in, effects out, files and timers in between. `core` is its state while the files are open,
//!    `writer` writes them, `incoming` answers other nodes, `fetcher` and `messenger` send requests to them over
//!    [`peers`], `changer` handles changes of the voters.
//! 6. [`handle`] and [`events`]: the interface for the rest of the process; `subscriber` delivers the events.
//! 7. `lineage` keeps a node from following a quorum whose log has a different history under the
//!    same cluster id. [`copy`] lets `vltava storage recover` continue a log whose quorum is lost.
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
//! The controller proposes a record ([`Quorum::propose`]) with the epoch and next offset that it expects: if either is
//! wrong, the decision rests on outdated state and is refused. The machine assigns the offset; the actor encodes the
//! record and batches it with other pending ones. The write wakes the followers' fetches, and after the sync the
//! machine gets [`machine::step::Event::Synced`]. When a majority has the record on disk, the high watermark passes it
//! and the proposal is answered. Every subscriber then receives the committed batch, in log order: the controller, and
//! the broker's publisher, which builds images from it.
//!
//! # What must stay true
//!
//! * The epoch and the committed offset never go back; both are asserted after each step.
//! * One voter changes at a time. A change begins only after the previous change, and a record of
//!   the leader's own epoch, are committed.
//! * A voter whose log was empty or damaged helps to elect no candidate that may lack a committed record.
//! * A node votes once an epoch, and the vote is on its disk before it is sent.
//! * Nothing of an earlier epoch is committed before a record of the leader's own is (Raft, section 5.4.2): hence the
//!   leader's change is the first record of each epoch.
//! * The position of a voter's fetch is the end of the part of its log that is on its disk.
//! * Subscribers see each committed record once, in order and without gaps, from the end of their loaded image. After a
//!   start, that image has everything that was committed when the leader first answered.
//! * A snapshot covers only records that were committed and synced before; the log is deleted only as far as a snapshot
//!   covers it.
//! * No leader makes a node give up a change that it knows to be committed, also after a restart.
//! * A restarted leader leads in a *new* epoch: it may have lost unsynced records, and no pair of epoch and offset may
//!   name two records.

pub mod actor;
mod batch;
mod configured;
pub mod control;
pub mod copy;
pub mod events;
pub mod handle;
mod incomplete_mark;
mod lineage;
mod log_repair;
pub mod machine;
pub mod peers;
pub mod presence;
pub mod quorum_state;
mod repair;
mod snapshot_backup;
pub mod store;
mod subscriber;
pub mod voters;

pub use configured::check_new_voters;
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
