//! TLS over a socket. The certificates and settings come from the caller.

use std::io;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Stream;
use super::buffered::Buffered;

/// The most that a server encrypts for one system call. The default of rustls is a quarter of this.
const WRITE_BYTES: usize = 256 << 10;

/// A socket with TLS.
pub type TlsStream = tokio_rustls::TlsStream<Buffered>;

impl Stream {
    /// Performs the server's side of the handshake. Nothing is allocated before the first byte arrives. A failure
    /// returns the stream, so that the peer can be given time to read the alert.
    pub async fn accept_tls(self, config: Arc<ServerConfig>) -> Result<Self, (io::Error, Self)> {
        let Self::Tcp(stream) = self else { return Err((unsupported(), self)) };
        if let Err(error) = stream.readable().await {
            return Err((error, Self::Tcp(stream)));
        }
        match TlsAcceptor::from(config).accept(Buffered::new(stream)).into_fallible().await {
            Ok(mut stream) => {
                stream.get_mut().1.set_buffer_limit(Some(WRITE_BYTES));
                Ok(Self::Tls(Box::new(stream.into())))
            }
            Err((error, stream)) => Err((error, Self::Tcp(stream.socket))),
        }
    }

    /// Performs the client's side of the handshake, with a peer whose certificate must be valid for `name`.
    pub async fn connect_tls(
        self,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Self> {
        let Self::Tcp(stream) = self else { return Err(unsupported()) };
        let stream = TlsConnector::from(config).connect(name, Buffered::new(stream)).await?;
        Ok(Self::Tls(Box::new(stream.into())))
    }

    /// The certificates of the peer, its own first; none without TLS, or if it has shown none.
    pub fn peer_certificates(&self) -> Option<&[CertificateDer<'static>]> {
        match self {
            Self::Tls(stream) => stream.get_ref().1.peer_certificates(),
            Self::Tcp(_) | Self::Memory(_) => None,
        }
    }
}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "the simulated network has no TLS")
}
