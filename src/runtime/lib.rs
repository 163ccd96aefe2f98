//! The services of a process: its settings, log levels, metrics and supervisors.

use vltava_protocol::{clock, encoding, error, java, random, types, wire};
#[cfg(test)]
use vltava_testing as testing;

// Work that waits for disks, on threads of its own.
pub mod blocking;

// The calls that wait for one disk, and whether it answers.
pub mod device;

// Runs several futures of one request at the same time.
pub mod together;

// Log levels under the names of Kafka's loggers.
pub mod logging;

// Faults that tests plant in this program.
pub mod faults;

// The name of this machine, as the resolver knows it.
pub mod host_name;

// Reads `server.properties` into a checked `Config`. Has the table of all keys.
pub mod config;

// The variables and files of a container, as the settings of a node.
pub mod container;

// Counters and gauges, and their text format for Prometheus.
pub mod metrics;

// Supervisors, which restart their child actors. Independent of Kafka.
pub mod supervision;
