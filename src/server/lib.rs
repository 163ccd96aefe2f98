//! A whole node, made of all lower crates.

use vltava_cluster::{healer, metadata, quota, security};
use vltava_delivery::{share_coordinator, share_partition, transaction};
use vltava_groups::group;
use vltava_network::{client, tls, transport};
use vltava_objects::{archive, object_store};
use vltava_protocol::{clock, error, java, types, wire};
#[cfg(test)]
use vltava_protocol::{principal, random};
use vltava_quorum::{controller, raft};
use vltava_replicas::{coordinator, partition, remote_log, remote_read, replication};
use vltava_requests::{api, audit, broker, net, telemetry};
#[cfg(test)]
use vltava_runtime::faults;
#[cfg(test)]
use vltava_runtime::together;
use vltava_runtime::{blocking, config, device, host_name, metrics, supervision};
use vltava_storage::{encryption, log};
#[cfg(test)]
use vltava_testing as testing;
use vltava_tiered::tiering;
use vltava_web::{console, door, gateway};

// Starts and stops a node: its supervision tree, roles, and directories.
pub mod node;
