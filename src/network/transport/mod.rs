//! The network of a node: the system's TCP, with TLS or without, or a simulated network in memory.
//!
//! Everything that connects to other nodes or accepts connections gets a [`Transport`]. It carries bytes, and knows
//! nothing of frames. The tools of the command line use TCP.

mod buffered;
pub mod memory;
mod offers;
mod secure;

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub use crate::dial::Buffers;
use crate::dial::{self, Attempt};
pub use offers::{OFFER_LIFETIME, Offers};
pub use secure::TlsStream;

/// A node's network: the system's TCP, or a simulated one.
#[derive(Clone, Debug, Default)]
pub enum Transport {
    /// The system's TCP.
    #[default]
    Tcp,
    /// A simulated network, from one of its hosts.
    Memory(memory::Host),
    /// The connections that the other side has opened.
    Offered(Arc<Offers>),
}

impl Transport {
    /// Connects to an address of `host:port`. Unless the caller tells the [`Attempt`] that the peer has answered, the
    /// next connection prefers another address.
    pub async fn connect(&self, address: &str, buffers: Buffers) -> io::Result<(Stream, Attempt)> {
        match self {
            Self::Tcp => {
                let (stream, attempt) =
                    dial::connect(dial::addresses(address).await?, buffers).await?;
                Ok((Stream::Tcp(stream), attempt))
            }
            Self::Offered(offers) => Ok((offers.take(address).await?, Attempt::default())),
            Self::Memory(host) => {
                Ok((Stream::Memory(host.connect(address).await?), Attempt::default()))
            }
        }
    }
}

/// One connection.
#[derive(Debug)]
pub enum Stream {
    /// A socket of the system.
    Tcp(TcpStream),
    /// A socket of the system with TLS.
    Tls(Box<TlsStream>),
    /// A connection in memory.
    Memory(memory::Stream),
}

/// The receiving side of a connection.
pub type ReadHalf = Box<dyn AsyncRead + Send + Unpin>;
/// The sending side of a connection. Dropping it ends the stream for the peer.
pub type WriteHalf = Box<dyn AsyncWrite + Send + Unpin>;

/// An extra handle on a connection's socket, besides its two halves.
#[derive(Debug)]
pub struct Handle(Option<Socket>);

impl Handle {
    /// Makes closing the connection discard unsent bytes. Otherwise the kernel retransmits them for minutes, and they
    /// may arrive after the bytes of a later connection.
    pub fn discard_unsent(&self) {
        if let Some(socket) = &self.0 {
            // Ignores the error: `set_linger` fails if the peer has closed the connection.
            let _ = socket.set_linger(Some(Duration::ZERO));
        }
    }
}

impl Stream {
    /// An extra handle on the socket. The connection stays open until this handle is dropped too.
    pub fn handle(&self) -> Handle {
        let socket = match self {
            Self::Tcp(stream) => stream,
            Self::Tls(stream) => &stream.get_ref().0.socket,
            Self::Memory(_) => return Handle(None),
        };
        Handle(SockRef::from(socket).try_clone().ok())
    }

    /// The address of the other end; an unspecified one if it is not known.
    pub fn peer(&self) -> SocketAddr {
        let address = self.handle().0.and_then(|socket| socket.peer_addr().ok()?.as_socket());
        address.unwrap_or(([0; 4], 0).into())
    }

