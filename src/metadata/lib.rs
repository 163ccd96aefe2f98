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
//! 5. [`support`]: the abilities that nodes of Kafka, or of an earlier release, may lack.
//!
//! # How a record is processed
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
//!
//! # Other files
//!
//! * `placement.rs` assigns new replicas to brokers.
//! * `leader_racks.rs` has the rule for which replica should lead.
//! * `own_entries.rs` lists the kinds of entries that our additions store.
//! * `own_settings.rs` stores our settings so that Kafka's nodes keep them.

pub mod access;
pub mod acls;
pub mod bootstrap;
pub mod captures;
pub mod changes;
pub mod client_settings;
pub mod cluster;
pub mod configs;
pub mod delta;
pub mod features;
pub mod healer_journal;
pub mod image;
pub mod leader_racks;
pub mod loader;
pub mod masks;
pub mod mirrors;
pub mod own_entries;
pub mod own_settings;
pub mod placement;
pub mod quotas;
pub mod records;
pub mod snapshot;
pub mod store;
pub mod support;
pub mod switches;
pub mod tables;
pub mod tenants;
pub mod topics;
pub mod undo;
pub mod unreadable;

pub use changes::Changes;
pub use delta::Delta;
pub use features::MetadataVersion;
pub use image::{Image, Provenance};
pub use loader::Loader;

#[cfg(test)]
mod tests;
