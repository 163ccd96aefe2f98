//! The properties of Java's clients, and the client of the schema registry.

pub mod client_config;
pub mod registry;
pub mod registry_choice;
