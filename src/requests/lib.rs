//! The path of a request, from the socket to its handler, and a broker's membership of its cluster.

// The audit log: authentication and authorization decisions, as records of a topic.
pub mod audit;

// The metrics that clients push to the broker (KIP-714).
pub mod telemetry;

// The spans of requests, for collectors of OpenTelemetry.
#[cfg(feature = "otel")]
pub mod traces;

// A broker's registration and heartbeats, and the publisher of new metadata.
pub mod broker;

// The handlers of Kafka's APIs, one file each, and the table of all of them.
pub mod api;

// A broker's schema registry: its actor, which reads and writes the schemas topic, and its HTTP interface.
pub mod registry;

// Listeners, connections and frames.
pub mod net;
