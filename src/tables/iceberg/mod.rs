//! Iceberg's metadata in its format version 2, as far as the writer needs it. Pure.
//!
//! A `metadata` file has the `schema` and the snapshots. Each snapshot has a list of manifests, and a `manifest` names
//! data files. Lists and manifests are Avro `container` files.

mod container;
pub(crate) mod manifest;
pub(crate) mod metadata;
pub(crate) mod schema;
