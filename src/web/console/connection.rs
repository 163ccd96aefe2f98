//! One connection of a browser: reads requests and sends the responses, one after the other.
//!
//! An announced size costs no memory, only bytes that have come. A browser that sends or takes nothing for a while
//! loses the connection.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::fault::Fault;
use super::reply::Reply;
use super::service::Service;
use crate::net::http::Request;

const HEAD_BYTES_MAX: usize = 16 * 1024;
/// The longest call: a record of a few MB, in base64.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The longest call of somebody who has not logged in.
const STRANGERS_BYTES_MAX: usize = 16 * 1024;
/// How long the next request may take to begin, and each further piece of it to come.
const IDLE_MAX: Duration = Duration::from_secs(60);
const PIECE_MAX: Duration = Duration::from_secs(10);
/// How long the whole head of a request may take, and then its body. Letter by letter it would keep a place for days.
const HEAD_MAX: Duration = Duration::from_secs(30);
const BODY_MAX: Duration = Duration::from_secs(10 * 60);
/// A response is sent in pieces of this size, each within [`PIECE_MAX`], and all within [`SENDING_MAX`].
const PIECE_BYTES: usize = 64 * 1024;
const SENDING_MAX: Duration = Duration::from_secs(10 * 60);

/// Serves a browser until it goes, is too slow, or sends something else than HTTP.
pub(super) async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    peer: IpAddr,
    service: &Service,
) -> io::Result<()> {
    let mut received = BytesMut::new();
    loop {
        let Some(head_bytes) = read_head(&mut stream, &mut received).await? else { return Ok(()) };
        let head = received.split_to(head_bytes);
        let Ok(head) = std::str::from_utf8(&head) else { return Ok(()) };
        let request = Request::parse(head);
        let (reply, keeps_open) = match body_bytes(&request) {
            Ok(length) if length > STRANGERS_BYTES_MAX && !service.knows(&request) => {
                (Reply::text("413 Content Too Large", "log in first\n"), false)
            }
            Ok(length) => {
                let body = read_body(&mut stream, &mut received, length);
                if !timeout(BODY_MAX, body).await.unwrap_or(Ok(false))? {
                    return Ok(());
                }
                let reply = service.respond(&request, &received[..length], peer).await;
                received.advance(length);
                (reply, stays(&request))
            }
            Err(status) => (Reply::text(status, "this request cannot be read\n"), false),
        };
        let (reply, _room) = match reply.body.len() {
            ..=PIECE_BYTES => (reply, None),
            bytes => match service.room_for(bytes) {
                None => (Err(Fault::busy()).into(), None),
                room => (reply, room),
            },
        };
        let bytes = reply.into_bytes(keeps_open, request.method == "HEAD");
        timeout(SENDING_MAX, send(&mut stream, &bytes)).await??;
        if !keeps_open {
            return timeout(PIECE_MAX, stream.shutdown()).await?;
        }
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    for piece in bytes.chunks(PIECE_BYTES) {
        timeout(PIECE_MAX, stream.write_all(piece)).await??;
    }
    timeout(PIECE_MAX, stream.flush()).await?
}

/// The length of the next head in `received`; none where the browser is gone, idle or slow, or its head is too long.
async fn read_head(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> io::Result<Option<usize>> {
    if received.is_empty() && read_piece(stream, received, IDLE_MAX).await? == 0 {
        return Ok(None);
    }
    timeout(HEAD_MAX, read_rest_of_head(stream, received)).await.unwrap_or(Ok(None))
}

async fn read_rest_of_head(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> io::Result<Option<usize>> {
    loop {
        if let Some(at) = received.windows(4).position(|end| end == b"\r\n\r\n") {
            return Ok(Some(at + 4));
        }
        if received.len() > HEAD_BYTES_MAX || read_piece(stream, received, PIECE_MAX).await? == 0 {
            return Ok(None);
        }
    }
}

/// Reads until `received` has `length` bytes; false where the browser is gone or silent before.
async fn read_body(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
    length: usize,
) -> io::Result<bool> {
    while received.len() < length {
        if read_piece(stream, received, PIECE_MAX).await? == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The number of bytes read; 0 at the end of the stream, and after a silence of `wait`.
async fn read_piece(
    stream: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
    wait: Duration,
) -> io::Result<usize> {
    received.reserve(4096);
    timeout(wait, stream.read_buf(received)).await.unwrap_or(Ok(0))
}

/// The length of the body, or the status that refuses it.
fn body_bytes(request: &Request<'_>) -> Result<usize, &'static str> {
    if request.header("Transfer-Encoding").is_some() {
        return Err("411 Length Required");
    }
    let Some(length) = request.header("Content-Length") else { return Ok(0) };
    match length.parse() {
        Ok(length) if length <= BODY_BYTES_MAX => Ok(length),
        Ok(_) => Err("413 Content Too Large"),
        Err(_) => Err("400 Bad Request"),
    }
}

fn stays(request: &Request<'_>) -> bool {
    !request.header("Connection").is_some_and(|kind| kind.eq_ignore_ascii_case("close"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::console::service::tests::service;

    /// The responses to what a browser sends before it closes its side.
    async fn exchange(sent: &[u8]) -> String {
        let (mut browser, stream) = tokio::io::duplex(1 << 20);
        browser.write_all(sent).await.expect("there is room");
        browser.shutdown().await.expect("it ends");
        let service = service(&[]);
        serve(stream, Ipv4Addr::LOCALHOST.into(), &service).await.expect("it is served");
        let mut answer = String::new();
        browser.read_to_string(&mut answer).await.expect("it is text");
        answer
    }

    #[tokio::test]
    async fn requests_are_answered_in_turn() {
        let call = "POST /api/session HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                    Content-Length: 2\r\n\r\n{}";
        let sent = format!("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n{call}");
        let answer = exchange(sent.as_bytes()).await;
        assert_eq!(answer.matches("HTTP/1.1 200 OK").count(), 2, "{answer}");
        assert!(answer.contains("\"token\":"), "{answer}");
    }

    #[tokio::test]
    async fn a_request_that_cannot_be_read_ends_the_connection() {
        for (headers, status) in [
            ("Content-Length: 9999999999", "413"),
            ("Content-Length: -1", "400"),
            ("Transfer-Encoding: chunked", "411"),
        ] {
            let head =
                format!("POST /api/session HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n");
            let answer = exchange(head.as_bytes()).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        }
        assert_eq!(exchange(&[b'x'; 20_000]).await, "");
        assert_eq!(exchange(b"\xff\xff\r\n\r\n").await, "");
        assert_eq!(exchange(b"GET / HTTP/1.1\r\n").await, "");
    }

    #[tokio::test(start_paused = true)]
    async fn a_browser_that_sends_letter_by_letter_is_given_up() {
        for (start, time) in [
            ("", HEAD_MAX),
            ("POST /api/session HTTP/1.1\r\nContent-Length: 9999\r\n\r\n", BODY_MAX),
        ] {
            let (mut browser, stream) = tokio::io::duplex(1 << 20);
            browser.write_all(start.as_bytes()).await.expect("there is room");
            let sending = tokio::spawn(async move {
                while browser.write_all(b"x").await.is_ok() {
                    tokio::time::sleep(Duration::from_secs(9)).await;
                }
            });
            let (service, began) = (service(&[]), tokio::time::Instant::now());
            serve(stream, Ipv4Addr::LOCALHOST.into(), &service).await.expect("it ends by itself");
            assert!(began.elapsed() <= time + PIECE_MAX, "{start}");
            sending.await.expect("no panic");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_browser_is_given_up() {
        let (_browser, stream) = tokio::io::duplex(1 << 20);
        let service = service(&[]);
        serve(stream, Ipv4Addr::LOCALHOST.into(), &service).await.expect("it ends by itself");
    }
}
