//! The HTTP servers: the console, and the listener of the schema registry, which also serves records.

// The futures of the consumer are nested deeply.
#![recursion_limit = "256"]

// HTTP access to the node: logins, and each user's share of resources.
pub mod access;

// Groups with their members, and the schemas of a user: for the console and for `rest`.
mod local_registry;
mod members;

// The cluster in a browser.
pub mod console;

// Records and administration over HTTP.
mod rest;

// The listener of the schema registry.
pub mod gateway;

/// The message of an error, or the standard text of its code if a node has sent an empty one.
fn message_of(error: &vltava_client::ClientError) -> String {
    let message = error.to_string();
    error.code().filter(|_| message.is_empty()).map_or(message, |code| code.message().to_owned())
}
