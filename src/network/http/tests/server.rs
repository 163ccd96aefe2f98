//! Tests of the HTTP server with peers that are slow, or that speak another HTTP version.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep};

use crate::http::{Body, Limits, Reply, serve};

const LIMITS: Limits = Limits {
    head_bytes_max: 8 * 1024,
    idle_max: Some(Duration::from_secs(60)),
    head_max: Duration::from_secs(30),
    piece_max: Duration::from_secs(10),
};
const SEND_MAX: Duration = Duration::from_secs(600);

/// Answers each request with a body of `content`. Gives the outcome, and the seconds that the connection lasted.
async fn answer(
    stream: DuplexStream,
    time_limit: Duration,
    content: &dyn Fn() -> Body,
) -> (Result<(), String>, u64) {
    let began = Instant::now();
    let served = serve(Box::new(stream), LIMITS, &|_, _| {
        let body = content();
        let deadline = Instant::now() + SEND_MAX;
        Box::pin(
            async move { Reply { status: 200, headers: Vec::new(), body, deadline, time_limit } },
        )
    })
    .await;
    (served, began.elapsed().as_secs())
}

/// All that a peer receives for `request`, if it then closes its side.
async fn exchange(request: &str) -> String {
    let (mut peer, stream) = tokio::io::duplex(1 << 16);
    peer.write_all(request.as_bytes()).await.expect("there is room");
    peer.shutdown().await.expect("it ends");
    let content = || {
        let mut pieces = vec![b"cd".to_vec(), b"ab".to_vec()];
        Body::in_pieces(move || pieces.pop().unwrap_or_default())
    };
    assert_eq!(answer(stream, Duration::ZERO, &content).await.0, Ok(()));
    let mut text = String::new();
    peer.read_to_string(&mut text).await.expect("it is text");
    text
}

#[tokio::test]
async fn pieces_come_in_chunks_for_clients_that_accept_them() {
    let new = exchange("GET / HTTP/1.1\r\n\r\n").await;
    assert!(new.ends_with("\r\n\r\n2\r\nab\r\n2\r\ncd\r\n0\r\n\r\n"), "{new}");
    let old = exchange("GET / HTTP/1.0\n\n").await;
    assert!(old.ends_with("\r\n\r\nabcd") && !old.contains("chunked"), "{old}");
    let head = exchange("HEAD / HTTP/1.1\r\n\r\n").await;
    assert!(head.starts_with("HTTP/1.1 200 OK") && head.ends_with("GMT\r\n\r\n"), "{head}");
    let long = exchange(&format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "a".repeat(20_000))).await;
    assert!(long.starts_with("HTTP/1.1 431 "), "{long}");
}

/// Reads 1,000 bytes of the response after each pause. Returns whether the server managed to send all of it.
async fn take_slowly(bytes: usize, pause_s: u64, time_limit_s: u64) -> bool {
    let (mut peer, stream) = tokio::io::duplex(1_000);
    peer.write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n").await.expect("there is room");
    let taking = async {
        loop {
            sleep(Duration::from_secs(pause_s)).await;
            if peer.read(&mut [0; 1_000]).await.expect("no error") == 0 {
                break;
            }
        }
    };
    let content = || Body::whole(vec![b'x'; bytes]);
    let serving = answer(stream, Duration::from_secs(time_limit_s), &content);
    tokio::join!(serving, taking).0.0.is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_slow_peer_gets_everything_and_one_that_stalls_does_not() {
    assert!(take_slowly(100_000, 4, 0).await);
    assert!(!take_slowly(10_000, 40, 0).await);
    assert!(take_slowly(10_000, 40, 60).await, "it has said that it is slow");
    assert!(!take_slowly(200_000, 4, 0).await, "the whole takes too long");
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_is_given_up() {
    for (sent, seconds) in [("", 60), ("GET / HTTP/1.1\r\n\r\n", 60), ("GET /", 10)] {
        let (mut peer, stream) = tokio::io::duplex(1_000);
        peer.write_all(sent.as_bytes()).await.expect("there is room");
        let served = answer(stream, Duration::ZERO, &|| Body::whole(vec![1])).await;
        assert_eq!(served, (Ok(()), seconds), "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_keeps_its_permit_while_the_peer_takes_nothing() {
    let (mut peer, stream) = tokio::io::duplex(1_000);
    peer.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("there is room");
    let permit = Arc::new(());
    let content = || Body::whole(vec![0; 1 << 20]).holding(permit.clone());
    let looking = async {
        sleep(Duration::from_secs(5)).await;
        Arc::strong_count(&permit)
    };
    let (_, holders) = tokio::join!(answer(stream, Duration::ZERO, &content), looking);
    assert_eq!((holders, Arc::strong_count(&permit)), (2, 1));
}
