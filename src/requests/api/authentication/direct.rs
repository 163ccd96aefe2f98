//! The login of a client that sends its password or its token itself, as over HTTP.
//!
//! Both sides of a whole SASL exchange run in this process. So the users, the checks and the session expiry are the
//! same as on a Kafka protocol listener.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use super::{Attempt, NO_LIMIT, principal_and_session_ms};
use crate::api::authorize::java_host_address;
use crate::api::context::Context;
use vltava_network::ldap::{Lease, Member};
use vltava_network::sasl::{
    ClientExchange, Exchange, Failure, Identity, Login, Mechanism, Step, Users as _,
};
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, ScramCredential};
use vltava_runtime::blocking::spawn_blocking;
use vltava_security::listener::{ListenerSecurity, Logins};
use vltava_security::users::ClusterUsers;

/// The mechanisms with passwords, in the order in which they are tried.
pub const WITH_PASSWORDS: [Mechanism; 3] =
    [Mechanism::ScramSha512, Mechanism::ScramSha256, Mechanism::Plain];

/// The credentials that a client presents. They are never stored or logged.
#[derive(Clone)]
pub enum Credentials {
    /// For SCRAM or PLAIN.
    Password {
        /// The name of the user.
        user: String,
        /// The password in clear text.
        password: String,
    },
    /// For OAUTHBEARER.
    Token(String),
    /// Credentials in a form that no mechanism accepts.
    Unreadable,
}

/// A login that has succeeded.
#[derive(Clone)]
pub struct Grant {
    /// The authenticated user.
    pub principal: Principal,
    /// The SASL mechanism that accepted the login.
    pub mechanism: Mechanism,
    /// When the session expires, by the monotonic clock.
    ends_ms: Option<Millis>,
    /// The listener settings that the login was checked against. They include the PLAIN users.
    security: Weak<ListenerSecurity>,
    /// The stored SCRAM credential that the password matched.
    scram: Option<ScramCredential>,
    /// The directory's answer about the user, if it was asked.
    lease: Option<Lease>,
    /// Whether the directory has checked the password.
    is_from_directory: bool,
}

/// Who the credentials belong to, and how that was found out.
struct Proof {
    mechanism: Mechanism,
    identity: Identity,
    /// If the LDAP directory has checked the password: how long that check is valid.
    directory_valid_ms: Option<i64>,
}

fn users(context: &Context) -> ClusterUsers {
    ClusterUsers { image: context.image(), now_ms: context.clock.now() }
}

fn refusal(cause: impl Into<String>) -> Failure {
    Failure { is_temporary: false, told: String::new(), logged: cause.into() }
}

impl Grant {
    /// Whether the session has not expired and the user's password is unchanged. Otherwise the client must log in
    /// again.
    pub fn is_current(&self, context: &Context, security: &Arc<ListenerSecurity>) -> bool {
        let users = users(context);
        let name = self.principal.name();
        self.ends_ms.is_none_or(|end| context.clock.monotonic() < end)
            && !self.lease.as_ref().is_some_and(Lease::is_over)
            && self.security.ptr_eq(&Arc::downgrade(security))
            && self.scram == users.scram(self.mechanism, name)
            && (!self.is_from_directory || security.check_outside_user(name, &users.image).is_ok())
    }
}

impl Credentials {
    /// Authenticates the credentials at a listener, and returns the login with its expiry.
    pub async fn check(
        &self,
        context: &Context,
        security: &Arc<ListenerSecurity>,
    ) -> Result<Grant, Failure> {
        let logins = security
            .logins
            .as_ref()
            .ok_or_else(|| refusal("the listener has no SASL mechanisms"))?;
        let users = users(context);
        let Proof { mechanism, identity, directory_valid_ms } =
            self.authenticate(context, security, logins, &users).await?;

        // A password that has changed in the directory is noticed only at the next login, so the
        // session must not outlast the directory's check.
        let limits = directory_valid_ms.into_iter().chain([logins.reauth_max_ms(mechanism)]);
        let reauth_max_ms = limits.filter(|ms| *ms > NO_LIMIT).min().unwrap_or(NO_LIMIT);
        let (principal, session_ms) =
            principal_and_session_ms(&identity, reauth_max_ms, context.clock.now());

        // Add the user's groups from the directory, if the listener has one. The login is then
        // valid only as long as the directory's answer about the user (`lease`).
        let is_from_directory = directory_valid_ms.is_some();
        let Member { principal, lease } =
            security.member(principal, is_from_directory, &users.image).await?;

        // `Grant::is_current` ends the login when the SCRAM credential or the listener's settings
        // change, so the grant remembers both.
        Ok(Grant {
            lease,
            is_from_directory,
            scram: users.scram(mechanism, principal.name()),
            ends_ms: (session_ms > NO_LIMIT)
                .then(|| context.clock.monotonic().saturating_add(session_ms)),
            security: Arc::downgrade(security),
            principal,
            mechanism,
        })
    }

