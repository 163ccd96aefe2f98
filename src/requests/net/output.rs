//! The responses that a connection still has to send: bytes in memory, and records in files.
//!
//! Answers that are ready together are sent in one write.
//!
//! Records are read when the bytes before them are sent, so a slow reader holds only one piece in memory. Their file
//! stays open, so they can still be sent after their segment was deleted. If the file was truncated in the meantime, or
//! is damaged, the connection must end, because the client would misread the rest of the stream. It also ends if the
//! file was removed and its disk is full, since an open file keeps its room.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use smallvec::SmallVec;
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::pieces::Pieces;
use crate::api::answer::{Outgoing, Part};
use vltava_config::SendMode;
use vltava_log::view::PIECE_BYTES;
use vltava_network::transport::Stream;
use vltava_runtime::system::PINNED_BYTES_MAX;

/// The most chunks of one write.
const GATHERED_MAX: usize = 8;
/// The bytes after which a connection lets the others of its thread run.
const FLUSH_BYTES_MAX: usize = 1 << 20;
/// Up to this size, the rest of a piece is sent together with the next piece.
const SHORT_REST_BYTES_MAX: usize = 32 << 10;

/// How often unsent responses are checked for files that keep a disk full.
const FILES_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A part of the queued responses.
enum Chunk {
    Bytes(BytesMut),
    Shared(Bytes),
    File(Box<Pieces>),
}

impl Chunk {
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Shared(bytes) => Some(bytes),
            Self::File(_) => None,
        }
    }
}

/// A queue of bytes and file pieces, sent in order.
pub(crate) struct Output {
    mode: SendMode,
    /// How many bytes the next loan pins. It follows what the socket takes, because pages that it
    /// refuses were pinned in vain.
    loan_bytes: usize,
    /// The queued bytes and file pieces, in sending order. No chunk is empty.
    chunks: VecDeque<Chunk>,
    /// The remaining size of all chunks.
    queued_bytes: usize,
    /// Whether a TLS session may hold bytes that the socket has not taken.
    tls_needs_flush: bool,
    /// The time of the last [`Output::keeps_disk_full`].
    files_checked_at: Instant,
}

