//! Tests with scripted answers of Azure, and of proxies in its place.

use super::*;
use crate::object_store::testing::{LOST, QUICK, with_script};
use crate::object_store::tokens::tests::{file, variables};
use crate::object_store::{Store, Upload};

const KEY: (&str, &str) = ("AZURE_STORAGE_KEY", "c2VjcmV0");
/// The answer to a write of `abc`.
const CREATED: &str = "201 | x-ms-request-id: 1 | Content-MD5: kAFQmDzST7DWlj99KOF/cg== |";
const ABC: &str = "200 | x-ms-request-id: 1 | abc";
const WEB_PAGE: &str = "200 | <html>Welcome</html>";

fn error(status: u16, code: &str) -> String {
    format!("{status} | x-ms-request-id: 1 | x-ms-error-code: {code} |")
}

async fn with_store(access: (&str, &str), script: &[(&str, &str)], test: impl AsyncFnOnce(Store)) {
    with_script(script, async |url| {
        let all = [access, (VARIABLES.account, "me"), (VARIABLES.endpoint, &url)];
        test(Store::at_url("az://logs/main", variables(&all), QUICK).expect("it is valid")).await;
    })
    .await;
}

#[test]
fn accounts_are_found_as_azure_writes_them() {
    let address = |text: &str| {
        let store = Store::at_url("az://logs/a b/", variables(&[(CONNECTION_STRING, text)]), QUICK);
        store.map(|store| store.address())
    };
    let usual = "https://me.blob.core.windows.net/logs/a%20b/";
    for (text, expected) in [
        ("DefaultEndpointsProtocol=https;AccountName=me;AccountKey=aw==;", usual),
        ("\"accountname=me; AccountKey=aw==;EndpointSuffix=core.windows.net\"\r\n", usual),
        ("BlobEndpoint=https://me.blob.core.windows.net/;SharedAccessSignature=sv=1&sig=a", usual),
        ("BlobEndpoint=https://me.blob.core.windows.net/logs?sv=1&sig=a", usual),
        ("AccountName=me;AccountKey=aw==;EndpointSuffix=cn", "https://me.blob.cn/logs/a%20b/"),
        (
            "AccountName=logs;AccountKey=aw==;BlobEndpoint=http://a/logs",
            "http://a/logs/logs/a%20b/",
        ),
    ] {
        assert_eq!(address(text).as_deref(), Ok(expected), "{text}");
    }
    for (text, expected) in [
        ("", "AZURE_STORAGE_ACCOUNT or"),
        ("BlobEndpoint=https://me.blob.core.windows.net/old?sig=hush", "another container"),
        ("UseDevelopmentStorage=true", "give the emulator's"),
        ("BlobEndpoint=https://a;AccountKey=hush", "AccountName is needed with AccountKey"),
        ("AccountName=me;SharedAccessSignature=sv=1;hush", "NAME=VALUE"),
    ] {
        let error = address(text).expect_err(text);
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
    }
}

#[test]
fn a_bearer_token_does_not_leave_the_machine_unencrypted() {
    let (_file, path) = file("token");
    let all = [("AZURE_ACCESS_TOKEN_FILE", &*path), (VARIABLES.endpoint, "http://store.invalid")];
    let error = Store::at_url("az://logs", variables(&all), QUICK).expect_err("it is plain HTTP");
    assert!(error.contains("must begin with https://"), "{error}");
}

#[tokio::test]
async fn a_write_needs_the_checksum_from_the_store() {
    let put = "PUT /logs/main/a%20%2B%25/b HTTP | Content-Md5: kAFQ | BlockBlob | SharedKey me:";
    let script = [
        (put, WEB_PAGE),
        (put, "201 |"),
        (put, "201 | x-ms-request-id: 1 | Content-MD5: AAAA |"),
        (put, &error(400, "Md5Mismatch")),
        (put, &error(503, "ServerBusy")),
        (put, CREATED),
    ];
    with_store(KEY, &script, async |store| {
        assert_eq!(store.put("a +%/b", "abc".into()).await, Ok(()));
    })
    .await;
}

#[tokio::test]
async fn a_conditional_write_tells_its_own_blob_from_another_and_from_a_lease() {
    let put = "PUT | If-None-Match: *";
    let exists = &error(409, "BlobAlreadyExists");
    let script = [
        (put, LOST),
        (put, exists),
        ("GET", ABC),
        (put, exists),
        ("GET", ABC),
        (put, &error(412, "LeaseIdMissing")),
    ];
    with_store(KEY, &script, async |store| {
        assert_eq!(store.put_new("a", "abc".into()).await, Ok(()));
        assert!(matches!(store.put_new("a", "abd".into()).await, Err(Error::Exists(_))));
        assert!(matches!(store.put_new("a", "abc".into()).await, Err(Error::Refused(_))));
    })
    .await;
}

