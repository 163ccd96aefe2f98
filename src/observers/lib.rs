//! Records of what clients and the cluster do, for operators, auditors and monitoring. No request waits for them.

// The audit log: authentication and authorization decisions, as records of a topic.
pub mod audit;

// The history of the cluster, which `vltava events` shows.
pub mod history;

// The metrics that clients push to the broker (KIP-714).
pub mod telemetry;

// The spans of requests, for collectors of OpenTelemetry.
#[cfg(feature = "otel")]
pub mod traces;
