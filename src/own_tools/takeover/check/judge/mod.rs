//! Turns facts into findings. Pure.
//!
//! `keys` judges the node's settings, `process` its JVM, `host` ports, permissions and limits, `disks` its directories,
//! `versions` features and releases, and `cluster` all else. `back` has the rules for going back to Kafka, and `time`
//! estimates the downtime.

pub(super) mod back;
pub(super) mod cluster;
pub(super) mod disks;
pub(super) mod host;
pub(super) mod keys;
pub(super) mod process;
pub(super) mod time;
mod versions;