#[tokio::test]
async fn only_the_store_can_say_that_a_blob_is_missing_or_deleted() {
    let missing = error(404, "BlobNotFound");
    let no_container = error(404, "ContainerNotFound");
    let script = [
        ("GET", "404 | Not Found"),
        ("GET", WEB_PAGE),
        ("GET", &missing),
        ("GET", &no_container),
        ("GET", &error(403, "AuthorizationPermissionMismatch")),
        ("GET", &error(409, "BlobArchived")),
        ("DELETE", "202 |"),
        ("DELETE", "404 |"),
        ("DELETE", &missing),
        ("DELETE", &no_container),
    ];
    with_store(KEY, &script, async |store| {
        assert_eq!(store.find("a", None, 99).await, Ok(Found::Missing));
        for _ in 0..2 {
            assert!(matches!(store.find("a", None, 99).await, Err(Error::Refused(_))));
        }
        assert!(matches!(store.find("a", None, 99).await, Ok(Found::Archived(_))));
        for left in [0, 1] {
            assert_eq!(store.delete(vec!["a".to_owned()]).await.len(), left);
        }
    })
    .await;
}

#[tokio::test]
async fn a_list_ends_only_with_an_empty_marker() {
    let page = |blobs: &str, end: &str| {
        format!("200 | x-ms-request-id: 1 | <EnumerationResults><Blobs>{blobs}</Blobs>{end}")
    };
    let blob = "<Blob><Name>main/t/a&amp;b</Name><Properties><Content-Length>3</Content-Length>\
                <Last-Modified>Thu, 01 Jan 1970 00:00:07 GMT</Last-Modified></Properties></Blob>\
                <BlobPrefix><Name Encoded=\"true\">main%2Ft%2Fc%2F</Name></BlobPrefix>";
    let first = "prefix=main%2Ft%2F";
    let second = "marker=2%21";
    let last = "<NextMarker /></EnumerationResults>";
    let script: [(&str, &str); 6] = [
        (first, &page("", "<NextMarker>2!</NextMarker></EnumerationResults>")),
        (second, &page(blob, "<NextMarker>3")),
        (second, &page(blob, "</EnumerationResults>")),
        (second, WEB_PAGE),
        (second, &page(blob, last)),
        ("prefix=main%2Fu%2F", &page(blob, last)),
    ];
    with_store(KEY, &script, async |store| {
        let Page { objects, folders, .. } = store.list("t/").await.expect("a list");
        let objects: Vec<_> = objects.iter().map(|it| (&*it.key, it.size, it.modified)).collect();
        assert_eq!((objects, folders), (vec![("t/a&b", 3, 7_000)], vec!["t/c/".to_owned()]));
        assert!(store.list("u/").await.is_err(), "the keys are outside the prefix");
    })
    .await;
}

#[tokio::test]
async fn a_block_and_the_block_list_are_sent_again_after_a_lost_answer() {
    let block = "blockid= | comp=block ";
    let list = "comp=blocklist | </Latest><Latest>";
    let end = "206 | x-ms-request-id: 1 | Content-Range: bytes 5-5/6 | c";
    let script = [
        (block, LOST),
        (block, CREATED),
        (block, CREATED),
        (list, LOST),
        (list, CREATED),
        ("GET | Range: bytes=5-6", end),
    ];
    with_store(KEY, &script, async |store| {
        let mut upload = Upload::new(&store, "a", 3);
        upload.write(b"abcabc").await.expect("a block is written");
        assert_eq!(upload.finish().await, Ok(6));
    })
    .await;
}

#[tokio::test]
async fn a_signature_follows_the_clock_of_the_store() {
    let late = error(403, "AuthenticationFailed") + " Date: Fri, 01 Jan 2100 00:10:00 GMT |";
    let script = [("GET", &*late), ("X-Ms-Date: Fri, 01 Jan 2100 00:", ABC)];
    with_store(KEY, &script, async |store| assert_eq!(store.get("a", 3).await, Ok("abc".into())))
        .await;
}

#[tokio::test]
async fn a_refused_token_is_replaced_and_no_error_shows_a_secret() {
    let quoting = "401 | <Message>hush%2Bhush or hush+hush is wrong</Message>";
    let (_file, path) = file("hush+hush");
    let script = [("Bearer hush+hush", ABC), ("Bearer hush+hush", quoting), ("Bearer new", ABC)];
    with_store(("AZURE_ACCESS_TOKEN_FILE", &path), &script, async |store| {
        assert_eq!(store.get("a", 3).await, Ok("abc".into()));
        std::fs::write(&path, "new").expect("written");
        assert_eq!(store.get("a", 3).await, Ok("abc".into()));
    })
    .await;
    let script = [("GET /logs/main/a?sv=1&sig=hush%2Bhush ", quoting)];
    with_store((VARIABLES.sas, "?sv=1&sig=hush%2Bhush"), &script, async |store| {
        let error = store.get("a", 3).await.expect_err("it is refused");
        assert!(error.to_string().contains("[hidden] or [hidden] is wrong"), "{error}");
    })
    .await;
}
