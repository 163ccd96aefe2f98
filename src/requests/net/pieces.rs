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
    read: usize,
    /// The read of a piece that has left the page cache since the fetch.
    loading: Option<Blocking<io::Result<Piece>>>,
}

impl Pieces {
    pub(super) const fn new(slice: RecordsSlice) -> Self {
        Self { slice, read: 0, loading: None }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.read >= self.slice.len
    }

    /// Reads the next whole batches and checks them. Returns them, and the number of bytes that
    /// were already sent. After an error the response cannot be completed.
    ///
    /// If the batches are in the page cache and there is a `socket` without TLS, it is given `head`
    /// and the batches' pages at once, and may take some of those bytes. Other batches are read on
    /// the blocking pool, and nothing is sent.
    pub(super) fn poll_next(
        &mut self,
        socket: Option<BorrowedFd<'_>>,
        head: &[u8],
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(Bytes, usize)>> {
        let slice = &self.slice;
        let from = self.read;
        // Reuse one of this thread's spare buffers.
        let mut piece = Piece::spare();

        // Try the page cache first, unless a read from the disk is already under way. `lend_piece`
        // also returns the checked pages themselves, which a socket can send without a copy.
        let read_piece = || match socket {
            Some(_) => slice.lend_piece(from, PIECE_BYTES, &mut piece.buffer),
            None => Ok((slice.read_piece(from, PIECE_BYTES, &mut piece.buffer)?, None)),
        };
        let cached = if self.loading.is_none() { cached_only(read_piece) } else { None };

        let mut sent = 0;
        let piece = match cached {
            Some(cached) => {
                let (len, pages) = cached?;
                piece.len = len;
                if let Some(mut pages) = pages
                    && let Some(socket) = socket
                {
                    sent = pages.send(socket, head, len);
                }
                piece
            }
            None => {
                let loading = self.loading.get_or_insert_with(|| {
                    let slice = slice.clone();
                    spawn_blocking(move || piece.fill(&slice, from))
                });
                let loaded = ready!(Pin::new(loading).poll(cx));
                self.loading = None;
                loaded??
            }
        };

        self.read += piece.len;
        Poll::Ready(Ok((Bytes::from_owner(piece), sent)))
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
