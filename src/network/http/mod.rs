//! HTTP/1.1 by hyper: requests to other servers, and the connections of this program's own servers.
//!
//! Read `client` with `url`, `proxy` and `idle`. Then `listener` with `accepted`, and one connection in `server` with
//! `head`, `browser`, `upload` and `pace`. `budget` with `pool`, `workers` and `fairness` shares a node between its
//! users. No other module names hyper, and all streams are boxed, so that its generic code is compiled once.
//!
//! Invariants:
//! * Each message has a limit of size and of time. An announced size costs only its sender's share of memory.
//! * No error or log line has a password, and no redirection takes a secret to another server.

mod accepted;
mod browser;
mod budget;
mod client;
mod fairness;
mod head;
mod idle;
mod listener;
mod pace;
mod pool;
mod proxy;
mod server;
#[cfg(test)]
mod tests;
mod upload;
mod url;
mod workers;

use tokio::io::{AsyncRead, AsyncWrite};

pub use accepted::{AcceptedConnection, Certified};
pub use budget::{Budget, Share};
pub use client::{Endpoint, Message, NoResponse, Request, Response, TIMEOUT};
pub use fairness::FairScheduler;
pub use head::Head;
pub use listener::{Listener, Service};
pub use pace::Peer;
pub use pool::{PerKey, Pool, Reservation};
pub use server::{Body, Handler, Limits, Reply, serve};
pub use upload::{Unread, Upload, check_start, make_room};
pub use url::{Url, is_loopback, unescaped};
pub use workers::{Job, Workers};

/// A connection, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The text of a hyper error with its cause, without which it says little.
fn explain(error: &hyper::Error) -> String {
    let mut cause: &(dyn std::error::Error + 'static) = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    match cause.downcast_ref::<std::io::Error>() {
        Some(cause) => cause.to_string(),
        None if error.is_parse() => format!("this is not HTTP: {error}"),
        None => error.to_string(),
    }
}
