//! Whole clusters in one thread, with faults that follow from a seed.

use vltava_cluster::metadata;
use vltava_network::{client, transport};
use vltava_objects::object_store;
use vltava_protocol::{clock, error, random, types, wire};
use vltava_runtime::{config, device, faults, together};
use vltava_server::node;
use vltava_storage::log;
use vltava_tools::cli;

// Runs clusters with a simulated network, disks and clocks, and looks for violated invariants.
pub mod sim;
