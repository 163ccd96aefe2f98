//! The protection of a client's connections: `security.protocol`, and for TLS and logins the settings `ssl.…` and
//! `sasl.…`.
//!
//! Kafka's clients ignore `ssl.…` and `sasl.…` as long as `security.protocol` is `PLAINTEXT`, its default. Here they
//! are refused unless `PLAINTEXT` was chosen expressly: a user who has forgotten `security.protocol` must not send
//! secrets in clear text. Under Kafka's names, which means started as one of Kafka's scripts, they only
//! get a warning.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::keys::KEYS;
use super::{Effect, config_exception, invalid};
use crate::options::Exception;
use vltava_client::{Protection, Security};
use vltava_config::{SecurityProtocol, java_switch, parse_value};
use vltava_network::sasl::{self, Login, Mechanism};
use vltava_network::tls;
use vltava_objects::object_store::{Identity, msk};
use vltava_security::listener::mechanism_names;

/// The settings that Kafka's clients do not have.
pub(super) const OWN: [&str; 2] = [sasl::ALLOWED_URLS, "ssl.crl.location"];
/// The name of the setting that chooses the security protocol.
pub(super) const PROTOCOL: &str = "security.protocol";

/// How the protocol was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// The settings name no protocol, and it is `PLAINTEXT`.
    Default,
    /// The settings name this protocol.
    Given(SecurityProtocol),
}

/// Whether a protocol of this name, in any case, needs TLS or SASL.
pub(super) fn is_secure(name: &str) -> bool {
    SecurityProtocol::from_name(name)
        .is_some_and(|protocol| protocol != SecurityProtocol::Plaintext)
}

/// Returns the security protocol that `given` chooses. Fails if it has TLS or SASL settings but no
/// protocol, except under Kafka's names, where that is only a warning.
pub(super) fn check(given: &BTreeMap<String, String>) -> Result<Choice, Exception> {
    let mut security_keys = KEYS.iter().filter(|key| key.effect == Effect::Security);
    if let Some(protocol) = given.get(PROTOCOL) {
        // Validate by the setting's entry in `KEYS` first, whose error lists the allowed values.
        for key in security_keys.filter(|key| key.name == PROTOCOL) {
            parse_value(key.name, key.kind, key.validator, protocol).map_err(config_exception)?;
        }
        let protocol = protocol.trim();
        return SecurityProtocol::from_name(protocol)
            .map(Choice::Given)
            .ok_or_else(|| invalid(PROTOCOL, protocol, "There is no such protocol."));
    }

    // Without a protocol, look for a setting that shows that the user expects TLS or a login. An
    // unparsable value counts too.
    let expecting_security = security_keys.find(|key| {
        given.get(key.name).is_some_and(|text| {
            let value = parse_value(key.name, key.kind, key.validator, text);
            let is_default = value.is_ok_and(|value| key.is_default(&value));
            !text.trim().is_empty() && !is_default
        })
    });
    match expecting_security {
        Some(key) if crate::convention::is_kafkas() => {
            super::warn_once(
                &[key.name],
                "have no effect without security.protocol: the connection is in clear text.",
            );
            Ok(Choice::Default)
        }
        Some(key) => Err(config_exception(format!(
            "{} has no effect without {PROTOCOL}: set {PROTOCOL} to SSL, SASL_SSL or SASL_PLAINTEXT, or to PLAINTEXT \
             to connect in clear text.",
            key.name
        ))),
        None => Ok(Choice::Default),
    }
}

/// Reads the TLS and SASL files and secrets that the settings name. `setting` returns the value of a
/// setting by its name. The error says which is invalid, and why.
pub(super) fn load(
    choice: Choice,
    setting: &dyn Fn(&str) -> Option<String>,
) -> Result<Security, String> {
    let Choice::Given(protocol) = choice else { return Ok(Security::default()) };
    let mut security = Protection::default();
    if protocol.has_tls() {
        security.tls = Some(Arc::new(tls::Client::load(setting)?));
    }

    if protocol.has_sasl() && msk::is_asked(setting) {
        // Amazon MSK's login with IAM.
        security.login = Some(Arc::new(Identity::default().login(setting, None)?));
    } else if protocol.has_sasl() {
        let name = setting("sasl.mechanism").unwrap_or_default();
        let mechanism = Mechanism::from_name(&name).ok_or_else(|| {
            format!("sasl.mechanism: there is no {name}; there are {}", mechanism_names())
        })?;
        // In Java these three are system properties, and no settings of a client.
        let login_setting = |_: Mechanism, key: &str| match key {
            vltava_config::JAAS_FILE | sasl::JAVA_ALLOWED_URLS | sasl::JAVA_ALLOWED_FILES => {
                java_switch(key)
            }
            _ => setting(key),
        };
        security.login = Some(Arc::new(Login::load(mechanism, &login_setting)?));
    }
    Ok(Security::new(security))
}
