//! Object storage: stores, and the remote segments in them.

// Objects by their keys: in S3, Azure or Google Cloud Storage, in a directory, or in memory.
pub mod object_store;

// Remote segments in a store, and their cache.
pub mod archive;
