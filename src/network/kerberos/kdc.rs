//! Sends requests to the KDCs of a realm: by UDP if the request is short, as most are, and by TCP otherwise.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket, lookup_host};
use tokio::time::timeout;

use super::kdc_messages::Refusal;

const PORT: u16 = 88;
/// Longer requests go by TCP: a datagram of this length passes every network in one piece.
const DATAGRAM_MAX: usize = 1_400;
const REPLY_MAX: u32 = 1 << 20;
/// The time for the answer to a datagram. It is sent twice, because it may get lost.
const DATAGRAM_TIMEOUT: Duration = Duration::from_secs(1);
const TCP_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the KDCs one after the other until one answers.
pub(super) async fn ask(realm: &str, kdcs: &[String], request: &[u8]) -> Result<Vec<u8>, String> {
    let mut causes = Vec::new();
    for kdc in kdcs {
        match ask_one(kdc, request).await {
            Ok(reply) => return Ok(reply),
            Err(error) => causes.push(format!("{kdc}: {error}")),
        }
    }
    if causes.is_empty() {
        return Err(format!("krb5.conf names no kdc of the realm {realm}"));
    }
    Err(format!("no KDC of the realm {realm} answers ({})", causes.join("; ")))
}

async fn ask_one(kdc: &str, request: &[u8]) -> io::Result<Vec<u8>> {
    let (host, port) = address(kdc);
    if request.len() <= DATAGRAM_MAX {
        for _ in 0..2 {
            match timeout(DATAGRAM_TIMEOUT, by_udp(host, port, request)).await {
                Ok(Ok(reply))
                    if Refusal::read(&reply)
                        .is_some_and(|refusal| refusal.code == Refusal::TOO_LONG) =>
                {
                    break;
                }
                Ok(Ok(reply)) => return Ok(reply),
                // Nobody listens: there may be a listener for TCP.
                Ok(Err(_)) => break,
                Err(_) => {}
            }
        }
    }
    timeout(TCP_TIMEOUT, by_tcp(host, port, request))
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in time")))
}

/// The host and the port of `host`, `host:port` or `[address]:port`. Java's way to name a protocol is left out.
fn address(kdc: &str) -> (&str, u16) {
    let kdc = kdc.strip_prefix("tcp/").or_else(|| kdc.strip_prefix("udp/")).unwrap_or(kdc);
    let (host, port) = match kdc.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
            (host, port.parse().unwrap_or(PORT))
        }
        _ => (kdc, PORT),
    };
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

async fn by_udp(host: &str, port: u16, request: &[u8]) -> io::Result<Vec<u8>> {
    let address = lookup_host((host, port)).await?.next();
    let address = address
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the host has no address"))?;
    let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(address).await?;
    socket.send(request).await?;
    let mut reply = vec![0; 1 << 16];
    let length = socket.recv(&mut reply).await?;
    reply.truncate(length);
    Ok(reply)
}

async fn by_tcp(host: &str, port: u16, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect((host, port)).await?;
    let length = u32::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), request].concat()).await?;
    let length = stream.read_u32().await?;
    if length > REPLY_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the answer is too long"));
    }
    let mut reply = Vec::new();
    stream.take(length.into()).read_to_end(&mut reply).await?;
    if reply.len() as u64 == u64::from(length) {
        Ok(reply)
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

#[cfg(test)]
mod tests {
    use super::address;

    #[test]
    fn addresses_have_ports() {
        for (kdc, expected) in [
            ("kdc.a", ("kdc.a", 88)),
            ("kdc.a:750", ("kdc.a", 750)),
            ("tcp/kdc.a:750", ("kdc.a", 750)),
            ("[::1]:750", ("::1", 750)),
            ("::1", ("::1", 88)),
        ] {
            assert_eq!(address(kdc), expected);
        }
    }
}
