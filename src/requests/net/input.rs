//! The received bytes of a connection that are not a whole request yet.
//!
//! Small requests share a buffer. A large request gets a buffer of its own if the connection has sent one as large
//! before: a recycled one (`memory`), so that nothing grows, is copied, or must be cleared by the kernel. Room is never
//! made for an announced length alone: otherwise the buffer grows with the bytes that arrive.

use std::cell::RefCell;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use super::frame::{self, FrameError};
use super::memory::{Buffer, Share};
use vltava_protocol::wire::exchange::LENGTH_BYTES;

/// The size of the first read, and the minimum size of any read.
const READ_BYTES_MIN: usize = 16 * 1024;
/// Larger frames get a buffer of their own. The length's bytes are included.
const LARGE_FROM: usize = 128 * 1024;

/// An announced size is believed up to `BELIEVED_BYTES` once `BELIEVED_FROM` bytes have arrived.
const BELIEVED_FROM: usize = 32 << 10;
const BELIEVED_BYTES: usize = 2 << 20;

thread_local! {
    /// The room for a first read. Copying its few bytes costs less than allocating this much for each request.
    static FIRST_READ: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MIN]);
}

/// A frame that is being received into its own buffer.
struct Large {
    buffer: Buffer,
    /// The number of received bytes.
    filled: usize,
    /// The end of the frame.
    end: usize,
}

/// Received bytes that were not taken yet.
#[derive(Default)]
pub(super) struct Input {
    /// The shared buffer for small frames: whole frames, and the beginning of another.
    small: BytesMut,
    /// A large frame in its own buffer. `small` is empty then.
    large: Option<Large>,
    /// The size of the largest frame so far, in bytes. Announcements up to this size are believed.
    earned: usize,
}

impl Input {
    pub(super) fn len(&self) -> usize {
        self.large.as_ref().map_or(self.small.len(), |large| large.filled)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The received part of the frame at the front, without its length.
    pub(super) fn front(&self) -> Option<&[u8]> {
        match &self.large {
            Some(large) => large.buffer.get(LENGTH_BYTES..large.filled),
            None => self.small.get(LENGTH_BYTES..),
        }
    }

    /// Takes the frame at the front, without its length; none if it is not complete.
    pub(super) fn take(&mut self, max_bytes: usize) -> Result<Option<Bytes>, FrameError> {
        let taken = match self.large.take_if(|large| large.filled == large.end) {
            Some(Large { buffer, end, .. }) => {
                Some(Bytes::from_owner(buffer).slice(LENGTH_BYTES..end))
            }
            None if self.large.is_some() => None,
            None => frame::take(&mut self.small, max_bytes)?,
        };
        self.earned = self.earned.max(taken.as_ref().map_or(0, Bytes::len));
        Ok(taken)
    }

    /// Moves the remaining bytes to a new buffer, so that the frames taken from the old one can be freed.
    pub(super) fn detach_remainder(&mut self) {
        self.small = BytesMut::from(&self.small[..]);
    }

    /// The size of the next read.
    pub(super) fn room_wanted(&self) -> usize {
        match &self.large {
            Some(large) => large.end - large.filled,
            None => frame::room_wanted(&self.small, READ_BYTES_MIN, self.earned),
        }
    }

    /// The size that the frame at the front will have, as far as its announcement is believed.
    pub(super) fn promised(&self) -> usize {
        let received = self.len();
        if received < BELIEVED_FROM {
            return received;
        }
        let announced =
            self.large.as_ref().map(|large| large.end).or_else(|| frame::end(&self.small));
        let believed_max = BELIEVED_BYTES.max(self.earned).max(2 * received);
        announced.unwrap_or(0).min(believed_max).max(received)
    }

    /// Frees the buffer if it is empty.
    pub(super) fn free_if_empty(&mut self) {
        if self.is_empty() {
            self.small = BytesMut::new();
        }
    }

    /// Reads once, up to [`room_wanted`](Self::room_wanted) bytes; 0 at the end of the stream.
    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        share: &mut Share,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        // Give a large request its own buffer, if the connection has sent one as large before.
        self.move_to_large(share);
        // A large request is read into its own buffer, up to its end.
        if let Some(Large { buffer, filled, end }) = &mut self.large {
            let mut room = ReadBuf::new(&mut buffer[*filled..*end]);
            ready!(Pin::new(stream).poll_read(cx, &mut room))?;
            let read = room.filled().len();
            *filled += read;
            return Poll::Ready(Ok(read));
        }

        // A first read goes through the thread's buffer: copying its few bytes costs less than
        // allocating the room for each request.
        if self.small.is_empty() {
            return FIRST_READ.with_borrow_mut(|buffer| {
                let mut room = ReadBuf::new(buffer);
                ready!(Pin::new(stream).poll_read(cx, &mut room))?;
                self.small = room.filled().into();
                Poll::Ready(Ok(self.small.len()))
            });
        }

        let room = self.room_wanted();
        self.small.reserve(room);
        pin!(stream.read_buf(&mut self.small)).poll(cx)
    }

