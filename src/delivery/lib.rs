//! Transactions and share groups: the state that decides which records a consumer gets.

use vltava_cluster::metadata;
use vltava_groups::group;
#[cfg(test)]
use vltava_network::client;
#[cfg(test)]
use vltava_protocol::random;
use vltava_protocol::{clock, error, java, re2, types, wire};
use vltava_replicas::{coordinator, partition, remote_read};
use vltava_runtime::{config, faults, metrics, supervision, together};
use vltava_storage::log;
#[cfg(test)]
use vltava_testing as testing;

// Transactions: producers, their epochs, and commit and abort markers.
pub mod transaction;

// The state of share partitions, in `__share_group_state`.
pub mod share_coordinator;

// Share partitions: the records that members of share groups hold or have accepted.
pub mod share_partition;
