//! A client of OpenID Connect's code flow: gets a person's access token from a provider, and refreshes it.
//!
//! | file | job |
//! |---|---|
//! | `settings` | the settings below `console.oidc.` |
//! | `attempt` | the state, the nonce and the PKCE verifier of a login that has begun |
//! | `discovery` | the provider's endpoints |
//! | `id_token` | checks that the tokens belong to this login |
//!
//! The access token is not judged here: a listener's OAUTHBEARER does that. No error has a token or a secret.

mod attempt;
mod discovery;
mod id_token;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::client::{encode, is_refusal};
use super::is_token;
use super::jwt::Jwt;
use super::keys::Keys;
use crate::dependency::{Dependency, Fingerprint, PAUSE};
use crate::http::{self, Endpoint, Request};
use attempt::Attempts;
use discovery::Endpoints;
use settings::Settings;
use vltava_config::Config;
use vltava_protocol::types::Millis;

/// How long a discovery's result is reused. Anybody may begin a login, and must not flood the provider by it.
const DISCOVERY_KEPT: Duration = Duration::from_secs(2);
/// The most characters of a provider's error that are passed on.
const ERROR_CHARS_MAX: usize = 300;
/// The errors that are about this program's registration, and not about a user.
const CLIENT_ERRORS: [&str; 2] = ["invalid_client", "unauthorized_client"];

/// The reason why there are no tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoTokens {
    /// The login was begun too long ago, before a restart, or by another browser.
    UnknownAttempt,
    /// The provider has refused, or its tokens do not belong to this login.
    Refused(String),
    /// The provider has given no usable answer. This says nothing about the user.
    Unavailable(String),
}

/// The tokens of one person.
pub struct Tokens {
    /// The token for the broker.
    pub access: String,
    /// When the access token expires, if it says so.
    pub expires_at_ms: Option<Millis>,
    /// The token that gets the next access token, if the provider has sent one.
    pub refresh: Option<String>,
}

/// An identity provider, and this program's registration there.
pub struct Provider {
    settings: Settings,
    dependency: Arc<Dependency>,
    attempts: Attempts,
    /// The latest endpoints. They stay when the provider is away.
    latest_endpoints: parking_lot::Mutex<Option<Arc<Endpoints>>>,
    /// The end and the result of the last discovery. Locked while one is under way.
    discovered: Mutex<Option<(Instant, Result<(), String>)>>,
}

impl Provider {
    /// Reads the settings; none if they name no provider. It sends nothing: the provider may be away.
    pub fn load(config: &Config) -> Result<Option<Self>, String> {
        let Some(settings) = Settings::load(config)? else { return Ok(None) };
        Ok(Some(Self {
            settings,
            dependency: Dependency::on("oidc"),
            attempts: Attempts::new(),
            latest_endpoints: parking_lot::Mutex::default(),
            discovered: Mutex::default(),
        }))
    }

    /// The address to which the provider sends browsers back.
    pub fn redirect_url(&self) -> &str {
        &self.settings.redirect_url
    }

