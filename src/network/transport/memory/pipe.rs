//! One direction of a connection in memory: bytes on their way, each piece with its time of arrival. Pure.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::task::{Context, Waker};

use bytes::{Buf, Bytes};
use tokio::io::ReadBuf;
use tokio::time::Instant;

/// The most bytes on their way. A writer waits beyond it, as with a full window of TCP.
const WINDOW_BYTES: usize = 256 << 10;

/// One direction of an in-memory connection.
pub(super) struct Pipe {
    pub(super) from: IpAddr,
    pub(super) to: IpAddr,
    /// The pieces in flight, in order, with their arrival times. An empty piece is the end of the stream.
    pieces: VecDeque<(Instant, Bytes)>,
    buffered: usize,
    /// Whether one of the hosts does not know the connection any more.
    pub(super) is_reset: bool,
    pub(super) has_reader: bool,
    pub(super) has_writer: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    pub(super) fn new(from: IpAddr, to: IpAddr) -> Self {
        Self {
            from,
            to,
            pieces: VecDeque::new(),
            buffered: 0,
            is_reset: false,
            has_reader: true,
            has_writer: true,
            reader: None,
            writer: None,
        }
    }

    pub(super) fn touches(&self, host: IpAddr) -> bool {
        self.from == host || self.to == host
    }

    /// Wakes the reader and the writer, so that they poll again.
    pub(super) fn wake(&mut self) {
        self.wake_reader();
        self.wake_writer();
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    pub(super) fn await_bytes(&mut self, cx: &Context<'_>) {
        self.reader = Some(cx.waker().clone());
    }

    pub(super) fn await_room(&mut self, cx: &Context<'_>) {
        self.writer = Some(cx.waker().clone());
    }

    /// The arrival time of the next chunk of bytes in flight.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.pieces.front().map(|(arrival, _)| *arrival)
    }

    /// Sends as much of `bytes` as there is room for, to arrive at `arrival`, and returns how much that
    /// is. Nothing overtakes what was sent before.
    pub(super) fn send(&mut self, bytes: &[u8], arrival: Instant) -> usize {
        let sent = bytes.len().min(WINDOW_BYTES - self.buffered);
        if sent > 0 {
            self.buffered += sent;
            self.push(Bytes::copy_from_slice(&bytes[..sent]), arrival);
        }
        sent
    }

    /// Ends the stream after the bytes already sent.
    pub(super) fn finish(&mut self, arrival: Instant) {
        if self.pieces.back().is_none_or(|(_, last)| !last.is_empty()) {
            self.push(Bytes::new(), arrival);
        }
    }

    fn push(&mut self, bytes: Bytes, arrival: Instant) {
        let arrival = self.pieces.back().map_or(arrival, |(last, _)| arrival.max(*last));
        self.pieces.push_back((arrival, bytes));
        self.wake_reader();
    }

    /// Moves bytes that have arrived into `room`. At the end of the stream there are none.
    pub(super) fn receive(&mut self, room: &mut ReadBuf<'_>, now: Instant) {
        while room.remaining() > 0
            && let Some((arrival, bytes)) = self.pieces.front_mut()
            && *arrival <= now
            && !bytes.is_empty()
        {
            let count = room.remaining().min(bytes.len());
            room.put_slice(&bytes[..count]);
            bytes.advance(count);
            self.buffered -= count;
            if bytes.is_empty() {
                self.pieces.pop_front();
            }
        }
        self.wake_writer();
    }

    /// Drops the bytes in flight.
    pub(super) fn lose(&mut self) {
        self.pieces.clear();
        self.buffered = 0;
    }
}
