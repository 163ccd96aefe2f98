//! Interprets the responses of Google Cloud Storage's JSON interface. Pure.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::object_store::backend::{Object, Page};
use crate::object_store::{Error, http};
use vltava_network::http::Response;
use vltava_protocol::calendar;

/// The size and the CRC-32C of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) size: u64,
    pub(super) crc: u32,
}

impl Summary {
    /// The summary in an object's metadata.
    pub(super) fn read(body: &[u8]) -> Option<Self> {
        let object: Value = serde_json::from_slice(body).ok()?;
        let crc = STANDARD.decode(object["crc32c"].as_str()?).ok()?;
        Some(Self { size: size(&object)?, crc: u32::from_be_bytes(crc.try_into().ok()?) })
    }

    /// The header that makes the store refuse an object with other bytes.
    pub(super) fn header(self) -> (&'static str, String) {
        ("x-goog-hash", format!("crc32c={}", STANDARD.encode(self.crc.to_be_bytes())))
    }
}

/// An object's size. JSON has numbers of 64 bits as strings.
fn size(object: &Value) -> Option<u64> {
    object["size"].as_str()?.parse().ok()
}

/// The error in the answer, if it has the form of the JSON interface. That of a download is plain text.
fn error(answer: &Response) -> Option<Value> {
    let mut body: Value = serde_json::from_slice(&answer.body).ok()?;
    Some(body.get_mut("error")?.take()).filter(|error| error["code"] == answer.status)
}

/// The store's explanation of an error. A web page gives none.
fn message(answer: &Response) -> String {
    match error(answer) {
        Some(error) => error["message"].as_str().unwrap_or_default().to_owned(),
        None if answer.status < 300 || answer.body.trim_ascii_start().starts_with(b"<") => {
            String::new()
        }
        None => String::from_utf8_lossy(&answer.body).trim().to_owned(),
    }
}

/// The error as a text.
pub(super) fn refusal(answer: &Response) -> String {
    let why = message(answer);
    format!("the store answers {}{}{why}", answer.status, if why.is_empty() { "" } else { ", " })
}

pub(super) fn lacks_bucket(answer: &Response) -> bool {
    answer.status == 404 && message(answer).contains("bucket does not exist")
}

/// Whether the store itself says that it has no such object.
pub(super) fn is_missing(answer: &Response) -> bool {
    answer.status == 404 && message(answer).starts_with("No such object")
}

/// Whether the answer is an error in the form of Google's interfaces, which gateways use too.
pub(super) fn is_json_error(answer: &Response) -> bool {
    error(answer).is_some()
}

/// Whether the object may be missing: the store need not tell that to users who may not list the bucket.
pub(super) fn may_be_missing(answer: &Response) -> bool {
    answer.status == 403 && message(answer).contains("storage.objects.get")
}

fn is_rate_limit(error: &Value) -> bool {
    let reason = error["errors"][0]["reason"].as_str();
    matches!(reason, Some("rateLimitExceeded" | "userRateLimitExceeded"))
}

/// Whether the same request may succeed later. 409 is about concurrent changes of one object.
pub(super) fn is_busy(answer: &Response) -> bool {
    http::is_busy(answer.status)
        || answer.status == 409
        || (answer.status == 403 && error(answer).is_some_and(|error| is_rate_limit(&error)))
}

/// Whether the store has refused an object because its bytes changed on their way.
pub(super) fn has_other_checksum(answer: &Response) -> bool {
    answer.status == 400 && message(answer).to_ascii_lowercase().contains("crc32c")
}

/// The number of bytes of an upload that a 308 confirms.
pub(super) fn received(answer: &Response) -> Option<u64> {
    answer.header("range")?.strip_prefix("bytes=0-")?.parse::<u64>().ok()?.checked_add(1)
}

/// A page of a list, with `base` taken off the front of each key.
pub(super) fn page(body: &[u8], base: &str) -> Result<Page, Error> {
    // An empty list has nothing but its kind, so any other JSON would pass for one.
    let list = serde_json::from_slice(body)
        .ok()
        .filter(|list: &Value| list["kind"] == "storage#objects")
        .ok_or_else(|| {
            Error::Unavailable("the store's list of objects is incomplete".to_owned())
        })?;
    read_page(&list, base).ok_or_else(|| {
        Error::Refused("the list has an invalid entry: is this Google Cloud Storage?".to_owned())
    })
}

/// The elements of an array in a list. An empty one is left out of the JSON.
fn elements(array: &Value) -> Option<&[Value]> {
    match array {
        Value::Null => Some(&[]),
        other => other.as_array().map(Vec::as_slice),
    }
}

/// The key in an object's `name`, which must begin with `base`.
fn read_key(name: &Value, base: &str) -> Option<String> {
    Some(name.as_str()?.strip_prefix(base)?.to_owned())
}

fn read_object(item: &Value, base: &str) -> Option<Object> {
    let modified = calendar::parse(item["updated"].as_str()?)?;
    Some(Object { key: read_key(&item["name"], base)?, size: size(item)?, modified })
}

/// Reads the entries of a list. Returns `None` if any is invalid.
fn read_page(list: &Value, base: &str) -> Option<Page> {
    let next = match &list["nextPageToken"] {
        Value::Null => None,
        token => Some(token.as_str()?.to_owned()).filter(|token| !token.is_empty()),
    };
    let objects = elements(&list["items"])?
        .iter()
        .map(|item| read_object(item, base))
        .collect::<Option<_>>()?;
    let folders = elements(&list["prefixes"])?
        .iter()
        .map(|name| read_key(name, base))
        .collect::<Option<_>>()?;
    Some(Page { objects, folders, next })
}
