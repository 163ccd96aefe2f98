//! Interprets S3 responses, including their XML errors. Pure.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::xml;
use crate::object_store::Error;
use crate::object_store::backend::{Object, Page};
use crate::object_store::http::{self, not_deleted, quoted};
use crate::object_store::receipt::Receipt;
use vltava_network::http::Response;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::Millis;

/// The codes of errors after which the same request may succeed.
const BUSY: [&str; 6] = [
    "SlowDown",
    "RequestTimeout",
    "OperationAborted",
    "ConditionalRequestConflict",
    "InternalError",
    "ServiceUnavailable",
];

/// The text of the XML element `name` in an S3 error response.
fn error_field(answer: &Response, name: &str) -> Option<String> {
    xml::text(&String::from_utf8_lossy(&answer.body), name)
}

/// Whether the answer is an error with one of these codes.
pub(super) fn has_code(answer: &Response, codes: &[&str]) -> bool {
    answer.status >= 300 && error_field(answer, "Code").is_some_and(|code| codes.contains(&&*code))
}

/// Whether the store says that it has no such file.
pub(super) fn is_missing(answer: &Response) -> bool {
    answer.status == 404 && !has_code(answer, &["NoSuchBucket"])
}

/// Whether a success or a 404 comes from a proxy in front of the store. Some proxies answer so while the store
/// restarts.
pub(super) fn is_foreign(method: &str, answer: &Response) -> bool {
    let is_html = content_type(answer).starts_with("text/html");
    match answer.status {
        404 if method == "HEAD" => is_html,
        404 => error_field(answer, "Code").is_none(),
        200 => {
            // Some stores label their XML, or an empty response, as HTML.
            let has_page = method == "HEAD"
                || (!answer.body.is_empty() && !body_begins_with(answer, b"<?xml"));
            (is_html && has_page)
                || body_begins_with(answer, b"<html")
                || body_begins_with(answer, b"<!doctype html")
        }
        _ => false,
    }
}

/// Whether the body begins with `text`, apart from white space and case.
fn body_begins_with(answer: &Response, text: &[u8]) -> bool {
    let front = answer.body.trim_ascii_start().get(..text.len());
    front.is_some_and(|front| front.eq_ignore_ascii_case(text))
}

fn content_type(answer: &Response) -> String {
    answer.header("content-type").unwrap_or_default().to_ascii_lowercase()
}

/// Whether an answer has any of the headers with which S3 sends an object.
pub(super) fn has_object_headers(answer: &Response) -> bool {
    ["etag", "last-modified", "x-amz-request-id"].iter().any(|name| answer.header(name).is_some())
}

/// Whether a response without S3's object headers looks like a message rather than an object.
pub(super) fn is_message(answer: &Response) -> bool {
    let kind = content_type(answer);
    answer.body.is_empty() || kind.starts_with("text/") || kind.starts_with("application/json")
}

/// The receipt in the response to a write.
pub(super) fn receipt(answer: &Response) -> Receipt {
    let sha256 = answer.header("x-amz-checksum-sha256").filter(|text| !text.is_empty());
    Receipt {
        tag: answer.header("etag").map(str::to_owned),
        sha256: sha256.map(|text| STANDARD.decode(text).unwrap_or_default()),
        is_encrypted: answer.header("x-amz-server-side-encryption").is_some(),
        is_verified: false,
    }
}

/// The store's time, if it has rejected a request because of clock skew.
pub(super) fn store_time(answer: &Response) -> Option<Millis> {
    if !has_code(answer, &["RequestTimeTooSkewed"]) {
        return None;
    }
    xml::time(&String::from_utf8_lossy(&answer.body), "ServerTime")
        .or_else(|| http::time(answer.header("date")?))
}

/// Whether the file may be missing: S3 does not tell that to users who may not list the bucket. An error about the key
/// of an encrypted file shows that the file is there.
pub(super) fn may_be_missing(answer: &Response) -> bool {
    has_code(answer, &["AccessDenied"])
        && !error_field(answer, "Message")
            .is_some_and(|why| why.to_ascii_lowercase().contains("kms"))
}

/// Whether the same request may succeed later.
pub(super) fn is_busy(answer: &Response) -> bool {
    http::is_busy(answer.status) || has_code(answer, &BUSY)
}

