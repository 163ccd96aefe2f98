//! Reads the records of a response from their file, a checked piece at a time.

use std::cell::RefCell;
use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;

use vltava_log::files::page_cache::cached_only;
use vltava_log::view::{PIECE_BYTES, RecordsSlice};
use vltava_runtime::blocking::{Blocking, spawn_blocking};

/// How many buffers a thread keeps for the next pieces, and their largest size. A new one costs more than its copy.
const SPARE_MAX: usize = 4;
const SPARE_BYTES_MAX: usize = 2 << 20;

thread_local! {
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// The part of a slice that has not been read yet.
pub(super) struct Pieces {
    slice: RecordsSlice,
    /// The number of bytes that were read.
    position: usize,
    /// The read of a piece that has left the page cache since the fetch.
    loading: Option<Blocking<io::Result<Piece>>>,
}

impl Pieces {
    pub(super) const fn new(slice: RecordsSlice) -> Self {
        Self { slice, position: 0, loading: None }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.position >= self.slice.len
    }

    /// Reads the next whole batches and checks them, and may begin to send them. Returns them, and
    /// the number of bytes that were sent. After an error the response cannot be completed.
    ///
    /// Batches in the page cache can be sent without a copy, if there is a `socket` without TLS.
    /// `head` are the bytes of the response that precede the batches. They are sent first, and count
    /// in the returned number. Other batches are read on the blocking pool, and nothing is sent.
    pub(super) fn poll_read_and_send(
        &mut self,
        socket: Option<BorrowedFd<'_>>,
        head: &[u8],
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(Bytes, usize)>> {
        // Reuse one of this thread's spare buffers.
        let mut piece = Piece::spare();
        if self.loading.is_none()
            && let Some(result) = self.read_cached_and_send(&mut piece, socket, head)
        {
            let sent = result?;
            self.position += piece.len;
            return Poll::Ready(Ok((Bytes::from_owner(piece), sent)));
        }

        let from = self.position;
        let loading = self.loading.get_or_insert_with(|| {
            let slice = self.slice.clone();
            spawn_blocking(move || piece.fill(&slice, from))
        });
        let loaded = ready!(Pin::new(loading).poll(cx));
        self.loading = None;
        let loaded_piece = loaded??;
        self.position += loaded_piece.len;
        Poll::Ready(Ok((Bytes::from_owner(loaded_piece), 0)))
    }

    /// Reads the next batches from the page cache into `piece`, and offers `head` and the batches to
    /// `socket`. Returns how many bytes the socket has taken, or `None` if the read needs the disk.
    fn read_cached_and_send(
        &self,
        piece: &mut Piece,
        socket: Option<BorrowedFd<'_>>,
        head: &[u8],
    ) -> Option<io::Result<usize>> {
        // `lend_piece` also returns the checked pages themselves, which a socket can send.
        let cached = cached_only(|| match socket {
            Some(_) => self.slice.lend_piece(self.position, PIECE_BYTES, &mut piece.buffer),
            None => {
                Ok((self.slice.read_piece(self.position, PIECE_BYTES, &mut piece.buffer)?, None))
            }
        })?;

        Some(cached.map(|(len, pages)| {
            piece.len = len;
            match (pages, socket) {
                (Some(mut pages), Some(socket)) => pages.send(socket, head, len),
                _ => 0,
            }
        }))
    }
}

/// Batches at the front of a buffer, which is recycled when they are dropped.
struct Piece {
    buffer: Vec<u8>,
    len: usize,
}

impl Piece {
    fn spare() -> Self {
        Self { buffer: SPARE.with_borrow_mut(Vec::pop).unwrap_or_default(), len: 0 }
    }

    fn fill(mut self, slice: &RecordsSlice, from: usize) -> io::Result<Self> {
        self.len = slice.read_piece(from, PIECE_BYTES, &mut self.buffer)?;
        Ok(self)
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.len]
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        // Fails only while the thread ends.
        let _ = SPARE.try_with(|spare| {
            let mut spare = spare.borrow_mut();
            if spare.len() < SPARE_MAX && (1..=SPARE_BYTES_MAX).contains(&self.buffer.len()) {
                spare.push(std::mem::take(&mut self.buffer));
            }
        });
    }
}
