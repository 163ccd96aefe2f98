//! The cluster's metadata: records, the immutable [`Image`] that they build, and the difference between two images.
//!
//! A [`Delta`] applies records of the metadata log to an image and makes the next one. For a snapshot, an image becomes
//! records again. All of this is pure, except for [`store`] and the files of [`snapshot`]. The controller makes the
//! decisions.
//!
//! # In which order to read
//!
//! 1. [`image`], and its parts: [`topics`], [`cluster`], [`configs`], [`features`], [`acls`], [`quotas`], [`access`].
//! 2. [`delta`]: the effect of each record. [`changes`]: the parts of an image that differ from the one before.
//! 3. [`loader`]: the same with transactions. [`records`]: turns an image into records.
//! 4. [`snapshot`] and [`bootstrap`]: files. [`store`]: a backup in sled.
//!
//! # The life of a record
//!
//! ```text
//! controller ──▶ metadata log ──▶ committed ──▶ Loader ──▶ Image, Changes ──▶ broker::publisher ──▶ the whole node
//!     ╰──▶ Delta, at once: the controller's own state                 ╰──▶ snapshot ──▶ the log before it may go
//! ```
//!
//! # What must stay true
//!
//! * An image never changes. It consists of persistent maps, so the next image shares all unchanged parts with it, and
//!   a comparison costs as much as the two differ.
//! * The same records applied to the same image give the same image on every node. A node applies every committed
//!   record, even one that it would not have written.
//! * An image turned into records and replayed gives the same image, as far as its metadata version can express it.
//! * Nothing here adds default values: an absent setting stays absent.

// SCRAM credentials and delegation tokens, as data.
pub mod access;
// ACLs, as data.
pub mod acls;
// The first records of a new cluster.
pub mod bootstrap;
// The difference between two images.
pub mod changes;
// Registered brokers and controllers.
pub mod cluster;
// Dynamic configuration by resource.
pub mod configs;
// Applies records to an image.
pub mod delta;
// Metadata versions and features: the levels that Kafka defines, and those that this build supports.
pub mod features;
// The healer's moves in progress.
pub mod healer_journal;
// The metadata at one offset.
pub mod image;
// Builds images from committed records.
pub mod loader;
// Cluster mirrors: their links, and the states of their topics.
pub mod mirrors;
// Duplicates of the settings that Kafka would drop.
pub mod own_settings;
// Client quotas, as data.
pub mod quotas;
// Turns an image into records.
pub mod records;
// Snapshots in Kafka's format.
pub mod snapshot;
// A backup of the latest snapshot in sled.
pub mod store;
// Topics and their partitions.
pub mod topics;

pub use changes::Changes;
pub use delta::Delta;
pub use features::MetadataVersion;
pub use image::{Image, Provenance};
pub use loader::Loader;

#[cfg(test)]
mod tests;
