//! The socket under a TLS session. rustls asks for 4 KiB at a time, which would be a system call for each.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The size of a read, in bytes.
const READ_BYTES: usize = 64 << 10;

/// A socket that reads ahead while its peer sends much. An idle one has no buffer.
#[derive(Debug)]
pub struct Buffered {
    pub(super) socket: TcpStream,
    ahead: BytesMut,
    /// Whether the last read has found at least as much as was asked for.
    has_more: bool,
}

impl Buffered {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self { socket, ahead: BytesMut::new(), has_more: false }
    }

    /// Reads as much as the socket has into the buffer.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.socket.poll_read_ready(cx))?;
            self.ahead.reserve(READ_BYTES);
            match self.socket.try_read_buf(&mut self.ahead) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read),
            }
        }
    }
}

impl AsyncRead for Buffered {
    /// Reads from the socket. After a read that has filled `buffer`, the peer seems to have more, so
    /// later reads fetch larger pieces into `ahead` and are served from there.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // While the peer sends little, read straight into the caller's buffer.
        if this.ahead.is_empty() && !this.has_more {
            ready!(Pin::new(&mut this.socket).poll_read(cx, buffer))?;
            this.has_more = buffer.remaining() == 0;
            return Poll::Ready(Ok(()));
        }

        // Refill `ahead` from the socket. If the socket has run dry, free that buffer and go back
        // to direct reads, so that an idle connection holds no extra memory.
        if this.ahead.is_empty() && this.poll_fill(cx)?.is_pending() {
            this.ahead = BytesMut::new();
            this.has_more = false;
            return Poll::Pending;
        }

        let len = this.ahead.len().min(buffer.remaining());
        buffer.put_slice(&this.ahead[..len]);
        this.ahead.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Buffered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
