//! Tests against mock servers on the loopback address, with an environment of their own.

mod azure;
mod cache;
mod google;

use std::collections::BTreeMap;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::*;
use vltava_network::http::{self, Body, Head, Limits, Reply, unescaped};

const LONG: Duration = Duration::from_secs(60);

pub(crate) fn variables(pairs: &[(&str, &str)]) -> Variables {
    let all = owned(pairs);
    Arc::new(move |name| all.get(name).cloned())
}

fn owned(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// A file with this text, and its path.
pub(crate) fn file(text: &str) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("written");
    let path = file.path().display().to_string();
    (file, path)
}

/// Runs `test` with the address of a server that answers by `rule`. Each answer offers a redirection to `/moved`.
pub(crate) async fn with_server(
    rule: &dyn Fn(&Head, &str) -> (u16, String),
    test: impl AsyncFnOnce(String),
) {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let limits = Limits { head_bytes_max: 8192, idle_max: None, head_max: LONG, piece_max: LONG };
    let answer = async move |head: Head, upload: http::Upload| {
        let sent = upload.read(1 << 20, LONG).await.expect("a body");
        assert_ne!(head.path, "/moved", "a redirection was followed");
        let (status, text) = rule(&head, &String::from_utf8_lossy(&sent));
        let headers = vec![("Location", "/moved".to_owned()), ("ETag", "t".to_owned())];
        let body = Body::whole(text.into_bytes());
        let deadline = Instant::now() + LONG;
        Reply { status, headers, body, deadline, time_limit: LONG }
    };
    let serving = async {
        while let Ok((stream, _)) = socket.accept().await {
            // The client may go as soon as it has its answer.
            let _ = http::serve(Box::new(stream), limits, &|a, b| Box::pin(answer(a, b))).await;
        }
    };
    tokio::select! {
        () = serving => panic!("the server has ended"),
        () = test(address) => {}
    }
}

/// The value of a field in a form.
fn posted(form: &str, name: &str) -> String {
    unescaped(Head::new("POST", &format!("/?{form}")).parameter(name).unwrap_or_default())
}

/// The answer of a token endpoint.
fn granted(token: &str) -> (u16, String) {
    (200, format!(r#"{{"access_token": "{token}", "expires_in": 3600}}"#))
}

async fn current(tokens: &Tokens) -> String {
    tokens.get().await.expect("a token").secret().to_owned()
}

/// The token after the store has refused the current one.
async fn next(tokens: &Tokens) -> String {
    let refused = tokens.get().await.expect("a token");
    assert_eq!(tokens.replace(&refused).await, Ok(true));
    current(tokens).await
}
