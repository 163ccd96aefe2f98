//! Chooses the listener of this broker against which the console authenticates its users.
//!
//! If any listener of the broker authenticates its clients, so does the console.

use std::sync::Arc;

use crate::access::logins::{authenticates_clients, is_secured, mechanisms};
use vltava_config::{Config, Listener};
use vltava_network::http::Url;
use vltava_network::sasl::Mechanism;
use vltava_network::sasl::oidc::Provider;
use vltava_requests::api::authentication::direct::WITH_PASSWORDS;

/// The listener that authenticates the console's users.
#[derive(Clone)]
pub struct Gate {
    /// The name of the listener.
    pub listener: String,
    pub(super) takes_passwords: bool,
    pub(super) takes_tokens: bool,
    /// The source of tokens for single sign-on.
    pub(super) provider: Option<Arc<Provider>>,
}

impl Gate {
    /// The gate that the settings describe.
    ///
    /// # Errors
    /// The message says which setting to change.
    pub fn load(config: &Config) -> Result<Self, String> {
        let provider = Provider::load(config)?.map(Arc::new);
        let gate = Self { provider, ..Self::new(config, listener(config)?) };
        if gate.provider.is_some() && !gate.takes_tokens {
            return Err(format!(
                "console.oidc.issuer.url needs a listener with OAUTHBEARER to check the tokens, and {} has none",
                gate.listener
            ));
        }
        Ok(gate)
    }

    /// The host name at which browsers return from single sign-on.
    pub fn sign_on_host(&self) -> Option<String> {
        Some(Url::parse(self.provider.as_ref()?.redirect_url())?.host_name().to_owned())
    }

    fn new(config: &Config, listener: &Listener) -> Self {
        let mechanisms = mechanisms(config, listener);
        Self {
            listener: listener.name.clone(),
            takes_passwords: mechanisms.iter().any(|mechanism| WITH_PASSWORDS.contains(mechanism)),
            takes_tokens: mechanisms.contains(&Mechanism::OAuthBearer),
            provider: None,
        }
    }

    /// Whether users must log in to use the console.
    pub const fn needs_login(&self) -> bool {
        self.takes_passwords || self.takes_tokens
    }
}

/// Chooses the listener that authenticates the console's users.
///
/// That is `console.broker.listener` if set, else the first listener with passwords, else the first
/// with tokens. With single sign-on, tokens come before passwords. If no listener authenticates its
/// clients, the first one is used.
///
/// # Errors
/// The message says which setting to change.
pub fn listener(config: &Config) -> Result<&Listener, String> {
    let listeners: Vec<&Listener> = config.broker_listeners().collect();

    let named = config.console_broker_listener();
    if !named.is_empty() {
        let Some(&listener) =
            listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(named))
        else {
            return Err(format!(
                "console.broker.listener={named} is not a listener of this broker"
            ));
        };
        // The console cannot check Kerberos or a client's certificate for this listener. If these
        // are all that it has, the console would let anybody in although the listener does not.
        if !Gate::new(config, listener).needs_login() && authenticates_clients(config, listener) {
            return Err(format!(
                "console.broker.listener={named} has no users with passwords or tokens"
            ));
        }
        return Ok(listener);
    }

    let passwords = listeners.iter().find(|listener| Gate::new(config, listener).takes_passwords);
    let tokens = listeners.iter().find(|listener| Gate::new(config, listener).takes_tokens);
    let has_sign_on = !config.console_oidc_issuer_url().is_empty();
    let with_users = if has_sign_on { tokens.or(passwords) } else { passwords.or(tokens) };
    let without_users = if is_secured(config) { None } else { listeners.first() };
    match with_users.or(without_users) {
        Some(listener) => Ok(listener),
        None if listeners.is_empty() => Err("console.listener is for brokers".to_owned()),
        None => Err("console.listener needs a listener whose users have passwords (PLAIN, SCRAM-SHA-256 or \
                     SCRAM-SHA-512) or tokens (OAUTHBEARER). Add one, or name a listener without users in \
                     console.broker.listener"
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
        let tokens = ("sasl.enabled.mechanisms", "OAUTHBEARER");
        assert_eq!(chosen(&[inner, mixed, tokens]), Ok("OUT".to_owned()));
        assert!(chosen(&[inner, mixed]).is_err(), "nobody has a password");
        assert_eq!(chosen(&[inner, certificates]), Ok("IN".to_owned()));
        assert!(chosen(&[inner, certificates, required]).is_err());
        let named = ("console.broker.listener", "in");
        assert_eq!(chosen(&[inner, certificates, required, named]), Ok("IN".to_owned()));
        assert!(chosen(&[inner, mixed, ("console.broker.listener", "OUT")]).is_err());
        assert!(chosen(&[inner, open, ("console.broker.listener", "C")]).is_err());
    }
}
