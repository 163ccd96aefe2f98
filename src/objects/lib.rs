//! Object storage: stores, and the remote segments in them.
//!
//! # Files
//!
//! * `object_store/backend.rs`: the interface of a store; `object_store/s3/signature.rs` signs requests to S3, with the
//!   keys of `object_store/s3/credentials.rs`; `object_store/azure/`, `object_store/gcs/`: the stores of Azure and
//!   Google; `object_store/tokens/`: access tokens, and the renewal of all credentials; `object_store/retry.rs`:
//!   retries.

// Objects by their keys: in S3, Azure or Google Cloud Storage, in a directory, or in memory.
pub mod object_store;

// Which of several clusters with one id owns the objects in a store.
pub mod ownership;

// Remote segments in a store, and their cache.
pub mod archive;

// The store of Iceberg tables.
pub mod lake;
