//! The files of partitions. No network, no actors.

use vltava_protocol::{error, random, types, wire};
use vltava_runtime::{blocking, config, device, faults};
#[cfg(test)]
use vltava_testing as testing;

// Encryption of stored records: master keys, data keys, batches.
pub mod encryption;

// The files of one partition. No network, no actors.
pub mod log;