    /// Splits the connection into its read half and its write half, for separate tasks.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Tcp(stream) => {
                let (read, write) = stream.into_split();
                (Box::new(read), Box::new(write))
            }
            Self::Tls(stream) => {
                let (read, write) = tokio::io::split(stream);
                (Box::new(read), Box::new(write))
            }
            Self::Memory(memory::Stream { reader, writer }) => (Box::new(reader), Box::new(writer)),
        }
    }

    /// Ready when there may be bytes to read, or the stream has ended.
    pub fn poll_read_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => stream.poll_read_ready(cx),
            // TLS always reports ready: only a read can tell whether a whole TLS record has arrived.
            Self::Tls(_) => Poll::Ready(Ok(())),
            Self::Memory(stream) => stream.reader.poll_ready(cx),
        }
    }

    /// The system's socket, if it is one.
    pub const fn as_tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(stream) => Some(stream),
            Self::Tls(_) | Self::Memory(_) => None,
        }
    }

    /// Has this thread's runtime watch the socket from now on, in place of another thread's. Unlike
    /// [`Stream::detach`], this keeps a TLS session. After an error the stream is as it was.
    pub fn register_here(&mut self) -> io::Result<()> {
        let socket = match self {
            Self::Tcp(stream) => stream,
            Self::Tls(stream) => &mut stream.get_mut().0.socket,
            Self::Memory(_) => return Ok(()),
        };
        // Tokio cannot change a registration in place, so a duplicate replaces the descriptor.
        let duplicate = SockRef::from(&*socket).try_clone()?;
        *socket = TcpStream::from_std(duplicate.into())?;
        Ok(())
    }

    /// Deregisters the connection from this thread's runtime, to move it to another thread.
    pub fn detach(self) -> io::Result<Detached> {
        match self {
            Self::Tcp(stream) => stream.into_std().map(Detached::Tcp),
            Self::Tls(_) => {
                Err(io::Error::other("a TLS connection cannot be moved to another thread"))
            }
            Self::Memory(stream) => Ok(Detached::Memory(stream)),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, room),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, room),
            Self::Memory(stream) => Pin::new(&mut stream.reader).poll_read(cx, room),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Memory(stream) => Pin::new(&mut stream.writer).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Memory(stream) => Pin::new(&mut stream.writer).poll_write_vectored(cx, slices),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Memory(stream) => Pin::new(&mut stream.writer).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Memory(stream) => Pin::new(&mut stream.writer).poll_shutdown(cx),
        }
    }
}

/// A connection that is being moved between threads.
#[derive(Debug)]
pub enum Detached {
    /// A socket of the system.
    Tcp(std::net::TcpStream),
    /// A connection in memory.
    Memory(memory::Stream),
}

impl Detached {
    /// Registers the connection with this thread's runtime.
    pub fn attach(self) -> io::Result<Stream> {
        match self {
            Self::Tcp(stream) => TcpStream::from_std(stream).map(Stream::Tcp),
            Self::Memory(stream) => Ok(Stream::Memory(stream)),
        }
    }
}

/// How a listener treats new connections. A starting node goes through the variants in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Admission {
    /// The port is closed: clients turn to another broker at once.
    #[default]
    Refuse,
    /// New connections wait in the socket's backlog.
    Queue,
    /// New connections are served.
    Serve,
}

/// A bound socket. Clones share it.
#[derive(Clone, Debug)]
pub enum Listener {
    /// A socket of the system, and how many connections may wait to be accepted. It may refuse all until it is opened.
    Tcp(Arc<std::net::TcpListener>, i32),
    Memory(Arc<memory::Listener>),
}

impl Listener {
    /// Starts listening, if the socket does not yet, and accepts in this thread's runtime.
    pub fn open(&self) -> io::Result<Acceptor> {
        match self {
            Self::Tcp(socket, backlog) => {
                SockRef::from(&**socket).listen(*backlog)?;
                tokio::net::TcpListener::from_std(socket.try_clone()?).map(Acceptor::Tcp)
            }
            Self::Memory(listener) => Ok(Acceptor::Memory(Arc::clone(listener))),
        }
    }

    /// Refuses connections, including those in the backlog, until it is opened again.
    pub fn close(&self) {
        if let Self::Tcp(socket, _) = self {
            // Ignores the error: `shutdown` fails if the socket is not listening.
            let _ = SockRef::from(&**socket).shutdown(Shutdown::Read);
        }
    }

    /// The bound address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(socket, _) => socket.local_addr(),
            Self::Memory(listener) => Ok(listener.address()),
        }
    }
}

/// An open listener that accepts connections.
#[derive(Debug)]
pub enum Acceptor {
    /// A socket of the system.
    Tcp(tokio::net::TcpListener),
    Memory(Arc<memory::Listener>),
}

impl Acceptor {
    /// The next connection, and the address of its peer. Cancel-safe.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                listener.accept().await.map(|(stream, peer)| (Stream::Tcp(stream), peer))
            }
            Self::Memory(listener) => {
                let (stream, peer) = listener.accept().await;
                Ok((Stream::Memory(stream), peer))
            }
        }
    }
}
