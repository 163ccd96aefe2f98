//! Tells whether a client has closed its connection. Never reads from the socket.
//!
//! A connection is not read while a request waits, and the end of the stream may lie behind further requests. The
//! readiness of a second handle on the socket shows that end at once.

use std::os::fd::AsFd as _;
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

/// Whether the client of `session` has closed its connection. Always `false` on a node without
/// faults.
pub(super) fn has_gone(session: &Session) -> bool {
    session.watched.upgrade().is_some_and(|socket| is_closed(&socket))
}

fn is_closed(socket: &TcpStream) -> bool {
    // The runtime's readiness is only as new as this thread's last wait.
    if let Some(is_closed) = vltava_runtime::system::system().has_peer_closed(socket.as_fd()) {
        return is_closed;
    }
    let ready = pin!(socket.ready(Interest::READABLE));
    let polled = ready.poll(&mut Context::from_waker(Waker::noop()));
    matches!(polled, Poll::Ready(Ok(ready)) if ready.is_read_closed())
}

#[cfg(test)]
mod tests {
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_busy_thread_sees_that_a_client_has_gone() {
        use std::io::Read as _;
        use std::net;

        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut served = listener.accept().unwrap().0;
        served.set_nonblocking(true).unwrap();
        let watched = super::TcpStream::from_std(served.try_clone().unwrap()).unwrap();
        assert!(!super::is_closed(&watched));
        drop(client);
        while served.read(&mut [0]).is_err() {}
        assert!(super::is_closed(&watched));
    }
}
