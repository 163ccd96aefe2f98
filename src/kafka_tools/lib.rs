//! Kafka's tools. Each has Kafka's options, prints its results as Kafka's tool does, and ends with its exit code.
//!
//! # Files
//!
//! * Each tool is under its name, with a file for each action: `consumer_groups/reset.rs` (`--reset-offsets`),
//!   `consumer_groups/describe.rs`, `console_producer/line.rs` (keys and headers), `topics/change.rs`,
//!   `topics/describe.rs`, `configs/alter.rs`, `reassign_partitions/generate.rs`, `reassign_partitions/execute.rs`,
//!   `dump_log/batches.rs`, `console_consumer/formatter.rs`, `transactions/hanging.rs`.
//! * `console_consumer/range.rs`: `--last`, `--since`.
//! * `clients/`: the producer and the consumers, with Java's properties.
//!
//! Options and help are declared in `vltava_tools::help`.

// Raised because the consumer's futures are nested deeply.
#![recursion_limit = "256"]

mod acls;
mod broker_api_versions;
mod client_compatibility_test;
mod client_metrics;
mod clients;
mod cluster;
mod columns;
mod configs;
mod console_consumer;
mod console_producer;
mod consumer_groups;
mod consumer_perf_test;
mod csv;
mod delegation_tokens;
mod delete_records;
mod destroyed;
mod dump_log;
mod e2e_latency;
mod features;
mod get_offsets;
mod group_types;
mod groups;
mod hash_order;
mod json;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod metadata_shell;
mod pace;
mod partial;
mod producer_perf_test;
mod reassign_partitions;
mod replica_verification;
mod separator;
mod share_consumer_perf_test;
mod share_groups;
mod streams_application_reset;
mod streams_groups;
#[cfg(test)]
mod testing;
mod topics;
mod transactions;
mod verifiable_consumer;
mod verifiable_producer;
mod verifiable_share_consumer;

use vltava_schemas::Format;
use vltava_tools::Command;

/// Each of Kafka's tools.
pub static TOOLS: &[Command] = &[
    ("dump-log", dump_log::run),
    ("topics", topics::run),
    ("acls", acls::run),
    ("configs", configs::run),
    ("console-consumer", console_consumer::run),
    ("consumer-groups", consumer_groups::run),
    ("groups", groups::run),
    ("console-producer", console_producer::run),
    ("get-offsets", get_offsets::run),
    ("delete-records", delete_records::run),
    ("log-dirs", log_dirs::run),
    ("broker-api-versions", broker_api_versions::run),
    ("leader-election", leader_election::run),
    ("reassign-partitions", reassign_partitions::run),
    ("producer-perf-test", producer_perf_test::run),
    ("consumer-perf-test", consumer_perf_test::run),
    ("e2e-latency", e2e_latency::run),
    ("verifiable-producer", verifiable_producer::run),
    ("verifiable-consumer", verifiable_consumer::run),
    ("cluster", cluster::run),
    ("client-metrics", client_metrics::run),
    ("console-share-consumer", console_consumer::run_share),
    ("share-consumer-perf-test", share_consumer_perf_test::run),
    ("verifiable-share-consumer", verifiable_share_consumer::run),
    ("share-groups", share_groups::run),
    ("streams-groups", streams_groups::run),
    ("streams-application-reset", streams_application_reset::run),
    ("client-compatibility-test", client_compatibility_test::run),
    ("replica-verification", replica_verification::run),
    ("delegation-tokens", delegation_tokens::run),
    ("transactions", transactions::run),
    ("features", features::run),
    ("metadata-quorum", metadata_quorum::run),
    ("metadata-shell", metadata_shell::run),
    ("avro-console-producer", |args| console_producer::run_with(Format::Avro, args)),
    ("avro-console-consumer", |args| console_consumer::run_with(Format::Avro, args)),
    ("protobuf-console-producer", |args| console_producer::run_with(Format::Protobuf, args)),
    ("protobuf-console-consumer", |args| console_consumer::run_with(Format::Protobuf, args)),
    ("json-schema-console-producer", |args| console_producer::run_with(Format::Json, args)),
    ("json-schema-console-consumer", |args| console_consumer::run_with(Format::Json, args)),
];
