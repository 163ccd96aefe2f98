//! Turns the header `Authorization` into a principal, by the mechanisms of one of the broker's listeners.
//!
//! A basic login is a whole exchange of SCRAM or PLAIN, with both sides in this process. A bearer token is one of
//! OAUTHBEARER. So the users, the checks and the time that a refusal takes are those of the listener.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

use crate::api::context::Context;
use crate::audit::Event;
use crate::blocking::spawn_blocking;
use crate::config::{Config, Listener};
use crate::principal::Principal;
use crate::sasl::{ClientExchange, Exchange, Identity, Login, Mechanism, Step};
use crate::security::listener::ListenerSecurity;
use crate::security::users::UsersOf;
use crate::types::{Millis, Uuid};

/// The mechanisms with passwords, in the order in which they are tried.
const WITH_PASSWORDS: [Mechanism; 3] =
    [Mechanism::ScramSha512, Mechanism::ScramSha256, Mechanism::Plain];
/// How long a login counts without another check. A password that was changed works as long.
const KEPT_MS: Millis = 5_000;
/// The most logins that are kept.
const KEPT_MAX: usize = 10_000;
/// How many passwords are hashed at the same time.
const CHECKS_MAX: usize = 2;

/// The current protection of the listener whose users the registry has; none if that listener was removed.
pub type Users = Arc<dyn Fn() -> Option<Arc<ListenerSecurity>> + Send + Sync>;

/// Whether any listener of the broker asks who its clients are.
pub fn is_secured(config: &Config) -> bool {
    config.broker_listeners().any(|listener| {
        let (protocol, key) = (listener.security_protocol, "ssl.client.auth");
        let asks = |mode: String| mode.eq_ignore_ascii_case("required");
        protocol.has_sasl()
            || protocol.has_tls() && config.of_listener(&listener.name, None, key).is_some_and(asks)
    })
}

/// The listener whose users the registry has: that of `schema.registry.broker.listener`, else the first one with
/// passwords or tokens.
///
/// # Errors
/// The named one has no such users.
pub fn users_listener(config: &Config) -> Result<Option<&Listener>, String> {
    let has_users = |listener: &&Listener| {
        let enabled =
            config.of_listener(&listener.name, None, "sasl.enabled.mechanisms").unwrap_or_default();
        let mut enabled = enabled.split(',').filter_map(|name| Mechanism::from_name(name.trim()));
        listener.security_protocol.has_sasl() && enabled.any(|one| one != Mechanism::Gssapi)
    };
    let mut candidates = config.broker_listeners().filter(has_users);
    match config.schema_registry_broker_listener() {
        "" => Ok(candidates.next()),
        named => candidates.find(|one| one.name.eq_ignore_ascii_case(named)).map(Some).ok_or_else(|| {
            format!("schema.registry.broker.listener={named} is no listener of this broker with passwords or tokens")
        }),
    }
}

/// Lets each address have one check at a time. A flood of wrong passwords then waits behind itself, and others pass.
#[derive(Default)]
struct Turns(RefCell<HashMap<IpAddr, Weak<Semaphore>>>);

impl Turns {
    fn of(&self, peer: IpAddr) -> Rc<Semaphore> {
        let mut all = self.0.borrow_mut();
        if let Some(turn) = all.get(&peer).and_then(Weak::upgrade) {
            return turn;
        }
        // There are fewer connections than this, so most entries are unused.
        if all.len() >= KEPT_MAX {
            all.retain(|_, turn| turn.strong_count() > 0);
        }
        let turn = Rc::new(Semaphore::new(1));
        all.insert(peer, Rc::downgrade(&turn));
        turn
    }
}

/// The logins of one life of the listener.
pub(super) struct Logins {
    users: Users,
    /// The principals with the ends of their logins, by the salted hash of the header.
    kept: RefCell<HashMap<Vec<u8>, (Principal, Millis)>>,
    salt: Uuid,
    turns: Turns,
    checks: Semaphore,
}

impl Logins {
    pub(super) fn new(users: Users) -> Self {
        Self {
            users,
            kept: RefCell::default(),
            salt: Uuid::random(),
            turns: Turns::default(),
            checks: Semaphore::new(CHECKS_MAX),
        }
    }

