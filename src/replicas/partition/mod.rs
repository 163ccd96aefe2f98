//! The partitions of a node: one replica for each, and their parent.
//!
//! A partition consists of an actor that writes, and a view that readers share. The records of a produce request reach
//! the actor in one message; fetches only use the view.
//!
//! # In which order to read
//!
//! 1. [`replica`] is a partition as the rest of the node sees it: its view, the address of its actor, its leadership.
//!    [`table`] has all replicas. [`status`] says why a replica is offline or does not lead, and `standing` what the
//!    other replicas allow it to do.
//! 2. `actor` is the writer. Its part `lifecycle` opens and closes the log, `syncing` waits for syncs, `committing` for
//!    other replicas. [`append`] is the type of an append, `inbox` the queue in front of the actor, `verifying` holds
//!    appends that wait for a transaction coordinator.
//! 3. [`machine`] decides on the high watermark and the in-sync set of a leader, `leading` has the lock around it. With
//!    `leadership_check`, a leader makes sure that it still leads. With `damage`, a replica whose records are damaged
//!    lets another one lead, and repairs them. `deletion` waits until the followers have deleted records.
//! 4. [`manager_actor`] applies the metadata to the replicas; `starting` starts their actors, and `configs` changes
//!    their settings. `places` chooses their log directories, `home` decides what happens if one is missing,
//!    [`reports`] tells the controller of them, and `directories` creates and removes the partitions' own.
//! 5. Three actors work on all partitions: [`upkeep_actor`] (retention, syncs, checkpoints; scheduled by `upkeep`),
//!    [`cleaner_actor`] (`cleaner` picks the logs, `compaction` compacts one), [`mover_actor`] (moves to other log
//!    directories; [`future_log`] is the copy). [`expiry`] runs retention and compaction when a test asks for it.
//! 6. [`writers`] are the threads of each log directory. [`disk_health`] finds disks that hang, and [`fitness`] has a
//!    replica hand over that cannot serve, for that reason or another.
//! 7. [`log_ends`] measures the logs of partitions without a leader, and `inherited` tells which records count there.
//!    `history` keeps the records that a follower cuts, and `kept` removes them later.
//!
//! # The lifecycle of a replica
//!
//! ```text
//!          image assigns it to this node              first message that needs it
//!  (none) ─────────▶ directory created ─▶ log closed ─────────────────────────────────▶ log open
//!                                          ▲  actor without files                      │ │
//!                                          ╰──────── log fails: actor ends, ───────────╯ │ Stop: log closed,
//!                                                    the next one recovers the log       ▼ offsets checkpointed
//!  offline ◀── more than 3 failures a minute                                           stopped
//!  (none) ◀── image does not assign it any more: renamed, removed after file.delete.delay.ms
//! ```
//!
//! # What must stay true
//!
//! * A log has one owner at a time. Other code borrows it for one message of the actor (`WithLog`), or takes it while
//!   the mailbox waits (`Exchange`).
//! * The appends of one connection to one partition keep their order, also while the log is being opened and while a
//!   coordinator is asked.
//! * An append is answered after the sync that `flush.messages` or `flush.ms` asks for, and with `acks=all` when all
//!   replicas in sync have it. Consumers can read it then. No append overtakes one that waits.
//! * Unless `flush.messages` is set, `acks=all` also waits for a sync while no other replica is in sync (`sole_copy`).
//!   An append with `acks=1` never waits for that sync.
//! * The leadership is checked when an append is written, not when its request arrives.
//! * A log changes its log directory only after the controller has stored the new one.
//! * No code here waits for the disk on a thread that serves requests.
//!
//! # Other files
//!
//! * `undo/` keeps, restores and erases deleted records, `shrinking.rs` frees their room on a full disk.
//! * `at_rest.rs` answers for logs that are not open, and `bulk.rs` uses the disks for many replicas at once.
//! * `diskless/` has the appends, the compaction and the retention of diskless topics. `mirrored.rs` has the settings
//!   of mirrors, and refuses appends to them.
//! * `encrypting.rs` encrypts the records that are older than their topic's master key.

mod actor;
pub mod append;
pub mod at_rest;
pub mod bulk;
mod cleaner;
pub mod cleaner_actor;
mod compaction;
mod configs;
pub(crate) mod damage;
mod deletion;
mod directories;
pub mod disk_health;
mod diskless;
mod encrypting;
pub mod expiry;
pub mod fence_refusals;
pub mod fitness;
pub mod future_log;
pub(crate) mod history;
mod home;
mod inherited;
mod kept;
mod lacking;
mod leadership_check;
mod leading;
pub mod log_ends;
pub mod machine;
pub mod manager_actor;
pub mod mirrored;
pub mod mover_actor;
mod name_queue;
mod opening;
mod places;
pub mod replica;
pub mod reports;
pub(crate) mod settings;
mod shrinking;
mod sole_copy;
mod standing;
mod starting;
pub mod status;
pub mod table;
pub mod testing;
#[cfg(test)]
mod tests;
pub mod undo;
mod upkeep;
pub mod upkeep_actor;
pub mod writers;

pub(crate) use actor::syncing::journal;
