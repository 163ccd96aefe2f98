//! The logins of an HTTP listener: which broker listener authenticates them, the order of password checks, and how long
//! a login is valid.
//!
//! `api::authentication::direct` makes the check. An HTTP client sends its credentials with each request, so the
//! results are cached.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{self, SHA256};
use tokio::sync::Semaphore;

use vltava_config::{Config, Listener};
use vltava_network::http::{Certified, PerKey};
use vltava_network::sasl::Mechanism;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, Uuid, list_items};
use vltava_requests::api::authentication::direct::{Credentials, Grant, report_login};
use vltava_requests::api::context::Context;
use vltava_security::listener::{FAILURE_DELAY_DEFAULT, ListenerSecurity, has_directory_groups};

/// After this time a cached login is written to the audit log again, and its token is checked again.
const KEPT_MS: Millis = 5_000;
/// The most logins that are kept.
const KEPT_MAX: usize = 10_000;
/// How many passwords are hashed at the same time.
const CHECKS_MAX: usize = 2;

/// The current security settings of the broker listener that authenticates users; none if that listener was removed.
pub type Users = Arc<dyn Fn() -> Option<Arc<ListenerSecurity>> + Send + Sync>;

/// Whether a listener of the broker authenticates its clients.
pub(crate) fn asks(config: &Config, listener: &Listener) -> bool {
    let protocol = listener.security_protocol;
    let key = "ssl.client.auth";
    let is_required = |mode: String| mode.eq_ignore_ascii_case("required");
    protocol.has_sasl()
        || (protocol.has_tls()
            && config.of_listener(&listener.name, None, key).is_some_and(is_required))
}

/// Whether any listener of the broker authenticates its clients.
pub fn is_secured(config: &Config) -> bool {
    config.broker_listeners().any(|listener| asks(config, listener))
}

/// The mechanisms of a listener by which clients of HTTP can log in.
pub(crate) fn mechanisms(config: &Config, listener: &Listener) -> Vec<Mechanism> {
    let enabled = config
        .of_listener(&listener.name, None, "sasl.enabled.mechanisms")
        .filter(|_| listener.security_protocol.has_sasl())
        .unwrap_or_default();
    let enabled = list_items(&enabled).filter_map(Mechanism::from_name);
    enabled.filter(|one| *one != Mechanism::Gssapi).collect()
}

/// The listener that authenticates the registry's users: that of `schema.registry.broker.listener`, else the first one
/// with passwords or tokens.
///
/// # Errors
/// The configured listener has no users with passwords or tokens.
pub fn users_listener(config: &Config) -> Result<Option<&Listener>, String> {
    let mut candidates =
        config.broker_listeners().filter(|one| !mechanisms(config, one).is_empty());
    match config.schema_registry_broker_listener() {
        "" => Ok(candidates.next()),
        named => candidates.find(|one| one.name.eq_ignore_ascii_case(named)).map(Some).ok_or_else(|| {
            format!("schema.registry.broker.listener={named} is not a listener of this broker with passwords or tokens")
        }),
    }
}

/// The credentials in a header `Authorization`.
pub(crate) fn credentials_in(header: &str) -> Credentials {
    let (scheme, proof) = header.trim().split_once(' ').unwrap_or_default();
    if scheme.eq_ignore_ascii_case("Bearer") {
        return Credentials::Token(proof.trim().to_owned());
    }
    let decoded =
        STANDARD.decode(proof.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"));
    let pair = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    pair.split_once(':').map_or(Credentials::Unreadable, |(user, password)| Credentials::Password {
        user: user.to_owned(),
        password: password.to_owned(),
    })
}

/// The reason why a login is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The credentials are wrong, or have expired.
    Wrong,
    /// The credentials cannot be checked now, for example while the keys for tokens are missing.
    Unavailable,
}

/// A user, and the proof of its identity.
pub(crate) struct Login {
    pub(crate) principal: Principal,
    proof: Proof,
}

enum Proof {
    None,
    Certificate(Rc<Certified>),
    /// A password or a token, with its grant. The grant is cleared when the login is refused.
    Credentials(Credentials, Box<RefCell<Option<Grant>>>),
}

impl Login {
    /// The login of an anonymous client, for listeners that require no authentication.
    pub(crate) fn anonymous() -> Self {
        Self { principal: Principal::anonymous(), proof: Proof::None }
    }

    /// The directory is not asked about such a client. If it has groups, all their denials apply.
    pub(crate) fn by_certificate(certified: Rc<Certified>, config: &Config) -> Self {
        let groups = certified.groups.clone();
        let groups = if has_directory_groups(config) { groups.partial() } else { groups };
        Self {
            principal: Principal::of(&certified.principal).in_groups(groups),
            proof: Proof::Certificate(certified),
        }
    }

    /// Whether the login uses a token, which its client replaces from time to time.
    pub(crate) const fn is_by_token(&self) -> bool {
        matches!(self.proof, Proof::Credentials(Credentials::Token(_), _))
    }

    /// The mechanism, the user name and the password, if the login uses a password.
    pub(crate) fn password(&self) -> Option<(Mechanism, &str, &str)> {
        let Proof::Credentials(Credentials::Password { user, password }, grant) = &self.proof
        else {
            return None;
        };
        Some((grant.borrow().as_ref()?.mechanism, user, password))
    }

