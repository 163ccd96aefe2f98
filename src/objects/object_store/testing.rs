//! A mock server for tests, which expects a fixed sequence of requests.

use std::cell::Cell;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::RetryPolicy;
use vltava_protocol::backoff::Backoff;

pub(super) const QUICK: RetryPolicy =
    RetryPolicy { backoff: Backoff::new(1, 1), ..RetryPolicy::NODE };
/// In place of a response: the connection is closed.
pub(super) const LOST: &str = "";

/// Runs `test` with the server's address. Each step has the parts that a request must contain, separated by ` | `, and
/// the response as `STATUS | HEADER | … | BODY`. Header names are in title case.
pub(super) async fn with_script(script: &[(&str, &str)], test: impl AsyncFnOnce(String)) {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let served = Cell::new(0);
    let serving = async {
        while let Ok((stream, _)) = socket.accept().await {
            let mut stream = BufReader::new(stream);
            let request = read_request(&mut stream).await;
            let (expected, response) = script.get(served.get()).expect(&request);
            let step = served.replace(served.get() + 1);
            for part in expected.split(" | ") {
                assert!(request.contains(part), "step {step} lacks {part}: {request}");
            }
            let Some((head, body)) = response.rsplit_once(" |") else { continue };
            let head = head.replace(" | ", "\r\n");
            let body = body.trim_start();
            let length = body.len();
            let text = format!(
                "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(text.as_bytes()).await.expect("the client waits");
        }
    };
    tokio::select! {
        () = serving => panic!("the server has ended"),
        () = test(address) => assert_eq!(served.get(), script.len(), "requests are missing"),
    }
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(stream.read_line(&mut head).await.expect("a line") > 0, "{head}");
    }
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await.expect("a body");
    head + &String::from_utf8_lossy(&body)
}
