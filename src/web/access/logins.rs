//! The logins of an HTTP listener: which broker listener authenticates them, the order of password checks, and how long
//! a login is valid.
//!
//! `api::authentication::direct` makes the check. An HTTP client sends its credentials with each request, so the
//! results are cached.
//!
//! A *grant* is the result of a successful check: who the user is, and until when that holds.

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
const CACHE_REFRESH_MS: Millis = 5_000;
/// The most logins that are cached. A full cache is emptied.
const CACHED_MAX: usize = 10_000;
/// How many passwords are hashed at the same time.
const CHECKS_MAX: usize = 2;

/// The current security settings of the broker listener that authenticates users; none if that listener was removed.
pub type Users = Arc<dyn Fn() -> Option<Arc<ListenerSecurity>> + Send + Sync>;

/// Returns whether a broker listener authenticates its clients, by SASL or by a required
/// certificate.
pub(crate) fn authenticates_clients(config: &Config, listener: &Listener) -> bool {
    let protocol = listener.security_protocol;
    protocol.has_sasl()
        || (protocol.has_tls()
            && config
                .listener_setting(&listener.name, None, "ssl.client.auth")
                .is_some_and(|mode| mode.eq_ignore_ascii_case("required")))
}

/// Whether any listener of the broker authenticates its clients.
pub fn is_secured(config: &Config) -> bool {
    config.broker_listeners().any(|listener| authenticates_clients(config, listener))
}

/// Returns the SASL mechanisms of a broker listener that HTTP clients can use: all but Kerberos.
pub(crate) fn mechanisms(config: &Config, listener: &Listener) -> Vec<Mechanism> {
    if !listener.security_protocol.has_sasl() {
        return Vec::new();
    }
    let enabled = config
        .listener_setting(&listener.name, None, "sasl.enabled.mechanisms")
        .unwrap_or_default();
    list_items(&enabled)
        .filter_map(Mechanism::from_name)
        .filter(|mechanism| *mechanism != Mechanism::Gssapi)
        .collect()
}

/// The listener that authenticates the registry's users: that of `schema.registry.broker.listener`, else the first one
/// with passwords or tokens.
///
/// # Errors
/// The configured listener has no users with passwords or tokens.
pub fn users_listener(config: &Config) -> Result<Option<&Listener>, String> {
    let mut candidates =
        config.broker_listeners().filter(|listener| !mechanisms(config, listener).is_empty());
    match config.schema_registry_broker_listener() {
        "" => Ok(candidates.next()),
        named => candidates.find(|listener| listener.name.eq_ignore_ascii_case(named)).map(Some).ok_or_else(|| {
            format!("schema.registry.broker.listener={named} is not a listener of this broker with passwords or tokens")
        }),
    }
}

