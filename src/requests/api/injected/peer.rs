//! Tells whether a client has closed its connection. Never reads from the socket.
//!
//! A connection is not read while a request waits, and the end of the stream may lie behind further requests. The
//! readiness of a second handle on the socket shows that end at once.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::api::context::Session;
use vltava_network::transport::Stream;

/// A second handle on a new connection of a test node, which stays open until the handle is dropped.
pub(crate) fn watch(stream: &Stream) -> Option<Arc<TcpStream>> {
    super::RULES.get()?;
    let socket = SockRef::from(stream.as_tcp()?).try_clone().ok()?;
    TcpStream::from_std(socket.into()).ok().map(Arc::new)
}

pub(super) fn has_gone(session: &Session) -> bool {
    let Some(socket) = session.watched.upgrade() else { return false };
    let ready = pin!(socket.ready(Interest::READABLE));
    let polled = ready.poll(&mut Context::from_waker(Waker::noop()));
    matches!(polled, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}
