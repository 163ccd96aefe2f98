//! The path of a request, from the socket to its handler.

// The handlers of Kafka's APIs, one file each, and the table of all of them.
pub mod api;

// A broker's schema registry: its actor, which reads and writes the schemas topic, and its HTTP interface.
pub mod registry;

// Listeners, connections and frames.
pub mod net;
