//! One call with its path, parameters and body, and its answer.

use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Shared;
use super::body_limits::BODY_MAX;
use super::clients::Lease;
use super::failure::Failure;
use crate::access::logins::Login;
use crate::access::ticket::Ticket;
use vltava_network::http::{Body, Head, Reply, unescaped};
use vltava_requests::api::schemas::Caller;

/// The media types of REST API v3 (`JSON`) and v2 (`V2`).
const JSON: &str = "application/json";
const V2: &str = "application/vnd.kafka.v2+json";
/// How long a stream of records may last.
pub(super) const STREAM_MAX: Duration = Duration::from_secs(3_600);
/// The byte order mark that some editors put before JSON.
pub(super) const BOM: &[u8] = "\u{feff}".as_bytes();

/// One HTTP request to the REST interface.
pub(super) struct Call<'a> {
    pub(super) shared: &'a Rc<Shared>,
    pub(super) head: &'a Head,
    pub(super) ticket: Ticket,
    pub(super) caller: &'a Caller,
    pub(super) login: Rc<Login>,
    pub(super) base_url: &'a str,
    pub(super) body: Vec<u8>,
}

impl<'a> Call<'a> {
    pub(super) fn method(&self) -> &'a str {
        if self.head.method == "HEAD" { "GET" } else { &self.head.method }
    }

    /// The parts of the path, without their escapes.
    pub(super) fn segments(&self) -> Vec<String> {
        self.head.path.trim_matches('/').split('/').map(unescaped).collect()
    }

    /// The media type of the body, without its parameters.
    pub(super) fn content_type(&self) -> Option<String> {
        Some(self.head.header("Content-Type")?.split(';').next()?.trim().to_ascii_lowercase())
    }

    /// Refuses the requests that a page of another site can have a browser send without an `Origin`: those for an
    /// image, which would take a consumer's records, and in old browsers those of a form.
    pub(super) fn check_browser(&self) -> Result<(), Failure> {
        if self.head.is_from_other_site() && self.head.header("Origin").is_none() {
            return Err(Failure::new(Failure::DENIED, "A page of another site may not ask this."));
        }

        let Some(name) = self.content_type() else { return Ok(()) };
        let is_accepted = name.ends_with("json") || name == "application/octet-stream";
        let has_no_body = self.head.header("Content-Length") == Some("0") || self.method() == "GET";
        if is_accepted || has_no_body {
            return Ok(());
        }
        Err(Failure::new(
            415,
            format!("The Content-Type must be {JSON} or one of Kafka's, not {name}."),
        ))
    }

    /// The query as it was sent.
    pub(super) fn query(&self) -> String {
        self.head.target().split_once('?').map(|(_, query)| query.to_owned()).unwrap_or_default()
    }

    /// A parameter of the query, unless it is missing or empty.
    pub(super) fn parameter(&self, name: &str) -> Option<String> {
        let value = self.head.parameter(name).filter(|value| !value.is_empty())?;
        Some(unescaped(&value.replace('+', " ")))
    }

    /// Parses the JSON body; none if it is empty.
    pub(super) fn optional<'b, T: Deserialize<'b>>(&'b self) -> Result<Option<T>, Failure> {
        let body = self.body.strip_prefix(BOM).unwrap_or(&self.body);
        if body.trim_ascii().is_empty() { Ok(None) } else { from_json(body) }
    }

    /// Parses the JSON body.
    pub(super) fn read<'b, T: Deserialize<'b>>(&'b self) -> Result<T, Failure> {
        self.optional()?.ok_or_else(no_body)
    }

    /// Connections to the cluster in the name of the user.
    pub(super) async fn client(&self) -> Result<Lease, Failure> {
        self.shared.clients.lease(self.caller).await
    }
}

/// The media type of the answer, unless that has its own.
pub(super) fn media_type(head: &Head) -> &'static str {
    let is_v3 = head.path.starts_with("/v3") || head.path.starts_with("/kafka");
    if is_v3 || head.header("Accept") == Some(JSON) { JSON } else { V2 }
}

pub(super) fn no_body() -> Failure {
    Failure::new(422, "The request needs a body.")
}

pub(super) fn from_json<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(json)
        .map_err(|error| Failure::wrong(format!("The JSON is wrong: {error}")))
}

/// A number in a path or a query.
pub(super) fn number<N: FromStr>(text: &str) -> Result<N, Failure> {
    text.parse().map_err(|_| Failure::wrong(format!("{text} is not a whole number.")))
}

enum Content {
    Whole(Vec<u8>),
    Pieces(mpsc::Receiver<Vec<u8>>),
}

/// The answer to a call.
pub(super) struct Answer {
    status: u16,
    content: Content,
    pub(super) media_type: Option<&'static str>,
    /// Signalled when the last byte is sent, and dropped if that never happens.
    pub(super) sent: Option<oneshot::Sender<()>>,
}

impl Answer {
    pub(super) const fn new(status: u16, body: Vec<u8>) -> Self {
        Self { status, content: Content::Whole(body), media_type: None, sent: None }
    }

    pub(super) fn json(status: u16, body: &impl Serialize) -> Self {
        Self::new(status, serde_json::to_vec(body).expect("the keys of an answer are strings"))
    }

    /// An empty response, for a call that returns no content.
    pub(super) const fn done() -> Self {
        Self::new(204, Vec::new())
    }

    pub(super) const fn streamed(pieces: mpsc::Receiver<Vec<u8>>) -> Self {
        Self { status: 200, content: Content::Pieces(pieces), media_type: None, sent: None }
    }

    /// Converts the answer to an HTTP reply. `ticket` reserves the memory of the body until it is
    /// sent, and only a short refusal comes without one. If the body does not fit, the reply is
    /// "busy".
    pub(super) fn into_reply(self, default_type: &'static str, ticket: Option<Ticket>) -> Reply {
        // `time_max` is how long the client may take to read the whole reply. A body in pieces is
        // the answer to a stream of records, which may last up to `STREAM_MAX`.
        let (body, time_max) = match (self.content, ticket) {
            (Content::Pieces(pieces), ticket) => {
                (Body::streamed(pieces).holding(ticket), STREAM_MAX + 3 * BODY_MAX)
            }
            (Content::Whole(body), None) => (Body::whole(body), BODY_MAX),
            (Content::Whole(body), Some(ticket)) => match ticket.send(body) {
                Some(body) => (body, BODY_MAX),
                None => return Self::from(Failure::busy()).into_reply(default_type, None),
            },
        };

        let headers = [
            ("Content-Type", self.media_type.unwrap_or(default_type)),
            ("Cache-Control", "no-store"),
            ("X-Content-Type-Options", "nosniff"),
        ];
        Reply {
            status: self.status,
            headers: headers.map(|(name, value)| (name, value.to_owned())).into(),
            // `sent` is signalled once the last byte is sent, for a caller that must know this.
            body: match self.sent {
                Some(sent) => body.reporting(sent),
                None => body,
            },
            deadline: Instant::now() + time_max,
            // Zero allows the client no longer stall than the listener's usual limit.
            time_limit: Duration::ZERO,
        }
    }
}

impl From<Value> for Answer {
    fn from(body: Value) -> Self {
        Self::json(200, &body)
    }
}

impl From<Failure> for Answer {
    fn from(failure: Failure) -> Self {
        Self::json(failure.status(), &failure.to_json())
    }
}
