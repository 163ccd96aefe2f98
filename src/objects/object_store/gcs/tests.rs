//! Tests with scripted answers of Google Cloud Storage, and of proxies in its place.

use super::*;
use crate::object_store::testing::{LOST, QUICK, with_script};
use crate::object_store::tokens::tests::variables;
use crate::object_store::{Store, Upload};

/// The metadata of `123456789`, whose CRC-32C is the algorithm's check value, and of other bytes.
const DIGITS: &str = r#"200 | {"size": "9", "crc32c": "4waSgw=="}"#;
const OTHER: &str = r#"200 | {"size": "9", "crc32c": "AAAAAA=="}"#;
const CONTENT: &str = "200 | x-goog-generation: 1 | 123456789";
const MISSING: &str = r#"404 | {"error": {"code": 404, "message": "No such object: logs/a"}}"#;
const NO_BUCKET: &str =
    r#"404 | {"error": {"code": 404, "message": "The specified bucket does not exist."}}"#;
const NOT_FOUND: &str = r#"404 | {"error": {"code": 404, "message": "Not Found"}}"#;
const WEB_PAGE: &str = "200 | <html>Welcome</html>";
const BEGIN: (&str, &str) = (
    "POST /upload/storage/v1/b/logs/o?uploadType=resumable&name=main%2Fa ",
    "200 | Location: http://elsewhere.invalid/upload?upload_id=hush-hush |",
);
const FIRST: &str = "PUT /upload/storage/v1/b/logs/o?upload_id=hush-hush | bytes 0-4/* | 12345";
const LAST: &str = "bytes 5-8/9 | X-Goog-Hash: crc32c=4waSgw== | 6789";
const DESCRIBE: &str = "GET /storage/v1/b/logs/o/main%2Fa ";

async fn with_store(script: &[(&str, &str)], test: impl AsyncFnOnce(Store)) {
    with_script(script, async |url| {
        let store = Store::at_url("gs://logs/main", variables(&[(EMULATOR, &url)]), QUICK);
        test(store.expect("it is valid")).await;
    })
    .await;
}

async fn upload(store: &Store) -> Result<u64, Error> {
    let mut upload = Upload::new(store, "a", 5);
    upload.write(b"123456789").await?;
    upload.finish().await
}

#[tokio::test]
async fn a_write_needs_the_checksum_from_the_store() {
    let put = "uploadType=media&name=main%2Fa%20%2B%25%26%2Fb HTTP | crc32c=4waSgw==";
    let script = [
        (put, WEB_PAGE),
        (put, "200 | {}"),
        (put, OTHER),
        (put, r#"400 | {"error": {"code": 400, "message": "Provided CRC32C doesn't match"}}"#),
        (put, "429 |"),
        (put, "409 |"),
        (put, DIGITS),
    ];
    with_store(&script, async |store| {
        assert_eq!(store.put("a +%&/b", "123456789".into()).await, Ok(()));
    })
    .await;
}

#[tokio::test]
async fn a_conditional_write_tells_its_own_object_from_another() {
    let put = "ifGenerationMatch=0";
    let script =
        [(put, LOST), (put, "412 |"), ("alt=media", CONTENT), (put, "412 |"), ("GET", CONTENT)];
    with_store(&script, async |store| {
        assert_eq!(store.put_new("a", "123456789".into()).await, Ok(()));
        assert!(matches!(store.put_new("a", "987654321".into()).await, Err(Error::Exists(_))));
    })
    .await;
}

#[tokio::test]
async fn only_the_store_can_say_that_an_object_is_missing_or_deleted() {
    let list = "prefix=main%2Fa ";
    let empty = r#"200 | {"kind": "storage#objects"}"#;
    let listed = r#"200 | {"kind": "storage#objects",
        "items": [{"name": "main/a", "size": "3", "updated": "1970-01-01T00:00:07Z"}]}"#;
    let script = [
        ("alt=media", WEB_PAGE),
        ("alt=media", "416 |"),
        (DESCRIBE, DIGITS),
        ("alt=media", NOT_FOUND),
        (list, NOT_FOUND),
        ("alt=media", "404 | Not Found"),
        (list, listed),
        ("alt=media", "404 | No such object: logs/main/a"),
        ("alt=media", "404 | The specified bucket does not exist."),
        ("DELETE", WEB_PAGE),
        (DESCRIBE, DIGITS),
        ("DELETE", NOT_FOUND),
        (list, listed),
        ("DELETE", NOT_FOUND),
        (list, empty),
        ("DELETE", NO_BUCKET),
    ];
    with_store(&script, async |store| {
        assert_eq!(store.find("a", None, 99).await, Ok(Found::Missing));
        assert!(matches!(store.find("a", None, 99).await, Err(Error::Refused(_))));
        for left in [0, 1] {
            assert_eq!(store.delete(vec!["a".to_owned()]).await.len(), left);
        }
    })
    .await;
}

#[tokio::test]
async fn a_list_must_be_whole_and_from_the_store() {
    let first = "prefix=main%2Ft%2F";
    let second = "pageToken=a%2B%3D";
    let last = r#"200 | {"kind": "storage#objects", "prefixes": ["main/t/c/"],
        "items": [{"name": "main/t/a", "size": "3", "updated": "1970-01-01T00:00:07.123Z"}]}"#;
    let script = [
        (first, "200 | {}"),
        (first, r#"200 | {"kind": "storage#objects", "nextPageToken": "a+="}"#),
        (second, &last[..last.len() - 1]),
        (second, last),
        ("prefix=main%2Fu%2F", last),
    ];
    with_store(&script, async |store| {
        let Page { objects, folders, .. } = store.list("t/").await.expect("a list");
        let objects: Vec<_> = objects.iter().map(|it| (&*it.key, it.size, it.modified)).collect();
        assert_eq!((objects, folders), (vec![("t/a", 3, 7_123)], vec!["t/c/".to_owned()]));
        assert!(store.list("u/").await.is_err(), "the keys are outside the prefix");
    })
    .await;
}

#[tokio::test]
async fn an_upload_survives_lost_answers_and_a_partly_received_chunk() {
    let script = [
        (BEGIN.0, WEB_PAGE),
        BEGIN,
        (FIRST, LOST),
        (FIRST, WEB_PAGE),
        (FIRST, "308 | Location: /moved |"),
        (FIRST, "308 | Range: bytes=0-1 |"),
        ("bytes 2-4/* | \n345", "308 | Range: bytes=0-4 |"),
        (LAST, LOST),
        (LAST, "404 |"),
        (LAST, NOT_FOUND),
        (DESCRIBE, DIGITS),
        ("alt=media | bytes=8-9", CONTENT),
    ];
    with_store(&script, async |store| assert_eq!(upload(&store).await, Ok(9))).await;
}

#[tokio::test]
async fn an_upload_fails_unless_the_object_has_its_bytes() {
    let taken = (FIRST, "308 | Range: bytes=0-4 |");
    for (last, stored) in [(OTHER, OTHER), (NOT_FOUND, OTHER), ("410 |", MISSING)] {
        with_store(&[BEGIN, taken, (LAST, last), (DESCRIBE, stored)], async |store| {
            assert!(matches!(upload(&store).await, Err(Error::Refused(_))), "{last}");
        })
        .await;
    }
}

#[tokio::test]
async fn no_error_shows_the_id_of_an_upload() {
    with_store(&[BEGIN, (FIRST, "400 | The session hush-hush is wrong")], async |store| {
        let error = upload(&store).await.expect_err("it is refused");
        assert!(error.to_string().ends_with("The session [hidden] is wrong"), "{error}");
    })
    .await;
}
