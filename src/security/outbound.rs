//! The security of this node's connections to others: its certificate, and its own login.
//!
//! To connect to a listener of another node, a node uses its own settings for a listener of that
//! name.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use crate::listener::{load_tls_server, mechanism_setting, no_protocol};
use vltava_client::{Protection, Security};
use vltava_config::Config;
use vltava_network::sasl::{Login, Mechanism};
use vltava_network::tls;

/// The security settings of a node's outgoing connections, to brokers and to controllers.
#[derive(Clone, Debug, Default)]
pub struct Outbound {
    /// For connections to other brokers.
    pub brokers: Security,
    /// For connections to controllers.
    pub controllers: Security,
}

impl Outbound {
    /// The security that the settings ask for.
    ///
    /// Errors: a message that says what is wrong, without any secret.
    pub fn load(config: &Config) -> Result<Self, String> {
        let brokers = if config.is_broker() {
            let mechanism = config.sasl_mechanism_inter_broker_protocol();
            load_security(config, &config.inter_broker_listener_name(), mechanism)?
        } else {
            Security::default()
        };
        Ok(Self { brokers, controllers: to_controllers(config)? })
    }
}

pub(super) fn to_controllers(config: &Config) -> Result<Security, String> {
    load_security(
        config,
        &config.controller_listener_name(),
        config.sasl_mechanism_controller_protocol(),
    )
}

/// Loads the certificate and the login with which this node connects to `listener`.
fn load_security(config: &Config, listener: &str, mechanism: &str) -> Result<Security, String> {
    let protocol = config.security_protocol(listener).ok_or_else(|| no_protocol(listener))?;
    let mut security = Protection::default();
    if protocol.has_tls() {
        let client = tls::Client::load(&|key| config.listener_setting(listener, None, key))?;
        security.tls =
            Some(client.watched(format!("connections to {listener}"), tls::Role::Outbound));
    }
    if protocol.has_sasl() {
        let mechanism = Mechanism::from_name(mechanism).ok_or_else(|| {
            format!("listener {listener}: unknown SASL mechanism {mechanism} for connections between nodes")
        })?;
        let setting =
            |mechanism: Mechanism, key: &str| mechanism_setting(config, listener, mechanism, key);
        security.login = Some(Arc::new(Login::load(mechanism, &setting)?));
    }
    Ok(Security::new(security))
}

/// A stand-in for the controllers' TLS listener, on a broker that has none itself. The broker tests new certificates
/// against it before it uses them, or it could lock itself out. Empty if there is nothing to test: the node has the
/// listener, or only a client's settings.
pub struct ControllerTlsCheck(ArcSwapOption<tls::Server>);

impl ControllerTlsCheck {
    /// Creates the stand-in with the certificates of the current settings.
    pub fn new(config: &Config) -> Self {
        Self(ArcSwapOption::new(Self::listener(config).ok().flatten()))
    }

    fn listener(config: &Config) -> Result<Option<Arc<tls::Server>>, String> {
        if config.is_controller() {
            Ok(None)
        } else {
            Ok(load_tls_server(config, &config.controller_listener_name())?.map(Arc::new))
        }
    }

    /// Tests certificate files that have changed. Blocks on disk I/O.
    ///
    /// Errors: the reason why the broker should not use the files.
    pub fn reload(&self) -> Result<(), String> {
        self.0.load().as_ref().map_or(Ok(()), |listener| listener.reload().map(drop))
    }

    /// Adds to `outlook` the problems with the certificates for connections to `listener`, for
    /// which [`ControllerTlsCheck::reload`] would refuse them. Blocks on disk I/O.
    pub fn look_ahead(&self, listener: &str, outlook: &mut tls::ExpiryReport) {
        if let Some(server) = &*self.0.load() {
            server.look_ahead(&format!("connections to {listener}"), tls::Role::Outbound, outlook);
        }
    }

    /// Tests the certificate files of new settings. Blocks on disk I/O.
    ///
    /// Errors: the reason why the broker should not use the files.
    pub fn renew(&self, config: &Config) -> Result<(), String> {
        let Some(old) = self.0.load_full() else { return Ok(()) };
        let newer = Self::listener(config)?;
        if let Some(newer) = &newer {
            old.check_change(newer)?;
        }
        self.0.store(newer);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn stored(name: &str) -> String {
        let path = format!("{}/../network/tls/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"));
        fs::read_to_string(path).expect("it is there")
    }

    #[test]
    fn a_broker_does_not_lock_itself_out_from_the_controllers() {
        let folder = tempfile::tempdir().expect("a folder");
        let [key, trust] =
            ["key", "trust"].map(|name| folder.path().join(name).display().to_string());
        let put = |path: &str, texts: &[&str]| {
            let texts = texts.iter().map(|name| stored(name));
            fs::write(path, texts.collect::<String>()).expect("written");
        };
        put(&key, &["node.pem"]);
        put(&trust, &["house.pem"]);
        let config = Config::from_map([
            ("process.roles", "broker"),
            ("node.id", "1"),
            ("listeners", "PLAINTEXT://127.0.0.1:9092"),
            ("controller.listener.names", "C"),
            ("controller.quorum.voters", "2@127.0.0.1:9093"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,C:SSL"),
            ("listener.name.c.ssl.keystore.type", "PEM"),
            ("listener.name.c.ssl.keystore.location", key.as_str()),
            ("listener.name.c.ssl.truststore.type", "PEM"),
            ("listener.name.c.ssl.truststore.location", trust.as_str()),
            ("listener.name.c.ssl.client.auth", "required"),
        ]);
        let config = config.expect("a configuration");
        let rehearsal = ControllerTlsCheck::new(&config);
        assert_eq!((rehearsal.reload(), rehearsal.renew(&config)), (Ok(()), Ok(())));
        // The controllers do not trust the authority of this certificate.
        put(&key, &["stranger.pem"]);
        for why in [rehearsal.reload(), rehearsal.renew(&config)] {
            let why = why.expect_err("the controllers would refuse it");
            assert!(why.contains("cannot connect"), "{why}");
        }
    }
}
