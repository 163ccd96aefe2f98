//! Checks dynamic settings of listeners that are open already, before they are accepted.

use std::sync::Arc;

use crate::listener::{ListenerSecurity, load_tls_server};
use crate::outbound::{ControllerTlsCheck, to_controllers};
use vltava_config::{Config, keys};
use vltava_network::sasl::{self, Mechanism};
use vltava_protocol::types::list_items;

/// Refuses user lists that cannot be parsed, or with which nodes could no longer log in to each other.
///
/// Errors: a message that says what is wrong, without any secret.
pub fn check_users(before: &Config, after: &Config) -> Result<(), String> {
    for listener in after.listeners().iter() {
        if !listener.security_protocol.has_sasl() {
            continue;
        }

        let name = listener.name.as_str();
        let enabled =
            after.listener_setting(name, None, "sasl.enabled.mechanisms").unwrap_or_default();
        for mechanism in list_items(&enabled).filter_map(Mechanism::from_name) {
            // The JAAS entry lists the users. Only a new or changed one is checked.
            let old = before.listener_setting(name, Some(mechanism.name()), "sasl.jaas.config");
            let new = after.listener_setting(name, Some(mechanism.name()), "sasl.jaas.config");
            let Some(new) = new.filter(|new| old.as_ref() != Some(new)) else { continue };
            sasl::check_change(mechanism, old.as_deref(), &new, after.is_for_nodes(name)).map_err(
                |why| {
                    let mechanism = mechanism.name();
                    format!("cannot change the {mechanism} users of listener {name}: {why}")
                },
            )?;
        }
    }
    Ok(())
}

/// Refuses TLS settings that this broker would not put in force: stores that cannot be read,
/// certificates for other names, and certificates with which nodes could not connect to each other.
/// `open` has the security that each open listener uses now; its files may have changed since they
/// were read. Blocks on disk I/O.
///
/// Errors: a message that says what is wrong, without any secret.
pub fn check_certificates(
    before: &Config,
    after: &Config,
    open: &[(String, Arc<ListenerSecurity>)],
) -> Result<(), String> {
    for (name, security) in open {
        let Some(old) = &security.tls else { continue };
        let still_exists = after.listeners().iter().any(|listener| listener.name == *name);
        if !still_exists || !has_changed_tls(before, after, name) {
            continue;
        }
        if let Some(new) = load_tls_server(after, name).map_err(|why| tls_refusal(name, &why))? {
            old.check_change(&new).map_err(|why| tls_refusal(name, &why))?;
        }
    }

    // The broker must also still be able to connect to the controllers.
    let controllers = after.controller_listener_name();
    if has_changed_tls(before, after, &controllers) {
        // A broker could lock itself out with new certificates. So they are tested against a local
        // stand-in for the controllers' listener. Then the other settings of the connection are
        // loaded, only to see that they can be.
        ControllerTlsCheck::new(before)
            .renew(after)
            .map_err(|why| tls_refusal(&controllers, &why))?;
        to_controllers(after).map_err(|why| tls_refusal(&controllers, &why))?;
    }
    Ok(())
}

fn tls_refusal(listener: &str, why: &str) -> String {
    format!("cannot change the TLS settings of listener {listener}: {why}")
}

/// Whether a dynamic `ssl.*` setting of `listener` differs between the two configurations.
fn has_changed_tls(before: &Config, after: &Config, listener: &str) -> bool {
    let mut names =
        [before, after].into_iter().flat_map(|config| config.dynamic_protection().into_keys());
    names.any(|name| {
        let key = keys::listener_key(&name).unwrap_or(&name);
        key.starts_with("ssl.")
            && before.listener_setting(listener, None, key)
                != after.listener_setting(listener, None, key)
    })
}
