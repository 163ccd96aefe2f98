//! The token that a client presents: an unsigned one built from the login module's options, the content of a file, or
//! one from a token endpoint in exchange for the client's credentials or assertion.
//!
//! A token from an endpoint is cached, and renewed after four fifths of its lifetime. The old one stays in use
//! meanwhile, until it expires.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::assertion::{self, Assertions};
use super::jwt::Jwt;
use super::source::{Address, Watched, is_on, number, setting};
use super::{PACKAGE, is_extension, is_token, unsecured};
use crate::dependency::{Dependency, Fingerprint, PAUSE};
use crate::http::{self, Request, Url};
use crate::sasl::jaas::Module;
use crate::sasl::{Lookup, Mechanism};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_runtime::logging::LogRateLimit;

/// The setting with the URL of the token endpoint.
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// The setting with the Java class that fetches tokens.
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
/// The client assertion type and the grant type defined by RFC 7523.
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
const BEARER_GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
/// The backoff after a failure to renew a token that is still valid, as in Kafka. Some tokens last only a minute.
const RENEWAL_PAUSE_MS: Millis = 10_000;
/// Limits the log to one failure a minute, since every connection may cause another.
static FAILURES: LogRateLimit = LogRateLimit::new();
/// The errors by which a provider asks to try again.
const TEMPORARY: [&str; 3] = ["temporarily_unavailable", "server_error", "slow_down"];
/// The HTTP statuses that are not retried.
const FINAL: [u16; 17] =
    [400, 401, 402, 403, 404, 405, 406, 407, 409, 410, 411, 412, 413, 414, 415, 501, 505];

/// The tokens of one login.
pub(in crate::sasl) struct Tokens {
    source: Source,
    extensions: Vec<(String, String)>,
    clock: Clock,
}

enum Source {
    Unsecured(BTreeMap<String, String>),
    File(Watched<String>),
    Credentials(Arc<Credentials>),
}

/// A token endpoint with the client's credentials for it, and the last token from there.
struct Credentials {
    endpoint: http::Endpoint,
    dependency: Arc<Dependency>,
    form: Form,
    /// The connect timeout and the response timeout.
    timeouts: [Duration; 2],
    backoff: Backoff,
    /// How long a request is retried, which Kafka calls the maximum backoff.
    retry_max: Duration,
    last: Mutex<Option<CachedToken>>,
    /// Locked while a token is fetched.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// The content of a request for a token.
struct Form {
    /// The client's id and secret; none if it has an assertion.
    authorization: Option<String>,
    /// The form body of the token request, up to the assertion.
    form_start: String,
    assertions: Option<Assertions>,
    /// The form body of the token request, after the assertion.
    form_end: String,
}

#[derive(Clone)]
struct CachedToken {
    token: String,
    renew_at_ms: Millis,
    expires_at_ms: Millis,
}

impl CachedToken {
    fn new(token: String, now_ms: Millis) -> Result<Self, String> {
        let expires_at_ms = Jwt::parse(&token)?.time_ms("exp")?.unwrap_or(now_ms);
        let lifetime_ms = expires_at_ms.saturating_sub(now_ms);
        let renew_at_ms = now_ms.saturating_add(lifetime_ms / 5 * 4);
        Ok(Self { token, renew_at_ms, expires_at_ms })
    }
}

impl Tokens {
    /// Chooses the source of tokens by the settings, and reads the SASL extensions from the options
    /// of the login module.
    ///
    /// Kafka's handler class, if one is named, selects its equivalent here. Without a class, tokens
    /// come from the token URL if that is set, and are otherwise made here without a signature.
    pub(in crate::sasl) fn load(module: &Module, settings: Lookup<'_>) -> Result<Self, String> {
        let clock = Clock::default();
        let class = settings(Mechanism::OAuthBearer, "sasl.login.callback.handler.class");
        let class = class.as_deref().map(|class| class.strip_prefix(PACKAGE).unwrap_or(class));
        // `prefix` begins the names of the options that are extensions.
        let (source, prefix) = match class {
            None if setting(settings, TOKEN_URL).is_some() => {
                (Source::load(module, settings)?, "extension_")
            }
            None | Some("internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler") => {
                // Make a token once, only to check the options.
                unsecured::token(&module.options, clock.now())?;
                (Source::Unsecured(module.options.clone()), "unsecuredLoginExtension_")
            }
            // The class name with `secured.` is the one from Kafka 3.
            Some("OAuthBearerLoginCallbackHandler" | "secured.OAuthBearerLoginCallbackHandler") => {
                (Source::load(module, settings)?, "extension_")
            }
            Some(class) => {
                return Err(format!(
                    "OAUTHBEARER cannot use the Java class {class} of sasl.login.callback.handler.class"
                ));
            }
        };

        let extensions: Vec<(String, String)> = module
            .options
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value)))
            .map(|(key, value)| (key.to_owned(), value.clone()))
            .collect();
        // `auth` is the key of the token itself in the client's first message.
        if let Some((key, _)) =
            extensions.iter().find(|(key, value)| key == "auth" || !is_extension(key, value))
        {
            return Err(format!("Extension {key} is invalid"));
        }
        Ok(Self { source, extensions, clock })
    }

    /// The first message to a server.
    pub(in crate::sasl) async fn first_message(&self) -> Result<Vec<u8>, String> {
        let now_ms = self.clock.now();
        let token = match &self.source {
            Source::Unsecured(options) => unsecured::token(options, now_ms)?,
            Source::File(file) => file.get()?.as_ref().clone(),
            Source::Credentials(credentials) => credentials.token(now_ms).await?,
        };
        Ok(super::first_message(&token, &self.extensions))
    }
}

