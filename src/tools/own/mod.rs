//! The tools that Kafka does not have. `command` has their shared code.

pub(super) mod backup;
pub(super) mod brokers;
pub(super) mod clients;
pub(super) mod cluster_status;
pub(super) mod command;
pub(super) mod declared;
pub(super) mod drain;
pub(super) mod events;
pub(super) mod kubernetes;
pub(super) mod link;
pub(super) mod master_keys;
pub(super) mod mirrors;
pub(super) mod profiles;
pub(super) mod progress;
pub(super) mod rebalance;
pub(super) mod roll;
mod rolling;
pub(super) mod schemas;
pub(super) mod tables;
pub(super) mod takeover;
pub(super) mod tenants;
pub(super) mod undo;
pub(super) mod units;
pub(super) mod why;
