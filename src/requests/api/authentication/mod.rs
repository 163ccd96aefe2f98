//! How a connection's peer proves who it is: by its certificate, by a login (SASL), or not at all.
//!
//! A listener without SASL knows the principal before the first request. With SASL, only ApiVersions and the requests
//! of the login are accepted until it succeeds. Where sessions end (`connections.max.reauth.ms`, or a token's end), the
//! client logs in again on the same connection before that, as the same user and by the same mechanism (KIP-368).
//! The groups of the new login replace those of the old one.
//!
//! The life of a login: `security::listener` loads the certificate and the users, and `node::listeners_actor` reloads
//! them. `net::handshake` takes the principal from the peer's certificate, and `net::access` ends the connection when a
//! credential is withdrawn. This file has the state of one connection, and [`sasl`](super::handlers::sasl) passes the
//! login's messages to `network::sasl`, which finds users by `security::users`. [`direct`] is the same login for HTTP
//! clients, and `report` logs the outcome of both. The other side is `client::security`.

pub mod direct;
mod report;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::policy::{Key, Policy};
pub(super) use report::Attempt;
pub(crate) use report::report_handshake;
use vltava_metadata::Image;
use vltava_network::ldap::{Directory, Lease};
use vltava_network::sasl::{Exchange, Failure, Identity, KeyWait, Mechanism, Step};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::{Groups, Principal};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_security::authorizer::Authorizer;
use vltava_security::basis::Basis;
use vltava_security::groups::Membership;
use vltava_security::listener::{ListenerSecurity, Logins};
use vltava_security::users::ClusterUsers;

/// The lifetime of a session that never expires.
const ENDLESS: u64 = u64::MAX;
/// In place of a session's length in ms, or of a limit for it: the session does not end.
const NO_LIMIT: i64 = 0;
/// The shortest time between two logins on one connection, as in Kafka.
const LOGIN_INTERVAL: Duration = Duration::from_secs(1);

/// The authentication state of one connection.
#[derive(Debug)]
pub struct Authentication {
    /// The user. The groups in it are those of the first login; `current` has the valid ones.
    principal: OnceLock<Principal>,
    /// Only the connection's thread uses it, so the lock is never contended.
    current: Mutex<Current>,
    /// Until when requests other than those of the login are accepted, in ms after `since`; 0 until the peer is
    /// authenticated.
    session_end_ms: AtomicU64,
    /// When the connection was opened.
    since: Instant,
    /// The validity of the LDAP directory's answer about the user, if the directory was asked.
    lease: OnceLock<Lease>,
    /// `None` if the peer was known without SASL.
    login: Option<Login>,
}

/// The groups of a connection's latest login, and the roles that follow from them.
#[derive(Debug, Default)]
struct Current {
    groups: Groups,
    membership: Option<Arc<Membership>>,
    /// The digest of the user and these groups, for the cache of a policy's answers.
    policy_key: Option<Key>,
}

/// The login of one connection.
struct Login {
    /// The listener's current settings: they may change during a connection.
    security: Arc<ArcSwap<ListenerSecurity>>,
    stage: Mutex<Stage>,
    /// What the latest login rests on.
    basis: Mutex<Option<Basis>>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Login")
    }
}

enum Stage {
    /// No SASL exchange has begun.
    Waiting,
    /// An exchange is under way; `framed` is whether its messages come in SaslAuthenticate requests.
    Running { mechanism: Mechanism, exchange: Exchange, framed: bool, next_login_at: Instant },
    /// The peer is authenticated. `next_login_at` is the earliest time at which it may re-authenticate.
    Done { mechanism: Mechanism, next_login_at: Instant },
    /// The login has failed, and the connection ends.
    Failed,
}

/// The outcome of a client's message.
pub(super) enum Progress {
    /// The next message for the client.
    Continue(Vec<u8>),
    /// The client is authenticated: the last message for it, and its session lifetime; 0 if unlimited.
    Done { message: Vec<u8>, session_ms: i64 },
    /// The login has failed.
    Failed(Failure),
}