    /// Checks the credentials with the listener's SASL mechanisms. If these refuse a password, the
    /// listener's LDAP directory checks it, unless the user has an account on the listener itself.
    async fn authenticate(
        &self,
        context: &Context,
        security: &ListenerSecurity,
        logins: &Logins,
        users: &ClusterUsers,
    ) -> Result<Proof, Failure> {
        match self {
            Self::Token(token) => {
                let identity = check_token(context, logins, token).await?;
                Ok(Proof { mechanism: Mechanism::OAuthBearer, identity, directory_valid_ms: None })
            }
            Self::Password { user, password } => {
                let outcome = check_password(logins, user, password, users).await;
                if outcome.is_err()
                    && let Some(directory) = security.password_directory()
                    && !logins.server.has_account(user)
                {
                    let directory_valid_ms =
                        i64::try_from(directory.login_age_max().as_millis()).ok();
                    let identity =
                        Box::pin(security.log_in_by(directory, user, password, &users.image))
                            .await?;
                    return Ok(Proof { mechanism: Mechanism::Plain, identity, directory_valid_ms });
                }
                let (mechanism, identity) = outcome?;
                Ok(Proof { mechanism, identity, directory_valid_ms: None })
            }
            Self::Unreadable => {
                Err(refusal("the Authorization header is neither Basic nor Bearer"))
            }
        }
    }
}

/// Reports an HTTP login to the log, the metrics and the audit log.
pub fn report_login(
    context: &Context,
    (listener, peer): (&Arc<str>, IpAddr),
    outcome: Result<&Principal, &Failure>,
) {
    Attempt { listener, peer: &peer, host: &java_host_address(peer), mechanism: "HTTP" }
        .report(context, outcome);
}

/// Checks a bearer token by an OAUTHBEARER exchange.
async fn check_token(context: &Context, logins: &Logins, token: &str) -> Result<Identity, Failure> {
    let mut exchange = logins
        .server
        .begin(Mechanism::OAuthBearer)
        .ok_or_else(|| refusal("the listener does not accept tokens"))?;
    // The client's first message, in the format of RFC 7628.
    let mut message = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}");
    if let Some(wait) = exchange.key_wait(message.as_bytes()) {
        Box::pin(wait.finish()).await;
    }

    let users = users(context);
    loop {
        match exchange.step(message.as_bytes(), &users, users.now_ms) {
            Step::Done { identity, .. } => return Ok(identity),
            Step::Failed(failure) => return Err(failure),
            // An OAUTHBEARER challenge means failure. The server returns the cause after this acknowledgement.
            Step::Challenge(_) => message = "\u{1}".to_owned(),
        }
    }
}

/// Tries a password with each enabled mechanism. If none accepts it, returns the failure of the
/// last.
async fn check_password(
    logins: &Logins,
    user: &str,
    password: &str,
    users: &ClusterUsers,
) -> Result<(Mechanism, Identity), Failure> {
    let mut last_failure = refusal("the listener does not accept passwords");
    for mechanism in WITH_PASSWORDS {
        let Some(exchange) = logins.server.begin(mechanism) else { continue };
        let login = Login::with_password(mechanism, user.to_owned(), password.to_owned());
        let client = login.begin("").await.map_err(refusal)?;
        let users = ClusterUsers { image: users.image.clone(), now_ms: users.now_ms };
        match spawn_blocking(move || run_exchange(client, exchange, &users)).await {
            Ok(Ok(identity)) => return Ok((mechanism, identity)),
            Ok(Err(failure)) => last_failure = failure,
            Err(error) => last_failure = refusal(error.to_string()),
        }
    }
    Err(last_failure)
}

/// Runs the client and the server side of a SASL exchange. Slow: SCRAM hashes the password thousands of times.
fn run_exchange(
    mut client: ClientExchange,
    mut server: Exchange,
    users: &ClusterUsers,
) -> Result<Identity, Failure> {
    let mut message = client.first().map_err(refusal)?;
    loop {
        match server.step(&message, users, users.now_ms) {
            Step::Challenge(challenge) => {
                message = client.step(&challenge).map_err(refusal)?.unwrap_or_default();
            }
            Step::Done { identity, .. } => return Ok(identity),
            Step::Failed(failure) => return Err(failure),
        }
    }
}