    pub(super) async fn renew(
        &self,
        logins: Option<&Logins>,
        context: &Context,
        address: IpAddr,
    ) -> Result<(), Refusal> {
        let (credentials, grant) = match &self.proof {
            Proof::None => return Ok(()),
            Proof::Certificate(certified) => return certified.check().map_err(|_| Refusal::Wrong),
            Proof::Credentials(credentials, grant) => (credentials, grant),
        };
        let logins = logins.ok_or(Refusal::Wrong)?;
        let security = (logins.users)().ok_or(Refusal::Wrong)?;
        if grant.borrow().as_ref().ok_or(Refusal::Wrong)?.is_current(context, &security) {
            return Ok(());
        }
        let renewed = match logins.grant(context, credentials, address).await {
            Err(Refusal::Unavailable) => return Err(Refusal::Unavailable),
            renewed => {
                renewed.ok().filter(|renewed| renewed.principal.is_same_login(&self.principal))
            }
        };
        let outcome = renewed.as_ref().map(drop).ok_or(Refusal::Wrong);
        grant.replace(renewed);
        outcome
    }
}

/// The login cache and password checks of one run of an HTTP listener.
pub(super) struct Logins {
    listener: Arc<str>,
    users: Users,
    /// The cached grants, with the times when they were last audited, by the salted hash of the address and the
    /// credentials.
    kept: RefCell<HashMap<Vec<u8>, (Grant, Millis)>>,
    salt: Uuid,
    /// One check runs at a time for each name at an address, and for each address. So a flood of wrong passwords delays
    /// only its sender.
    turns: PerKey<Semaphore>,
    checks: Semaphore,
}

impl Logins {
    pub(super) fn new(listener: &str, users: Users) -> Self {
        Self {
            listener: listener.into(),
            users,
            kept: RefCell::default(),
            salt: Uuid::random(),
            turns: PerKey::default(),
            checks: Semaphore::new(CHECKS_MAX),
        }
    }

    pub(super) async fn log_in(
        &self,
        context: &Context,
        credentials: Credentials,
        address: IpAddr,
    ) -> Result<Login, Refusal> {
        let grant = self.grant(context, &credentials, address).await?;
        let principal = grant.principal.clone();
        Ok(Login {
            principal,
            proof: Proof::Credentials(credentials, Box::new(RefCell::new(Some(grant)))),
        })
    }

    async fn grant(
        &self,
        context: &Context,
        credentials: &Credentials,
        address: IpAddr,
    ) -> Result<Grant, Refusal> {
        let (user, key) = self.key(credentials, address);
        let find = || self.find(context, credentials, (&key, address));
        if let Some(grant) = find() {
            return Ok(grant);
        }
        let turn_of = |key: String| self.turns.of(&key, || Semaphore::new(1));
        let turns = [turn_of(format!("{address} {user}")), turn_of(address.to_string())];
        let places = match credentials {
            Credentials::Password { .. } => Some((
                turns[0].acquire().await,
                turns[1].acquire().await,
                self.checks.acquire().await,
            )),
            // Tokens take no permits: they need no password hashing, and waiting for their keys must block no one.
            Credentials::Token(_) | Credentials::Unreadable => None,
        };
        // Look again: a client may open many connections at once, and another check may have just succeeded.
        if let Some(grant) = find() {
            return Ok(grant);
        }
        let security = (self.users)().ok_or(Refusal::Wrong)?;
        let checked = credentials.check(context, &security).await;
        drop(places);
        report_login(context, (&self.listener, address), checked.as_ref().map(|it| &it.principal));
        match checked {
            Ok(grant) => {
                let mut kept = self.kept.borrow_mut();
                if kept.len() >= KEPT_MAX {
                    kept.clear();
                }
                kept.insert(key, (grant.clone(), context.clock.monotonic()));
                Ok(grant)
            }
            Err(failure) if failure.is_temporary => Err(Refusal::Unavailable),
            Err(_) => {
                let delay = security.logins.as_ref().map(|logins| logins.failure_delay);
                tokio::time::sleep(delay.unwrap_or(FAILURE_DELAY_DEFAULT)).await;
                Err(Refusal::Wrong)
            }
        }
    }

    /// The user name in the credentials, and the key under which their login is cached.
    fn key<'a>(&self, credentials: &'a Credentials, address: IpAddr) -> (&'a str, Vec<u8>) {
        let (kind, user, secret) = match credentials {
            Credentials::Password { user, password } => {
                ("password", user.as_str(), password.as_str())
            }
            Credentials::Token(token) => ("token", "", token.as_str()),
            Credentials::Unreadable => ("", "", ""),
        };
        let mut hash = digest::Context::new(&SHA256);
        hash.update(self.salt.as_bytes());
        for part in [kind, &address.to_string(), user, secret] {
            hash.update(&part.len().to_be_bytes());
            hash.update(part.as_bytes());
        }
        (user, hash.finish().as_ref().to_vec())
    }

    /// The cached grant of an earlier request, if it is still valid. A password is not hashed again while its stored
    /// keys are unchanged.
    fn find(
        &self,
        context: &Context,
        credentials: &Credentials,
        (key, address): (&[u8], IpAddr),
    ) -> Option<Grant> {
        let (mut kept, security) = (self.kept.borrow_mut(), (self.users)()?);
        let (grant, reported_ms) = kept.get_mut(key)?;
        let now_ms = context.clock.monotonic();
        let is_old = now_ms - *reported_ms >= KEPT_MS;
        let is_token = matches!(credentials, Credentials::Token(_));
        if !grant.is_current(context, &security) || (is_old && is_token) {
            return None;
        }
        if is_old {
            *reported_ms = now_ms;
            report_login(context, (&self.listener, address), Ok(&grant.principal));
        }
        Some(grant.clone())
    }
}
