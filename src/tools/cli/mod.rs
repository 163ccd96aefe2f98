//! Kafka's tools, and our own tools for clusters. A tool prints what Kafka's tool prints and ends with its exit code.

mod acls;
pub mod argparse;
mod backup;
mod broker_api_versions;
mod brokers;
mod client_compatibility_test;
pub mod client_config;
mod client_metrics;
mod cluster;
mod cluster_status;
mod command;
mod configs;
mod console_consumer;
mod console_producer;
mod consumer;
mod consumer_groups;
mod consumer_perf_test;
mod delegation_tokens;
mod delete_records;
mod drain;
mod dump_log;
mod e2e_latency;
mod features;
mod get_offsets;
mod group_types;
mod groups;
mod hash_order;
mod help;
mod json;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod metadata_shell;
mod options;
mod pace;
mod producer;
mod producer_perf_test;
mod progress;
mod reassign_partitions;
mod rebalance;
pub mod releases;
mod replica_verification;
mod roll;
mod separator;
mod settings;
mod share_consumer;
mod share_consumer_perf_test;
mod share_groups;
mod streams_groups;
mod time;
pub mod tool;
mod topics;
mod transactions;
mod units;
mod user_file;
mod verifiable_consumer;
mod verifiable_producer;
mod verifiable_share_consumer;
mod why;

pub use help::HELP;

/// The name of a command, and the function that runs it: from the arguments behind the name to the exit code.
pub type Command = (&'static str, fn(&[String]) -> i32);

/// Every tool.
pub static TOOLS: &[Command] = &[
    ("dump-log", dump_log::run),
    ("backup", backup::run_backup),
    ("restore", backup::run_restore),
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
    ("client-compatibility-test", client_compatibility_test::run),
    ("replica-verification", replica_verification::run),
    ("delegation-tokens", delegation_tokens::run),
    ("transactions", transactions::run),
    ("features", features::run),
    ("metadata-quorum", metadata_quorum::run),
    ("metadata-shell", metadata_shell::run),
    ("drain", drain::run),
    ("rebalance", rebalance::run),
    ("roll", roll::run),
    ("why", why::run),
];

/// Writes to standard output. Errors are ignored: the reader may be gone.
pub fn say(text: &str) {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Writes to standard error.
pub fn complain(text: &str) {
    use std::io::Write;
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}
