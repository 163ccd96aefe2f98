//! Buckets of a store in the test, which has the rules that real ones have.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::Instant;

use super::account::Account;
use super::link::Route;
use super::*;
use crate::http::{self, Body, Head, Limits, Reply};

const LONG: Duration = Duration::from_secs(60);
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "me"), ("AWS_SECRET_ACCESS_KEY", "secret")];
const DENIED: Option<(u16, &str)> = Some((403, "<Code>AccessDenied</Code>"));

fn variables(pairs: &[(&str, &str)]) -> Variables {
    let owned = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let all: BTreeMap<_, _> = owned.collect();
    Box::new(move |name| all.get(name).cloned())
}

/// The status and the text by which the store refuses a request, given whether it has the file.
type Rule<'a> = &'a dyn Fn(&Head, bool) -> Option<(u16, &'static str)>;

/// Runs `test` on the bucket of a writer. The variables are those besides the store's address.
async fn with_store(more: &[(&str, &str)], rule: Rule<'_>, test: impl AsyncFnOnce(Bucket)) {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let files = &RefCell::new(BTreeMap::<String, Vec<u8>>::new());
    let limits = Limits { head_bytes_max: 8192, idle_max: None, head_max: LONG, piece_max: LONG };
    let answer = async move |head: Head, upload: http::Upload| {
        let sent = upload.read(1 << 20, LONG).await.expect("a body");
        let known = files.borrow().get(&head.path).cloned();
        let (status, body) = match (rule(&head, known.is_some()), known) {
            (Some((status, text)), _) => (status, text.into()),
            (None, Some(_)) if head.header("If-None-Match").is_some() => (412, Vec::new()),
            (None, _) if head.method == "PUT" => {
                files.borrow_mut().insert(head.path, sent);
                (200, Vec::new())
            }
            (None, known) => known.map_or((404, Vec::new()), |bytes| (200, bytes)),
        };
        let (body, deadline) = (Body::whole(body), Instant::now() + LONG);
        Reply { status, headers: Vec::new(), body, deadline, patience: LONG }
    };
    let serving = async {
        while let Ok((stream, _)) = socket.accept().await {
            // The client may go as soon as it has its answer.
            let _ = http::serve(Box::new(stream), limits, &|a, b| Box::pin(answer(a, b))).await;
        }
    };
    let variables = variables(&[more, &[("AWS_ENDPOINT_URL", &address)]].concat());
    tokio::select! {
        () = serving => panic!("the store has ended"),
        () = test(Bucket::new("bucket/main", variables, true).expect("it is valid")) => {}
    }
}

async fn write_and_read(bucket: Bucket) {
    assert_eq!(bucket.get("a").await, Ok(None));
    assert_eq!(bucket.put("a", b"abc").await, Ok(()));
    assert_eq!(bucket.get("a").await, Ok(Some(b"abc".to_vec())));
    assert_eq!((bucket.has("a").await, bucket.has("b").await), (Ok(true), Ok(false)));
}

fn is_signed_with(head: &Head, part: &str) -> bool {
    head.header("Authorization").is_some_and(|proof| proof.contains(part))
}

#[tokio::test]
async fn a_file_has_the_checksum_that_the_store_demands() {
    for (header, value) in [
        ("x-amz-checksum-sha256", "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="),
        ("content-md5", "kAFQmDzST7DWlj99KOF/cg=="),
    ] {
        let rule = |head: &Head, _| {
            let has_it = head.header(header) == Some(value) && is_signed_with(head, header);
            (head.method == "PUT" && !has_it).then_some((400, "<Code>InvalidRequest</Code>"))
        };
        with_store(&KEYS, &rule, write_and_read).await;
    }
}

#[tokio::test]
async fn a_busy_store_is_asked_again() {
    let errors = [(503, ""), (429, ""), (400, "<Code>RequestTimeout</Code>")];
    let errors = RefCell::new(errors.repeat(2));
    with_store(&KEYS, &|_, _| errors.borrow_mut().pop(), write_and_read).await;
}

#[tokio::test]
async fn the_store_tells_the_region_of_the_bucket() {
    let rule = |head: &Head, _| {
        (!is_signed_with(head, "/eu-west-1/")).then_some((400, "<Region>eu-west-1</Region>"))
    };
    with_store(&KEYS, &rule, write_and_read).await;
    let moved = Some((301, "<Code>PermanentRedirect</Code><Endpoint>other.test</Endpoint>"));
    with_store(&KEYS, &|_, _| moved, async |bucket| {
        assert!(bucket.get("a").await.expect_err("it has moved").contains("other.test"));
    })
    .await;
}

#[tokio::test]
async fn a_writer_need_not_list_the_bucket() {
    let unlisted =
        |head: &Head, is_there: bool| DENIED.filter(|_| head.method == "GET" && !is_there);
    with_store(&KEYS, &unlisted, write_and_read).await;
    with_store(&KEYS, &unlisted, async |bucket| {
        let error = Bucket { is_writer: false, ..bucket }.get("a").await.expect_err("it is denied");
        assert!(error.contains("s3:ListBucket"), "{error}");
    })
    .await;
}

#[tokio::test]
async fn a_file_that_may_not_be_read_is_never_replaced() {
    with_store(&KEYS, &|head, _| DENIED.filter(|_| head.method == "GET"), async |bucket| {
        assert!(bucket.get("a").await.is_err() && bucket.has("a").await.is_err());
    })
    .await;
    let hidden =
        |head: &Head, _| DENIED.filter(|_| head.method == "GET" && head.path.ends_with("/a"));
    with_store(&KEYS, &hidden, async |bucket| {
        bucket.put("a", b"old").await.expect("it is written");
        assert_eq!(bucket.get("a").await, Ok(None));
        assert!(bucket.put("a", b"new").await.is_err());
    })
    .await;
}

#[tokio::test]
async fn keys_that_have_ended_are_read_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("credentials").display().to_string();
    let write = |id: &str| {
        let text = format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s\n");
        std::fs::write(&file, text).expect("written");
    };
    write("old");
    let rule = |head: &Head, _| {
        write("new");
        is_signed_with(head, "=old/").then_some((400, "<Code>ExpiredToken</Code>"))
    };
    with_store(&[("AWS_SHARED_CREDENTIALS_FILE", &file)], &rule, write_and_read).await;
}

