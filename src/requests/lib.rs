//! The way of a request, from the socket to its handler, and a broker's membership of its cluster.

use vltava_cluster::{healer, metadata, quota, security};
use vltava_delivery::{share_coordinator, share_partition, transaction};
use vltava_groups::group;
use vltava_network::{client, http, sasl, tls, transport};
#[cfg(any(test, feature = "otel"))]
use vltava_protocol::random;
use vltava_protocol::{clock, error, java, principal, types, wire};
use vltava_quorum::{controller, raft};
use vltava_registry::registry;
use vltava_replicas::{coordinator, diskless, partition, remote_log, remote_read, replication};
use vltava_runtime::{blocking, config, device, faults, logging, metrics, supervision, together};
use vltava_storage::log;
#[cfg(test)]
use vltava_testing as testing;

// The audit log: decisions about peers, as records of a topic.
pub mod audit;

// The metrics that clients push to the broker (KIP-714).
pub mod telemetry;

// The spans of requests, for collectors of OpenTelemetry.
#[cfg(feature = "otel")]
pub mod traces;

// A broker's registration and heartbeats, and the publisher of new metadata.
pub mod broker;

// The handlers of Kafka's APIs, one file each, and the table of all of them.
pub mod api;

// Listeners, connections and frames.
pub mod net;