    /// Begins a login. Returns the provider's page for the browser, and the secret that the browser needs to finish.
    pub async fn begin_login(&self, monotonic_ms: Millis) -> Result<(String, String), NoTokens> {
        let endpoints = self.discover().await.map_err(NoTokens::Unavailable)?;
        let settings = &self.settings;
        let attempt = self.attempts.begin(monotonic_ms);
        let challenge = attempt.challenge();
        let mut fields = vec![
            ("response_type", "code"),
            ("client_id", settings.client_id.as_str()),
            ("redirect_uri", settings.redirect_url.as_str()),
            ("scope", settings.scope.as_str()),
            ("state", attempt.state.as_str()),
            ("nonce", attempt.nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        fields.extend(settings.parameters.iter().map(|(name, value)| (&**name, &**value)));
        let url = with_query(&endpoints.authorization, &fields);
        Ok((url, attempt.secret))
    }

    /// Completes a login when the provider has sent the browser back: trades the authorization
    /// `code` for tokens, and checks their ID token.
    ///
    /// `state` comes from the provider with the code. `secret` is what
    /// [`begin_login`](Self::begin_login) gave the browser, and shows that this browser began the
    /// login.
    pub async fn finish_login(
        &self,
        (code, state, secret): (&str, &str, &str),
        monotonic_ms: Millis,
        now_ms: Millis,
    ) -> Result<Tokens, NoTokens> {
        // Nothing is stored for a login that has begun. Its state, nonce and PKCE verifier are
        // derived from `secret` again. This fails if `state` does not match, or if the login has
        // timed out.
        let attempt = self.attempts.resume(secret, state, monotonic_ms);
        let (attempt, endpoints) = attempt.zip(self.endpoints()).ok_or(NoTokens::UnknownAttempt)?;

        let fields = [
            ("grant_type", "authorization_code"),
            ("redirect_uri", self.settings.redirect_url.as_str()),
        ];
        let secrets = [("code", code), ("code_verifier", attempt.verifier.as_str())];
        let answer = self.post(&endpoints, &endpoints.token, &fields, &secrets).await?;

        // Fetch the provider's current keys, and check that the ID token belongs to this login.
        let keys = discovery::get(&endpoints.keys)
            .await
            .and_then(|text| Keys::parse(&text))
            .inspect_err(|why| self.dependency.unavailable(why))
            .map_err(NoTokens::Unavailable)?;
        let expected = id_token::Expected {
            issuer: &endpoints.issuer,
            client_id: &self.settings.client_id,
            nonce: &attempt.nonce,
        };
        id_token::check(answer["id_token"].as_str(), &keys, &expected, now_ms)
            .map_err(|why| NoTokens::Refused(format!("the ID token is not valid: {why}")))?;
        Tokens::from_answer(&answer)
    }

    /// Gets new tokens. The provider may accept `refresh_token` only once, so the call must not be cancelled.
    pub async fn refresh_tokens(&self, refresh_token: &str) -> Result<Tokens, NoTokens> {
        let endpoints = self.endpoints().ok_or(NoTokens::UnknownAttempt)?;
        let fields = [("grant_type", "refresh_token"), ("scope", self.settings.scope.as_str())];
        let secrets = [("refresh_token", refresh_token)];
        // Entra ID needs the scope. Others refuse it if they have granted only a part of it.
        let answer = match self.post(&endpoints, &endpoints.token, &fields, &secrets).await {
            Err(NoTokens::Refused(why))
                if why.starts_with("invalid_scope") || why.starts_with("invalid_request") =>
            {
                self.post(&endpoints, &endpoints.token, &fields[..1], &secrets).await
            }
            answer => answer,
        };
        Tokens::from_answer(&answer?)
    }

    /// Makes a refresh token useless (RFC 7009), if the provider offers that.
    pub async fn revoke_token(&self, refresh_token: &str) -> Result<(), NoTokens> {
        let Some(endpoints) = self.endpoints() else { return Ok(()) };
        let Some(revocation) = &endpoints.revocation else { return Ok(()) };
        let fields = [("token_type_hint", "refresh_token")];
        let secrets = [("token", refresh_token)];
        self.post(&endpoints, revocation, &fields, &secrets).await.map(drop)
    }

    /// The provider's page that ends a browser's session there, if it has one.
    pub fn logout_url(&self) -> Option<String> {
        let endpoints = self.endpoints()?;
        let fields = [("client_id", self.settings.client_id.as_str())];
        Some(with_query(endpoints.end_session.as_deref()?, &fields))
    }

    fn endpoints(&self) -> Option<Arc<Endpoints>> {
        self.latest_endpoints.lock().clone()
    }

    /// The current endpoints. Fails while the provider is away, so that no browser is sent to a dead page.
    async fn discover(&self) -> Result<Arc<Endpoints>, String> {
        let mut discovered = self.discovered.lock().await;
        let outcome = match discovered.take_if(|(time, _)| time.elapsed() < DISCOVERY_KEPT) {
            Some(recent) => recent,
            None => {
                let result = Endpoints::discover(&self.settings, self.endpoints()).await;
                match &result {
                    Ok(_) => self.dependency.answered(),
                    Err(why) => self.dependency.unavailable(why),
                }
                (
                    Instant::now(),
                    result.map(|endpoints| *self.latest_endpoints.lock() = Some(endpoints)),
                )
            }
        };
        discovered.insert(outcome).1.clone()?;
        Ok(self.endpoints().expect("a discovery that succeeds stores its endpoints"))
    }

    /// Posts a form to one of the provider's endpoints, authenticated as this client, and records
    /// the outcome in the provider's state of health. The form has `fields` and `secrets`, of which
    /// the latter are kept out of error messages.
    ///
    /// Client credentials that the provider has refused lately are not sent again. Such a refusal
    /// is returned as `Unavailable` and not as `Refused`, so that nobody's session ends.
    async fn post(
        &self,
        endpoints: &Endpoints,
        endpoint: &Endpoint,
        fields: &[(&str, &str)],
        secrets: &[(&str, &str)],
    ) -> Result<Value, NoTokens> {
        let Settings { client_id, secret, .. } = &self.settings;
        let secret = match secret {
            Some(secret) => Some(secret.value(&self.dependency).await),
            None => None,
        };

        // After a refusal, `admit` holds back all requests with the same fingerprint. Some
        // providers answer a visitor's invalid code by blaming the client, which must not stop the
        // refreshes of other people's tokens. So the fingerprint includes the kind of grant, which
        // is the form's first field.
        let request_kind = format!(
            "{} {client_id} {} {:?}",
            endpoint.url,
            endpoints.takes_secret_in_form,
            fields.first()
        );
        let fingerprint = Fingerprint::new(&[&request_kind, secret.as_deref().unwrap_or_default()]);
        self.dependency.admit(fingerprint).map_err(NoTokens::Unavailable)?;

        let outcome = self.send(endpoints, secret.as_deref(), endpoint, fields, secrets).await;
        match &outcome {
            Ok(_) => self.dependency.accepted(),
            Err(NoTokens::Refused(why))
                if CLIENT_ERRORS.iter().any(|error| why.starts_with(error)) =>
            {
                let why =
                    format!("the provider refuses console.oidc.client.id or its secret: {why}");
                self.dependency.refused(fingerprint, PAUSE, &why);
                return Err(NoTokens::Unavailable(why));
            }
            Err(NoTokens::Unavailable(why)) => self.dependency.unavailable(why),
            // The provider works, and has refused only this person's code or token.
            Err(_) => self.dependency.answered(),
        }
        outcome
    }

    /// Sends a form to `endpoint`, with the client's `secret` where the provider expects it.
    /// The values of `secrets` are hidden in errors, where some providers repeat them.
    async fn send(
        &self,
        endpoints: &Endpoints,
        secret: Option<&str>,
        endpoint: &Endpoint,
        fields: &[(&str, &str)],
        secrets: &[(&str, &str)],
    ) -> Result<Value, NoTokens> {
        let id = self.settings.client_id.as_str();
        let mut fields = [fields, secrets].concat();
        let mut basic = None;
        match secret {
            None => fields.push(("client_id", id)),
            Some(secret) if endpoints.takes_secret_in_form => {
                fields.extend([("client_id", id), ("client_secret", secret)]);
            }
            Some(secret) => {
                let pair = format!("{}:{}", encode(id), encode(secret));
                basic = Some(format!("Basic {}", STANDARD.encode(pair)));
            }
        }

        let mut headers = vec![
            ("Accept", "application/json"),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        headers.extend(basic.as_deref().map(|basic| ("Authorization", basic)));
        let body = form(&fields);
        let request = Request { headers: &headers, body: Some(body.as_bytes()) };
        let response = endpoint
            .send(&request, [http::TIMEOUT; 2])
            .await
            .map_err(|why| NoTokens::Unavailable(format!("{}: {why}", endpoint.url)))?;

        let hidden: Vec<&str> = secrets.iter().map(|(_, value)| *value).chain(secret).collect();
        parse_response(response.status, &response.body, &hidden)
    }
}

impl Tokens {
    fn from_answer(answer: &Value) -> Result<Self, NoTokens> {
        let text = |name: &str| answer[name].as_str().filter(|text| !text.is_empty());
        let access = text("access_token")
            .filter(|token| is_token(token))
            .ok_or_else(|| NoTokens::Unavailable("the answer has no access token".to_owned()))?;
        // The access token need not be a JWT. Then its expiry is unknown.
        let expires_at_ms = Jwt::parse(access).and_then(|jwt| jwt.time_ms("exp")).ok().flatten();
        let refresh = text("refresh_token").map(str::to_owned);
        Ok(Self { access: access.to_owned(), expires_at_ms, refresh })
    }
}

/// Returns the JSON of a successful response, or else its error without the texts in `hidden`. Only an
/// error of OAuth is a refusal: a proxy's error page is not.
fn parse_response(status: u16, body: &[u8], hidden: &[&str]) -> Result<Value, NoTokens> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if (200..300).contains(&status) {
        return Ok(answer);
    }
    let Some(error) = answer["error"].as_str() else {
        return Err(NoTokens::Unavailable(format!("status {status}")));
    };

    let mut why = format!("{error} {}", answer["error_description"].as_str().unwrap_or_default());
    for secret in hidden.iter().filter(|secret| !secret.is_empty()) {
        why = why.replace(secret, "[hidden]");
    }
    let why: String =
        why.trim().chars().filter(|letter| !letter.is_control()).take(ERROR_CHARS_MAX).collect();

    if is_refusal(status, error) {
        Err(NoTokens::Refused(why))
    } else {
        Err(NoTokens::Unavailable(format!("status {status}: {why}")))
    }
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, form(fields))
}