/// What a message of the client leads to.
enum NextStep<'a> {
    /// The message has a password that only the LDAP directory can check.
    AskDirectory { directory: &'a Directory, user: String, password: String },
    /// The exchange has handled the message.
    Handled(Step),
}

/// Returns the user of a login, and the length of its session in ms; 0 if it does not end.
///
/// The session ends after `reauth_max_ms`, if that is positive, or when the credentials expire.
fn principal_and_session_ms(
    identity: &Identity,
    reauth_max_ms: i64,
    now_ms: Millis,
) -> (Principal, i64) {
    let principal = Principal::parse(&identity.principal)
        .in_groups(identity.groups.clone())
        .by_token(identity.by_token.is_some());
    let expires_in_ms = identity.expires_at_ms.map_or(0, |expires_at| (expires_at - now_ms).max(1));
    let session_ms =
        [reauth_max_ms, expires_in_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0);
    (principal, session_ms)
}

/// Fails if the login is by a delegation token whose owner or requester is gone. Returns the leases
/// of the directory's answers about these users.
async fn check_token_users(
    security: &ListenerSecurity,
    identity: &Identity,
    image: &Image,
) -> Result<Vec<Lease>, Failure> {
    let token = identity.by_token.as_ref().and_then(|id| image.delegation_tokens.get(id));
    match token {
        Some(token) => security.check_users_of(token, image).await,
        None => Ok(Vec::new()),
    }
}

impl Authentication {
    /// The state of a connection that is already authenticated as `principal`.
    pub fn known(principal: Principal) -> Self {
        Self {
            current: Mutex::new(Current {
                groups: principal.groups().clone(),
                ..Current::default()
            }),
            principal: principal.into(),
            session_end_ms: AtomicU64::new(ENDLESS),
            since: Instant::now(),
            lease: OnceLock::new(),
            login: None,
        }
    }

    /// The state of a connection whose peer must log in with SASL.
    pub(crate) fn by_login(security: Arc<ArcSwap<ListenerSecurity>>) -> Self {
        Self {
            principal: OnceLock::new(),
            current: Mutex::default(),
            session_end_ms: AtomicU64::new(0),
            since: Instant::now(),
            lease: OnceLock::new(),
            login: Some(Login {
                security,
                stage: Mutex::new(Stage::Waiting),
                basis: Mutex::default(),
            }),
        }
    }

    /// The peer's principal; `User:ANONYMOUS` until it is authenticated.
    pub(crate) fn principal(&self) -> &Principal {
        static ANONYMOUS: std::sync::LazyLock<Principal> =
            std::sync::LazyLock::new(Principal::anonymous);
        self.principal.get().unwrap_or(&ANONYMOUS)
    }

    /// The peer's principal with the groups of its latest login, for a request that another node decides.
    pub fn with_groups(&self) -> Principal {
        self.principal().clone().in_groups(self.current.lock().groups.clone())
    }

    /// The peer's groups and roles by the ACLs of `image`; none if they do not count. They are worked out again only
    /// after a login or a change of the ACLs.
    pub(crate) fn membership(
        &self,
        authorizer: &Authorizer,
        image: &Image,
        host: &str,
    ) -> Option<Arc<Membership>> {
        if !authorizer.has_groups() {
            return None;
        }
        let mut current = self.current.lock();
        if !current.membership.as_ref().is_some_and(|cached| cached.is_for(&image.acls)) {
            let principal = self.principal().clone().in_groups(current.groups.clone());
            current.membership = authorizer.membership(image, &principal, host).map(Arc::new);
        }
        current.membership.clone()
    }

