//! The remote log metadata in memory: which segments are in remote storage (KIP-405), and the handle through which the
//! whole node reaches them. It neither reads nor writes the topic `__remote_log_metadata`; `tiering` does.
//!
//! # In which order to read
//!
//! 1. `copy` is one remote segment, with its records in the topic.
//! 2. `copies` has the remote segments of one partition, and finds them by offset and leader epoch.
//! 3. `catalog` has the remote segments of one `__remote_log_metadata` partition, and applies its records.
//! 4. `tier` is the node's shared handle to tiered storage.
//!
//! # The lifecycle of a remote segment
//!
//! ```text
//! started ──▶ finished ──▶ deleting ──▶ gone
//!    ╰────────────────────────▲
//! ```
//!
//! # What must stay true
//!
//! * Lookups return only remote segments whose upload has finished.
//! * A remote segment has a record of a log only if offset and leader epoch both match. After an unclean election there
//!   are remote segments with other records at the same offsets.
//! * A partition's remote segments are hidden until `__remote_log_metadata` is read up to its initial end offset.

mod catalog;
mod copies;
mod copy;
mod tier;

pub use catalog::Catalog;
pub use copies::RemoteSegments;
pub use copy::{RemoteSegment, RemoteSegmentState};
pub use tier::{SYSTEM_IS_OFF, Tier};

#[cfg(test)]
mod tests;
