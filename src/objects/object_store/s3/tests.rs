//! Tests against a mock S3 server, which enforces the rules of real ones.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::Instant;

use super::*;
use crate::object_store::{RetryPolicy, Store, Upload};
use vltava_network::http::{self, Body, Head, Limits, Reply};
use vltava_protocol::backoff::Backoff;

const LONG: Duration = Duration::from_secs(60);
const QUICK: RetryPolicy =
    RetryPolicy { backoff: Backoff::new(1, 1), first_tries: 3, ..RetryPolicy::NODE };
const KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "me"), ("AWS_SECRET_ACCESS_KEY", "very secret")];

fn variables(pairs: &[(&str, &str)]) -> Variables {
    let owned = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let all: BTreeMap<_, _> = owned.collect();
    Arc::new(move |name| all.get(name).cloned())
}

/// A mock server's override: maps a request's head and body to a status and text; none keeps the usual response.
type Rule<'a> = &'a dyn Fn(&Head, &str) -> Option<(u16, &'static str)>;

/// Runs `test` on a bucket, and returns the number of connections. The store serves one at a time, and closes it after
/// `idle_max`. The variables are those besides the store's address.
async fn with_server(
    (more, idle_max): (&[(&str, &str)], Option<Duration>),
    rule: Rule<'_>,
    test: impl AsyncFnOnce(Store),
) -> usize {
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let files = &RefCell::new(BTreeMap::<String, Vec<u8>>::new());
    let connections = Cell::new(0);
    let limits = Limits { head_bytes_max: 8192, idle_max, head_max: LONG, piece_max: LONG };
    let answer = async move |head: Head, upload: http::Upload| {
        let sent = upload.read(1 << 20, LONG).await.expect("a body");
        let known = files.borrow().get(&head.path).cloned();
        let (status, body) = match (rule(&head, &String::from_utf8_lossy(&sent)), known) {
            (Some((status, text)), _) => (status, text.into()),
            (None, _) if head.method == "PUT" => {
                files.borrow_mut().insert(head.path, sent);
                (200, Vec::new())
            }
            (None, known) => {
                known.map_or((404, "<Code>NoSuchKey</Code>".into()), |bytes| (200, bytes))
            }
        };
        // A mock response's text may begin with headers, one per line, then an empty line.
        let text = String::from_utf8_lossy(&body).into_owned();
        let (lines, body) = match text.split_once("\n\n") {
            Some((lines, rest)) => (lines, rest.into()),
            None => ("ETag: \"t\"", body),
        };
        let headers = lines
            .lines()
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (&*name.to_owned().leak(), value.to_owned()));
        let body = Body::whole(body);
        let deadline = Instant::now() + LONG;
        Reply { status, headers: headers.collect(), body, deadline, time_limit: LONG }
    };
    let serving = async {
        while let Ok((stream, _)) = socket.accept().await {
            connections.set(connections.get() + 1);
            // The client may go as soon as it has its answer.
            let _ = http::serve(Box::new(stream), limits, &|a, b| Box::pin(answer(a, b))).await;
        }
    };
    let variables = variables(&[more, &[("AWS_ENDPOINT_URL", &address)]].concat());
    tokio::select! {
        () = serving => panic!("the store has ended"),
        () = test(Store::at_url("s3://bucket/main", variables, QUICK).expect("it is valid")) => {}
    }
    connections.get()
}

impl Store {
    /// Shortens the request timeout of a store whose handle is not shared.
    fn with_timeout(self, total: Duration) -> Self {
        let mut retrying = Arc::into_inner(self.0).expect("it has no clone");
        retrying.retry_policy.total = total;
        Self(Arc::new(retrying))
    }
}

async fn with_store(more: &[(&str, &str)], rule: Rule<'_>, test: impl AsyncFnOnce(Store)) {
    with_server((more, None), rule, test).await;
}

async fn write_and_read(store: Store) {
    assert_eq!(store.find("a", None, 9).await, Ok(Found::Missing));
    assert_eq!(store.put("a", "abc".into()).await, Ok(()));
    assert_eq!(store.get("a", 9).await, Ok("abc".into()));
    assert_eq!(store.get_range("a", 1..2).await, Ok("b".into()), "this store ignores ranges");
}

fn is_signed_with(head: &Head, part: &str) -> bool {
    head.header("Authorization").is_some_and(|proof| proof.contains(part))
}

