//! The writing side of tiered storage.

use vltava_cluster::metadata;
use vltava_objects::archive;
use vltava_protocol::{error, random, types, wire};
use vltava_replicas::{coordinator, partition, remote_log};
use vltava_runtime::{blocking, config, faults, metrics, supervision};
use vltava_storage::log;

// Copies segments to remote storage and deletes them there; reads and writes the remote log metadata.
pub mod tiering;