/// The region of the bucket, if the answer is an error that names it.
pub(super) fn region(answer: &Response) -> Option<String> {
    if !matches!(answer.status, 301 | 307 | 400) {
        return None;
    }
    let named = answer.header("x-amz-bucket-region").map(str::to_owned);
    let region = named.or_else(|| error_field(answer, "Region"))?;
    // The region becomes a part of a host name.
    let is_valid = !region.is_empty()
        && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid.then_some(region)
}

/// Whether the store lacks a function. Some that lack conditional writes only name the header.
pub(super) fn is_unsupported(answer: &Response) -> bool {
    let names_header = || {
        error_field(answer, "Message")
            .is_some_and(|why| why.to_ascii_lowercase().contains("if-none-match"))
    };
    answer.status == 501
        || (answer.status == 400 && (has_code(answer, &["NotImplemented"]) || names_header()))
}

/// The error as a text, without `secrets`: a store may quote the request.
pub(super) fn refusal(answer: &Response, secrets: &[&str]) -> String {
    let why: Vec<_> =
        ["Code", "Message"].iter().filter_map(|name| error_field(answer, name)).collect();
    let comma = if why.is_empty() { "" } else { ", " };
    let place =
        error_field(answer, "Endpoint").or_else(|| Some(answer.header("location")?.to_owned()));
    let place = place.map(|place| format!(" (it points to {place})")).unwrap_or_default();
    let text = format!("the store answers {}{comma}{}{place}", answer.status, why.join(": "));
    quoted(&text, secrets)
}

/// The error for an S3 response that lacks a required element or header.
pub(super) fn lacks(what: &str) -> Error {
    Error::Refused(format!("the answer lacks {what}: is this a store that speaks S3?"))
}

/// The key in the `content` of an XML element, without `base` in front.
fn read_key(content: &str, base: &str) -> Option<String> {
    Some(xml::decoded(content)?.strip_prefix(base)?.to_owned())
}

fn read_object(entry: &str, base: &str) -> Option<Object> {
    let size = xml::text(entry, "Size")?;
    let modified = xml::time(entry, "LastModified")?;
    let key = read_key(xml::elements(entry, "Key").next()?, base)?;
    Some(Object { key, size: size.parse().ok()?, modified })
}

/// Parses one page of a response to ListObjectsV2, and takes `base` off the front of each key.
pub(super) fn page(text: &str, base: &str) -> Result<Page, Error> {
    // Without its closing tag the list is cut short, or is no list at all.
    let text = xml::root(text, "ListBucket").ok_or_else(|| lacks("the list"))?;

    let objects: Option<_> =
        xml::elements(text, "Contents").map(|entry| read_object(entry, base)).collect();
    let folders: Option<_> = xml::elements(text, "CommonPrefixes")
        // An element may hold several prefixes.
        .flat_map(|entry| xml::elements(entry, "Prefix"))
        .map(|prefix| read_key(prefix, base))
        .collect();
    let next = match xml::text(text, "IsTruncated").as_deref() {
        Some("true") => {
            Some(xml::text(text, "NextContinuationToken").ok_or_else(|| lacks("the next page"))?)
        }
        _ => None,
    };

    let objects = objects.ok_or_else(|| lacks("the key, size or time of an object"))?;
    let folders = folders.ok_or_else(|| lacks("the prefix of a folder"))?;
    Ok(Page { objects, folders, next })
}

/// The errors of the objects that a bulk delete failed to remove, by key.
pub(super) fn undeleted(text: &str) -> Result<BTreeMap<String, Error>, Error> {
    let text = xml::root(text, "DeleteResult").ok_or_else(not_deleted)?;
    let left = xml::elements(text, "Error").filter_map(|entry| {
        let code = xml::text(entry, "Code").unwrap_or_default();
        let why = quoted(&format!("the store answers {code}"), &[]);
        let error = match code.as_str() {
            "NoSuchKey" => return None,
            code if BUSY.contains(&code) => Error::Unavailable(why),
            _ => Error::Refused(why),
        };
        Some((xml::text(entry, "Key")?, error))
    });
    Ok(left.collect_map())
}
