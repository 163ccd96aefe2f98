//! The controllers: the metadata log, and the machine that writes it.

use vltava_cluster::{metadata, quota, security};
use vltava_network::{client, sasl};
use vltava_protocol::{clock, error, principal, random, types, wire};
#[cfg(test)]
use vltava_replicas::partition;
use vltava_runtime::{blocking, config, faults, metrics, supervision};
use vltava_storage::log;
#[cfg(test)]
use vltava_testing as testing;

// The metadata quorum: the log of the cluster's metadata, and its leader.
pub mod raft;

// The controller, and the client that finds the active one.
pub mod controller;
