//! The path of a request, from the socket to its handler.

// The handlers of Kafka's APIs, one file each, and the table of all of them.
pub mod api;

// Listeners, connections and frames.
pub mod net;
