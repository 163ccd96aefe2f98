//! Fuzzes HTTP: requests to our servers, and the answers of object stores and token services to our client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, timeout};
use vltava_network::http::{self, Body, Head, Limits, Reply, Upload, Url, unescaped};
use vltava_objects::object_store::{RetryPolicy, Store};
use vltava_protocol::backoff::Backoff;

const LONG: Duration = Duration::from_secs(60);
const BODY_MAX: usize = 64;

static RUNTIME: LazyLock<Runtime> =
    LazyLock::new(|| Builder::new_current_thread().enable_all().build().expect("a runtime"));

pub(crate) fn requests() -> Vec<Vec<u8>> {
    let all = [
        "GET /a%20b?c=%41&d HTTP/1.1\nHost: [::1]:80\nOrigin: http://a.test:80\nSec-Fetch-Site: cross-site\n\n",
        "POST /a HTTP/1.1\nHost: a.test\nContent-Length: 2\nExpect: 100-continue\n\n{}HEAD / HTTP/1.0\n\n",
        "PUT http://a.test/ HTTP/1.1\nTransfer-Encoding: chunked\n\n2\nab\n1;x\nc\n0\nA: b\n\n",
    ];
    all.map(|text| text.replace('\n', "\r\n").into_bytes()).into()
}

async fn answer(head: Head, upload: Upload) -> Reply {
    let names = ["a.test".to_owned()];
    let _ = (head.has_own_host(&names), head.is_by_foreign_name(&names), head.is_from_other_site());
    let _ = (head.is_from_unlisted_page(&names), head.is_from_own_page(&names));
    drop((
        head.parameter("c").map(unescaped),
        unescaped(&head.path),
        head.origin().map(Url::parse),
    ));
    let body = upload.read(BODY_MAX, LONG).await.unwrap_or_default();
    assert!(body.len() <= BODY_MAX, "a body is beyond its limit");
    let body = Body::whole(body);
    let deadline = Instant::now() + LONG;
    Reply { status: 200, headers: Vec::new(), body, deadline, time_limit: LONG }
}

pub(crate) fn request(input: &[u8]) {
    let limits =
        Limits { head_bytes_max: 8192, idle_max: Some(LONG), head_max: LONG, piece_max: LONG };
    RUNTIME.block_on(async {
        let (mut peer, stream) = tokio::io::duplex(input.len() + (1 << 20));
        peer.write_all(input).await.expect("there is room");
        peer.shutdown().await.expect("it ends");
        let served =
            async { http::serve(Box::new(stream), limits, &|a, b| Box::pin(answer(a, b))).await };
        drop(timeout(LONG / 2, served).await.expect("the server waits for a peer that has left"));
    });
}

