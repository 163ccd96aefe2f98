//! Share partitions (KIP-932): which records of a partition the members of a share group hold, have accepted, or may
//! get. The leader of the partition keeps this for each share group that reads it.
//!
//! # Reading order
//!
//! 1. [`handle`] is a share partition as the handlers of requests see it, and [`registry`] finds it.
//! 2. `timing`, `writes` and `dead_lettering` are its tasks, and `line` has the requests that wait for records.
//!    `resuming` opens it for a group without members, whose dead letters may be unwritten.
//! 3. `machine` has the state and its changes, `acquiring` and `acknowledging` the requests of members. `runs` keeps
//!    record states as offset ranges. `rule` holds records back.
//! 4. `selection` has the group settings that go beyond Kafka, `choice` decides by them, and `selecting` acquires.
//!
//! # Invariants
//!
//! * A record has one holder at most.
//! * An acknowledgement is answered when the share coordinator has stored it. From then on nobody gets an accepted
//!   record, except from a leader that does not know yet that it was replaced.
//! * In a new leader epoch members keep their records, unless another broker has had the state in between.
//! * A leader delivers no records before it has fenced all brokers that led before it.
//! * An event wakes one waiting request, not all.
//! * The cost of a request follows the number of ranges in different states, not the number of records.

mod acknowledging;
mod acquiring;
mod choice;
mod cut;
mod dead_lettering;
mod dependencies;
pub mod handle;
mod letters;
mod line;
mod machine;
mod opening;
pub mod registry;
mod request;
mod resuming;
mod rule;
mod runs;
mod selecting;
pub mod selection;
mod settings;
#[cfg(test)]
mod tests;
mod timing;
mod writes;
