//! The listener of `schema.registry.listener`: HTTP for the schema registry, with the users of the broker.
//!
//! ```text
//! client ─► actor: accepts, TLS ─► service: is it a foreign page? ─► logins: the caller ─► api::schemas
//! ```
//!
//! # Invariants
//!
//! - Where any listener of the broker asks who its clients are, so does this one, unless a setting says otherwise.
//! - No body is read before the login. Bodies, unread answers and connections are bounded.
//! - Connections without a login cannot keep a user out: see `strangers`.
//! - A password is never kept, written or logged.
//! - It has a thread of its own, so that no request slows the clients of Kafka's protocol.

pub mod actor;
pub mod logins;
mod service;
mod strangers;