#[tokio::test]
async fn an_error_names_the_address_that_does_not_answer() {
    // It keeps the port, and does not listen.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let variables = variables(&[KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL", &address)]);
    let bucket = Bucket::new("bucket", variables, true).expect("it is valid");
    assert!(bucket.get("a").await.expect_err("nobody listens").starts_with(&address));
}

/// The address of the files, by these variables.
fn address(pairs: &[(&str, &str)]) -> Result<String, String> {
    let route = Route::new("backups/a b", Account::read(&variables(pairs))?)?;
    Ok(route.endpoint.url.origin() + &route.path)
}

#[test]
fn variables_are_those_of_other_tools() {
    for (more, expected) in [
        (("AWS_REGION", ""), "https://s3.us-east-1.amazonaws.com/backups/a%20b"),
        (("AWS_REGION", "cn-north-1"), "https://s3.cn-north-1.amazonaws.com.cn/backups/a%20b"),
        (("AWS_ENDPOINT_URL", "http://store:9000/v1/s3/"), "http://store:9000/v1/s3/backups/a%20b"),
        (("AWS_ENDPOINT_URL", "http://store/backups"), "http://store/backups/a%20b"),
    ] {
        assert_eq!(address(&[KEYS[0], KEYS[1], more]).as_deref(), Ok(expected));
    }
    assert!(address(&KEYS[..1]).expect_err("no secret").contains("AWS_SECRET_ACCESS_KEY"));
    let error = address(&[KEYS[0], KEYS[1], ("AWS_CA_BUNDLE", "/no/such/file")]);
    assert!(error.expect_err("no file").starts_with("AWS_CA_BUNDLE=/no/such/file"));
}

#[test]
fn profiles_are_those_of_other_tools() {
    let home = tempfile::tempdir().expect("a folder");
    let folder = home.path().join(".aws");
    std::fs::create_dir(&folder).expect("a folder");
    let config = "[default]\nregion = eu-west-1\n[profile far]\ns3 =\n  addressing_style = virtual\n\
                  endpoint_url = http://store\n[profile role]\nrole_arn = a\n";
    let keys = ["default", "far", "role"].map(|name| {
        format!(
            "[{name}]\r\n# region = x\r\naws_access_key_id = a\r\naws_secret_access_key = b=\r\n"
        )
    });
    std::fs::write(folder.join("config"), config).expect("written");
    std::fs::write(folder.join("credentials"), keys.concat()).expect("written");
    let home = ("HOME", home.path().to_str().expect("a text"));
    let of = |name| address(&[home, ("AWS_PROFILE", name)]);
    assert_eq!(of("").as_deref(), Ok("https://s3.eu-west-1.amazonaws.com/backups/a%20b"));
    assert_eq!(of("far").as_deref(), Ok("http://backups.store/a%20b"));
    assert!(of("role").is_err() && of("other").expect_err("none").contains("profile other"));
    assert_eq!(address(&[home, KEYS[0], KEYS[1]]), address(&KEYS), "variables stand alone");
}
