//! The cluster's metadata, and the decisions about clients that follow from it.

use vltava_network::{client, sasl, tls};
#[cfg(test)]
use vltava_protocol::random;
use vltava_protocol::{error, principal, types, wire};
use vltava_runtime::{config, faults, metrics};
use vltava_storage::log;

// The cluster's metadata: records, immutable images, and the difference between two images.
pub mod metadata;

// Principals, ACLs and SCRAM credentials. Decisions only.
pub mod security;

// Client quotas: rates, limits, and the delay of a client that exceeds one.
pub mod quota;

// Plans which replicas move between brokers, for the tools and the healer.
pub mod planner;

// Decides which replicas move when brokers are lost, full, new or busy.
pub mod healer;
