//! The remote log metadata in memory: which segments are in remote storage (KIP-405), and the handle through which the
//! whole node reaches them. It neither reads nor writes the topic `__remote_log_metadata`; `tiering` does.
//!
//! # In which order to read
//!
//! 1. `copy` is one remote segment, with its records in the topic.
//! 2. `copies` has those of one partition, and finds them by offset and leader epoch.
//! 3. `catalog` has those of one partition of the topic, and applies its records.
//! 4. `tier` is the shared handle.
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
//! * Only a finished remote segment is ever found.
//! * A remote segment has a record of a log only if offset and leader epoch both match. After an unclean election there
//!   are remote segments with other records at the same offsets.
//! * Nobody sees a partition's remote segments before the topic is read up to where it ended when reading began.

mod catalog;
mod copies;
mod copy;
mod tier;

pub use catalog::Catalog;
pub use copies::RemoteSegments;
pub use copy::{RemoteSegment, RemoteSegmentState};
pub use tier::Tier;

/// The warning of a broker that has tiered topics, and no tiered storage.
pub const SYSTEM_IS_OFF: &str = "remote.log.storage.system.enable is off here, so tiered topics are not uploaded, their remote segments are not \
     read, and their local segments stay (turn it on again; remote.log.copy.disable=true makes a topic's remote \
     segments read-only). Diskless topics can be neither written nor read";

#[cfg(test)]
mod tests;
