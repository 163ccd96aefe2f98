//! What an operator asks of a whole cluster: its health, the cause of a lag, an undo, a switch to another cluster.
//!
//! Each operation collects facts through `vltava_client`, decides from them, and returns the result. It prints nothing,
//! because the command line tools, the console and the simulator all use it.
//!
//! # Files
//!
//! * `health/` surveys a cluster, and judges it.
//! * `clients.rs` tells the cluster's own connections from those of its users.
//! * `why/` explains the lag of a group.
//! * `undo/` plans an undo, and carries it out.
//! * `search/` decides which records meet the conditions of a search.
//! * `replay/` copies those records to another topic.
//! * `dead_letters/` sends dead letters back to their topics.
//! * `keys/` finds the heaviest keys of a topic.
//! * `records/` reads and writes records for these three.
//! * `switch/` moves the clients of one cluster to another.
//! * `topic_usage.rs` finds the topics that nobody uses.

pub mod clients;
pub mod dead_letters;
pub mod health;
pub mod keys;
pub mod records;
pub mod replay;
pub mod search;
pub mod switch;
pub mod topic_usage;
pub mod undo;
pub mod why;
