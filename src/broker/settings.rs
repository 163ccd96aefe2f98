//! Applies dynamic settings from the cluster's metadata to the node's configuration: those for all brokers, and those
//! for this one. Checks no values: `config` skips the ones that Kafka would not accept, and warns of them.
//!
//! ```text
//! value of a key:   this broker's ─▶ all brokers' ─▶ server.properties ─▶ Kafka's default        the first that is set
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;

use vltava_config::{Config, Overlay};
use vltava_metadata::configs::{ConfigsImage, ResourceType};
use vltava_protocol::text::in_brackets;

/// Called with each configuration that has taken effect.
pub type Reconfigured = Arc<dyn Fn(&Config) + Send + Sync>;

/// `config` with the dynamic settings of `configs`; none if nothing changes.
pub fn with_dynamic_settings(config: &Config, configs: &ConfigsImage) -> Option<Config> {
    let settings_for =
        |name: &str| configs.get(ResourceType::BROKER, name).map(|settings| &**settings);
    let overlay = Overlay::new(settings_for(""), settings_for(&config.node_id().to_string()));
    (*config.overlay_given() != overlay).then(|| config.with_overlay(overlay))
}

/// Puts the dynamic settings of `configs` into effect: replaces `current`, then calls the
/// `listeners`.
pub(crate) fn put_into_effect(
    current: &ArcSwap<Config>,
    configs: &ConfigsImage,
    listeners: &[Reconfigured],
) {
    let before = current.load_full();
    let Some(config) = with_dynamic_settings(&before, configs) else { return };
    // Logs only new warnings: those about the configuration file were logged when the node started.
    for warning in config.warnings().iter().filter(|warning| !before.warnings().contains(warning)) {
        tracing::warn!("{warning}");
    }
    let config = Arc::new(config);
    current.store(config.clone());
    let changed = changed_names(before.overlay_given(), config.overlay_given());
    tracing::info!(settings = %in_brackets(changed), "dynamic settings have taken effect");
    for listener in listeners {
        listener(&config);
    }
}

/// The names of the dynamic settings that differ, without their values, which may be secret.
fn changed_names<'a>(before: &'a Overlay, after: &'a Overlay) -> BTreeSet<&'a String> {
    let mut names = BTreeSet::new();
    for (old, new) in [(&before.default, &after.default), (&before.broker, &after.broker)] {
        names.extend(old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)));
    }
    names
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn cluster_and_broker_settings_take_effect_and_can_be_removed() {
        let config = Config::combined([("max.connections.per.ip", "9")]);
        let current = ArcSwap::from_pointee(config);
        let seen: Arc<Mutex<Vec<i32>>> = Arc::default();
        let told: Vec<Reconfigured> = vec![{
            let seen = seen.clone();
            Arc::new(move |config| seen.lock().push(config.max_connections_per_ip()))
        }];
        let mut configs = ConfigsImage::default();
        let key = "max.connections.per.ip";
        configs.set(ResourceType::BROKER, "", key, Some("5"));
        configs.set(ResourceType::BROKER, "2", key, Some("1"));
        put_into_effect(&current, &configs, &told);
        put_into_effect(&current, &configs, &told);
        configs.set(ResourceType::BROKER, "1", key, Some("7"));
        put_into_effect(&current, &configs, &told);
        configs.set(ResourceType::BROKER, "1", key, None);
        configs.set(ResourceType::BROKER, "", key, None);
        put_into_effect(&current, &configs, &told);
        assert_eq!(*seen.lock(), [5, 7, 9]);
        assert_eq!(current.load().max_connections_per_ip(), 9);
    }
}