    /// The digest of the user and its groups. It is worked out again only after a login.
    pub(super) fn login_key(&self, policy: &Policy) -> Key {
        let Current { groups, policy_key, .. } = &mut *self.current.lock();
        *policy_key.get_or_insert_with(|| {
            policy.login_key(&self.principal().clone().in_groups(groups.clone()))
        })
    }

    /// The request size limit for an unauthenticated peer; none after authentication.
    pub(crate) fn frame_bytes_max(&self) -> Option<usize> {
        if self.session_end_ms.load(Ordering::Acquire) > 0 {
            return None;
        }
        self.logins(|logins| logins.frame_bytes_max)
    }

    /// Whether a request of `api` that arrived at `now` is accepted. Before the login, during a
    /// second login and after the session's end, only the requests that a login needs are.
    pub(super) fn admits(&self, api: ApiKey, now: Instant) -> bool {
        if self.lease.get().is_some_and(Lease::is_over) {
            return false;
        }
        let session_end_ms = self.session_end_ms.load(Ordering::Acquire);
        if session_end_ms == ENDLESS {
            return true;
        }

        let is_open = self.is_open(now);
        match api {
            // During a SASL exchange, its handler refuses it and closes the connection.
            ApiKey::ApiVersions => is_open || session_end_ms == 0 || self.is_running(),
            ApiKey::SaslHandshake => true,
            ApiKey::SaslAuthenticate => is_open || self.is_running(),
            _ => is_open && !self.is_running(),
        }
    }

    /// Whether other requests than those of the login are accepted at `now`.
    pub(super) fn is_open(&self, now: Instant) -> bool {
        let age = now.saturating_duration_since(self.since).as_millis();
        let session_end_ms = self.session_end_ms.load(Ordering::Acquire);
        session_end_ms == ENDLESS || age < u128::from(session_end_ms)
    }

    /// How long a failed login waits for its response: `connection.failed.authentication.delay.ms`.
    pub(super) fn failure_delay(&self) -> Option<Duration> {
        self.logins(|logins| logins.failure_delay)
    }

    /// Whether a SASL exchange has begun, and has not succeeded.
    pub(super) fn is_running(&self) -> bool {
        let stage = self.login.as_ref().map(|login| login.stage.lock());
        stage.is_some_and(|stage| matches!(*stage, Stage::Running { .. } | Stage::Failed))
    }

    /// Whether the next frame is a bare message of an exchange, as after SaslHandshake in version 0.
    pub(super) fn expects_message(&self) -> bool {
        self.session_end_ms.load(Ordering::Acquire) != ENDLESS
            && self.login.as_ref().is_some_and(|login| {
                matches!(*login.stage.lock(), Stage::Running { framed: false, .. })
            })
    }

    /// Reads from the listener's current SASL settings. Returns `None` on a listener without SASL.
    fn logins<T>(&self, read: impl FnOnce(&Logins) -> T) -> Option<T> {
        let security = self.login.as_ref()?.security.load();
        security.logins.as_ref().map(read)
    }

    /// The names of the enabled SASL mechanisms; empty on a listener without SASL.
    pub(super) fn mechanisms(&self) -> Vec<String> {
        self.logins(|logins| {
            logins.server.mechanisms().iter().map(|mechanism| mechanism.name().to_owned()).collect()
        })
        .unwrap_or_default()
    }

