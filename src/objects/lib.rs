//! Object storage: stores, and the copies of segments in them.

use vltava_network::http;
use vltava_protocol::{clock, der, encoding, random, types, wire};
use vltava_runtime::{blocking, config, faults};
use vltava_storage::{encryption, log};

// Objects by their keys: in S3, in a directory, or in memory.
pub mod object_store;

// The copies of segments in a store, and their cache.
pub mod archive;
