//! A client for a server that issues credentials. It makes one attempt at a request, and turns a
//! failure into a message for the operator.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::input::Named;
use super::{Asked, Setback};
use crate::object_store::http::is_private;
use vltava_network::dependency::Fingerprint;
use vltava_network::http::{Endpoint, Message, Response, Url};

/// The connect and response timeouts. They are short, so that a request that waits for credentials
/// learns why there are none.
const TIMES: [Duration; 2] = [Duration::from_secs(3), Duration::from_secs(5)];
const ANSWER_MAX: usize = 64 << 10;
/// The most characters of a server's own message that an error quotes.
const QUOTED_CHARS_MAX: usize = 600;
/// The places in a JSON answer where the three clouds explain an error.
const REASONS: [&str; 7] =
    ["/error", "/error_description", "/error/message", "/Code", "/Message", "/code", "/message"];

/// A token endpoint or a metadata service.
pub(crate) struct Server {
    endpoint: Endpoint,
    /// The setting, variable or field that has its address.
    name: String,
    /// The remedy when it refuses a request.
    advice: &'static str,
    /// The statuses that mean "try again" for this server, besides the usual ones.
    busy_statuses: &'static [u16],
}

impl Server {
    /// Returns the metadata service of a machine or pod. It is never reached through a proxy, which
    /// would get its secrets and could answer with another identity.
    pub(crate) fn for_machine(address: &Named, advice: &'static str) -> Result<Self, String> {
        let server = Self::new(address, advice)?;
        Ok(Self { endpoint: server.endpoint.direct(), ..server })
    }

    /// Returns a token endpoint. It is sent long-lived secrets, so it must use TLS unless it is on
    /// this machine.
    pub(super) fn for_logins(address: &Named, advice: &'static str) -> Result<Self, String> {
        let server = Self::new(address, advice)?;
        let url = &server.endpoint.url;
        if url.origin().starts_with("https:") {
            return Ok(server);
        }
        if is_private(url) {
            Ok(Self { endpoint: server.endpoint.direct(), ..server })
        } else {
            Err(format!("{} must begin with https://: it is sent secrets", server.name))
        }
    }

    fn new(address: &Named, advice: &'static str) -> Result<Self, String> {
        let name = address.name.clone();
        let url = Url::parse(address.value()).ok_or_else(|| {
            format!("{name} must be http(s)://HOST[:PORT][/PATH], without a user or a password")
        })?;
        Ok(Self {
            endpoint: Endpoint::new(url, &BTreeMap::new())?,
            name,
            advice,
            busy_statuses: &[],
        })
    }

    pub(super) fn busy_with(self, busy_statuses: &'static [u16]) -> Self {
        Self { busy_statuses, ..self }
    }

    /// The path of the address, with its query.
    pub(crate) fn path(&self) -> &str {
        self.endpoint.url.path()
    }

    /// The identity of a credential for this server.
    pub(crate) fn fingerprint(&self, parts: &[&str]) -> Fingerprint {
        Fingerprint::new(&[&[&self.endpoint.url.origin(), self.path()], parts].concat())
    }

    /// Sends a request, and returns the body if the status is 200. A failure comes with its kind:
    /// no answer, a busy server, or a refusal. Its text shows none of `secrets`.
    pub(crate) async fn ask(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<String>,
        secrets: &[&str],
    ) -> Asked<Vec<u8>> {
        let body = body.map(Bytes::from);
        let message = Message { method, path, headers, body, answer_max: ANSWER_MAX };
        let answer = self
            .endpoint
            .call(&message, TIMES)
            .await
            .map_err(|error| self.unavailable(&error.why))?;

        let why = match answer.status {
            200 => return Ok(answer.body),
            300..400 => "a redirection, which is not followed".to_owned(),
            _ => reason(&answer, secrets),
        };
        let comma = if why.is_empty() { "" } else { ", " };
        let why = format!("it answers {}{comma}{why}", answer.status);

        // Some servers have further statuses that mean busy. `temporarily_unavailable` is OAuth's
        // error code for that.
        let is_busy = matches!(answer.status, 408 | 429 | 500..)
            || self.busy_statuses.contains(&answer.status);
        if is_busy || why.contains("temporarily_unavailable") {
            Err((Setback::Busy, self.about(&why)))
        } else {
            Err((Setback::Refused, self.about(&format!("{why}. {}", self.advice))))
        }
    }

    /// Posts a form to the address.
    pub(super) async fn post(&self, fields: &[(&str, &str)], secrets: &[&str]) -> Asked<Vec<u8>> {
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        self.ask("POST", self.path(), &headers, Some(form(fields)), secrets).await
    }

    /// Extracts the credentials from a successful JSON answer. An answer without them counts as
    /// temporary, since it may be from a proxy.
    pub(crate) fn read<T>(&self, body: &[u8], read: impl FnOnce(&Value) -> Option<T>) -> Asked<T> {
        let credentials = serde_json::from_slice(body).ok().and_then(|answer| read(&answer));
        credentials
            .ok_or_else(|| self.unavailable(&format!("its answer has none. {}", self.advice)))
    }

    pub(crate) fn unavailable(&self, why: &str) -> (Setback, String) {
        (Setback::Unreachable, self.about(why))
    }

    /// Prefixes `why` with the server's address. Omits the path, which is a secret in the case of a
    /// container's credentials.
    fn about(&self, why: &str) -> String {
        let origin = self.endpoint.url.origin();
        format!("cannot get credentials from {origin} ({}): {why}", self.name)
    }
}

fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The body of a form, or a query.
pub(super) fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields.iter().map(|(name, value)| format!("{name}={}", escaped(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Returns the server's explanation of an error on one line. Hides `secrets`, because the server
/// may quote the request.
fn reason(answer: &Response, secrets: &[&str]) -> String {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let parts: Vec<_> = REASONS.iter().filter_map(|place| body.pointer(place)?.as_str()).collect();
    let mut text = parts.join(": ");
    // GKE explains in plain text. A page of HTML is from a proxy, and says no more than the status.
    if body.is_null() && !answer.body.trim_ascii().starts_with(b"<") {
        text = String::from_utf8_lossy(answer.body.trim_ascii()).into_owned();
    }

    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        text = text.replace(secret, "[hidden]").replace(&escaped(secret), "[hidden]");
    }

    text.trim_end_matches('.')
        .chars()
        .take(QUOTED_CHARS_MAX)
        .map(|character| if character.is_control() { ' ' } else { character })
        .collect()
}
