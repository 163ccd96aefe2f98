//! Kafka's tools, and our own tools for clusters. Options and results are Kafka's.
//!
//! # Files
//!
//! * `kafka/`: Kafka's tools, each under its name, with a file for each action: `kafka/consumer_groups/reset.rs`
//!   (`--reset-offsets`), `kafka/consumer_groups/describe.rs`, `kafka/console_producer/line.rs` (keys and headers),
//!   `kafka/topics/change.rs`, `kafka/topics/describe.rs`, `kafka/configs/alter.rs`,
//!   `kafka/reassign_partitions/generate.rs`, `kafka/reassign_partitions/execute.rs`, `kafka/dump_log/batches.rs`,
//!   `kafka/console_consumer/formatter.rs`, `kafka/transactions/hanging.rs`.
//! * `help/commands/` declares options and help.
//! * `profiles/` completes a line that names no cluster.
//! * `guesses.rs`: other spellings of a command line. `secrets.rs`: what is never repeated.
//! * `convention.rs`: Kafka's exit codes under Kafka's names.
//! * `output.rs` prints, `exception.rs` has errors, and `amounts.rs` reads `7d` and `50MB`.
//! * `kafka/console_consumer/range.rs`: `--last`, `--since`.
//! * `clients/`: Java's client properties, and the share consumer.
//! * `own/`: ours.
//! * `own/why/`, `own/mirrors/`, `own/roll.rs`, `own/drain.rs`, `own/rebalance.rs`: the commands of those names.
//! * `own/kubernetes/`: the pods and Jobs of the Helm chart.

// Raised because the consumer's futures are nested deeply.
#![recursion_limit = "256"]

mod amounts;
pub mod argparse;
pub mod clients;
mod columns;
pub mod convention;
mod destroyed;
mod exception;
mod group_types;
pub mod guesses;
mod hash_order;
pub mod help;
mod json;
mod kafka;
pub mod names;
mod options;
mod output;
mod own;
mod pace;
pub mod profiles;
pub mod releases;
pub mod secrets;
mod separator;
#[cfg(test)]
mod testing;
mod time;
pub mod tool;
mod user_file;

pub use output::{complain, exit_code, say};
pub use own::backup::in_store as backups;
pub use own::takeover::check::stored_image;
use vltava_schemas::Format;

/// The name of a command, and the function that takes the arguments after the name and returns the exit code.
pub type Command = (&'static str, fn(&[String]) -> i32);

/// Every tool.
pub static TOOLS: &[Command] = &[
    ("dump-log", kafka::dump_log::run),
    ("backup", own::backup::run_backup),
    ("restore", own::backup::run_restore),
    ("topics", kafka::topics::run),
    ("acls", kafka::acls::run),
    ("configs", kafka::configs::run),
    ("console-consumer", kafka::console_consumer::run),
    ("consumer-groups", kafka::consumer_groups::run),
    ("groups", kafka::groups::run),
    ("console-producer", kafka::console_producer::run),
    ("get-offsets", kafka::get_offsets::run),
    ("delete-records", kafka::delete_records::run),
    ("log-dirs", kafka::log_dirs::run),
    ("broker-api-versions", kafka::broker_api_versions::run),
    ("leader-election", kafka::leader_election::run),
    ("reassign-partitions", kafka::reassign_partitions::run),
    ("producer-perf-test", kafka::producer_perf_test::run),
    ("consumer-perf-test", kafka::consumer_perf_test::run),
    ("e2e-latency", kafka::e2e_latency::run),
    ("verifiable-producer", kafka::verifiable_producer::run),
    ("verifiable-consumer", kafka::verifiable_consumer::run),
    ("cluster", kafka::cluster::run),
    ("client-metrics", kafka::client_metrics::run),
    ("console-share-consumer", kafka::console_consumer::run_share),
    ("share-consumer-perf-test", kafka::share_consumer_perf_test::run),
    ("verifiable-share-consumer", kafka::verifiable_share_consumer::run),
    ("share-groups", kafka::share_groups::run),
    ("streams-groups", kafka::streams_groups::run),
    ("streams-application-reset", kafka::streams_application_reset::run),
    ("client-compatibility-test", kafka::client_compatibility_test::run),
    ("replica-verification", kafka::replica_verification::run),
    ("delegation-tokens", kafka::delegation_tokens::run),
    ("transactions", kafka::transactions::run),
    ("features", kafka::features::run),
    ("metadata-quorum", kafka::metadata_quorum::run),
    ("metadata-shell", kafka::metadata_shell::run),
    ("profiles", own::profiles::run),
    ("drain", own::drain::run),
    ("undo", own::undo::run),
    ("rebalance", own::rebalance::run),
    ("roll", own::roll::run),
    ("kubernetes", own::kubernetes::run),
    ("takeover", own::takeover::run),
    ("cluster-mirrors", own::mirrors::run),
    ("link", own::link::run),
    ("master-keys", own::master_keys::run),
    ("why", own::why::run),
    ("events", own::events::run),
    ("export", own::declared::export),
    ("plan", own::declared::plan),
    ("apply", own::declared::apply),
    ("tenants", own::tenants::run),
    ("clients", own::clients::run),
    ("tables", own::tables::run),
    ("schemas", own::schemas::run),
    ("avro-console-producer", |args| kafka::console_producer::run_with(Format::Avro, args)),
    ("avro-console-consumer", |args| kafka::console_consumer::run_with(Format::Avro, args)),
    ("protobuf-console-producer", |args| kafka::console_producer::run_with(Format::Protobuf, args)),
    ("protobuf-console-consumer", |args| kafka::console_consumer::run_with(Format::Protobuf, args)),
    ("json-schema-console-producer", |args| kafka::console_producer::run_with(Format::Json, args)),
    ("json-schema-console-consumer", |args| kafka::console_consumer::run_with(Format::Json, args)),
];