    /// Begins a SASL exchange with the mechanism `name`. `framed` tells whether its messages come
    /// in SaslAuthenticate requests. A second login must use the mechanism of the first.
    ///
    /// # Errors
    /// `UNSUPPORTED_SASL_MECHANISM`; `ILLEGAL_SASL_STATE` if no login is expected now.
    pub(super) fn begin(&self, name: &str, framed: bool, now: Instant) -> Result<(), ErrorCode> {
        let login = self.login.as_ref().ok_or(ErrorCode::IllegalSaslState)?;
        let mut stage = login.stage.lock();

        // `previous` is the mechanism of the first login, if this is a re-authentication.
        let (previous, next_login_at) = match *stage {
            Stage::Waiting => (None, now),
            // A re-authentication is refused if it comes too early, or if the session never ends
            // and so needs none.
            Stage::Done { mechanism, next_login_at }
                if now >= next_login_at
                    && self.session_end_ms.load(Ordering::Acquire) != ENDLESS =>
            {
                (Some(mechanism), now + LOGIN_INTERVAL)
            }
            _ => return Err(ErrorCode::IllegalSaslState),
        };

        let mechanism = Mechanism::from_name(name).ok_or(ErrorCode::UnsupportedSaslMechanism)?;
        if previous.is_some_and(|previous| previous != mechanism) {
            return Err(ErrorCode::IllegalSaslState);
        }

        let exchange = self
            .logins(|logins| logins.server.begin(mechanism))
            .flatten()
            .ok_or(ErrorCode::UnsupportedSaslMechanism)?;
        // `again` marks a re-authentication, which only changes the exchange's error messages.
        let exchange = if previous.is_some() { exchange.again() } else { exchange };
        *stage = Stage::Running { mechanism, exchange, framed, next_login_at };
        Ok(())
    }

    /// The SASL mechanism with which the peer has logged in.
    pub(super) fn mechanism(&self) -> Option<Mechanism> {
        match *self.login.as_ref()?.stage.lock() {
            Stage::Running { mechanism, .. } | Stage::Done { mechanism, .. } => Some(mechanism),
            _ => None,
        }
    }

    /// The download of a token issuer's keys that must be awaited before [`step`](Self::step), if any.
    pub(super) fn key_wait(&self, message: &[u8]) -> Option<KeyWait> {
        let stage = self.login.as_ref()?.stage.lock();
        let Stage::Running { exchange, .. } = &*stage else { return None };
        exchange.key_wait(message)
    }

    /// Passes a message of the client to the running exchange, or to the LDAP directory if that has
    /// to check the password. If the message completes the login, the connection is opened to all
    /// requests.
    ///
    /// # Errors
    /// `ILLEGAL_SASL_STATE` if no exchange is under way.
    pub(super) async fn step(
        &self,
        message: &[u8],
        users: &ClusterUsers,
    ) -> Result<(Mechanism, Progress), ErrorCode> {
        let login = self.login.as_ref().ok_or(ErrorCode::IllegalSaslState)?;
        let security = login.security.load_full();
        let now = Instant::now();

        // The lock is released before the directory is asked.
        let (mechanism, next_login_at, next, evidence) = {
            let mut stage = login.stage.lock();
            let Stage::Running { mechanism, exchange, next_login_at, .. } = &mut *stage else {
                return Err(ErrorCode::IllegalSaslState);
            };
            let next = if let Some(directory) = security.password_directory()
                && let Some((user, password)) = exchange.for_directory(message)
            {
                NextStep::AskDirectory { directory, user, password }
            } else {
                NextStep::Handled(exchange.step(message, users, users.now_ms))
            };
            (*mechanism, *next_login_at, next, exchange.take_evidence())
        };

        let is_from_directory = matches!(next, NextStep::AskDirectory { .. });
        let proved = match next {
            NextStep::AskDirectory { directory, user, password } => {
                Box::pin(security.log_in_by(directory, &user, &password, &users.image))
                    .await
                    .map(|identity| (Vec::new(), identity))
            }
            NextStep::Handled(Step::Challenge(message)) => {
                return Ok((mechanism, Progress::Continue(message)));
            }
            NextStep::Handled(Step::Failed(failure)) => Err(failure),
            NextStep::Handled(Step::Done { message, identity }) => Ok((message, identity)),
        };

        // The exchange is over. A proven user may still be refused: by the directory, which is
        // asked for its groups, or because it is not the user of the first login.
        let finishing = async {
            let (message, identity) = proved?;
            let (principal, session_ms) = self.new_session(&identity, mechanism, users.now_ms);
            let leases = check_token_users(&security, &identity, &users.image).await?;
            let member = security.member(principal, is_from_directory, &users.image).await?;
            self.admit(member.principal, session_ms, now)?;

            // From here on, the connection ends when what its login rests on is gone.
            self.hold(member.lease);
            let user = self.principal().name();
            let basis = evidence.map(|evidence| Basis::new(evidence, user, users, &security));
            *login.basis.lock() = basis.map(|basis| basis.with_leases(leases));
            Ok::<_, Failure>(Progress::Done { message, session_ms })
        };
        let progress = finishing.await.unwrap_or_else(Progress::Failed);

        *login.stage.lock() = match progress {
            Progress::Done { .. } => Stage::Done { mechanism, next_login_at },
            _ => Stage::Failed,
        };
        Ok((mechanism, progress))
    }

