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
pub mod rest;

// The listener of the schema registry.
pub mod gateway;
