//! Interprets the responses of Azure Blob Storage. Pure.

use crate::object_store::backend::{Object, Page};
use crate::object_store::{Error, http, xml};
use vltava_network::http::{Response, unescaped};

/// The text of the XML element `name` in an error response.
fn error_field(answer: &Response, name: &str) -> Option<String> {
    xml::text(&String::from_utf8_lossy(&answer.body), name)
}

/// The code of an error. The answer to a HEAD has it only in a header.
fn code(answer: &Response) -> Option<String> {
    answer.header("x-ms-error-code").map(str::to_owned).or_else(|| error_field(answer, "Code"))
}

/// Whether the answer is an error with one of these codes.
pub(super) fn has_code(answer: &Response, codes: &[&str]) -> bool {
    answer.status >= 300 && code(answer).is_some_and(|code| codes.contains(&&*code))
}

/// Whether the store says that the container exists, and has no such blob.
pub(super) fn is_missing(answer: &Response) -> bool {
    answer.status == 404 && has_code(answer, &["BlobNotFound"])
}

/// Whether an answer that would say something about a blob comes from a proxy in front of the store.
pub(super) fn is_foreign(answer: &Response) -> bool {
    matches!(answer.status, 200..300 | 404 | 409 | 412 | 416)
        && answer.header("x-ms-request-id").is_none()
}

/// Whether the same request may succeed later. A wrong checksum means that the bytes changed on their way.
pub(super) fn is_busy(answer: &Response) -> bool {
    http::is_busy(answer.status) || has_code(answer, &["Md5Mismatch"])
}

/// Whether the store does not accept the token or the signature.
pub(super) fn is_unauthenticated(answer: &Response) -> bool {
    answer.status == 401 || has_code(answer, &["AuthenticationFailed"])
}

/// The error as a text.
pub(super) fn refusal(answer: &Response) -> String {
    // The further lines have only the request's id and time.
    let message =
        error_field(answer, "Message").and_then(|text| Some(text.lines().next()?.to_owned()));
    // Other details quote the signature.
    let expiry = error_field(answer, "AuthenticationErrorDetail").filter(|text| {
        ["Signature not valid in", "Signed expiry"].iter().any(|start| text.starts_with(start))
    });
    let why: Vec<_> = [code(answer), message, expiry].into_iter().flatten().collect();
    let comma = if why.is_empty() { "" } else { ", " };
    format!("the store answers {}{comma}{}", answer.status, why.join(": "))
}

/// The error for a response that lacks a required element or header.
pub(super) fn lacks(what: &str) -> Error {
    Error::Refused(format!("the answer lacks {what}: is this Azure Blob Storage?"))
}

/// A page of a list, with `base` taken off the front of each key.
pub(super) fn page(text: &str, base: &str) -> Result<Page, Error> {
    // The last page has an empty marker. Without any, more pages might follow.
    let incomplete = || Error::Unavailable("the store's list of objects is incomplete".to_owned());
    let text = xml::root(text, "EnumerationResults").ok_or_else(incomplete)?;
    let marker = xml::text(text, "NextMarker").ok_or_else(incomplete)?;

    let objects: Option<_> =
        xml::elements(text, "Blob").map(|entry| read_object(entry, base)).collect();
    let folders: Option<_> =
        xml::elements(text, "BlobPrefix").map(|entry| read_key(entry, base)).collect();
    Ok(Page {
        objects: objects.ok_or_else(|| lacks("the key, size or time of an object"))?,
        folders: folders.ok_or_else(|| lacks("the prefix of a folder"))?,
        next: Some(marker).filter(|marker| !marker.is_empty()),
    })
}

/// The name in an entry of a list, without `base`.
fn read_key(entry: &str, base: &str) -> Option<String> {
    let name = xml::text(entry, "Name")?;
    // A name with characters that XML forbids is percent-encoded.
    let name = if entry.contains("<Name Encoded=\"true\">") { unescaped(&name) } else { name };
    Some(name.strip_prefix(base)?.to_owned())
}

fn read_object(entry: &str, base: &str) -> Option<Object> {
    let size = xml::text(entry, "Content-Length")?.parse().ok()?;
    let key = read_key(entry, base)?;
    let modified = http::time(&xml::text(entry, "Last-Modified")?)?;
    Some(Object { key, size, modified })
}
