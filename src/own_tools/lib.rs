//! The tools that Kafka does not have.
//!
//! # Files
//!
//! * `command.rs` has their common options, errors and exit codes.
//! * `why/`, `mirrors/`, `backup/`, `takeover/`, `captures/`, `roll.rs`, `drain.rs`, `rebalance.rs`: the commands of
//!   those names.
//! * `declared/`: `export`, `plan` and `apply`.
//! * `kubernetes/`: the pods and Jobs of the Helm chart.
//!
//! Options and help are declared in `vltava_tools::help`. What the console decides too is in `vltava_operations`.

mod backup;
mod brokers;
mod captures;
mod clients;
pub mod cluster_status;
mod command;
mod dead_letters;
mod declared;
mod drain;
mod events;
mod keys;
mod kubernetes;
mod link;
mod master_keys;
mod mirrors;
mod profiles;
mod rebalance;
mod replay;
mod roll;
mod rolling;
mod schemas;
mod tables;
mod takeover;
mod tenants;
mod topic_usage;
mod undo;
mod units;
mod why;

pub use backup::in_store as backups;
pub use takeover::check::stored_image;
use vltava_tools::Command;

/// Each of our own tools. `cluster status` is missing, because it shares its first word with a tool of Kafka.
pub static TOOLS: &[Command] = &[
    ("backup", backup::run_backup),
    ("restore", backup::run_restore),
    ("profiles", profiles::run),
    ("drain", drain::run),
    ("undo", undo::run),
    ("dead-letters", dead_letters::run),
    ("replay", replay::run),
    ("rebalance", rebalance::run),
    ("roll", roll::run),
    ("kubernetes", kubernetes::run),
    ("takeover", takeover::run),
    ("cluster-mirrors", mirrors::run),
    ("link", link::run),
    ("master-keys", master_keys::run),
    ("why", why::run),
    ("events", events::run),
    ("export", declared::export),
    ("plan", declared::plan),
    ("apply", declared::apply),
    ("tenants", tenants::run),
    ("clients", clients::run),
    ("keys", keys::run),
    ("topic-usage", topic_usage::run),
    ("tables", tables::run),
    ("captures", captures::run),
    ("schemas", schemas::run),
];
