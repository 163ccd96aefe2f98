//! Authorizes a request and sends it to the container. It adapts to the store's clock, and to an expired token.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ring::hmac;

use super::account::Access;
use super::{Settings, answer};
use crate::object_store::backend::Failure;
use crate::object_store::http::{self, ANSWER_MAX, Headers, Server, encoded, parameter};
use crate::object_store::tokens::{Token, Tokens};
use crate::object_store::{Error, Variables};
use vltava_network::dependency::Dependency;
use vltava_network::http::{Response, unescaped};
use vltava_protocol::calendar;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// The version of the interface. Emulators refuse versions that are newer than they are.
const VERSION: &str = "2023-11-03";
/// A refusal is blamed on the clock if the store's differs by more than this. Azure allows 15 minutes.
const SKEW_MAX_MS: u64 = 5 * 60_000;
/// The last second that an HTTP date can express, in the year 9999.
const SECONDS_MAX: i64 = 253_402_300_799;
/// The standard headers in a signature, in its order.
const SIGNED: [&str; 11] = [
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
    "date",
    "if-modified-since",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
];

/// A request to the container, before it is authorized.
pub(super) struct Call<'a> {
    pub(super) method: &'static str,
    /// The blob's key; none for a request to the container itself.
    pub(super) key: Option<&'a str>,
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) headers: Headers,
    pub(super) body: Option<Bytes>,
    pub(super) answer_max: usize,
}

impl<'a> Call<'a> {
    pub(super) fn new(method: &'static str, key: Option<&'a str>) -> Self {
        Self {
            method,
            key,
            query: Vec::new(),
            headers: Vec::new(),
            body: None,
            answer_max: ANSWER_MAX,
        }
    }
}

/// The store's answer, and its text as an error without secrets.
pub(super) struct Answer {
    pub(super) response: Response,
    pub(super) refusal: String,
}

/// The authorized connection to a container.
pub(super) struct Link {
    pub(super) server: Server,
    /// The path of the container, encoded, without a slash at its end.
    path: String,
    /// The prefix of all keys: empty, or with a slash at its end.
    pub(super) prefix: String,
    access: Access,
    pub(super) tokens: Option<Tokens>,
    /// Reports the end of a SAS token.
    _expiry: Option<Arc<Dependency>>,
    /// How far the store's clock is ahead, in ms.
    skew_ms: AtomicI64,
}

/// Registers the end of a SAS token, so that the node warns of it. `None` for other kinds of
/// access.
fn watch_expiry(access: &Access) -> Option<Arc<Dependency>> {
    let Access::Sas(sas) = access else { return None };
    let end = calendar::parse(&unescaped(parameter(sas, "se")?))?;
    let left = Duration::from_millis((end - Clock::System.now()).max(0).unsigned_abs());
    let dependency = Dependency::on("cloud-credentials");
    dependency.expires(Some(("the SAS token", left)));
    Some(dependency)
}

impl Link {
    /// Checks the settings, and prepares the connection to the container: its path on the server,
    /// and the source of tokens if the account has neither key nor SAS token. Sends nothing.
    pub(super) fn new(settings: &Settings, variables: &Variables) -> Result<Self, String> {
        let (container, prefix) = http::split_place(&settings.place);
        let url = &settings.account.url;
        let access = settings.account.access.clone();
        let base = url.path().trim_end_matches('/');
        let container = encoded(container);

        // At Azure the endpoint needs no path, but the portal shows it with the container at its
        // end, so that is accepted. At an emulator the endpoint's path is the account, and must be
        // kept.
        let is_azure = url.host().contains(".blob.");
        if is_azure && !base.is_empty() && base != format!("/{container}") {
            return Err(format!("the endpoint {url} names another container than {container}"));
        }
        let path = format!("{}/{container}", if is_azure { "" } else { base });

        if matches!(access, Access::Sas(_)) && !http::is_private(url) {
            tracing::warn!("the SAS token is sent unencrypted to {}: use https://", url.origin());
        }
        let tokens = match access {
            Access::Bearer => Some(Tokens::azure(&settings.identity, variables)?),
            Access::Key { .. } | Access::Sas(_) => None,
        };
        // This fails if a bearer token would go to another machine over plain HTTP.
        let server = Server::new(url.clone(), "Azure Blob Storage", tokens.is_some())?;
        Ok(Self {
            // While this is held, the node warns of the approaching expiry of a SAS token.
            _expiry: watch_expiry(&access),
            server,
            path,
            prefix,
            access,
            tokens,
            skew_ms: 0.into(),
        })
    }

    /// The URL under which the container's blobs are stored.
    pub(super) fn location(&self) -> String {
        format!("{}{}/{}", self.server.endpoint.url.origin(), self.path, encoded(&self.prefix))
    }