impl Source {
    /// Loads a source that reads its token from a file or asks a token endpoint for it.
    /// `sasl.oauthbearer.jwt.retriever.class` selects how. By default the kind of URL decides.
    fn load(module: &Module, settings: Lookup<'_>) -> Result<Self, String> {
        // Refuse a custom Java validator class, whose checks would otherwise be silently skipped.
        super::check_validator(settings)?;
        let class = setting(settings, RETRIEVER);
        let class = class.as_deref().map(|class| class.strip_prefix(PACKAGE).unwrap_or(class));
        let address = Address::load(settings, TOKEN_URL)?;

        let credentials = |url, form| {
            Credentials::load(url, form, module, settings)
                .map(|loaded| Self::Credentials(Arc::new(loaded)))
        };
        match (class.unwrap_or("DefaultJwtRetriever"), address) {
            ("DefaultJwtRetriever" | "FileJwtRetriever", Address::File(path)) => {
                Watched::open(&path, check_token).map(Self::File)
            }
            ("DefaultJwtRetriever" | "ClientCredentialsJwtRetriever", Address::Http(url)) => {
                credentials(url, Form::for_client_credentials(module, settings)?)
            }
            ("JwtBearerJwtRetriever", Address::Http(url)) => {
                credentials(url, Form::for_jwt_bearer(settings)?)
            }
            ("FileJwtRetriever" | "ClientCredentialsJwtRetriever" | "JwtBearerJwtRetriever", _) => {
                Err(format!(
                    "the kind of URL in {TOKEN_URL} does not suit the class in {RETRIEVER}"
                ))
            }
            (class, _) => {
                Err(format!("OAUTHBEARER cannot use the Java class {class} of {RETRIEVER}"))
            }
        }
    }
}

