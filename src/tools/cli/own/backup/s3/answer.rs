//! The meaning of a store's answers, whose errors are XML. Pure.

use crate::http::Response;

/// The text of an element in an error.
fn part(answer: &Response, name: &str) -> Option<String> {
    let text = String::from_utf8_lossy(&answer.body);
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.to_owned())
}

/// Whether the answer is an error with one of these codes.
pub(super) fn has_code(answer: &Response, codes: &[&str]) -> bool {
    answer.status >= 300 && part(answer, "Code").is_some_and(|code| codes.contains(&&*code))
}

/// Whether the store says that it has no such file.
pub(super) fn is_missing(answer: &Response) -> bool {
    answer.status == 404 && !has_code(answer, &["NoSuchBucket"])
}

/// Whether the file may be missing: S3 does not tell that to users who may not list the bucket. An error about the key
/// of an encrypted file shows that the file is there.
pub(super) fn may_be_missing(answer: &Response) -> bool {
    has_code(answer, &["AccessDenied"])
        && !part(answer, "Message").is_some_and(|why| why.to_ascii_lowercase().contains("kms"))
}

/// Whether the same request may succeed later.
pub(super) fn is_busy(answer: &Response) -> bool {
    let codes = ["SlowDown", "RequestTimeout", "OperationAborted", "ConditionalRequestConflict"];
    matches!(answer.status, 408 | 429 | 500 | 502..=504 | 509 | 520..) || has_code(answer, &codes)
}

/// The region of the bucket, if the answer is an error that names it.
pub(super) fn region(answer: &Response) -> Option<String> {
    if !matches!(answer.status, 301 | 307 | 400) {
        return None;
    }
    let named = answer.header("x-amz-bucket-region").map(str::to_owned);
    // It becomes a part of a host's name.
    let is_name = |name: &String| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    named.or_else(|| part(answer, "Region")).filter(is_name)
}

/// The error as a text.
pub(super) fn refusal(answer: &Response) -> String {
    let why: Vec<_> = ["Code", "Message"].iter().filter_map(|name| part(answer, name)).collect();
    let comma = if why.is_empty() { "" } else { ", " };
    let place = part(answer, "Endpoint").or_else(|| Some(answer.header("location")?.to_owned()));
    let place = place.map(|place| format!(" (it points to {place})")).unwrap_or_default();
    format!("the store answers {}{comma}{}{place}", answer.status, why.join(": "))
}
