//! The parts of HTTP that the stores of all clouds share: escapes, ranges, error texts, and sending a request.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::Error;
use super::backend::Failure;
use vltava_network::http::{Endpoint, Message, Response, Url};
use vltava_protocol::types::{Millis, split_authority};
use vltava_runtime::together::together;

/// The connect and response timeouts. A request attempt's own deadline expires before the latter.
const TIMES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(24 * 3_600)];
/// The size limit for a response that is neither an object nor a list.
pub(super) const ANSWER_MAX: usize = 256 << 10;
/// The largest list, and the largest answer about deleted objects.
pub(super) const LIST_BYTES_MAX: usize = 8 << 20;
/// The number of concurrent deletions in a store that deletes one object with each request.
pub(super) const DELETIONS_AT_ONCE: usize = 16;
/// The most characters of a store's own message that an error quotes.
const QUOTED_CHARS_MAX: usize = 600;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// HTTP headers: pairs of a lower-case name and a value.
pub(super) type Headers = Vec<(&'static str, String)>;

/// Percent-encodes a path, and keeps its slashes.
pub(super) fn encoded(path: &str) -> String {
    const IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');
    utf8_percent_encode(path, IN_PATH).to_string()
}

/// Percent-encodes a text, including its slashes.
pub(super) fn encoded_word(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// A query string, sorted and escaped as the signature of S3 requires.
pub(super) fn query(parameters: &[(&str, String)]) -> String {
    let mut sorted: Vec<_> = parameters.iter().collect();
    sorted.sort();
    let pairs: Vec<_> =
        sorted.into_iter().map(|(name, value)| format!("{name}={}", encoded_word(value))).collect();
    pairs.join("&")
}

/// The value of a parameter in a query string, as it is written.
pub(super) fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The header that asks for a range that is not empty.
pub(super) fn range_header(range: &Range<u64>) -> (&'static str, String) {
    ("range", format!("bytes={}-{}", range.start, range.end - 1))
}

/// Splits `BUCKET/PREFIX` into the bucket, and a prefix that is empty or ends with a slash.
pub(super) fn split_place(place: &str) -> (&str, String) {
    match place.split_once('/') {
        Some((bucket, prefix)) => (bucket, format!("{prefix}/")),
        None => (place, String::new()),
    }
}

/// Whether a secret that is sent to `url` is encrypted, or stays on this machine.
pub(super) fn is_private(url: &Url) -> bool {
    let authority = url.host();
    let host = split_authority(&authority).0;
    url.origin().starts_with("https:")
        || host == "localhost"
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Parses a time such as `Sun, 06 Nov 1994 08:49:37 GMT`.
pub(super) fn time(text: &str) -> Option<Millis> {
    let since = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    since.as_millis().try_into().ok()
}

/// Whether a request that got this status may succeed later.
pub(super) const fn is_busy(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..=504 | 509 | 520..)
}

/// A store's message as one short line, without `secrets`: a store may quote the request.
pub(super) fn quoted(text: &str, secrets: &[&str]) -> String {
    // A short secret is from a test, and would match ordinary words.
    let secrets = secrets.iter().filter(|secret| secret.len() >= 8);
    let text = secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "[hidden]"));
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(QUOTED_CHARS_MAX).collect()
}

pub(super) fn not_deleted() -> Error {
    Error::Unavailable("the store does not confirm the deletion".to_owned())
}

/// The bytes of `range` in the answer to a GET. A store may ignore the range, and send the whole object.
pub(super) fn content(
    answer: Response,
    range: Option<Range<u64>>,
    bytes_max: usize,
) -> Result<Bytes, Error> {
    let Range { start, end } = range.unwrap_or(0..u64::MAX);
    let is_part = answer.status == 206;
    if is_part
        && answer
            .header("content-range")
            .is_some_and(|sent| !sent.starts_with(&format!("bytes {start}-")))
    {
        return Err(Error::Damaged(
            "the store sent a different range than was requested".to_owned(),
        ));
    }

    let body = Bytes::from(answer.body);
    let within = |position: u64| position.min(body.len() as u64) as usize;
    let bytes = if is_part { body } else { body.slice(within(start)..within(end)) };
    if bytes.len() > bytes_max { Err(Error::too_large(bytes_max)) } else { Ok(bytes) }
}

/// Sends one request. An error names the server, but not the path, whose query may have a secret.
pub(super) async fn send(
    endpoint: &Endpoint,
    method: &str,
    path: &str,
    headers: &Headers,
    body: Option<Bytes>,
    answer_max: usize,
) -> Result<Response, Error> {
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let message = Message { method, path, headers: &headers, body, answer_max };
    endpoint.call(&message, TIMES).await.map_err(|why| {
        if why.is_too_long {
            Error::too_large(answer_max)
        } else {
            Error::Unavailable(format!("{}: {why}", endpoint.url.origin()))
        }
    })
}

/// Deletes objects with concurrent requests, and returns those that are left. Fails if the store was unavailable for
/// all of them, so that the caller backs off.
pub(super) async fn delete_each<'a, F: Future<Output = Result<(), Failure>>>(
    keys: &'a [String],
    delete: impl Fn(&'a str) -> F,
) -> Result<Vec<(String, Error)>, Failure> {
    let requests: Vec<F> = keys.iter().map(|key| delete(key)).collect();
    let outcomes = together(requests).await;
    let mut failures: Vec<_> = keys
        .iter()
        .zip(outcomes)
        .filter_map(|(key, outcome)| Some((key, outcome.err()?)))
        .collect();

    let unavailable =
        failures.iter().filter(|(_, failure)| matches!(failure.error, Error::Unavailable(_)));
    if unavailable.count() == keys.len()
        && let Some((_, failure)) = failures.pop()
    {
        return Err(failure);
    }
    Ok(failures.into_iter().map(|(key, failure)| (key.clone(), failure.error)).collect())
}

/// The server of a store whose requests may carry a reusable secret, such as a bearer token.
pub(super) struct Server {
    pub(super) endpoint: Endpoint,
    /// The name of the store's kind, for messages.
    kind: &'static str,
    has_answered: AtomicBool,
}

impl Server {
    /// Fails if a token would be sent to `url` unencrypted.
    pub(super) fn new(url: Url, kind: &'static str, sends_token: bool) -> Result<Self, String> {
        if sends_token && !is_private(&url) {
            let origin = url.origin();
            return Err(format!(
                "the store {origin} must begin with https://: it is sent an access token"
            ));
        }
        let endpoint = Endpoint::new(url, &BTreeMap::new())?.for_logins().keeping_connections();
        Ok(Self { endpoint, kind, has_answered: false.into() })
    }

    pub(super) fn note_answer(&self) {
        self.has_answered.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    /// The error for an answer that a proxy has given in the store's place.
    pub(super) fn foreign(&self, answer: &Response) -> Error {
        let origin = self.endpoint.url.origin();
        let status = answer.status;
        let kind = self.kind;
        Error::Unavailable(format!("{origin}: the answer is a {status} that is not from {kind}"))
    }
}
