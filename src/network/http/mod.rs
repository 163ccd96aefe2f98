//! HTTP/1.1 by hyper: requests to other servers, and the connections of this program's own servers.
//!
//! Read `client` with `url`, `proxy` and `kept`, then `server` with `head` and `pace`. No other module names hyper,
//! and all streams are boxed, so that its generic code is compiled once.
//!
//! Invariants:
//! * Each message has a limit of size and of time. An announced size costs no memory.
//! * No error or log line has a password, and no redirection takes a secret to another server.

mod client;
mod head;
mod kept;
mod pace;
mod proxy;
mod server;
#[cfg(test)]
mod tests;
mod url;

use tokio::io::{AsyncRead, AsyncWrite};

pub use client::{Endpoint, Message, Request, Response, TIMEOUT, TOO_LONG};
pub use head::Head;
pub use pace::Peer;
pub use server::{Body, Handler, Limits, Reply, Unread, Upload, serve};
pub use url::{Url, unescaped};

/// A connection, with TLS or without.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The text of an error of hyper, whose own words say little without their cause.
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
