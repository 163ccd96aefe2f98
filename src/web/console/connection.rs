//! One connection of a browser: its limits of size and time.
//!
//! An announced size costs no memory, only bytes that have come. A browser that sends or takes nothing for a while
//! loses the connection.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::fault::Fault;
use super::reply::Reply;
use super::service::Service;
use crate::http::{self, Body, Head, Limits, Stream, Unread, Upload};

const LIMITS: Limits = Limits {
    head_bytes_max: 16 * 1024,
    idle_max: Some(Duration::from_secs(60)),
    head_max: Duration::from_secs(30),
    piece_max: Duration::from_secs(10),
};
/// The longest call: a record of a few MB, in base64.
const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The longest call of somebody who has not logged in.
const STRANGERS_BYTES_MAX: usize = 16 * 1024;
/// How long the body of a request may take, and how long that of a response.
const BODY_MAX: Duration = Duration::from_secs(10 * 60);
/// Longer responses need room until the browser has taken them.
const SMALL_BYTES_MAX: usize = 64 * 1024;

/// Serves a browser until it goes, is too slow, or sends something else than HTTP.
pub(super) async fn serve(
    stream: Box<dyn Stream>,
    peer: IpAddr,
    service: &Service,
) -> io::Result<()> {
    http::serve(stream, LIMITS, &|head, upload| Box::pin(answer(head, upload, peer, service)))
        .await
        .map_err(io::Error::other)
}

async fn answer(head: Head, upload: Upload, peer: IpAddr, service: &Service) -> http::Reply {
    let is_known = service.knows(&head);
    let bytes_max = if is_known { BODY_BYTES_MAX } else { STRANGERS_BYTES_MAX };
    let body = upload.read(bytes_max, BODY_MAX).await;
    let reply = match &body {
        Ok(body) => service.respond(&head, body, peer).await,
        Err(Unread::TooLong) if is_known => Reply::text(413, "this request is too long\n"),
        Err(Unread::TooLong) => Reply::text(413, "log in first\n"),
        Err(Unread::TooSlow) => Reply::text(408, "this request takes too long\n"),
        Err(Unread::Broken) => Reply::text(400, "this request cannot be read\n"),
    };
    let (reply, room) = match reply.body.len() {
        ..=SMALL_BYTES_MAX => (reply, None),
        bytes => match service.room_for(bytes) {
            None => (Err(Fault::busy()).into(), None),
            room => (reply, room),
        },
    };
    let mut headers = reply.headers();
    if body.is_err() {
        headers.push(("Connection", "close".to_owned()));
    }
    http::Reply {
        status: reply.status,
        headers,
        body: Body::whole(reply.body).holding(room),
        deadline: Instant::now() + BODY_MAX,
        patience: Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::console::service::tests::service;

    /// The responses to what a browser sends before it closes its side.
    async fn exchange(sent: &[u8]) -> String {
        let (mut browser, stream) = tokio::io::duplex(1 << 20);
        browser.write_all(sent).await.expect("there is room");
        browser.shutdown().await.expect("it ends");
        let service = service(&[]);
        serve(Box::new(stream), Ipv4Addr::LOCALHOST.into(), &service).await.expect("it is served");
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
            ("Content-Length: 20000", "413"),
            ("Transfer-Encoding: chunked", "400"),
        ] {
            let head =
                format!("POST /api/session HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n");
            let answer = exchange(head.as_bytes()).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        }
        assert!(exchange(&[b'x'; 40_000]).await.starts_with("HTTP/1.1 431 "));
        assert!(exchange(b"\xff\xff\r\n\r\n").await.starts_with("HTTP/1.1 400 "));
        assert_eq!(exchange(b"GET / HTTP/1.1\r\n").await, "");
    }

    #[tokio::test(start_paused = true)]
    async fn a_browser_that_sends_letter_by_letter_is_given_up() {
        for (start, time) in [
            ("", LIMITS.head_max),
            ("POST /api/session HTTP/1.1\r\nContent-Length: 9999\r\n\r\n", BODY_MAX),
        ] {
            let (mut browser, stream) = tokio::io::duplex(1 << 20);
            browser.write_all(start.as_bytes()).await.expect("there is room");
            let sending = tokio::spawn(async move {
                while browser.write_all(b"x").await.is_ok() {
                    tokio::time::sleep(Duration::from_secs(9)).await;
                }
            });
            let (service, began) = (service(&[]), Instant::now());
            serve(Box::new(stream), Ipv4Addr::LOCALHOST.into(), &service)
                .await
                .expect("it ends by itself");
            assert!(began.elapsed() <= time + LIMITS.piece_max, "{start}");
            sending.await.expect("no panic");
        }
    }

    #[tokio::test]
    async fn a_proxy_may_pass_a_call_on_in_chunks() {
        let call = |body: &str| {
            format!(
                "POST /api/session HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
                 Cookie: other=\u{17e}\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
                body.len()
            )
        };
        assert!(exchange(call("{}").as_bytes()).await.starts_with("HTTP/1.1 200 "));
        let long = call(&" ".repeat(STRANGERS_BYTES_MAX + 1));
        assert!(exchange(long.as_bytes()).await.starts_with("HTTP/1.1 413 "));
    }
}
