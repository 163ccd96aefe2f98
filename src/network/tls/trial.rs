//! An in-memory TLS handshake, to test whether a client and a server configuration are compatible.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};

/// The limit on handshake rounds, above what any handshake needs.
const ROUNDS_MAX: usize = 20;

/// Connects a client to a server. An error is that of the side which refused the other.
pub(super) fn handshake(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    host: ServerName<'static>,
) -> Result<(), rustls::Error> {
    // Disables session resumption, which would skip the certificate checks.
    let mut client = ClientConfig::clone(client);
    client.resumption = Resumption::disabled();
    connect(server, &Arc::new(client), host).map(drop)
}

/// Runs an in-memory handshake, and returns both connections.
pub(super) fn connect(
    server: &Arc<ServerConfig>,
    client: &Arc<ClientConfig>,
    host: ServerName<'static>,
) -> Result<(ServerConnection, ClientConnection), rustls::Error> {
    let mut server = ServerConnection::new(server.clone())?;
    let mut client = ClientConnection::new(client.clone(), host)?;

    for _ in 0..ROUNDS_MAX {
        // The client's bytes go to the server.
        let mut bytes = Vec::new();
        expect_io(client.write_tls(&mut bytes));
        expect_io(server.read_tls(&mut bytes.as_slice()));
        let refused = server.process_new_packets().err();

        // The server's bytes go to the client.
        let mut bytes = Vec::new();
        expect_io(server.write_tls(&mut bytes));
        if let Some(error) = refused {
            return Err(error);
        }
        expect_io(client.read_tls(&mut bytes.as_slice()));
        client.process_new_packets()?;

        // Waits for both sides: with TLS 1.3 the client finishes before the server has seen the client certificate.
        if !client.is_handshaking()
            && !server.is_handshaking()
            && !client.wants_write()
            && !server.wants_write()
        {
            return Ok((server, client));
        }
    }
    Err(rustls::Error::HandshakeNotComplete)
}

/// Unwraps the result of in-memory I/O, which cannot fail.
fn expect_io(moved: std::io::Result<usize>) {
    moved.expect("memory does not fail");
}
