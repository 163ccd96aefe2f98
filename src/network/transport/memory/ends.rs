//! The two ends of a connection in the simulator's in-memory network, with their async readers and
//! writers. A *pipe* carries the bytes of one direction, over a *link* that the simulator can cut.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use super::Host;

/// One end of a connection.
#[derive(Debug)]
pub struct Stream {
    /// The receiving side.
    pub reader: Reader,
    /// The sending side.
    pub writer: Writer,
}

impl Stream {
    /// The end at `host`, which reads from one pipe and writes to the other.
    pub(super) fn new(host: &Host, read: u64, write: u64) -> Self {
        Self {
            reader: Reader { host: host.clone(), pipe: read, timer: None },
            writer: Writer { host: host.clone(), pipe: write },
        }
    }
}

/// The receiving half of an in-memory connection.
pub struct Reader {
    host: Host,
    pipe: u64,
    /// Fires when the next chunk of bytes in flight arrives.
    timer: Option<Pin<Box<Sleep>>>,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader({})", self.pipe)
    }
}

/// The sending half of an in-memory connection.
#[derive(Debug)]
pub struct Writer {
    host: Host,
    pipe: u64,
}

impl Reader {
    /// Ready when bytes or the end of the stream have arrived. Fails if the connection was reset,
    /// or if this end's host has died since it made the connection, even if the host has been
    /// restarted.
    pub(crate) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let arrival = {
                let mut state = self.host.network.0.lock();
                if !state.is_up(self.host.ip, self.host.incarnation) {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }
                let is_cut = state
                    .pipes
                    .get(&self.pipe)
                    .is_some_and(|pipe| state.link(pipe.from, pipe.to).is_cut);
                let Some(pipe) = state.pipes.get_mut(&self.pipe) else {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                };
                // A reset is noticed only over a link that works.
                if pipe.is_reset && !is_cut {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
                }

                // Register the waker even if the timer below is set too: the connection may be
                // reset before the next bytes arrive.
                pipe.await_bytes(cx);
                if is_cut {
                    return Poll::Pending;
                }
                match pipe.next_at() {
                    Some(arrival) if arrival <= Instant::now() => return Poll::Ready(Ok(())),
                    Some(arrival) => arrival,
                    None => return Poll::Pending,
                }
            };

            // Something is on its way: sleep until it arrives, and look again.
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(arrival)));
            if timer.deadline() != arrival {
                timer.as_mut().reset(arrival);
            }
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
        }
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_ready(cx))?;
        let mut state = self.host.network.0.lock();
        if let Some(pipe) = state.pipes.get_mut(&self.pipe) {
            pipe.receive(room, Instant::now());
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.host.network.0.lock();
        if let Some(pipe) = state.pipes.get_mut(&self.pipe) {
            pipe.has_reader = false;
            pipe.wake_writer();
        }
        state.forget_unused(self.pipe);
    }
}

impl AsyncWrite for Writer {
    /// Sends as many of `bytes` as the pipe has room for. They arrive after the delay of the link.
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.host.network.0.lock();
        let broken = || Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        if !state.is_up(self.host.ip, self.host.incarnation) {
            return broken();
        }
        let Some(pipe) = state.pipes.get(&self.pipe) else { return broken() };
        let from = pipe.from;
        let to = pipe.to;

        // A reset or a close is noticed only over links that work.
        let are_links_up = !state.link(from, to).is_cut && !state.link(to, from).is_cut;
        if are_links_up && (pipe.is_reset || !pipe.has_reader) {
            return broken();
        }

        let arrival = state.arrival(from, to);
        let Some(pipe) = state.pipes.get_mut(&self.pipe) else { return broken() };
        match pipe.send(bytes, arrival) {
            0 if !bytes.is_empty() => {
                pipe.await_room(cx);
                Poll::Pending
            }
            sent => Poll::Ready(Ok(sent)),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish(true);
        Poll::Ready(Ok(()))
    }
}

impl Writer {
    /// Ends the stream. `has_writer` says whether this writer still exists afterwards. A host whose
    /// incarnation has ended sends nothing.
    fn finish(&self, has_writer: bool) {
        let mut state = self.host.network.0.lock();
        let is_up = state.is_up(self.host.ip, self.host.incarnation);
        let ends = state.pipes.get(&self.pipe).map(|pipe| (pipe.from, pipe.to));
        let Some((from, to)) = ends else { return };
        let arrival = state.arrival(from, to);
        if let Some(pipe) = state.pipes.get_mut(&self.pipe) {
            pipe.has_writer = has_writer;
            if is_up {
                pipe.finish(arrival);
            }
        }
        state.forget_unused(self.pipe);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.finish(false);
    }
}
