//! Fuzzes the header of the PROXY protocol: the bytes behind it are left to the client's protocol.

use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use vltava_network::proxy_header;

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let second = |rest: &[u8]| [b"\r\n\r\n\0\r\nQUIT\n", rest].concat();
    let headers = [
        b"PROXY TCP4 192.0.2.7 192.0.2.1 513 9092\r\n".to_vec(),
        b"PROXY TCP6 ::ffff:192.0.2.7 2001:db8::1 513 9092\r\n".to_vec(),
        b"PROXY UNKNOWN\r\n".to_vec(),
        second(b"\x20\0\0\0"),
        second(&[&b"\x21\x11\0\x0f"[..], &[7; 12], b"\x04\0\0"].concat()),
        second(&[&b"\x21\x21\0\x24"[..], &[7; 36]].concat()),
    ];
    assert!(headers.iter().all(|header| read(header).is_some()));
    headers.map(|header| [&header[..], b"next"].concat()).into()
}

/// The client and the length of a valid header.
fn read(input: &[u8]) -> Option<(Option<SocketAddr>, usize)> {
    let mut rest = input;
    let polled =
        pin!(proxy_header::client(&mut rest)).poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(client) = polled else { panic!("it waits for bytes in memory") };
    Some((client.ok()?, input.len() - rest.len()))
}

pub(super) fn run(input: &[u8]) {
    let Some((client, len)) = read(input) else { return };
    assert!(input.first_chunk().copied().is_some_and(proxy_header::begins));
    assert!(client.is_none_or(|client| client.ip() == client.ip().to_canonical()));
    assert_eq!(read(&input[..len - 1]), None, "it has read beyond the header");
}
