//! The way from the console to the cluster: the listener of this broker whose users the pages have, and their login.
//!
//! Where any listener of the broker asks who its clients are, so does the console. It never uses the node's own
//! certificate or login for a page without a user.

use std::sync::Arc;
use std::time::Duration;

use crate::client::{Cluster, Protection, Route, Security, Settings};
use crate::config::{Config, Listener};
use crate::sasl::{Login, Mechanism};
use crate::tls;
use crate::transport::Transport;

/// The mechanisms with passwords, the safest first.
const WITH_PASSWORDS: [Mechanism; 3] =
    [Mechanism::ScramSha512, Mechanism::ScramSha256, Mechanism::Plain];
/// How long requests that may succeed later are repeated.
const PATIENCE: Duration = Duration::from_secs(8);
/// How long a broker may take to accept a connection, and to answer, in ms.
const CONNECT_MS: u64 = 4_000;
const ANSWER_MS: u64 = 15_000;

/// See the module.
pub struct Gate {
    /// The addresses of the listener, separated by commas.
    address: String,
    /// The mechanisms by which a password is tried, in this order; none where nobody logs in.
    mechanisms: Vec<Mechanism>,
    tls: Option<Arc<tls::Client>>,
}

impl Gate {
    /// The gate at the listener that [`listener`] has chosen. Its `address` is the one that clients use.
    ///
    /// # Errors
    /// They say what is wrong, without any secret.
    pub fn new(config: &Config, listener: &Listener, address: String) -> Result<Self, String> {
        let protocol = listener.security_protocol;
        let mechanisms =
            if protocol.has_sasl() { mechanisms(config, &listener.name) } else { Vec::new() };
        // A client that shows the node's certificate is the node itself.
        let is_own = |key: &str| key.starts_with("ssl.key") && !protocol.has_sasl();
        let setting = |key: &str| match is_own(key) {
            true => None,
            false => config.of_listener(&listener.name, None, key),
        };
        let tls = protocol.has_tls().then(|| tls::Client::load(&setting)).transpose()?;
        Ok(Self { address, mechanisms, tls: tls.map(Arc::new) })
    }

    /// Whether pages are only for those who log in.
    pub fn needs_login(&self) -> bool {
        !self.mechanisms.is_empty()
    }

    pub(super) fn mechanisms(&self) -> &[Mechanism] {
        &self.mechanisms
    }

    /// Reads the trusted certificates again if their files have changed. This waits for disks.
    pub(super) fn reload(&self) -> Result<bool, String> {
        self.tls.as_ref().map_or(Ok(false), |tls| tls.reload())
    }

    /// The cluster as a user sees it; none is nobody. `client_id` names the browser to logs and quotas.
    pub(super) fn cluster(&self, login: Option<Arc<Login>>, client_id: String) -> Cluster {
        let security = Security::new(Protection { tls: self.tls.clone(), login });
        let settings = Settings {
            client_id,
            client_software_name: "vltava-console",
            connect_timeout_ms: CONNECT_MS,
            request_timeout_ms: ANSWER_MS,
            route: Route { transport: Transport::Tcp, security },
            ..Settings::default()
        };
        Cluster::new(&self.address, settings, PATIENCE)
    }
}

fn mechanisms(config: &Config, listener: &str) -> Vec<Mechanism> {
    let enabled = config.of_listener(listener, None, "sasl.enabled.mechanisms").unwrap_or_default();
    let is_enabled = |one: &Mechanism| enabled.split(',').any(|name| name.trim() == one.name());
    WITH_PASSWORDS.into_iter().filter(is_enabled).collect()
}

/// The listener whose users the pages have: the one of `console.broker.listener`, else the first on which users have
/// passwords, else the first one, if none asks who its clients are.
///
/// # Errors
/// They say what to set.
pub fn listener(config: &Config) -> Result<&Listener, String> {
    let all: Vec<&Listener> = config.broker_listeners().collect();
    let asks = |one: &Listener| {
        let client_auth = config.of_listener(&one.name, None, "ssl.client.auth");
        let has_certificates =
            client_auth.is_some_and(|mode| mode.eq_ignore_ascii_case("required"));
        one.security_protocol.has_sasl() || one.security_protocol.has_tls() && has_certificates
    };
    let has_passwords = |one: &Listener| {
        one.security_protocol.has_sasl() && !mechanisms(config, &one.name).is_empty()
    };
    let named = config.console_broker_listener();
    if !named.is_empty() {
        let found = all.iter().find(|one| one.name.eq_ignore_ascii_case(named)).copied();
        let found = found.ok_or_else(|| {
            format!("console.broker.listener={named} is no listener of this broker")
        })?;
        return match has_passwords(found) || !asks(found) {
            true => Ok(found),
            false => Err(format!("console.broker.listener={named} has no users with passwords")),
        };
    }
    let found = all.iter().find(|one| has_passwords(one)).or(all.first()).copied();
    match found.filter(|one| has_passwords(one) || !all.iter().any(|one| asks(one))) {
        Some(found) => Ok(found),
        None if all.is_empty() => Err("console.listener is for brokers".to_owned()),
        None => Err("console.listener needs a listener whose users have passwords (PLAIN, SCRAM-SHA-256 or \
                     SCRAM-SHA-512). Add one, or name a listener without users in console.broker.listener"
            .to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "listener.security.protocol.map";

    fn chosen(settings: &[(&str, &str)]) -> Result<String, String> {
        let config = Config::from_map(
            [
                ("process.roles", "broker,controller"),
                ("node.id", "1"),
                ("controller.listener.names", "C"),
            ]
            .into_iter()
            .chain([("controller.quorum.voters", "1@h:9")])
            .chain([(MAP, "IN:PLAINTEXT,OUT:SASL_PLAINTEXT,CERT:SSL,C:PLAINTEXT")])
            .chain(settings.iter().copied()),
        );
        let config = config.expect("a configuration");
        listener(&config).map(|found| found.name.clone())
    }

    #[test]
    fn the_console_prefers_a_listener_that_requires_a_login() {
        let inner = ("inter.broker.listener.name", "IN");
        let plain = ("sasl.enabled.mechanisms", "GSSAPI,PLAIN");
        let open = ("listeners", "IN://127.0.0.1:1,C://127.0.0.1:9");
        let mixed = ("listeners", "IN://127.0.0.1:1,OUT://127.0.0.1:2,C://127.0.0.1:9");
        let certificates = ("listeners", "IN://127.0.0.1:1,CERT://127.0.0.1:3,C://127.0.0.1:9");
        let required = ("ssl.client.auth", "required");
        assert_eq!(chosen(&[inner, open]), Ok("IN".to_owned()));
        assert_eq!(chosen(&[inner, mixed, plain]), Ok("OUT".to_owned()));
        assert!(chosen(&[inner, mixed]).is_err(), "nobody has a password");
        assert_eq!(chosen(&[inner, certificates]), Ok("IN".to_owned()));
        assert!(chosen(&[inner, certificates, required]).is_err());
        let named = ("console.broker.listener", "in");
        assert_eq!(chosen(&[inner, certificates, required, named]), Ok("IN".to_owned()));
        assert!(chosen(&[inner, mixed, ("console.broker.listener", "OUT")]).is_err());
        assert!(chosen(&[inner, open, ("console.broker.listener", "C")]).is_err());
    }
}