    /// The principal that the header proves. A refusal comes after the listener's pause.
    pub(super) async fn log_in(
        &self,
        context: &Context,
        header: &str,
        peer: IpAddr,
    ) -> Option<Principal> {
        let salted = [self.salt.as_bytes(), header.as_bytes()].concat();
        let key = digest(&SHA256, &salted).as_ref().to_vec();
        let find = || {
            let kept = self.kept.borrow().get(&key).cloned();
            kept.filter(|(_, until)| context.clock.monotonic() < *until)
                .map(|(principal, _)| principal)
        };
        if let Some(principal) = find() {
            return Some(principal);
        }
        let of_peer = self.turns.of(peer);
        let turn = of_peer.acquire().await.ok()?;
        let place = self.checks.acquire().await.ok()?;
        // A client may open many connections at once.
        if let Some(principal) = find() {
            return Some(principal);
        }
        let security = (self.users)()?;
        let checked = check(context, &security, header).await;
        drop((place, turn));
        record(context, peer, &checked);
        let Ok(identity) = checked else {
            tokio::time::sleep(security.logins.as_ref()?.failure_delay).await;
            return None;
        };
        let left_ms = identity.expires_at_ms.map_or(KEPT_MS, |at| at - context.clock.now());
        let (principal, now_ms) = (Principal::of(&identity.principal), context.clock.monotonic());
        let mut kept = self.kept.borrow_mut();
        if kept.len() >= KEPT_MAX {
            kept.clear();
        }
        kept.insert(key, (principal.clone(), now_ms + left_ms.min(KEPT_MS)));
        Some(principal)
    }
}

/// # Errors
/// The cause for the log.
async fn check(
    context: &Context,
    security: &ListenerSecurity,
    header: &str,
) -> Result<Identity, String> {
    let server = &security.logins.as_ref().ok_or("the listener has no logins")?.server;
    let users = || UsersOf { image: context.image(), now_ms: context.clock.now() };
    let (scheme, proof) = header.trim().split_once(' ').ok_or("the header has no credentials")?;
    if scheme.eq_ignore_ascii_case("Bearer") {
        let mut exchange =
            server.begin(Mechanism::OAuthBearer).ok_or("the listener takes no tokens")?;
        let (users, mut message) =
            (users(), format!("n,,\u{1}auth=Bearer {}\u{1}\u{1}", proof.trim()));
        loop {
            match exchange.step(message.as_bytes(), &users, users.now_ms) {
                Step::Done { identity, .. } => return Ok(identity),
                Step::Failed(failure) => return Err(failure.logged),
                // The challenge is a refusal, whose cause comes after this answer.
                Step::Challenge(_) => message = "\u{1}".to_owned(),
            }
        }
    }
    let decoded =
        STANDARD.decode(proof.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"));
    let pair = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
    let (user, password) = pair
        .as_deref()
        .and_then(|pair| pair.split_once(':'))
        .ok_or("the header is neither Basic nor Bearer")?;
    let mut why = "the listener takes no passwords".to_owned();
    for mechanism in WITH_PASSWORDS {
        let Some(exchange) = server.begin(mechanism) else { continue };
        let login = Login::with_password(mechanism, user.to_owned(), password.to_owned());
        let (client, users) = (login.begin("").await?, users());
        match spawn_blocking(move || converse(client, exchange, &users)).await {
            Ok(Ok(identity)) => return Ok(identity),
            Ok(Err(cause)) => why = cause,
            Err(error) => why = error.to_string(),
        }
    }
    Err(why)
}

/// Plays both sides of a login. SCRAM hashes the password thousands of times.
fn converse(
    mut client: ClientExchange,
    mut server: Exchange,
    users: &UsersOf,
) -> Result<Identity, String> {
    let mut message = client.first()?;
    loop {
        match server.step(&message, users, users.now_ms) {
            Step::Challenge(challenge) => message = client.step(&challenge)?.unwrap_or_default(),
            Step::Done { identity, .. } => return Ok(identity),
            Step::Failed(failure) => return Err(failure.logged),
        }
    }
}

/// Tells the log, the metrics and the audit log of a login.
fn record(context: &Context, peer: IpAddr, checked: &Result<Identity, String>) {
    let (listener, is_allowed) = (Arc::from("registry"), checked.is_ok());
    match checked {
        Ok(_) => context.metrics.authentication.succeeded(&listener),
        Err(why) => {
            context.metrics.authentication.failed(&listener);
            tracing::info!(%listener, %peer, why, "a login has failed");
        }
    }
    let Some(audit) = context.audit.as_ref().filter(|audit| audit.wants(is_allowed, "")) else {
        return;
    };
    audit.record(Event {
        timestamp: context.clock.now(),
        node: context.node_id,
        event: "authentication",
        result: Event::result(is_allowed),
        principal: checked.as_ref().map(|it| it.principal.clone()).unwrap_or_default(),
        host: peer.to_string(),
        listener: listener.to_string(),
        request: "HTTP".to_owned(),
        reason: checked.as_ref().err().cloned().unwrap_or_default(),
        ..Event::default()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_waits_only_behind_itself() {
        let (turns, address) = (Turns::default(), |number: u32| IpAddr::from(number.to_be_bytes()));
        let first = turns.of(address(0));
        let _held = first.try_acquire().unwrap();
        for number in 1..30_000 {
            assert_eq!(turns.of(address(number)).available_permits(), 1);
        }
        assert_eq!(turns.of(address(0)).available_permits(), 0);
        assert!(turns.0.borrow().len() <= KEPT_MAX);
    }
}