impl Output {
    pub(crate) fn new(mode: SendMode) -> Self {
        Self {
            mode,
            loan_bytes: PINNED_BYTES_MAX,
            chunks: VecDeque::new(),
            queued_bytes: 0,
            tls_needs_flush: false,
            files_checked_at: Instant::now(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && !self.tls_needs_flush
    }

    /// The number of bytes that are not sent yet.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// When [`Output::keeps_disk_full`] is due; `None` while no response has a file open.
    pub(super) fn next_files_check(&self) -> Option<Instant> {
        self.files().next().map(|_| self.files_checked_at + FILES_CHECK_INTERVAL)
    }

    /// Whether an unsent response has a removed file open whose disk is full.
    pub(super) fn keeps_disk_full(&mut self, now: Instant) -> bool {
        self.files_checked_at = now;
        self.files().any(Pieces::keeps_disk_full)
    }

    fn files(&self) -> impl Iterator<Item = &Pieces> {
        self.chunks.iter().filter_map(|chunk| match chunk {
            Chunk::File(pieces) => Some(&**pieces),
            Chunk::Bytes(_) | Chunk::Shared(_) => None,
        })
    }

    /// Appends an answer.
    pub(crate) fn push(&mut self, answer: Outgoing, is_for_follower: bool) {
        // Records for a follower are always checked. The follower's own check misses a damaged
        // offset, and a leader must notice its damage to hand over to an intact replica.
        let needs_check = is_for_follower || self.mode != SendMode::Unchecked;

        self.push_bytes(answer.head);
        for part in answer.tail {
            match part {
                Part::Bytes(bytes) => self.push_bytes(bytes),
                Part::Shared(bytes) => self.push_chunk(bytes.len(), Chunk::Shared(bytes)),
                Part::File(slice) => {
                    let len = slice.len;
                    self.push_chunk(len, Chunk::File(Box::new(Pieces::new(slice, needs_check))));
                }
            }
        }
    }

    /// Queues bytes. Small ones are appended to the last chunk, so that many answers need one
    /// write.
    fn push_bytes(&mut self, bytes: BytesMut) {
        match self.chunks.back_mut() {
            Some(Chunk::Bytes(last)) if last.len() + bytes.len() <= 64 * 1024 => {
                self.queued_bytes += bytes.len();
                last.extend_from_slice(&bytes)
            }
            _ => self.push_chunk(bytes.len(), Chunk::Bytes(bytes)),
        }
    }

    /// Queues a chunk unless it is empty, as between two file pieces: a write of zero bytes looks like an error.
    fn push_chunk(&mut self, len: usize, chunk: Chunk) {
        if len > 0 {
            self.queued_bytes += len;
            self.chunks.push_back(chunk);
        }
    }

    /// Sends as much as the socket takes. Ready when nothing is left. After [`FLUSH_BYTES_MAX`] it
    /// yields, and wakes itself.
    pub(crate) fn poll_flush(
        &mut self,
        stream: &mut Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let before = self.queued_bytes;
        while !self.chunks.is_empty() {
            if before - self.queued_bytes >= FLUSH_BYTES_MAX {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            // If a file comes first, or right after some bytes, take its next piece, so that these
            // bytes leave with it.
            let socket = if self.mode == SendMode::Copied { None } else { stream.as_tcp() };
            let index = usize::from(self.begins_with_head(socket.is_some()));
            if matches!(self.chunks.get(index), Some(Chunk::File(_))) {
                if let Some(socket) = socket {
                    ready!(socket.poll_write_ready(cx))?;
                    if self.lend_piece(index, socket)? {
                        continue;
                    }
                }
                // While the piece is read from the disk, only the bytes before it can be sent.
                if self.poll_copy_piece(index, cx)?.is_pending() && index == 0 {
                    return Poll::Pending;
                }
            }

            let sent = ready!(self.poll_write(Pin::new(stream), cx))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(sent);
            // TLS may keep written bytes in its own buffer, which is flushed at the end.
            self.tls_needs_flush = matches!(stream, Stream::Tls(_));
        }

        if self.tls_needs_flush {
            ready!(Pin::new(stream).poll_flush(cx))?;
            self.tls_needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Whether the first chunk should leave together with the piece of a file that follows it.
    fn begins_with_head(&self, may_lend: bool) -> bool {
        match &self.chunks[0] {
            Chunk::Bytes(_) => true,
            // A loan mostly ends within a batch, and leaves the rest of that.
            Chunk::Shared(rest) => may_lend && rest.len() <= SHORT_REST_BYTES_MAX,
            Chunk::File(_) => false,
        }
    }

    /// Offers the socket the next pages of the file at `index`, after the chunk before it. Returns
    /// `false` if the records must be copied instead.
    fn lend_piece(&mut self, index: usize, socket: &TcpStream) -> io::Result<bool> {
        let mut chunks = self.chunks.iter_mut();
        let head = chunks.by_ref().take(index).find_map(|chunk| chunk.bytes()).unwrap_or_default();
        let Some(Chunk::File(pieces)) = chunks.next() else { return Ok(false) };
        let Some(lent) = pieces.lend(socket, head, self.loan_bytes)? else { return Ok(false) };

        let used_bytes = lent.record_bytes + lent.unsent.len();
        let wanted_bytes = if lent.is_socket_full { used_bytes } else { self.loan_bytes * 2 };
        self.loan_bytes = wanted_bytes.clamp(PIECE_BYTES, PINNED_BYTES_MAX);

        self.queued_bytes -= lent.record_bytes;
        self.queue_piece(index, lent.unsent);
        self.advance(lent.head_bytes);
        Ok(true)
    }

    /// Copies the next piece of the file at `index`, and queues that in front of it.
    fn poll_copy_piece(&mut self, index: usize, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Chunk::File(pieces) = &mut self.chunks[index] {
            let piece = ready!(pieces.poll_copy(cx))?;
            self.queue_piece(index, piece);
        }
        Poll::Ready(Ok(()))
    }

    /// Queues `piece`, which was taken from the file at `index`, in front of that file. Removes the
    /// file if nothing is left of it.
    fn queue_piece(&mut self, index: usize, piece: Bytes) {
        if matches!(&self.chunks[index], Chunk::File(pieces) if pieces.is_done()) {
            self.chunks.remove(index);
        }
        if !piece.is_empty() {
            self.chunks.insert(index, Chunk::Shared(piece));
        }
    }

    fn poll_write(
        &self,
        stream: Pin<&mut Stream>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        match &self.next_write()[..] {
            [only] => stream.poll_write(cx, only),
            slices => stream.poll_write_vectored(cx, slices),
        }
    }

    /// The chunks in memory at the front of the queue, for one write. The kernel goes on with a
    /// write for as long as the peer keeps up, so its size needs a limit.
    fn next_write(&self) -> SmallVec<[IoSlice<'_>; GATHERED_MAX]> {
        let mut room = FLUSH_BYTES_MAX;
        let ready = self.chunks.iter().take(GATHERED_MAX).map_while(Chunk::bytes);
        let fitting = ready.map_while(|bytes| {
            let len = bytes.len().min(room);
            room -= len;
            (len > 0).then(|| IoSlice::new(&bytes[..len]))
        });
        fitting.collect()
    }

    /// Removes `sent` bytes from the front of the queue.
    fn advance(&mut self, mut sent: usize) {
        self.queued_bytes -= sent;
        while sent > 0 {
            let bytes: &mut dyn Buf = match self.chunks.front_mut() {
                Some(Chunk::Bytes(bytes)) => bytes,
                Some(Chunk::Shared(bytes)) => bytes,
                Some(Chunk::File(_)) | None => return,
            };
            let step = sent.min(bytes.remaining());
            bytes.advance(step);
            sent -= step;
            if !bytes.has_remaining() {
                self.chunks.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;
    use vltava_log::files::Files;
    use vltava_log::files::disk::Disk;
    use vltava_log::view::RecordsSlice;

    #[test]
    fn a_large_response_takes_several_writes() {
        let mut output = Output::new(SendMode::Checked);
        let tail = Vec::from_iter((0..3).map(|_| Part::Shared(vec![0; FLUSH_BYTES_MAX].into())));
        output
            .push(Outgoing { head: BytesMut::from(&b"head"[..]), tail, errors: Vec::new() }, false);
        let lengths = Vec::from_iter(output.next_write().iter().map(|slice| slice.len()));
        assert_eq!(lengths, [4, FLUSH_BYTES_MAX - 4]);
    }

    #[tokio::test]
    async fn adjacent_file_pieces_are_sent_whole() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = Disk.create(&dir.path().join("records")).expect("a file");
        file.write_at(b"0123456789", 0).expect("written");
        let piece = |position, len| Part::File(RecordsSlice::new(file.clone(), position, len));
        let mut output = Output::new(SendMode::Checked);
        let nothing = || Part::Bytes(BytesMut::new());
        let tail = vec![piece(2, 3), nothing(), piece(7, 3), Part::Shared(Bytes::new())];
        output
            .push(Outgoing { head: BytesMut::from(&b"head"[..]), tail, errors: Vec::new() }, false);
        assert_eq!(output.queued_bytes(), 10);

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let mut peer = std::net::TcpStream::connect(address).expect("connected");
        let (stream, _) = listener.accept().await.expect("accepted");
        let mut stream = Stream::Tcp(stream);
        let sent = std::future::poll_fn(|cx| output.poll_flush(&mut stream, cx));
        sent.await.expect("sent");
        assert!(output.is_empty() && output.queued_bytes() == 0);
        drop(stream);
        let mut got = String::new();
        peer.read_to_string(&mut got).expect("read");
        assert_eq!(got, "head234789");
    }
}
