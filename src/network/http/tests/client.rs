//! Tests of the HTTP client against mock servers and proxies.

use std::collections::BTreeMap;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::http::proxy::Proxies;
use crate::http::{Endpoint, Request, Response, TIMEOUT, Url};
use crate::tls;

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nkeys";

async fn listen() -> (TcpListener, String) {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("it is bound").to_string();
    (socket, address)
}

/// The head of a request. Its body is read too.
async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.expect("a head").into());
    }
    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.expect("a body");
    head
}

/// A server that gives these answers in turn. The task's result is the heads of the requests.
async fn server(answers: &[&str]) -> (String, JoinHandle<Vec<String>>) {
    let (socket, address) = listen().await;
    let answers: Vec<_> = answers.iter().map(|answer| (*answer).to_owned()).collect();
    let serving = tokio::spawn(async move {
        let mut heads = Vec::new();
        for answer in answers {
            let (mut stream, _) = socket.accept().await.expect("a client");
            heads.push(read_request(&mut stream).await);
            // The client disconnects if the response is too long.
            let _ = stream.write_all(answer.as_bytes()).await;
        }
        heads
    });
    (address, serving)
}

fn endpoint(url: &str, proxies: &[(&str, &str)]) -> Endpoint {
    let authority = include_str!("../../tls/tests/stores/house.pem");
    let trust = [("ssl.truststore.type", "PEM"), ("ssl.truststore.certificates", authority)];
    let trust = BTreeMap::from(trust.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let mut endpoint = Endpoint::new(Url::parse(url).expect("an address"), &trust).expect("valid");
    endpoint.proxies = Proxies::from_settings(proxies);
    endpoint
}

async fn ask(endpoint: &Endpoint, body: Option<&[u8]>) -> Result<Response, String> {
    let request = Request { headers: &[("Authorization", "Basic secret")], body };
    endpoint.send(&request, [TIMEOUT; 2]).await
}

async fn body_of(answer: &str) -> Result<Vec<u8>, String> {
    let (address, _serving) = server(&[answer]).await;
    Ok(ask(&endpoint(&format!("http://{address}"), &[]), None).await?.body)
}

fn moved(status: u16, to: &str) -> String {
    format!("HTTP/1.1 {status} Moved\r\nLocation: {to}\r\nContent-Length: 0\r\n\r\n")
}

#[tokio::test]
async fn a_request_has_the_headers_that_firewalls_demand() {
    let (address, serving) = server(&[OK]).await;
    ask(&endpoint(&format!("http://{address}/keys"), &[]), None).await.expect("an answer");
    let head = serving.await.expect("no panic").remove(0);
    assert!(head.starts_with(&format!("GET /keys HTTP/1.1\r\nHost: {address}\r\n")), "{head}");
    assert!(head.contains("\r\nUser-Agent: vltava/") && head.contains("\r\nAccept: "), "{head}");
}

#[tokio::test]
async fn answers_come_in_all_forms_and_are_bounded() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    for answer in [
        &format!("{chunked}1;a=b\r\nk\r\n3\r\neys\r\n0\r\nTrailer: 1\r\n\r\n"),
        &format!("HTTP/1.1 103 Early Hints\r\n\r\n{OK}"),
        "HTTP/1.0 200 OK\r\n\r\nkeys",
    ] {
        assert_eq!(body_of(answer).await, Ok(b"keys".to_vec()), "{answer}");
    }
    for (answer, why) in [
        (&*format!("{chunked}200000\r\n{}", "x".repeat(2 << 20)), "too long"),
        (&format!("{chunked}fffffffffffff\r\nx"), "is truncated"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\nx", "is truncated"),
        ("SSH-2.0-OpenSSH\r\n", "not HTTP"),
    ] {
        let error = body_of(answer).await.expect_err(why);
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn a_get_follows_redirections_and_leaves_its_secrets_behind() {
    let (other, at_other) = server(&[OK]).await;
    let (first, at_first) =
        server(&[&moved(301, "b"), &moved(302, &format!("http://{other}/c"))]).await;
    let answer = ask(&endpoint(&format!("http://{first}/a"), &[]), None).await;
    assert_eq!(answer.expect("an answer").body, b"keys");
    let head = at_first.await.expect("no panic").remove(1);
    assert!(head.starts_with("GET /b ") && head.contains("secret"), "{head}");
    let head = at_other.await.expect("no panic").remove(0);
    assert!(head.starts_with("GET /c ") && !head.contains("secret"), "{head}");
}

#[tokio::test]
async fn other_redirections_are_named_and_not_followed() {
    let (_socket, other) = listen().await;
    let elsewhere = format!("http://{other}/b");
    let (address, _serving) = server(&[&moved(307, "/a"), &moved(307, &elsewhere)]).await;
    let posted = ask(&endpoint(&format!("http://{address}"), &[]), Some(b"password")).await;
    assert_eq!(posted.err(), Some(format!("status 307: it has moved to {elsewhere}")));
    let secure = format!("https://{other}/b");
    let error = body_of(&moved(302, &secure)).await.expect_err("it is another protocol");
    assert!(error.ends_with(&secure), "{error}");
    let (address, _serving) = server(&[&*moved(302, "/"); 21]).await;
    let circle = ask(&endpoint(&format!("http://{address}"), &[]), None).await;
    assert_eq!(circle.err().as_deref(), Some("too many redirects"));
}

#[tokio::test]
async fn a_proxy_gets_the_whole_address_of_a_plain_request() {
    let (proxy, serving) = server(&[OK]).await;
    let proxy = format!("http://ann:p%40ss@{proxy}");
    ask(&endpoint("http://node.test/keys", &[("http_proxy", &proxy)]), None).await.expect("asked");
    let head = serving.await.expect("no panic").remove(0);
    assert!(
        head.starts_with("GET http://node.test/keys HTTP/1.1\r\nHost: node.test\r\n"),
        "{head}"
    );
    assert!(head.contains("\r\nProxy-Authorization: Basic YW5uOnBAc3M=\r\n"), "{head}");
}

#[test]
fn no_variable_sends_a_login_through_a_proxy_in_clear_text() {
    let is_direct = |url: &str, setting: &str| {
        let provider = endpoint(url, &[(setting, "proxy.test")]).for_logins();
        matches!(provider.proxies.choose(&provider.url), Ok(None))
    };
    assert!(is_direct("http://node.test", "HTTP_PROXY"));
    assert!(is_direct("http://node.test", "http_proxy"));
    assert!(!is_direct("http://node.test", "http.proxyHost"));
    assert!(!is_direct("https://node.test", "HTTPS_PROXY"));
}

#[tokio::test]
async fn tls_goes_through_a_tunnel_of_the_proxy() {
    let (socket, proxy) = listen().await;
    let certificate = tls::Server::load(&|key| match key {
        "ssl.keystore.type" => Some("PEM".to_owned()),
        "ssl.keystore.key" | "ssl.keystore.certificate.chain" => {
            Some(include_str!("../../tls/tests/stores/node.pem").to_owned())
        }
        _ => None,
    });
    let acceptor = tokio_rustls::TlsAcceptor::from(certificate.expect("valid").config());
    let serving = async {
        let (mut stream, _) = socket.accept().await.expect("a client");
        let outer = read_request(&mut stream).await;
        stream.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").await.expect("sent");
        let mut stream = acceptor.accept(stream).await.expect("a handshake");
        let inner = read_request(&mut stream).await;
        stream.write_all(OK.as_bytes()).await.expect("sent");
        stream.flush().await.expect("sent");
        (outer, inner)
    };
    let endpoint = endpoint("https://node.test/keys", &[("HTTPS_PROXY", &format!("a:b@{proxy}"))]);
    let (answer, (outer, inner)) = tokio::join!(ask(&endpoint, None), serving);
    assert_eq!(answer.expect("an answer").body, b"keys");
    assert!(outer.starts_with("CONNECT node.test:443 HTTP/1.1\r\n"), "{outer}");
    assert!(outer.contains("Proxy-Authorization") && !outer.contains("secret"), "{outer}");
    assert!(inner.starts_with("GET /keys ") && !inner.contains("Proxy-Authorization"), "{inner}");
}

#[tokio::test]
async fn a_proxy_that_refuses_is_named() {
    let (proxy, _serving) = server(&["HTTP/1.1 407 Log In\r\nContent-Length: 2\r\n\r\nno"]).await;
    let endpoint = endpoint("https://node.test", &[("HTTPS_PROXY", &format!("a:hidden@{proxy}"))]);
    let error = ask(&endpoint, None).await.expect_err("it refuses");
    assert!(error.contains("407") && error.contains(&format!("{proxy} of HTTPS_PROXY")), "{error}");
    assert!(!error.contains("hidden"), "{error}");
}
