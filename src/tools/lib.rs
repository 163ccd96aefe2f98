//! The commands that talk to a cluster or read its files. They need no node, and compile beside it.

// The futures of the consumer are nested deeply.
#![recursion_limit = "256"]

use vltava_cluster::{metadata, planner, quota, security};
use vltava_formats::{catalog, schema};
use vltava_network::{client, http, sasl, tls, transport};
use vltava_objects::{archive, object_store};
use vltava_protocol::{clock, encoding, error, java, re2, types, wire};
use vltava_runtime::{config, faults, host_name, together};
use vltava_storage::{encryption, log};

// Kafka's tools, and our own tools for clusters.
pub mod cli;
