//! The producer and the consumers that Kafka's tools use, and their settings. They behave as Java's do.

pub(crate) mod consumer;
pub(crate) mod producer;
pub(crate) mod share_consumer;
