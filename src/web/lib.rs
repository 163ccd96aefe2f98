//! The HTTP servers: the console, and the listener of the schema registry, which also serves records.

// Raised because the consumer's futures are nested deeply.
#![recursion_limit = "256"]

pub mod access;
pub mod console;
pub mod gateway;
mod local_registry;
mod members;
mod rest;

/// The message of an error, or the standard text of its code if a node has sent an empty one.
fn message_of(error: &vltava_client::ClientError) -> String {
    let message = error.to_string();
    error.code().filter(|_| message.is_empty()).map_or(message, |code| code.message().to_owned())
}
