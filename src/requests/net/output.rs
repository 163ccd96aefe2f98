//! The bytes that a connection still has to send, and pieces of files.
//!
//! Answers that are ready together are sent in one write.
//!
//! A piece of a file is sent from the page cache to the socket (`sendfile`). The file stays open, so it can still be
//! sent after its segment was deleted. If the file was truncated in the meantime, it has fewer bytes than the frame's
//! length says, and the connection must end, because the client would misread the rest of the stream.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::AsyncWrite;

use super::sendfile::{self, Residence, SendFile, Sent};
use crate::api::answer::{FilePiece, Outgoing, Part};
use vltava_log::files::File;
use vltava_network::transport::Stream;

enum Chunk {
    Bytes(BytesMut),
    Shared(bytes::Bytes),
    /// Whole batches, which begin at `unchecked`. That is none once they were checked again.
    File {
        file: Arc<dyn File>,
        position: u64,
        left: usize,
        unchecked: Option<u64>,
    },
}

/// A queue of bytes and file pieces, sent in order.
#[derive(Default)]
pub(crate) struct Output {
    /// The queued bytes and file pieces, in sending order. No chunk is empty.
    chunks: VecDeque<Chunk>,
    /// The remaining size of all chunks.
    queued_bytes: usize,
    /// Whether a TLS session may hold bytes that the socket has not taken.
    is_held_back: bool,
    /// Whether the pieces of files are still in the page cache.
    residence: Residence,
}

impl Output {
    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && !self.is_held_back
    }

    /// The number of bytes that are not sent yet.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Appends an answer.
    pub(crate) fn push(&mut self, answer: Outgoing) {
        self.push_bytes(answer.head);
        for part in answer.tail {
            match part {
                Part::Bytes(bytes) => self.push_bytes(bytes),
                Part::Shared(bytes) => self.push_chunk(bytes.len(), Chunk::Shared(bytes)),
                Part::File(FilePiece { file, position, len }) => {
                    self.residence.queued();
                    self.push_chunk(
                        len,
                        Chunk::File { file, position, left: len, unchecked: Some(position) },
                    );
                }
            }
        }
    }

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

    /// Sends as much as the socket takes; ready when nothing is left.
    pub(crate) fn poll_flush(
        &mut self,
        stream: &mut Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_flush_by(sendfile::system, stream, cx)
    }

    fn poll_flush_by(
        &mut self,
        sendfile: SendFile,
        stream: &mut Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while let Some(chunk) = self.chunks.front_mut() {
            let sent = match chunk {
                Chunk::Bytes(bytes) => {
                    ready!(std::pin::Pin::new(&mut *stream).poll_write(cx, bytes))?
                }
                Chunk::Shared(bytes) => {
                    ready!(std::pin::Pin::new(&mut *stream).poll_write(cx, bytes))?
                }
                Chunk::File { file, position, left, unchecked } => {
                    ready!(self.residence.poll_cached(file, *position, *left, unchecked, cx))?;
                    let step = match stream.as_tcp() {
                        Some(socket) => ready!(sendfile::poll_send(
                            socket, &**file, *position, *left, cx, sendfile
                        ))?,
                        None => sendfile::read(&**file, *position, *left)?,
                    };
                    match step {
                        Sent::Bytes(sent) => sent,
                        Sent::Read(bytes) => {
                            // The bytes that were read are queued in front of the rest of the file piece.
                            self.sent(bytes.len());
                            self.chunks.push_front(Chunk::Bytes(bytes));
                            continue;
                        }
                    }
                }
            };
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.queued_bytes -= sent;
            self.sent(sent);
            self.is_held_back = matches!(stream, Stream::Tls(_));
        }
        self.residence = Residence::default();
        if self.is_held_back {
            ready!(std::pin::Pin::new(stream).poll_flush(cx))?;
            self.is_held_back = false;
        }
        Poll::Ready(Ok(()))
    }

    fn sent(&mut self, sent: usize) {
        let done = match self.chunks.front_mut() {
            Some(Chunk::Bytes(bytes)) => {
                bytes.advance(sent);
                bytes.is_empty()
            }
            Some(Chunk::Shared(bytes)) => {
                bytes.advance(sent);
                bytes.is_empty()
            }
            Some(Chunk::File { position, left, .. }) => {
                *position += sent as u64;
                *left -= sent;
                *left == 0
            }
            None => false,
        };
        if done {
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use vltava_log::files::Files;
    use vltava_log::files::disk::Disk;

    /// Sends an answer of bytes and pieces of files, and returns what the peer receives.
    async fn received(sendfile: SendFile) -> String {
        let dir = tempfile::tempdir().expect("a directory");
        let file = Disk.create(&dir.path().join("records")).expect("a file");
        file.write_at(b"0123456789", 0).expect("written");
        let piece = |position, len| Part::File(FilePiece { file: file.clone(), position, len });
        let mut output = Output::default();
        let nothing = || Part::Bytes(BytesMut::new());
        let tail = vec![piece(2, 3), nothing(), piece(7, 3), Part::Shared(bytes::Bytes::new())];
        output.push(Outgoing { head: BytesMut::from(&b"head"[..]), tail, errors: Vec::new() });
        assert_eq!(output.queued_bytes(), 10);

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let mut peer = std::net::TcpStream::connect(address).expect("connected");
        let (stream, _) = listener.accept().await.expect("accepted");
        let mut stream = Stream::Tcp(stream);
        let sent = std::future::poll_fn(|cx| output.poll_flush_by(sendfile, &mut stream, cx));
        sent.await.expect("sent");
        assert!(output.is_empty() && output.queued_bytes() == 0);
        drop(stream);
        let mut got = String::new();
        peer.read_to_string(&mut got).expect("read");
        got
    }

    #[tokio::test]
    async fn adjacent_file_pieces_are_sent_whole() {
        assert_eq!(received(sendfile::system).await, "head234789");
    }

    #[tokio::test]
    async fn files_are_read_where_sendfile_is_refused() {
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        let refuse: SendFile = |_, _, _, _| {
            CALLS.fetch_add(1, Ordering::Relaxed);
            Err(rustix::io::Errno::INVAL.into())
        };
        for _ in 0..2 {
            assert_eq!(received(refuse).await, "head234789");
        }
        assert_eq!(CALLS.load(Ordering::Relaxed), 1, "the file system is remembered");
    }
}