    /// Sends a request. If the store does not accept its authorization, sends it once more: with a
    /// new bearer token, or else dated by the store's clock, since a wrong date makes a signature
    /// invalid.
    ///
    /// A busy store, or a response from a proxy, is a failure. Any other response is returned, with
    /// `refusal` as the error text that the caller can use if it does not like the status.
    pub(super) async fn send(&self, call: Call<'_>) -> Result<Answer, Failure> {
        let mut may_repeat = true;
        loop {
            let token = match &self.tokens {
                Some(tokens) => Some(tokens.get().await?),
                None => None,
            };
            // `skew_ms` is how far the store's clock is known to be ahead of this node's.
            let now = Clock::System.now().saturating_add(self.skew_ms.load(Ordering::Relaxed));
            let response = self.send_once(&call, token.as_deref(), now).await?;
            // A proxy may answer in the store's place.
            if answer::is_foreign(&response) {
                return Err(self.server.foreign(&response).into());
            }

            // Note that the store has answered. One that never has gets fewer retries, because its
            // address is probably wrong.
            self.server.note_answer();
            let refusal = self.refusal(&response, token.as_deref());
            if answer::is_busy(&response) {
                let error = Error::Unavailable(refusal);
                let pause = response.retry_after();
                return Err(Failure { error, pause });
            }

            // Correct the authorization once at most: with a new token, or else with the store's
            // time.
            let may_correct = may_repeat && answer::is_unauthenticated(&response);
            may_repeat = false;
            if !may_correct {
                return Ok(Answer { response, refusal });
            }
            let is_corrected = match self.tokens.as_ref().zip(token) {
                Some((tokens, refused)) => tokens.replace(&refused).await?,
                None => self.adopt_store_time(&response, now),
            };
            if !is_corrected {
                return Ok(Answer { response, refusal });
            }
        }
    }

    /// Takes the store's time for further requests, if it is far from the time `sent` in a refused
    /// one. Returns whether it has done so.
    fn adopt_store_time(&self, response: &Response, sent: Millis) -> bool {
        let time = response.header("date").and_then(http::time);
        let Some(time) = time.filter(|time| time.abs_diff(sent) > SKEW_MAX_MS) else {
            return false;
        };
        let skew_ms = time.saturating_sub(Clock::System.now());
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
        tracing::warn!(
            seconds = skew_ms / 1_000,
            "the store's clock differs from this node's: signing requests with the store's time"
        );
        true
    }

    /// The response as the text of an error, without the secret of the request.
    fn refusal(&self, response: &Response, token: Option<&Token>) -> String {
        let secret = match &self.access {
            Access::Sas(sas) => parameter(sas, "sig"),
            Access::Key { .. } | Access::Bearer => token.map(Token::secret),
        };
        let secret = secret.unwrap_or_default();
        match response.status {
            200..300 => format!("the store answers {}", response.status),
            _ => http::quoted(&answer::refusal(response), &[secret, &unescaped(secret)]),
        }
    }

    /// Dates a request with the time `now`, authorizes it and sends it.
    async fn send_once(
        &self,
        call: &Call<'_>,
        token: Option<&Token>,
        now: Millis,
    ) -> Result<Response, Error> {
        let path = match call.key {
            Some(key) => format!("{}/{}{}", self.path, encoded(&self.prefix), encoded(key)),
            None => self.path.clone(),
        };
        let seconds = (now / 1_000).clamp(0, SECONDS_MAX).unsigned_abs();
        let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds));
        let mut headers = call.headers.clone();
        let mut query = http::query(&call.query);
        headers.extend([("x-ms-date", date), ("x-ms-version", VERSION.to_owned())]);

        match &self.access {
            Access::Key { account, key } => {
                let text = text_to_sign(call, &headers, &format!("/{account}{path}"));
                let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
                let signature = STANDARD.encode(mac);
                headers.push(("authorization", format!("SharedKey {account}:{signature}")));
            }
            Access::Sas(sas) if query.is_empty() => query.clone_from(sas),
            Access::Sas(sas) => query = format!("{query}&{sas}"),
            Access::Bearer => {
                headers.extend(token.map(|token| ("authorization", token.header().to_owned())));
            }
        }

        let path = if query.is_empty() { path } else { format!("{path}?{query}") };
        let endpoint = &self.server.endpoint;
        let body = call.body.clone();
        http::send(endpoint, call.method, &path, &headers, body, call.answer_max).await
    }
}

/// Returns `name:value` for each pair whose name begins with `prefix`, sorted by name.
fn sorted_lines(pairs: &[(&'static str, String)], prefix: &str) -> Vec<String> {
    let mut pairs: Vec<_> = pairs.iter().filter(|(name, _)| name.starts_with(prefix)).collect();
    pairs.sort();
    pairs.iter().map(|(name, value)| format!("{name}:{value}")).collect()
}

/// The text that an account key signs. `resource` is the account's name and the encoded path.
fn text_to_sign(call: &Call<'_>, headers: &Headers, resource: &str) -> String {
    let length = call.body.as_ref().map(Bytes::len).filter(|length| *length > 0);
    let standard = |name: &str| match name {
        "content-length" => length.map(|length| length.to_string()),
        _ => headers.iter().find(|(given, _)| *given == name).map(|(_, value)| value.clone()),
    };

    let mut lines = vec![call.method.to_owned()];
    lines.extend(SIGNED.map(|name| standard(name).unwrap_or_default()));
    lines.extend(sorted_lines(headers, "x-ms-"));
    lines.push(resource.to_owned());
    lines.extend(sorted_lines(&call.query, ""));
    lines.join("\n")
}
