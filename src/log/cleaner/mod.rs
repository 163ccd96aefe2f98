//! Compaction: for each key the last value stays, in order, with its old offset (KIP-98, KIP-354, KIP-534).
//!
//! [`candidate`] finds the part of a log that may be compacted, and says whether that is worth it. [`Work`] does it,
//! one group of segments at a time: it reads the segments like any other reader, and writes new files beside them,
//! which the log's owner puts in their place ([`Replacement`]). This module reads no clock and changes no log; it keeps
//! one batch and the map of keys in memory. A damaged batch ends the work: it would get a correct crc otherwise.
//!
//! # One compaction run
//!
//! ```text
//! offsets   0          first dirty          first uncleanable       active
//!           ├── clean ──┤├── dirty: mapped ──┤├─ too young, undecided ─┤├──
//!           ╰──── compacted, in groups   ────╯
//! ```
//!
//! 1. `partition::cleaner_actor` picks the open log with the largest dirty share, unless it is moving to another disk.
//!    [`candidate`] computes the three bounds from the checkpoint of the last round and the settings.
//!    In a diskless topic, [`Inlining`] then puts the real batches into the segments before the last bound.
//! 2. [`Work::begin`] reads the dirty range, and adds each key's last offset to the [`OffsetMap`](offset_map). If the
//!    map fills up, the run ends there, and the next one continues: correct, only slower.
//! 3. [`Work::next`] rewrites the segments group by group: a record of the clean *or* the dirty range stays if the
//!    offset map has no later one of its key (`filter`).
//! 4. The log's owner swaps in the `.cleaned` files (`log::replace`), and checkpoints [`Work::end`].
//!
//! # What must stay true
//!
//! * A reader that has read up to offset `n` finds the same records after `n` as before, or later ones of their keys:
//!   offsets and order never change.
//! * A tombstone (a key without a value) stays for `delete.retention.ms` after the first compaction that finds it, so
//!   that slow readers see it. The deadline is stored in the batch (its delete horizon, KIP-534), and so does not
//!   depend on how often compaction runs.
//! * A transaction marker stays as long as any record of its transaction, and then as long as a tombstone.
//! * Neither goes while the caller says that a replica may lack it ([`Work::hold_tombstones`]).
//! * The last batches of each active producer stay, without records if necessary: they have the sequence numbers
//!   (KIP-98) that a new replica, or a start without a snapshot, needs to recognize a retry.
//! * The last batch of each new segment stays too. So it ends where the next begins, and a gap there proves a loss.

mod encrypting;
mod erasing;
mod filter;
mod group;
mod inlining;
mod offset_map;
mod output;
mod plan;
mod records;
mod transactions;
mod work;

pub use encrypting::{encrypt_segment, first_unencrypted};
pub use erasing::{erase_deleted, has_deleted, shrink_first_segment};
pub use inlining::Inlining;
pub(super) use offset_map::OffsetMap;
pub(super) use output::Output;
pub use output::Replacement;
pub use plan::{Candidate, candidate};
pub(super) use records::for_each_record;
pub(super) use work::remove_leftovers;
pub use work::{Basis, Limits, Stats, Work};

use std::io;

use vltava_protocol::error::Error;

/// The throttle callback. Called with a number of bytes before they are read and after they are written. It blocks if
/// there is a rate limit. Returning false stops the compaction.
pub type Pace<'a> = &'a mut dyn FnMut(u64) -> bool;

/// The error returned when the `Pace` callback stops the compaction.
fn stopped() -> Error {
    Error::Io(io::ErrorKind::Interrupted.into())
}

/// Whether `error` only means that the `Pace` callback stopped the compaction.
pub fn is_stopped(error: &Error) -> bool {
    matches!(error, Error::Io(error) if error.kind() == io::ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests;
