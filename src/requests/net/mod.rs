//! Sockets: listeners, connections, frames.
//!
//! Knows no API: each frame goes to [`crate::api`], and the answers are sent in the order of the requests.
//!
//! # The lifecycle of a connection
//!
//! ```text
//! listener_actor   waits for room (limits) ─► accepts ─► proxy ─► counts by address ─► quota of new connections
//!       │ passes it to the thread with the most room (runtime::serving)
//!       ▼
//! handshake        TLS, and the peer's certificate, if the listener has them
//!       │
//!       ▼
//! connection       reads (memory allows it) ─► frame ─► api::dispatch ─► in_flight ─► output ─► socket
//!       │          between two requests it may move to another thread (connection::moving)
//!       ▼
//! its end          peer closes · idle · too slow · bad request · acks=0 failed · shutdown
//! ```
//!
//! Read [`listener_actor`] first, then `connection`, which is one task with one `poll`. `input`, `frame`, `output`,
//! `pieces`, `memory`, `time_limit` and `closing` are its parts. [`limits`] counts the connections of all listeners.
//! [`metrics_actor`] is separate: HTTP for Prometheus, with limits of its own.
//!
//! # Invariants
//!
//! - Answers are sent in the order of the requests, whichever is ready first, because Kafka's clients rely on it.
//! - An announced size costs no memory. Only received bytes do, of this request or an earlier one, with a limit for
//!   each connection and one for all.
//! - No connection blocks another: each poll does a bounded amount of work, and a client that does not read its answers
//!   is not read from.
//! - An idle connection has no buffer, so ten thousand of them are ten thousand small structs. The buffers for large
//!   requests have a limit of their own, and are freed with the last connection that used one.
//! - A listener that restarts keeps its socket, so that waiting clients are not refused. Its connections are closed.
//!
//! # Other files
//!
//! * `handshake.rs`: TLS.
//! * `access.rs`: ends a connection whose peer has lost its credential.
//! * `proxy.rs`: the client's address behind a load balancer.

mod access;
mod closing;
mod connection;
mod frame;
pub mod handshake;
mod input;
pub mod limits;
pub mod listener_actor;
pub mod memory;
pub mod metrics_actor;
mod output;
mod pieces;
pub mod proxy;
mod time_limit;
mod unsent;