#[tokio::test]
async fn a_connection_serves_many_requests_and_is_replaced_when_it_ends() {
    assert_eq!(with_server((&KEYS, Some(LONG)), &|_, _| None, write_and_read).await, 1);
    let pausing = async |store: Store| {
        for _ in 0..3 {
            assert_eq!(store.put("a", "abc".into()).await, Ok(()));
            tokio::time::sleep(Duration::from_millis(600)).await;
        }
        assert_eq!(store.attempts(), (3, 0), "a closed connection costs no attempt");
    };
    // A long idle timeout: on a busy machine even a new connection idles before the client writes.
    with_server((&KEYS, Some(Duration::from_millis(500))), &|_, _| None, pausing).await;
}

#[tokio::test]
async fn an_object_has_the_checksum_that_the_store_demands() {
    for (header, value) in [
        ("x-amz-checksum-sha256", "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0="),
        ("content-md5", "kAFQmDzST7DWlj99KOF/cg=="),
    ] {
        let rule = |head: &Head, _: &str| {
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
async fn a_404_from_a_proxy_is_not_a_missing_object() {
    let page = (404, "404 page not found\n");
    let pages = RefCell::new(Vec::new());
    with_store(&KEYS, &|_, _| pages.borrow_mut().pop(), async |store| {
        assert_eq!(store.put("a", "abc".into()).await, Ok(()));
        pages.replace(vec![page; 4]);
        assert_eq!(store.get("a", 9).await, Ok("abc".into()));
    })
    .await;
    with_store(&KEYS, &|_, _| Some(page), async |store| {
        assert!(matches!(store.find("a", None, 9).await, Err(Error::Unavailable(_))));
        assert_eq!(store.delete(vec!["a".to_owned()]).await.len(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_200_from_a_proxy_confirms_no_write_read_or_deletion() {
    let pages = [
        "<html>We will be back soon.</html>",
        "Content-Type: text/html\nETag: \"5f3c-1a\"\n\nWe will be back soon.",
        "Content-Type: text/plain\n\nOK",
        "\n\n",
    ];
    for page in pages {
        with_store(&KEYS, &|_, _| Some((200, page)), async |store| {
            let store = store.with_timeout(Duration::from_millis(50));
            assert!(store.put("a", "abc".into()).await.is_err(), "{page}");
            assert!(
                matches!(store.find("a", None, 99).await, Err(Error::Unavailable(_))),
                "{page}"
            );
            assert!(store.size("a").await.is_err() || page.starts_with("<html>"), "{page}");
            assert!(store.list("").await.is_err(), "{page}");
            assert_eq!(store.delete(vec!["a".to_owned()]).await.len(), 1, "{page}");
        })
        .await;
    }
}

#[tokio::test]
async fn a_write_is_read_back_unless_its_receipt_has_its_checksum() {
    let right = "ETag: t\nx-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=\n\n";
    for (receipt, stored, is_stored) in [
        ("ETag: \"900150983cd24fb0d6963f7d28e17f72\"\n\n", None, true),
        (right, None, true),
        ("ETag: t\nx-amz-checksum-sha256: AAAA\n\n", Some("abc"), false),
        ("ETag: \"00000000000000000000000000000000\"\n\n", Some("abd"), false),
        ("ETag: t\nx-amz-server-side-encryption: aws:kms\n\n", Some("abc"), true),
        ("ETag: t\nx-amz-server-side-encryption: aws:kms\n\n", Some("ab"), false),
        ("\n\n", Some("abc"), true),
        ("\n\n", None, false),
    ] {
        let rule = |head: &Head, _: &str| {
            if head.method == "PUT" { Some((200, receipt)) } else { stored.map(|it| (200, it)) }
        };
        with_store(&KEYS, &rule, async |store| {
            let store =
                if is_stored { store } else { store.with_timeout(Duration::from_millis(50)) };
            assert_eq!(store.put("a", "abc".into()).await.is_ok(), is_stored, "{receipt}");
        })
        .await;
    }
}

#[tokio::test]
async fn parts_whose_tags_prove_nothing_are_read_back() {
    let rule = |head: &Head, _: &str| match (head.method.as_str(), head.parameter("uploadId")) {
        ("POST", None) => Some((200, "<UploadId>a</UploadId>")),
        ("POST", _) => Some((200, "<CompleteMultipartUploadResult/>")),
        ("GET", _) => Some((200, "axc")),
        _ => None,
    };
    with_store(&KEYS, &rule, async |store| {
        let mut upload = Upload::new(&store, "a", 2);
        upload.write(b"abc").await.expect("a part is written");
        assert!(matches!(upload.finish().await, Err(Error::Refused(_))));
    })
    .await;
}

#[tokio::test]
async fn requests_use_the_stores_time_after_a_clock_skew_error() {
    for refusal in [
        "Date: Mon, 06 Nov 2084 08:49:37 GMT\n\n<Code>RequestTimeTooSkewed</Code>",
        "<Code>RequestTimeTooSkewed</Code><ServerTime>2084-11-06T08:49:37Z</ServerTime>",
    ] {
        let rule =
            |head: &Head, _: &str| (!is_signed_with(head, "/20841106/")).then_some((403, refusal));
        with_store(&KEYS, &rule, write_and_read).await;
    }
}

#[tokio::test]
async fn listed_keys_have_the_prefix_or_the_list_fails() {
    let list = "<ListBucketResult><CommonPrefixes><Prefix>main/kafka/t/</Prefix></CommonPrefixes></ListBucketResult>";
    with_store(&KEYS, &|_, _| Some((200, list)), async |store| {
        assert_eq!(store.list("/kafka/").await.expect("a list").folders, ["/kafka/t/"]);
        assert!(store.list("kafka//").await.is_err());
    })
    .await;
}

#[tokio::test]
async fn a_store_that_drops_a_leading_slash_is_listed_without_it() {
    let list = "<ListBucketResult><Contents><Key>main/kafka/a</Key><Size>3</Size>\
                <LastModified>1970-01-01T00:00:07.000Z</LastModified></Contents></ListBucketResult>";
    for is_same_object in [true, false] {
        let rule = |head: &Head, _: &str| match head.parameter("prefix") {
            Some("main%2Fkafka%2F") => Some((200, list)),
            Some(_) => Some((200, "<ListBucketResult></ListBucketResult>")),
            None => is_same_object.then_some((200, "abc")),
        };
        with_store(&KEYS, &rule, async |store| {
            let objects = store.list("/kafka/").await.expect("a list").objects;
            assert_eq!(objects.first().map(|one| &*one.key), is_same_object.then_some("/kafka/a"));
        })
        .await;
    }
}

#[test]
fn a_directory_bucket_is_refused() {
    let error = Store::at_url("s3://logs--use1-az4--x-s3", variables(&KEYS), QUICK)
        .expect_err("no sessions");
    assert!(error.contains("directory bucket"), "{error}");
}

#[tokio::test]
async fn the_store_tells_the_region_of_the_bucket() {
    let rule = |head: &Head, _: &str| {
        (!is_signed_with(head, "/eu-west-1/")).then_some((400, "<Region>eu-west-1</Region>"))
    };
    with_store(&KEYS, &rule, write_and_read).await;
    let moved = Some((301, "<Code>PermanentRedirect</Code><Endpoint>other.test</Endpoint>"));
    with_store(&KEYS, &|_, _| moved, async |store| {
        assert!(
            store.get("a", 9).await.expect_err("it has moved").to_string().contains("other.test")
        );
    })
    .await;
}

#[tokio::test]
async fn an_error_never_quotes_a_secret() {
    let quoting = Some((403, "<Code>Wrong</Code><Message>not very secret\n!</Message>"));
    with_store(&KEYS, &|_, _| quoting, async |store| {
        let why = "the store answers 403, Wrong: not [hidden] !".to_owned();
        assert_eq!(store.get("a", 9).await, Err(Error::Refused(why)));
    })
    .await;
}

#[tokio::test]
async fn an_error_with_status_200_does_not_complete_an_upload() {
    let ends = RefCell::new(vec!["<CompleteMultipartUploadResult/>", "<Code>InternalError</Code>"]);
    let rule = |head: &Head, body: &str| match (head.method.as_str(), head.parameter("uploadId")) {
        ("POST", None) => Some((200, "<UploadId>a&amp;/b</UploadId>")),
        ("POST", Some(id)) => {
            assert!(
                id == "a%26%2Fb" && body.contains("<PartNumber>2</PartNumber><ETag>\"t\""),
                "{body}"
            );
            Some((200, ends.borrow_mut().pop()?))
        }
        ("GET", _) => Some((200, "abc")),
        _ => None,
    };
    with_store(&KEYS, &rule, async |store| {
        let mut upload = Upload::new(&store, "a", 2);
        upload.write(b"abc").await.expect("a part is written");
        assert_eq!(upload.finish().await, Ok(3));
    })
    .await;
    assert!(ends.borrow().is_empty());
}

#[tokio::test]
async fn a_deletion_goes_on_with_the_objects_that_are_left() {
    let keys = || ["a", "b", "c&"].map(str::to_owned).to_vec();
    let singly = RefCell::new(Vec::new());
    let partly = "<DeleteResult><Error><Key>main/b</Key><Code>SlowDown</Code></Error>\
                  <Error><Key>main/c&amp;</Key><Code>AccessDenied</Code></Error></DeleteResult>";
    let expired = (400, "<Code>ExpiredToken</Code>");
    for (many, left, single) in [((200, partly), 1, 1), ((501, ""), 0, 3), (expired, 3, 0)] {
        let rule = |head: &Head, body: &str| {
            if head.method == "POST" {
                assert!(
                    body.contains("<Key>main/c&amp;</Key>") && is_signed_with(head, "content-md5")
                );
                return Some(many);
            }
            singly.borrow_mut().push(head.path.clone());
            None
        };
        with_store(&KEYS, &rule, async |store| assert_eq!(store.delete(keys()).await.len(), left))
            .await;
        assert_eq!(singly.take().len(), single);
    }
}

#[tokio::test]
async fn a_list_is_read_to_its_end_and_must_have_one() {
    let first = "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>n+</NextContinuationToken>\
                 <CommonPrefixes><Prefix>main/t/0/</Prefix></CommonPrefixes></ListBucketResult>";
    let last = "<ListBucketResult><Contents><Key>main/t/a</Key><Size>3</Size>\
                <LastModified>1970-01-01T00:00:07.000Z</LastModified></Contents></ListBucketResult>";
    let rule = |head: &Head, _: &str| {
        Some((200, if head.parameter("continuation-token") == Some("n%2B") { last } else { first }))
    };
    with_store(&KEYS, &rule, async |store| {
        let Page { objects, folders, .. } = store.list("t/").await.expect("a list");
        assert_eq!(
            (objects[0].key.as_str(), objects[0].size, objects[0].modified),
            ("t/a", 3, 7_000)
        );
        assert_eq!(folders, ["t/0/"]);
    })
    .await;
    for answer in [first, "<html>Welcome</html>"] {
        let test = async |store: Store| assert!(store.list("t/").await.is_err());
        with_store(&KEYS, &|_, _| Some((200, answer)), test).await;
    }
}

#[tokio::test]
async fn expired_keys_are_read_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("credentials").display().to_string();
    let write = |id: &str| {
        let text = format!("[default]\naws_access_key_id={id}\naws_secret_access_key=s\n");
        std::fs::write(&file, text).expect("written");
    };
    write("old");
    let rule = |head: &Head, _: &str| {
        write("new");
        is_signed_with(head, "=old/").then_some((400, "<Code>ExpiredToken</Code>"))
    };
    with_store(&[("AWS_SHARED_CREDENTIALS_FILE", &file)], &rule, write_and_read).await;
}

#[tokio::test]
async fn a_web_identity_gets_keys_and_renews_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("token").display().to_string();
    let keys = |id| match id {
        1 => {
            "<AccessKeyId>one</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
        }
        _ => {
            "<AccessKeyId>two</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>"
        }
    };
    let asked = Cell::new(0);
    let users = RefCell::new(Vec::new());
    let rule = |head: &Head, body: &str| {
        if head.method != "POST" {
            assert_eq!(head.header("x-amz-security-token"), Some("t"));
            users.borrow_mut().push(is_signed_with(head, "=two/"));
            return None;
        }
        asked.set(asked.get() + 1);
        assert!(
            body.contains("RoleArn=arn%3Arole%2Fa&")
                && body.ends_with(&format!("=jwt{}", asked.get()))
        );
        Some(if asked.get() == 2 { (503, "") } else { (200, keys(asked.get())) })
    };
    std::fs::write(&file, "jwt1\n").expect("written");
    let more = [("AWS_WEB_IDENTITY_TOKEN_FILE", file.as_str()), ("AWS_ROLE_ARN", "arn:role/a")];
    with_store(&more, &rule, async |store| {
        for (token, seconds) in [(1, 0), (1, 60), (2, 15 * 60), (3, 11)] {
            std::fs::write(&file, format!("jwt{token}\n")).expect("written");
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(seconds)).await;
            tokio::time::resume();
            assert_eq!(store.find("a", None, 9).await, Ok(Found::Missing));
        }
    })
    .await;
    assert_eq!((asked.get(), users.take()), (3, vec![false, false, false, true]));
}

#[tokio::test(start_paused = true)]
async fn a_file_of_keys_is_read_again_and_a_broken_one_changes_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("keys");
    let source = Source::File(file.clone());
    std::fs::write(&file, "aws.access.key.id=a\naws.secret.access.key=s").expect("written");
    let credentials = credentials::Credentials::new(&source, &variables(&[]), "r").expect("keys");
    let prefixed = "rsm.config.storage.aws.access.key.id=b\r\naws.secret.access.key=s";
    for (text, id) in [("aws.access", "a"), (prefixed, "b")] {
        std::fs::write(&file, text).expect("written");
        tokio::time::sleep(LONG).await;
        assert_eq!(credentials.keys().await.expect("keys").id, id);
    }
}

#[tokio::test]
async fn an_error_names_the_address_that_does_not_answer() {
    // The socket holds the port, and does not listen.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = format!("http://{}", socket.local_addr().expect("it is bound"));
    let variables = variables(&[KEYS[0], KEYS[1], ("AWS_ENDPOINT_URL", &address)]);
    let store = Store::at_url("s3://bucket", variables, QUICK).expect("it is valid");
    assert!(store.get("a", 9).await.expect_err("nobody listens").to_string().starts_with(&address));
}

/// The bucket URL that results from the environment variables `pairs`.
fn address(pairs: &[(&str, &str)]) -> Result<String, String> {
    Ok(Link::new(&Settings::for_tools("backups/a b")?, variables(pairs))?.location())
}

#[test]
fn variables_are_those_of_other_tools() {
    for (more, expected) in [
        (("AWS_REGION", ""), "https://s3.us-east-1.amazonaws.com/backups/a%20b/"),
        (("AWS_REGION", "cn-north-1"), "https://s3.cn-north-1.amazonaws.com.cn/backups/a%20b/"),
        (
            ("AWS_ENDPOINT_URL", "http://store:9000/v1/s3/"),
            "http://store:9000/v1/s3/backups/a%20b/",
        ),
        (("AWS_ENDPOINT_URL", "http://store/backups"), "http://store/backups/a%20b/"),
    ] {
        assert_eq!(address(&[KEYS[0], KEYS[1], more]).as_deref(), Ok(expected));
    }
    assert!(address(&KEYS[..1]).expect_err("no secret").contains("AWS_SECRET_ACCESS_KEY"));
    let error = address(&[KEYS[0], KEYS[1], ("AWS_CA_BUNDLE", "/no/such/file")]);
    assert!(error.expect_err("no file").starts_with("AWS_CA_BUNDLE=/no/such/file"));
}

#[test]
fn a_bucket_goes_into_the_host_only_where_it_can() {
    for (bucket, endpoint, expected) in [
        ("logs", "https://store", "https://logs.store/"),
        ("my.logs", "https://store", "https://store/my.logs/"),
        ("logs", "http://127.0.0.1:9000", "http://127.0.0.1:9000/logs/"),
    ] {
        let usual = Settings::for_tools(bucket).expect("a name");
        let settings =
            Settings { endpoint: Some(endpoint.to_owned()), is_virtual: Some(true), ..usual };
        assert_eq!(Link::new(&settings, variables(&KEYS)).expect("valid").location(), expected);
    }
}

#[test]
fn a_web_identity_needs_no_readable_home() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a text");
    // A path below a file cannot be read, not even by root.
    let all = [
        ("HOME", path),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:9"),
        ("AWS_ROLE_ARN", "arn:role/a"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", path),
    ];
    assert_eq!(address(&all).as_deref(), Ok("http://127.0.0.1:9/backups/a%20b/"));
    assert!(address(&all[..2]).expect_err("it needs the profile").contains("cannot be read"));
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
    assert_eq!(of("").as_deref(), Ok("https://s3.eu-west-1.amazonaws.com/backups/a%20b/"));
    assert_eq!(of("far").as_deref(), Ok("http://backups.store/a%20b/"));
    assert!(of("role").is_err() && of("other").expect_err("none").contains("profile other"));
    assert_eq!(address(&[home, KEYS[0], KEYS[1]]), address(&KEYS), "variables stand alone");
}