/// The first byte chooses the store, the second the request. The rest is the answer to all its requests.
pub(crate) fn answers() -> Vec<Vec<u8>> {
    let time = "2026-08-01T12:34:56.000Z";
    let date = "Sun, 06 Nov 1994 08:49:37 GMT";
    let headers = format!(
        "ETag: \"t\"\r\nx-ms-request-id: 1\r\nx-goog-generation: 1\r\nx-goog-hash: crc32c=Nks/tw==\r\nDate: {date}\r\nRetry-After: 1\r\nContent-Range: bytes 1-2/3\r\nConnection: close"
    );
    let input = |store: u8, kind: u8, status: u16, body: &str| {
        [&[store, kind], format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").as_bytes()]
            .concat()
    };
    let object = format!(
        r#"{{"kind":"storage#object","name":"a","size":"3","crc32c":"Nks/tw==","updated":"{time}","timeCreated":"{time}"}}"#
    );
    let lists = [
        format!(
            "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>n</NextContinuationToken><Contents><Key>a&amp;&#x41;</Key><Size>3</Size><LastModified>{time}</LastModified></Contents><CommonPrefixes><Prefix>b/</Prefix></CommonPrefixes></ListBucketResult>"
        ),
        format!(
            "<EnumerationResults><Blob><Name Encoded=\"true\">a%01</Name><Last-Modified>{date}</Last-Modified><Content-Length>3</Content-Length></Blob><BlobPrefix><Name>b/</Name></BlobPrefix><NextMarker>n</NextMarker></EnumerationResults>"
        ),
        format!(
            r#"{{"kind":"storage#objects","items":[{object}],"prefixes":["b/"],"nextPageToken":"n","access_token":"t","expires_in":3600,"expires_on":"4000000000"}}"#
        ),
    ];
    let mut all: Vec<_> =
        (0..).zip(&lists).map(|(store, list)| input(store, 0, 200, list)).collect();
    assert!(all.iter().all(|list| succeeds(list)), "a list is not valid");
    let skewed = format!(
        "<Error><Code>RequestTimeTooSkewed</Code><Message>m</Message><ServerTime>{time}</ServerTime></Error>"
    );
    for store in 0..3 {
        all.extend([
            input(store, 1, 206, "bc"),
            input(store, 2, 200 + u16::from(store == 1), &object),
        ]);
        all.extend([input(store, 3, 200, &object), input(store, 1, 403, &skewed)]);
    }
    all.extend([
        input(0, 4, 200, "<DeleteResult><Deleted><Key>a</Key></Deleted><Error><Key>b</Key><Code>SlowDown</Code></Error></DeleteResult>"),
        input(0, 5, 200, "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>"),
        input(2, 1, 404, r#"{"error":{"message":"No such object","errors":[{"reason":"notFound"}]}}"#),
        input(3, 0, 200, &lists[2]),
        input(4, 0, 200, &format!(r#"{{"AccessKeyId":"a","SecretAccessKey":"b","Token":"c","Expiration":"{time}"}}"#)),
    ]);
    all
}

/// A store with all its addresses at `origin`. It sees no variable of this process.
fn store(choice: u8, origin: &str) -> Store {
    // A refusal is remembered by its address.
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let issuer = format!("{origin}/{}", RUNS.fetch_add(1, Ordering::Relaxed));
    let (scheme, variables) = match choice % 5 {
        0 => {
            ("s3", format!("AWS_ENDPOINT_URL={origin} AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b"))
        }
        1 => (
            "az",
            format!(
                "AZURE_STORAGE_SERVICE_ENDPOINT={origin} AZURE_STORAGE_ACCOUNT=account AZURE_STORAGE_KEY=a2V5"
            ),
        ),
        2 => ("gs", format!("STORAGE_EMULATOR_HOST={origin}")),
        3 => (
            "gs",
            format!("CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE={origin} GCE_METADATA_HOST={issuer}"),
        ),
        _ => {
            ("s3", format!("AWS_ENDPOINT_URL={origin} AWS_CONTAINER_CREDENTIALS_FULL_URI={issuer}"))
        }
    };
    let variable = move |name: &str| {
        variables
            .split(' ')
            .find_map(|one| Some(one.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    };
    let policy = RetryPolicy {
        total: LONG,
        attempt: LONG,
        grows_with_size: false,
        backoff: Backoff::new(1, 1),
        first_tries: 1,
        tell: None,
    };
    Store::at_url(&format!("{scheme}://bucket"), Arc::new(variable), policy).expect("valid")
}

fn succeeds(input: &[u8]) -> bool {
    static SOCKET: LazyLock<TcpListener> =
        LazyLock::new(|| RUNTIME.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port"));
    let [choice, kind, answer @ ..] = input else { return false };
    let store = store(*choice, &format!("http://{}", SOCKET.local_addr().expect("it is bound")));
    let serving = async {
        while let Ok((mut stream, _)) = SOCKET.accept().await {
            let answer = answer.to_vec();
            tokio::spawn(async move {
                stream.read_u8().await?;
                stream.write_all(&answer).await?;
                stream.shutdown().await?;
                copy(&mut stream, &mut sink()).await
            });
        }
    };
    RUNTIME.block_on(async {
        tokio::select! {
            () = serving => panic!("the server has ended"),
            outcome = timeout(LONG, store.attempt_kind(*kind)) => outcome.expect("the client hangs"),
        }
    })
}

pub(crate) fn store_answer(input: &[u8]) {
    succeeds(input);
}
