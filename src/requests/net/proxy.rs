//! The PROXY protocol, by which a load balancer names its client before the first byte of Kafka's protocol or of TLS.
//!
//! Only the listed addresses are asked for a header, and they must send one. From any other address a header is not a
//! valid request or handshake, and ends the connection.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use super::handshake::first_bytes;
use vltava_config::Config;
use vltava_network::proxy_header;
use vltava_network::transport::Stream;
use vltava_security::cidr::Range;

/// The reason why a connection ends that begins with a header for which it was not asked.
pub(super) const UNEXPECTED: &str = "it begins with a header of the PROXY protocol, which needs its address in \
    proxy.protocol.addresses and this listener in proxy.protocol.listeners";

/// The addresses of the load balancers.
///
/// # Errors
/// An entry is neither an address nor a range.
pub fn balancers(config: &Config) -> Result<Vec<Range>, String> {
    config
        .proxy_protocol_addresses()
        .iter()
        .map(|text| match text.parse::<IpAddr>() {
            Ok(ip) => Range::parse(&format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })),
            Err(_) => Range::parse(text),
        })
        .collect::<Result<Vec<_>, _>>()
        .map_err(|why| format!("proxy.protocol.addresses takes IP addresses and ranges: {why}"))
}

/// Reads the header, and returns the client's address. Returns `None` for a health check: the
/// balancer names no other address, and leaves without sending another byte.
pub(super) async fn client(
    stream: &mut Stream,
    balancer: SocketAddr,
) -> io::Result<Option<SocketAddr>> {
    match proxy_header::client(stream).await {
        Ok(Some(client)) if client.ip() != balancer.ip() => Ok(Some(client)),
        // The balancer connects for itself. That is a health check, unless it goes on to send
        // something.
        Ok(named) => Ok(first_bytes(stream).await.map(|_| named.unwrap_or(balancer))),
        Err(why) if matches!(why.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
            Ok(None)
        }
        Err(why) => Err(why),
    }
}