impl Form {
    /// Prepares the token request of the grant `client_credentials`. The client proves its name with an
    /// assertion if one is configured, and else with its secret.
    fn for_client_credentials(module: &Module, settings: Lookup<'_>) -> Result<Self, String> {
        // Reads a setting, or else the login module option that is its legacy form.
        let value = |key: &str, option: &str| {
            let option = module.options.get(option).map(|value| value.trim().to_owned());
            setting(settings, key).or(option).filter(|value| !value.is_empty())
        };
        let id = value(CLIENT_ID, "clientId");
        let mut scope = value(SCOPE, "scope");

        // With assertions, each request needs a current one. So only the fixed text of the form is
        // prepared here, and the assertion is later put between `form_start` and `form_end`.
        if [assertion::FILE, assertion::ISSUER].iter().any(|key| setting(settings, key).is_some()) {
            return Ok(Self {
                authorization: None,
                form_start: format!(
                    "client_assertion_type={}&client_assertion=",
                    encode(ASSERTION_TYPE)
                ),
                assertions: Some(Assertions::load(settings)?),
                form_end: format!(
                    "&grant_type=client_credentials{}{}",
                    field("client_id", id.as_deref()),
                    field("scope", scope.as_deref())
                ),
            });
        }

        // Without assertions, the id and the secret go into a header for basic authentication. As
        // in Kafka, they and the scope are URL-encoded only if the setting below asks for it.
        let required = |key: &str, value: Option<String>| {
            value.ok_or_else(|| format!("The OAuth configuration option {key} value is required"))
        };
        let mut id = required(CLIENT_ID, id)?;
        let mut secret = required(CLIENT_SECRET, value(CLIENT_SECRET, "clientSecret"))?;

        if is_on(settings, "sasl.oauthbearer.header.urlencode") {
            id = encode(&id);
            secret = encode(&secret);
            scope = scope.as_deref().map(encode);
        }

        let scope = scope.map(|scope| format!("&scope={scope}")).unwrap_or_default();
        Ok(Self {
            authorization: Some(format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")))),
            form_start: format!("grant_type=client_credentials{scope}"),
            assertions: None,
            form_end: String::new(),
        })
    }

    /// The grant of RFC 7523: the assertion itself stands for the user.
    fn for_jwt_bearer(settings: Lookup<'_>) -> Result<Self, String> {
        Ok(Self {
            authorization: None,
            form_start: format!("grant_type={}&assertion=", encode(BEARER_GRANT)),
            assertions: Some(Assertions::load(settings)?),
            form_end: field("scope", setting(settings, SCOPE).as_deref()),
        })
    }

    /// The identity of the credential in a request with this `body`.
    fn fingerprint(&self, url: &Url, body: &str) -> Fingerprint {
        // An assertion that is signed here differs each time.
        let stable = self.assertions.as_ref().and_then(Assertions::signer);
        let proof = self.authorization.as_deref().unwrap_or_default();
        Fingerprint::new(&[
            &url.to_string(),
            proof,
            stable.as_deref().unwrap_or(body),
            &self.form_end,
        ])
    }

    fn body(&self, now_ms: Millis) -> Result<String, String> {
        let assertion =
            self.assertions.as_ref().map(|assertions| assertions.get(now_ms)).transpose()?;
        Ok([&self.form_start, &*encode(&assertion.unwrap_or_default()), &self.form_end].concat())
    }
}

/// Encodes an additional form field; empty without a value.
fn field(name: &str, value: Option<&str>) -> String {
    value.map(|value| format!("&{name}={}", encode(value))).unwrap_or_default()
}

impl Credentials {
    fn load(url: Url, form: Form, module: &Module, settings: Lookup<'_>) -> Result<Self, String> {
        let time =
            |key: &str, default: u64| number(settings, key, default).map(Duration::from_millis);
        let first_ms = number(settings, "sasl.login.retry.backoff.ms", 100)?.max(1);
        let default_ms = http::TIMEOUT.as_secs() * 1000;
        Ok(Self {
            endpoint: http::Endpoint::new(url, &module.options)?.for_logins(),
            dependency: Dependency::on("oauth-tokens"),
            form,
            timeouts: [
                time("sasl.login.connect.timeout.ms", default_ms)?,
                time("sasl.login.read.timeout.ms", default_ms)?,
            ],
            backoff: Backoff::new(first_ms.try_into().unwrap_or(Millis::MAX), Millis::MAX),
            retry_max: time("sasl.login.retry.backoff.max.ms", 10_000)?,
            last: Mutex::default(),
            turn: Arc::default(),
        })
    }

