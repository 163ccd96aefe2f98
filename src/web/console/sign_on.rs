//! Single sign-on: a session whose token comes from an identity provider, and is refreshed there.
//!
//! ```text
//! page ─► sign-on ─► the provider's page ─► back, with a code ─► login ─► tokens ─► the broker's check
//! ```
//!
//! The page itself goes to the provider, and posts the code that it comes back with. So the node redirects nobody, and
//! a foreign page cannot finish a login: the secret of the attempt is in the storage of one tab.
//!
//! # Invariants
//!
//! - Tokens never leave the node, except to the provider.
//! - Each access token logs in at the broker as a pasted one would, and the session gets the rights of the latest.
//! - A call waits for a refresh that is due. The provider's refusal ends the session; its absence does not.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};

use super::fault::Fault;
use super::sessions::{Session, check_node, mark_with_node};
use crate::access::Access;
use crate::access::logins::{Login, Refusal};
use vltava_network::http::PerKey;
use vltava_network::sasl::oidc::{NoTokens, Provider, Tokens};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, NodeId};
use vltava_requests::api::authentication::direct::Credentials;
use vltava_runtime::logging::LogRateLimit;
use vltava_runtime::task;

/// How many codes are traded for tokens at once, and how many of them for one address. Anybody may send one.
const TRADES_MAX: usize = 16;
const ADDRESS_TRADES_MAX: usize = 4;
/// How long a code waits for its turn.
const TRADE_WAIT: Duration = Duration::from_secs(10);
/// How long after the start of a refresh calls wait for it. Then they go on with the old token.
const REFRESH_WAIT: Duration = Duration::from_secs(5);
/// The longest time between a refresh that got no answer and the next one.
const RETRY_MS: Millis = 10_000;
/// The shortest time for which a token is used, however soon it expires.
const USE_MIN_MS: Millis = 1_000;

const ENDED_BY_PROVIDER: &str = "The identity provider has ended your session.";
const UNAVAILABLE: &str =
    "The identity provider gives no usable answer. Try again later; the node's log has the cause.";

/// The fields with which a page finishes a login.
#[derive(Deserialize)]
pub(super) struct Returned {
    code: String,
    state: String,
    attempt: String,
}

/// The part of a session that keeps its token fresh.
pub(super) struct Renewal {
    /// The refresh token, if the provider gives one. Locked while it is in use: it may be valid only once.
    token: Arc<Mutex<Option<String>>>,
    /// When the next refresh is due, by the monotonic clock.
    due_ms: Cell<Millis>,
    /// Until when calls wait for the latest refresh.
    wait_until: Cell<Instant>,
    /// The reason why the session is over.
    ended: Cell<Option<&'static str>>,
}

/// The single sign-on of one console.
pub(super) struct SignOn {
    provider: Arc<Provider>,
    access: Rc<Access>,
    node: NodeId,
    clock: Clock,
    /// The longest time between two refreshes of a session's token.
    interval_ms: Millis,
    trades: Semaphore,
    address_trades: PerKey<Semaphore>,
}

impl SignOn {
    pub(super) fn new(provider: Arc<Provider>, access: Rc<Access>) -> Rc<Self> {
        let context = access.spec.registry.context();
        let node = context.node_id;
        let clock = context.clock.clone();
        let interval_ms = context.config.load().console_oidc_refresh_interval_ms().into();
        let trades = Semaphore::new(TRADES_MAX);
        let address_trades = PerKey::default();
        Rc::new(Self { provider, access, node, clock, interval_ms, trades, address_trades })
    }

    /// The console's address, as the provider knows it.
    pub(super) fn address(&self) -> &str {
        self.provider.redirect_url()
    }

    /// Begins a login. Returns the URL of the provider's page, and the secret that the tab keeps
    /// until it returns.
    pub(super) async fn begin(&self) -> Result<Value, Fault> {
        let (url, secret) =
            self.provider.begin_login(self.clock.monotonic()).await.map_err(login_fault)?;
        Ok(json!({"url": url, "attempt": mark_with_node(self.node, &secret)}))
    }

