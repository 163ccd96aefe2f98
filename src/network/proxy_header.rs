//! The header of the PROXY protocol, versions 1 and 2, by which a load balancer names its client. Whom to believe is
//! the caller's decision.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt};

const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The longest line of version 1.
const LINE_MAX: usize = 107;

// The version and command of a binary header, and its address family and protocol.
const LOCAL: u8 = 0x20;
const PROXY: u8 = 0x21;
const UNSPECIFIED: u8 = 0x00;
const TCP_IPV4: u8 = 0x11;
const TCP_IPV6: u8 = 0x21;

/// Whether these first bytes of a connection are those of a header.
pub fn begins(first: [u8; 4]) -> bool {
    SIGNATURE.starts_with(&first) || first == *b"PROX"
}

/// Reads the header and nothing more. Returns the client's address; none for the balancer's own connection, such as a
/// health check.
pub async fn client(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut start = [0; SIGNATURE.len()];
    stream.read_exact(&mut start).await?;

    let parsed = if &start == SIGNATURE {
        // Version 2 is binary, and announces its length.
        let command = stream.read_u8().await?;
        let family = stream.read_u8().await?;
        let mut rest = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut rest).await?;
        binary(command, family, &rest)
    } else if start.starts_with(b"PROXY ") {
        // Version 1 is a line. Read it byte by byte, so that nothing behind it is consumed.
        let mut line = start.to_vec();
        while !line.ends_with(b"\r\n") && line.len() < LINE_MAX {
            line.push(stream.read_u8().await?);
        }
        text(&line)
    } else {
        None
    };

    // The outer `None` means a malformed header. The inner one is a valid header without a client.
    let client = parsed.ok_or_else(|| {
        io::Error::other("it does not begin with a valid header of the PROXY protocol")
    })?;
    Ok(client.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port())))
}

/// Parses the line of version 1. Returns `None` if it is invalid, and `Some(None)` if it names no
/// client.
fn text(line: &[u8]) -> Option<Option<SocketAddr>> {
    let words = Vec::from_iter(str::from_utf8(line).ok()?.strip_suffix("\r\n")?.split(' '));
    match words[1..] {
        ["UNKNOWN", ..] => Some(None),
        ["TCP4" | "TCP6", ip, _, port, _] => {
            Some(Some(SocketAddr::new(ip.parse().ok()?, port.parse().ok()?)))
        }
        _ => None,
    }
}

/// Parses a header of version 2, with the same results as [`text`]. `rest` has the addresses of
/// source and destination, and then their ports.
fn binary(command: u8, family: u8, rest: &[u8]) -> Option<Option<SocketAddr>> {
    let (ip, ports) = match (command, family) {
        (LOCAL, _) | (PROXY, UNSPECIFIED) => return Some(None),
        (PROXY, TCP_IPV4) => (IpAddr::from(*rest.first_chunk::<4>()?), rest.get(8..12)?),
        (PROXY, TCP_IPV6) => (IpAddr::from(*rest.first_chunk::<16>()?), rest.get(32..36)?),
        _ => return None,
    };
    // The client's port comes before that of the server.
    let port = u16::from_be_bytes(*ports.first_chunk()?);
    Some(Some(SocketAddr::new(ip, port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_header_is_read_and_nothing_more() {
        let second = |rest: &[u8]| [SIGNATURE, rest].concat();
        let mapped = b"\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\0\0\x07";
        for (header, wanted) in [
            (b"PROXY TCP4 10.0.0.7 10.0.0.1 513 9092\r\n".to_vec(), Some("10.0.0.7:513")),
            (b"PROXY TCP6 fd00::7 fd00::1 513 9092\r\n".to_vec(), Some("[fd00::7]:513")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (
                second(b"\x21\x11\0\x0f\x0a\0\0\x07\x0a\0\0\x01\x02\x01\x23\x84\x04\0\0"),
                Some("10.0.0.7:513"),
            ),
            (
                second(&[&b"\x21\x21\0\x24"[..], mapped, mapped, b"\x02\x01\0\0"].concat()),
                Some("10.0.0.7:513"),
            ),
            (second(b"\x20\0\0\0"), None),
        ] {
            let mut stream = &[&header[..], b"next"].concat()[..];
            let found = client(&mut stream).await.expect("it is valid").map(|it| it.to_string());
            assert_eq!((found.as_deref(), stream), (wanted, &b"next"[..]));
        }
        for wrong in [
            b"\0\0\0\x20\0\x12\0\x03\0\0\0\x01".to_vec(),
            b"PROXY TCP4 host 10.0.0.1 513 9092\r\n".to_vec(),
            [&b"PROXY UNKNOWN"[..], &[b' '; 200], b"\r\n"].concat(),
            second(b"\x21\x11\0\x04\x0a\0\0\x07"),
            second(b"\x31\x11\0\0"),
        ] {
            assert!(client(&mut &wrong[..]).await.is_err(), "{wrong:?}");
        }
    }
}