/// Parses the value of an `Authorization` header, of the scheme `Bearer` or `Basic`.
pub(crate) fn parse_authorization(header: &str) -> Credentials {
    let (scheme, proof) = header.trim().split_once(' ').unwrap_or_default();
    if scheme.eq_ignore_ascii_case("Bearer") {
        return Credentials::Token(proof.trim().to_owned());
    }
    if !scheme.eq_ignore_ascii_case("Basic") {
        return Credentials::Unreadable;
    }

    let decoded = STANDARD.decode(proof.trim()).ok();
    let pair = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let Some((user, password)) = pair.split_once(':') else { return Credentials::Unreadable };
    Credentials::Password { user: user.to_owned(), password: password.to_owned() }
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

    /// The login of a client with a TLS certificate.
    ///
    /// The directory is not asked for the groups of such a client. If groups come from a directory,
    /// the client's groups are therefore marked as partial, so that every group's denials apply.
    pub(crate) fn by_certificate(certified: Rc<Certified>, config: &Config) -> Self {
        let groups = certified.groups.clone();
        let groups = if has_directory_groups(config) { groups.partial() } else { groups };
        Self {
            principal: Principal::parse(&certified.principal).in_groups(groups),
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

    /// Checks that the login is still valid. If its grant is out of date, the stored credentials
    /// are checked again. After they have been refused once, the login stays invalid. `logins` is
    /// `None` if the listener has no users.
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
        // The current security settings of the broker listener. It may have been removed since.
        let security = (logins.users)().ok_or(Refusal::Wrong)?;
        // A grant of `None` marks a login that was refused before.
        if grant.borrow().as_ref().ok_or(Refusal::Wrong)?.is_current(context, &security) {
            return Ok(());
        }

        let renewed = match logins.grant(context, credentials, address).await {
            Ok(renewed) if renewed.principal.is_same_login(&self.principal) => renewed,
            Err(Refusal::Unavailable) => return Err(Refusal::Unavailable),
            // The credentials are refused, or now stand for another user or other groups.
            Ok(_) | Err(Refusal::Wrong) => {
                grant.replace(None);
                return Err(Refusal::Wrong);
            }
        };
        grant.replace(Some(renewed));
        Ok(())
    }
}

/// The login cache and password checks of one run of an HTTP listener.
pub(super) struct Logins {
    listener: Arc<str>,
    users: Users,
    /// The cached grants, with the times when they were last audited, by the salted hash of the address and the
    /// credentials.
    cache: RefCell<HashMap<Vec<u8>, (Grant, Millis)>>,
    salt: Uuid,
    /// One check runs at a time for each name at an address, and for each address. So a flood of wrong passwords delays
    /// only its sender.
    gates: PerKey<Semaphore>,
    /// Limits how many passwords are hashed at a time.
    checks: Semaphore,
}

impl Logins {
    pub(super) fn new(listener: &str, users: Users) -> Self {
        Self {
            listener: listener.into(),
            users,
            cache: RefCell::default(),
            salt: Uuid::random(),
            gates: PerKey::default(),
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
        let grant = Box::new(RefCell::new(Some(grant)));
        Ok(Login { principal, proof: Proof::Credentials(credentials, grant) })
    }

    /// Returns the grant for `credentials`, from the cache if possible. Otherwise checks them,
    /// writes the outcome to the audit log and caches a success. Wrong credentials are refused only
    /// after the broker listener's delay for failed logins.
    async fn grant(
        &self,
        context: &Context,
        credentials: &Credentials,
        address: IpAddr,
    ) -> Result<Grant, Refusal> {
        let (user, key) = self.cache_key(credentials, address);
        if let Some(grant) = self.cached_grant(context, credentials, &key, address) {
            return Ok(grant);
        }

        // Hashing a password is slow, so a check passes three semaphores. `checks` lets only a few
        // run at once on this listener. `address_gate` lets one address run only one of them.
        // `user_gate` keeps one user's attempts from filling the queue of that address.
        let user_gate =
            self.gates.get_or_insert_with(&format!("{address} {user}"), || Semaphore::new(1));
        let address_gate =
            self.gates.get_or_insert_with(&address.to_string(), || Semaphore::new(1));
        let permits = match credentials {
            Credentials::Password { .. } => Some((
                user_gate.acquire().await,
                address_gate.acquire().await,
                self.checks.acquire().await,
            )),
            // Tokens take no permits: they need no password hashing, and waiting for their keys must block no one.
            Credentials::Token(_) | Credentials::Unreadable => None,
        };
        // Look again: a client may open many connections at once, and another check may have just succeeded.
        if let Some(grant) = self.cached_grant(context, credentials, &key, address) {
            return Ok(grant);
        }

        let security = (self.users)().ok_or(Refusal::Wrong)?;
        let checked = credentials.check(context, &security).await;
        drop(permits);
        report_login(
            context,
            (&self.listener, address),
            checked.as_ref().map(|grant| &grant.principal),
        );

        match checked {
            Ok(grant) => {
                let mut cache = self.cache.borrow_mut();
                if cache.len() >= CACHED_MAX {
                    cache.clear();
                }
                cache.insert(key, (grant.clone(), context.clock.monotonic()));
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
    fn cache_key<'a>(&self, credentials: &'a Credentials, address: IpAddr) -> (&'a str, Vec<u8>) {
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
    fn cached_grant(
        &self,
        context: &Context,
        credentials: &Credentials,
        key: &[u8],
        address: IpAddr,
    ) -> Option<Grant> {
        let mut cache = self.cache.borrow_mut();
        let security = (self.users)()?;
        let (grant, reported_ms) = cache.get_mut(key)?;
        let now_ms = context.clock.monotonic();
        let is_old = now_ms - *reported_ms >= CACHE_REFRESH_MS;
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
