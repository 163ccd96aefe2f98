//! The producer and the consumers that the tools use, and their settings. They behave as Java's do.

pub mod client_config;
pub(super) mod consumer;
pub(super) mod producer;
pub(super) mod share_consumer;
