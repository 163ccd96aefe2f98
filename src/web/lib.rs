//! The HTTP servers: the console, and the listener of the schema registry, which also serves records.
//!
//! # Files
//!
//! * `access/logins.rs`: HTTP logins.
//! * `console/sessions.rs`: the console's sessions; `console/sign_on.rs`: its single sign-on; `console/messages.rs`:
//!   its search of records; `console/sending.rs` writes them; `console/sampler.rs` feeds its plots;
//!   `console/pulse.rs` finds the nodes that do not answer; `console/routes.rs`: its calls;
//!   `console/pages/`: its JavaScript.
//! * `gateway.rs`: the registry's listener.
//! * `rest/`: the REST proxy; `rest/producer.rs`: its writes; `rest/instance_actor.rs`: its consumers.

// Raised because the consumer's futures are nested deeply.
#![recursion_limit = "256"]

pub mod access;
pub mod console;
pub mod gateway;
mod local_registry;
mod members;
mod rest;

/// Returns the message of `error`, or the standard text of its code if a node sent an empty
/// message.
fn message_of(error: &vltava_client::ClientError) -> String {
    let message = error.to_string();
    match error.code() {
        Some(code) if message.is_empty() => code.message().to_owned(),
        _ => message,
    }
}
