//! The group coordinator's machine. Pure.

use vltava_cluster::metadata;
#[cfg(test)]
use vltava_protocol::random;
use vltava_protocol::{error, java, re2, types, wire};
use vltava_replicas::{coordinator, partition};
use vltava_runtime::{config, metrics};
#[cfg(test)]
use vltava_testing as testing;

// Consumer groups and their offsets.
pub mod group;
