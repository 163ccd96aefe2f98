//! Object storage: stores, and the copies of segments in them.

// Objects by their keys: in S3, in a directory, or in memory.
pub mod object_store;

// The copies of segments in a store, and their cache.
pub mod archive;
