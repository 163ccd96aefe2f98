//! Tests of the HTTP client against servers that send fixed bytes, and of the server against such peers.

mod client;
mod listener;
mod server;
