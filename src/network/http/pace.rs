//! The timeouts of a server's connection. hyper has none for a peer that stops reading a response.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::{Limits, Reservation, Stream};

/// The most bytes of one read. hyper doubles its buffer whenever a read fills it, and that begins at 8 KiB.
const READ_BYTES: usize = 8_000;

enum Phase {
    /// The connection has been idle between two requests since this time.
    Idle(Instant),
    /// A request head is arriving: the times of its first and its latest bytes.
    Head(Instant, Instant),
    /// The handler is running, under its own timeouts.
    Handling,
    /// The response is being sent. `is_written` says that hyper has all of it.
    Sending { deadline: Instant, is_written: bool },
}

/// The state of a connection, as far as its time limits depend on it.
pub(super) struct Pace {
    limits: Limits,
    phase: Phase,
    /// How long the peer may go without reading.
    stall_max: Duration,
    /// The time since which the peer has read nothing.
    stalled: Option<Instant>,
    /// The bytes of the request head received so far.
    head_bytes: usize,
}

impl Pace {
    pub(super) fn new(limits: Limits) -> Self {
        let now = Instant::now();
        let phase =
            if limits.idle_max.is_some() { Phase::Idle(now) } else { Phase::Head(now, now) };
        Self { limits, phase, stall_max: limits.piece_max, stalled: None, head_bytes: 0 }
    }

    /// The time at which the connection is closed, unless it makes progress before.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let Limits { idle_max, head_max, piece_max, .. } = self.limits;
        let phase_deadline = match self.phase {
            Phase::Idle(since) => Some(since + idle_max.unwrap_or(piece_max)),
            Phase::Head(first, latest) => Some((first + head_max).min(latest + piece_max)),
            Phase::Handling => None,
            Phase::Sending { deadline, .. } => Some(deadline),
        };
        phase_deadline.into_iter().chain(self.stalled.map(|since| since + self.stall_max)).min()
    }

    /// Whether a request has arrived whose response is not fully sent.
    pub(super) const fn owes_response(&self) -> bool {
        matches!(self.phase, Phase::Handling | Phase::Sending { .. })
    }

    /// Notes that the head of a request is complete, and its handler starts.
    pub(super) const fn begin_handling(&mut self) {
        self.phase = Phase::Handling;
        self.head_bytes = 0;
    }

    /// Notes that the handler has replied. The parameters are those of [`super::Reply`].
    pub(super) fn begin_sending(&mut self, deadline: Instant, time_limit: Duration) {
        self.phase = Phase::Sending { deadline, is_written: false };
        self.stall_max = time_limit.max(self.limits.piece_max);
    }

    /// Notes that hyper has taken the whole response.
    pub(super) const fn written(&mut self) {
        if let Phase::Sending { is_written, .. } = &mut self.phase {
            *is_written = true;
        }
    }

    fn received(&mut self, bytes: usize) {
        let now = Instant::now();
        match self.phase {
            Phase::Idle(_) => self.phase = Phase::Head(now, now),
            Phase::Head(first, _) => self.phase = Phase::Head(first, now),
            Phase::Handling | Phase::Sending { .. } => return,
        }
        self.head_bytes += bytes;
    }

    fn flushed(&mut self) {
        if matches!(self.phase, Phase::Sending { is_written: true, .. }) {
            self.phase = Phase::Idle(Instant::now());
        }
    }
}

/// The other end of a server's connection.
#[derive(Clone)]
pub struct Peer(Arc<Mutex<Socket>>);

struct Socket {
    stream: Box<dyn Stream>,
    /// The first byte of the next request, which [`Peer::gone`] has read.
    ahead: Option<u8>,
}

impl Peer {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self(Arc::new(Mutex::new(Socket { stream, ahead: None })))
    }

    /// Completes when the peer closes its side of the connection. For a handler that has read the whole request, since
    /// hyper does not watch the connection then.
    pub async fn gone(&self) {
        poll_fn(|cx| {
            let mut socket = self.0.lock();
            if socket.ahead.is_none() {
                let mut byte = [0];
                let mut room = ReadBuf::new(&mut byte);
                let read = ready!(Pin::new(&mut socket.stream).poll_read(cx, &mut room));
                socket.ahead = read.ok().and_then(|()| room.filled().first().copied());
            }
            if socket.ahead.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
}

/// A stream that tells a [`Pace`] of its progress.
pub(super) struct Paced {
    pub(super) peer: Peer,
    pub(super) pace: Arc<Mutex<Pace>>,
    /// The permit that a connection holds once its buffer has grown for a long request head.
    pub(super) long_head: Reservation,
}

impl Paced {
    /// Notes whether the peer reads: a write that must wait begins a stall, and any other ends it.
    fn note<T>(&self, sent: Poll<T>) -> Poll<T> {
        let mut pace = self.pace.lock();
        pace.stalled = sent.is_pending().then(|| pace.stalled.unwrap_or_else(Instant::now));
        sent
    }
}

impl AsyncRead for Paced {
    /// Reads at most [`READ_BYTES`], and reports the progress to the connection's timeouts. If
    /// [`Peer::gone`] has read a byte while it watched for a disconnect, returns that byte first.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Once the request's headers exceed one read, hyper enlarges its buffer. To bound the
        // memory, the connection must first get one of a limited number of slots, which `long_head`
        // holds.
        let has_long_head = self.pace.lock().head_bytes >= READ_BYTES;
        if has_long_head && !self.long_head.try_grow_to(1) {
            return Poll::Ready(Err(io::Error::other(
                "too many connections have sent long request headers",
            )));
        }

        let mut part =
            ReadBuf::new(buffer.initialize_unfilled_to(buffer.remaining().min(READ_BYTES)));
        let mut socket = self.peer.0.lock();
        if part.remaining() > 0
            && let Some(byte) = socket.ahead.take()
        {
            part.put_slice(&[byte]);
        } else {
            ready!(Pin::new(&mut socket.stream).poll_read(cx, &mut part))?;
        }

        let bytes = part.filled().len();
        buffer.advance(bytes);
        if bytes > 0 {
            self.pace.lock().received(bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Paced {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let sent = Pin::new(&mut self.peer.0.lock().stream).poll_write_vectored(cx, pieces);
        self.note(sent)
    }

    /// Always true, or hyper copies responses into a buffer that stays as large as the largest.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.peer.0.lock().stream).poll_flush(cx);
        if matches!(flushed, Poll::Ready(Ok(()))) {
            self.pace.lock().flushed();
        }
        self.note(flushed)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.peer.0.lock().stream).poll_shutdown(cx);
        self.note(ended)
    }
}
