//! Checks dynamic settings of listeners that are open already, before they are accepted.

use vltava_config::Config;
use vltava_network::sasl::{self, Mechanism};
use vltava_protocol::types::list_items;

/// Refuses user lists that cannot be parsed, or with which nodes could no longer log in to each other.
///
/// Errors: a message that says what is wrong, without any secret.
pub fn check_users(before: &Config, after: &Config) -> Result<(), String> {
    for listener in after.listeners().iter().filter(|one| one.security_protocol.has_sasl()) {
        let name = listener.name.as_str();
        let enabled = after.of_listener(name, None, "sasl.enabled.mechanisms").unwrap_or_default();
        for mechanism in list_items(&enabled).filter_map(Mechanism::from_name) {
            let users = |config: &Config| {
                config.of_listener(name, Some(mechanism.name()), "sasl.jaas.config")
            };
            let (old, new) = (users(before), users(after));
            let Some(new) = new.filter(|new| old.as_ref() != Some(new)) else { continue };
            sasl::check_change(mechanism, old.as_deref(), &new, after.is_for_nodes(name)).map_err(
                |why| {
                    format!(
                        "cannot change the {} users of listener {name}: {why}",
                        mechanism.name()
                    )
                },
            )?;
        }
    }
    Ok(())
}