    /// Returns the user that `identity` proves, and the length of its session in ms. `now_ms` is
    /// the wall-clock time, by which credentials expire.
    fn new_session(
        &self,
        identity: &Identity,
        mechanism: Mechanism,
        now_ms: Millis,
    ) -> (Principal, i64) {
        let reauth_max_ms = self.logins(|logins| logins.reauth_max_ms(mechanism));
        principal_and_session_ms(identity, reauth_max_ms.unwrap_or(NO_LIMIT), now_ms)
    }

    /// Makes the connection end when the directory's answer about its user is no longer valid.
    pub(crate) fn hold(&self, lease: Option<Lease>) {
        if let Some(lease) = lease {
            // A later login gets the same lease, or else this one has ended.
            self.lease.get_or_init(|| lease);
        }
    }

    /// The reason why the connection must end now, if what its login rests on is gone. `is_node`
    /// tells whether the peer is a node of the cluster.
    pub(crate) fn end(
        &self,
        users: &ClusterUsers,
        is_node: impl FnOnce() -> bool,
    ) -> Option<&'static str> {
        if self.lease.get().is_some_and(Lease::is_over) {
            return Some("the LDAP directory's answer about the user has changed or expired");
        }
        let login = self.login.as_ref()?;
        let mut basis = login.basis.lock();
        basis.as_mut()?.end(self.principal().name(), users, &login.security.load(), is_node)
    }

    /// The time until the session ends, unless the client logs in again.
    pub(super) fn time_left(&self) -> Duration {
        match self.session_end_ms.load(Ordering::Acquire) {
            ENDLESS => Duration::MAX,
            end_ms => Duration::from_millis(end_ms).saturating_sub(self.since.elapsed()),
        }
    }

    /// Accepts requests of `principal` for `session_ms` from `now` on; 0 or less means for ever.
    /// Fails if the connection has logged in as another user before.
    fn admit(&self, principal: Principal, session_ms: i64, now: Instant) -> Result<(), Failure> {
        let first = self.principal.get_or_init(|| principal.clone());
        if *first != principal {
            return Err(Failure {
                told: format!(
                    "Cannot change principals during re-authentication from {}.{}: {}.{}",
                    first.kind(),
                    first.name(),
                    principal.kind(),
                    principal.name()
                ),
                logged: "the client re-authenticated as a different user".to_owned(),
                is_temporary: false,
            });
        }

        // Take over the groups of this login, and forget what was derived from the earlier groups.
        *self.current.lock() = Current { groups: principal.groups().clone(), ..Current::default() };
        // The session's end is counted from the opening of the connection, so the connection's age
        // is added to the session's length.
        let age = u64::try_from(now.saturating_duration_since(self.since).as_millis());
        let session_end_ms = match u64::try_from(session_ms) {
            Ok(0) | Err(_) => ENDLESS,
            Ok(session_ms) => age.unwrap_or(0).saturating_add(session_ms),
        };
        self.session_end_ms.store(session_end_ms, Ordering::Release);
        Ok(())
    }
}