    /// A valid token. It is renewed in the background before it ends.
    async fn token(self: &Arc<Self>, now_ms: Millis) -> Result<String, String> {
        if let Some(cached) = self.cached(now_ms) {
            if now_ms >= cached.renew_at_ms
                && let Ok(turn) = self.turn.clone().try_lock_owned()
            {
                self.spawn_renewal(turn, now_ms);
            }
            return Ok(cached.token);
        }
        // Concurrent callers wait here for the same token.
        let turn = self.turn.clone().lock_owned().await;
        if let Some(cached) = self.cached(now_ms) {
            return Ok(cached.token);
        }
        self.spawn_renewal(turn, now_ms).await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// The last token, as long as it is valid.
    fn cached(&self, now_ms: Millis) -> Option<CachedToken> {
        self.last.lock().clone().filter(|cached| now_ms < cached.expires_at_ms)
    }

    /// Fetches a token in a separate task, so that a connection that times out does not cancel the request.
    fn spawn_renewal(
        self: &Arc<Self>,
        turn: OwnedMutexGuard<()>,
        now_ms: Millis,
    ) -> JoinHandle<Result<String, String>> {
        let credentials = self.clone();
        tokio::spawn(async move {
            let token = credentials.renew(now_ms).await;
            drop(turn);
            token
        })
    }

    /// Fetches a token, and caches it. After a failure, the old token is not renewed again for a while.
    async fn renew(&self, now_ms: Millis) -> Result<String, String> {
        let fetched = self.fetch(now_ms).await.and_then(|token| CachedToken::new(token, now_ms));
        let mut last = self.last.lock();
        let error = match fetched {
            Ok(cached) => return Ok(last.insert(cached).token.clone()),
            Err(error) => format!("no token from {}: {error}", self.endpoint.url),
        };

        if let Some(cached) = last.as_mut() {
            cached.renew_at_ms = now_ms.saturating_add(RENEWAL_PAUSE_MS);
        }
        // Logged here, because the connection that needs the token may have given up by now.
        if FAILURES.passes() {
            tracing::warn!("{error}");
        }
        Err(error)
    }

    /// Retries the request until the response is final, or the maximum backoff has passed.
    async fn fetch(&self, now_ms: Millis) -> Result<String, String> {
        let mut backoff = self.backoff;
        let deadline = Instant::now() + self.retry_max;
        loop {
            let error = match self.ask(now_ms).await {
                Ok(token) => return Ok(token),
                Err(RequestError::Final(error)) => return Err(error),
                Err(RequestError::Retriable(error)) => error,
            };
            self.dependency.unavailable(&format!("{}: {error}", self.endpoint.url));
            if Instant::now() + backoff.delay() > deadline {
                return Err(error);
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Sends one token request, unless the endpoint has refused these credentials lately.
    async fn ask(&self, now_ms: Millis) -> Result<String, RequestError> {
        let mut headers = vec![
            ("Accept", "application/json"),
            ("Cache-Control", "no-cache"),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        headers.extend(self.form.authorization.as_deref().map(|proof| ("Authorization", proof)));

        let body = self.form.body(now_ms).map_err(RequestError::Final)?;
        // `admit` fails while these credentials are held back after a refusal. It knows them by a
        // hash.
        let fingerprint = self.form.fingerprint(&self.endpoint.url, &body);
        self.dependency.admit(fingerprint).map_err(RequestError::Final)?;

        let request = Request { headers: &headers, body: Some(body.as_bytes()) };
        let response =
            self.endpoint.send(&request, self.timeouts).await.map_err(RequestError::Retriable)?;
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if ![200, 201].contains(&response.status) {
            // Records a refusal or an outage of the endpoint, and decides whether a retry may help.
            return Err(self.note_error(response.status, &answer, fingerprint));
        }
        self.dependency.accepted();

        let token = ["access_token", "id_token"]
            .into_iter()
            .filter_map(|name| answer.get(name)?.as_str())
            .find(|token| !token.trim().is_empty())
            .ok_or_else(|| RequestError::Final("the answer has no token".to_owned()))?;
        check_token(token.trim()).map_err(RequestError::Final)
    }

    /// Tells the dependency about an error response of the endpoint, and decides whether the request
    /// is retried.
    fn note_error(&self, status: u16, answer: &Value, credential: Fingerprint) -> RequestError {
        let text = |names: [&str; 2]| {
            names.iter().find_map(|name| answer.get(name)?.as_str()).unwrap_or_default()
        };
        let code = text(["error", "errorCode"]);
        let detail = text(["error_description", "errorSummary"]);
        let error = format!("status {status} {code:?} {detail:?}");

        if is_refusal(status, code) {
            self.dependency.refused(credential, PAUSE, &error);
        } else {
            self.dependency.unavailable(&error);
        }

        if FINAL.contains(&status) && !TEMPORARY.contains(&code) {
            RequestError::Final(error)
        } else {
            RequestError::Retriable(error)
        }
    }
}

/// The failure of one token request.
enum RequestError {
    /// Sending the same request again would not help.
    Final(String),
    Retriable(String),
}

/// Whether the endpoint itself refuses a request. The error page of a proxy has no `error`.
pub(super) fn is_refusal(status: u16, error: &str) -> bool {
    matches!(status, 400 | 401 | 403) && !error.is_empty() && !TEMPORARY.contains(&error)
}

/// Checks that a token can be sent and has a readable expiration time.
fn check_token(token: &str) -> Result<String, String> {
    let has_end = Jwt::parse(token)?.time_ms("exp")?.is_some();
    if has_end && is_token(token) {
        Ok(token.to_owned())
    } else {
        Err("the token has no expiration time".to_owned())
    }
}

/// `URLEncoder.encode`.
pub(super) fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'*').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string().replace("%20", "+")
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_with_a_valid_token_does_not_wait_for_the_endpoint() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let url = format!("http://{}", silent.local_addr().expect("it is bound"));
        let url = Url::parse(&url).expect("it is an address");
        let cached = CachedToken { token: "old".to_owned(), renew_at_ms: 10, expires_at_ms: 100 };
        let credentials = Arc::new(Credentials {
            endpoint: http::Endpoint::new(url, &BTreeMap::new()).expect("it needs nothing"),
            dependency: Dependency::on("oauth-tokens"),
            form: Form {
                authorization: None,
                form_start: String::new(),
                assertions: None,
                form_end: String::new(),
            },
            timeouts: [http::TIMEOUT; 2],
            backoff: Backoff::new(10_000, 10_000),
            retry_max: http::TIMEOUT,
            last: Mutex::new(Some(cached)),
            turn: Arc::default(),
        });
        for now_ms in [50, 51] {
            let token = timeout(Duration::from_secs(1), credentials.token(now_ms)).await;
            assert_eq!(token, Ok(Ok("old".to_owned())));
        }
    }
}