    /// Logs in the browser that has come back from the provider: trades its code for tokens, and
    /// has the broker check the access token.
    pub(super) async fn finish(
        &self,
        returned: &Returned,
        address: IpAddr,
    ) -> Result<(Login, Renewal), Fault> {
        // The attempt has the id of the node that began it, and a secret. Fail if a proxy has sent
        // the browser to another node.
        let secret = check_node(self.node, &returned.attempt)?;

        // Each trade of a code is a request to the provider. Limit how many run at once, for each
        // address and in total.
        let address_permits = self
            .address_trades
            .get_or_insert_with(&address.to_string(), || Semaphore::new(ADDRESS_TRADES_MAX));
        let acquiring = timeout(TRADE_WAIT, async {
            (address_permits.acquire().await, self.trades.acquire().await)
        });
        let permits = acquiring.await.map_err(|_| Fault::busy())?;
        let proof = (&*returned.code, &*returned.state, secret);
        let asked_ms = self.clock.monotonic();
        let tokens = self.provider.finish_login(proof, asked_ms, self.clock.now()).await;
        drop(permits);
        let tokens = tokens.map_err(login_fault)?;

        // Without a refresh token no refresh is ever due, and the session ends with its access
        // token.
        let due_ms = match tokens.refresh {
            Some(_) => self.due_ms(&tokens, asked_ms),
            None => {
                warn_of_no_refresh();
                Millis::MAX
            }
        };
        let checked = self.access.log_in(Credentials::Token(tokens.access), address).await;
        let login = checked.map_err(|refusal| match refusal {
            Refusal::Wrong => Fault::login(
                "The broker has refused the identity provider's access token. The node's log has the cause; often \
                 the token lacks the broker's audience.",
            ),
            other => other.into(),
        })?;
        self.check_name(&login)?;

        let renewal = Renewal {
            token: Arc::new(Mutex::new(tokens.refresh)),
            due_ms: Cell::new(due_ms),
            wait_until: Cell::new(Instant::now()),
            ended: Cell::new(None),
        };
        Ok((login, renewal))
    }

    /// Refreshes a session's token if that is due, and refuses a session that has no valid one. [`Fault::LOGIN`] means
    /// that the session is over.
    pub(super) async fn check(
        self: &Rc<Self>,
        session: &Rc<Session>,
        renewal: &Renewal,
        address: IpAddr,
    ) -> Result<(), Fault> {
        if renewal.ended.get().is_none() && self.clock.monotonic() >= renewal.due_ms.get() {
            // Whoever gets the lock on the refresh token starts the refresh, which holds the lock
            // until it is done. All calls then wait for its release.
            if let Ok(mut token) = renewal.token.clone().try_lock_owned() {
                renewal.wait_until.set(Instant::now() + REFRESH_WAIT);
                let sign_on = self.clone();
                let session = session.clone();
                // A task of its own, so that the next refresh token is not lost when the browser leaves.
                task::spawn(async move { sign_on.refresh(&session, &mut token, address).await });
            }
            // Wait for the refresh, but not for ever: the old token may still be valid.
            drop(timeout_at(renewal.wait_until.get(), renewal.token.lock()).await);
        }

        let validity = self.access.check_login(&session.login(), address).await;
        if let Some(why) = renewal.ended.get() {
            return Err(Fault::login(why));
        }
        self.check_name(&session.login())?;
        match validity {
            // This session has no refresh token.
            Err(Refusal::Wrong) if renewal.due_ms.get() == Millis::MAX => {
                Err(Fault::login("Your token has expired."))
            }
            // The session stays, and goes on when the provider is back.
            Err(Refusal::Wrong) => Err(Fault::unavailable(format!(
                "Your token is no longer valid, and cannot be refreshed now. {UNAVAILABLE}"
            ))),
            validity => validity.map_err(Fault::from),
        }
    }

    /// Refuses somebody who has, at the provider, the name of a user of the cluster itself.
    fn check_name(&self, login: &Login) -> Result<(), Fault> {
        let spec = &self.access.spec;
        let Some(security) = spec.users.as_ref().and_then(|users| users()) else { return Ok(()) };
        let image = spec.registry.context().image();
        let checked = security.check_outside_user(login.principal.name(), &image);
        checked.map_err(|failure| {
            Fault::login(format!("The single sign-on is refused: {}.", failure.logged))
        })
    }