    /// Gives the frame at the front its own buffer, if it is large and the connection has sent one as large before.
    fn move_to_large(&mut self, share: &mut Share) {
        let Some(end) = frame::end(&self.small) else { return };
        let filled = self.small.len();
        if filled < end && end >= LARGE_FROM && end - LENGTH_BYTES <= self.earned {
            let mut buffer = share.buffer(end);
            buffer[..filled].copy_from_slice(&self.small);
            self.small = BytesMut::new();
            self.large = Some(Large { buffer, filled, end });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::net::memory::RequestMemory;
    use vltava_protocol::random::Random;

    /// A stream that is read in random pieces.
    struct Trickle<'a> {
        free_if_empty: &'a [u8],
        dice: Random,
    }

    impl AsyncRead for Trickle<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            room: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let most = room.remaining().min(self.free_if_empty.len());
            let (piece, free_if_empty) =
                self.free_if_empty.split_at(most.min(1 + self.dice.below(90_000)));
            self.free_if_empty = free_if_empty;
            room.put_slice(piece);
            Poll::Ready(Ok(()))
        }
    }

    /// The frames of a stream, and the number of them with a buffer of their own.
    fn received(stream: &[u8], seed: u64) -> (Vec<Bytes>, usize) {
        let mut stream = Trickle { free_if_empty: stream, dice: Random::new(seed) };
        let mut cx = Context::from_waker(Waker::noop());
        let mut share = Share::new(RequestMemory::new(None));
        let mut input = Input::default();
        let mut frames = Vec::new();
        let mut large = 0;
        loop {
            let is_large = input.large.is_some();
            while let Some(frame) = input.take(1 << 20).expect("sound frames") {
                frames.push(frame);
                large += usize::from(is_large);
            }
            assert!(share.may_hold(input.len() + input.room_wanted(), &mut cx));
            match input.poll_read(&mut stream, &mut share, &mut cx) {
                Poll::Ready(Ok(0)) => break,
                read => assert!(matches!(read, Poll::Ready(Ok(_)))),
            }
        }
        assert!(input.is_empty(), "{} bytes are left", input.len());
        (frames, large)
    }

    #[test]
    fn frames_come_whole_however_they_arrive() {
        let sizes = [10, 200_000, 200_000, 3, 300_000, 0, 140_000, 150_000, 90_000, 300_000];
        let frame = |(n, size): (usize, &usize)| vec![n as u8 + 1; *size];
        let frames: Vec<Vec<u8>> = sizes.iter().enumerate().map(frame).collect();
        let mut stream = Vec::new();
        for frame in &frames {
            stream.extend((frame.len() as u32).to_be_bytes());
            stream.extend(frame);
        }
        for seed in 0..50 {
            let (received, large) = received(&stream, seed);
            assert!(received == frames, "seed {seed}");
            // Only large frames get their own buffer, and only after an earlier one of at least their size.
            assert!(large <= 4, "seed {seed}: {large}");
            assert!(large >= 2, "seed {seed}: {large}");
        }
    }

    #[test]
    fn an_announced_size_has_no_buffer() {
        let mut input = Input::default();
        input.small.extend_from_slice(&[0, 8, 0, 0, 1, 2, 3]);
        let mut share = Share::new(RequestMemory::new(None));
        input.move_to_large(&mut share);
        assert!(input.large.is_none() && input.room_wanted() == READ_BYTES_MIN);
        input.earned = 8 << 16;
        input.move_to_large(&mut share);
        assert!(input.large.is_some() && input.room_wanted() == (8 << 16) + LENGTH_BYTES - 7);
        assert_eq!(input.front(), Some(&[1, 2, 3][..]));
    }
}
