//! The client against servers that send fixed bytes, and the server against peers that do.

mod client;
mod listener;
mod server;
