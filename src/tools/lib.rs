//! The commands that talk to a cluster or read its files. They need no node, and compile beside it.

use vltava_cluster::{metadata, quota, security};
use vltava_network::{client, sasl, tls, transport};
use vltava_objects::{archive, object_store};
use vltava_protocol::{clock, encoding, error, java, re2, types, wire};
use vltava_runtime::{config, host_name};
use vltava_storage::{encryption, log};
#[cfg(test)]
use {vltava_network::http, vltava_protocol::random};

// Kafka's tools, and our own tools for clusters.
pub mod cli;