    /// Trades the refresh `token` for new tokens, and gives the session the login of the new access
    /// token. Ends the session if the provider or the broker refuses, or if the user's name has
    /// changed. If either is unavailable, the refresh is due again soon.
    async fn refresh(&self, session: &Session, token: &mut Option<String>, address: IpAddr) {
        let (Some(renewal), Some(old)) = (&session.renewal, token.clone()) else { return };
        let user = session.login().principal.clone();
        let asked_ms = self.clock.monotonic();
        let end = |message_for_user: &'static str, why: &str| {
            tracing::info!(user = user.as_str(), why, "a session of the console has ended");
            renewal.ended.set(Some(message_for_user));
        };

        match self.provider.refresh_tokens(&old).await {
            Ok(tokens) => {
                let due_ms = self.due_ms(&tokens, asked_ms);
                // A provider that sends no new refresh token lets the old one be used again.
                *token = tokens.refresh.or(Some(old));
                match self.access.log_in(Credentials::Token(tokens.access), address).await {
                    Ok(login) if login.principal.as_str() == user.as_str() => {
                        session.replace_login(login);
                        renewal.due_ms.set(due_ms);
                        return;
                    }
                    Ok(_) => end("Your user name has changed.", "the new token has another name"),
                    Err(Refusal::Wrong) => {
                        end("The broker has refused your new token.", "the new token is refused");
                    }
                    // The broker cannot check the token now.
                    Err(_) => {}
                }
            }
            Err(NoTokens::Unavailable(why)) => warn_of_provider(&why),
            Err(NoTokens::Refused(why)) => end(ENDED_BY_PROVIDER, &why),
            Err(NoTokens::UnknownAttempt) => end(ENDED_BY_PROVIDER, "the provider is not known"),
        }

        // The refresh has failed. Unless the session has ended, it is tried again soon.
        renewal.due_ms.set(self.clock.monotonic() + self.interval_ms.min(RETRY_MS));
    }

    /// The time of the next refresh: after the interval, or after half of the token's life if that is sooner.
    fn due_ms(&self, tokens: &Tokens, asked_ms: Millis) -> Millis {
        let left_ms = tokens
            .expires_at_ms
            .map_or(Millis::MAX, |expiry_ms| expiry_ms.saturating_sub(self.clock.now()));
        asked_ms + self.interval_ms.min((left_ms / 2).max(USE_MIN_MS))
    }

    /// Revokes a session's refresh token in the background. Returns the provider's page for logging out there too.
    pub(super) fn log_out(&self, renewal: &Renewal) -> Option<String> {
        renewal.ended.set(Some("You have logged out."));
        let provider = self.provider.clone();
        let token = renewal.token.clone();
        task::spawn(async move {
            let Some(token) = token.lock().await.take() else { return };
            if let Err(NoTokens::Refused(why) | NoTokens::Unavailable(why)) =
                provider.revoke_token(&token).await
            {
                warn_of_provider(&format!("a refresh token was not revoked: {why}"));
            }
        });
        self.provider.logout_url()
    }
}

/// The error of a login. The cause of an outage is only for the log: it names hosts and proxies.
fn login_fault(error: NoTokens) -> Fault {
    static REFUSALS: LogRateLimit = LogRateLimit::new();
    match error {
        NoTokens::UnknownAttempt => Fault::login(
            "This login took too long, began in another tab, or the node has restarted since. Try again.",
        ),
        NoTokens::Refused(why) => {
            if REFUSALS.passes() {
                tracing::warn!(why, "a single sign-on has failed");
            }
            Fault::login(format!("The single sign-on has failed: {why}"))
        }
        NoTokens::Unavailable(why) => {
            warn_of_provider(&why);
            Fault::unavailable(UNAVAILABLE)
        }
    }
}

fn warn_of_provider(why: &str) {
    static FAILURES: LogRateLimit = LogRateLimit::new();
    if FAILURES.passes() {
        tracing::warn!(why, "the console's identity provider gives no usable answer");
    }
}

fn warn_of_no_refresh() {
    static LOGINS: LogRateLimit = LogRateLimit::new();
    if LOGINS.passes() {
        tracing::warn!(
            "the identity provider sends no refresh tokens, so a session keeps its rights until its access token \
             expires, and ends then. Many providers need offline_access in console.oidc.scopes"
        );
    }
}
