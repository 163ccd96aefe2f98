//! The producer, the consumers and the schema registry client that the tools use, and their settings. They behave as
//! Java's do.

pub mod client_config;
pub(super) mod consumer;
pub(super) mod producer;
pub(super) mod registry;
pub(crate) mod registry_choice;
pub(super) mod share_consumer;
