//! Startup warnings about settings that are set but have no effect in Vltava.

use crate::keys::{Effect, Fallback, Kind, effect, find_setting, listener_key};
use crate::server::Config;
use crate::strimzi::takes_effect;
use crate::value::parse_value;

/// Returns a warning for each key without effect that is set to something other than its default.
pub(super) fn no_effect_warnings(config: &Config) -> impl Iterator<Item = String> {
    config.originals().iter().filter_map(|(name, value)| {
        let Effect::Nothing(why) = effect(name) else { return None };
        let key = find_setting(listener_key(name).unwrap_or(name))?;
        let is_default = matches!(key.default, Fallback::Value(text) if text == value.trim());
        if is_default || value.trim().is_empty() || takes_effect(config, key.name, value) {
            return None;
        }
        Some(format!("{name} has no effect: {why}"))
    })
}

/// Returns a warning for each invalid number or boolean that is set for a single listener.
///
/// These are not errors, because earlier releases started with such values.
pub(super) fn invalid_listener_values(config: &Config) -> impl Iterator<Item = String> {
    config.originals().iter().filter_map(|(name, text)| {
        let key = listener_key(name)?;
        // A mechanism may stand before the key.
        let key = find_setting(key).or_else(|| find_setting(key.split_once('.')?.1))?;

        // A text may be a secret, and the code that reads it refuses a wrong one.
        if matches!(key.kind, Kind::String | Kind::Password | Kind::List | Kind::Class) {
            return None;
        }
        parse_value(name, key.kind, key.validator, text).err()
    })
}

/// Returns warnings for PROXY protocol settings that do not cause any header to be read.
pub(super) fn proxy_protocol_warnings(config: &Config) -> Vec<String> {
    const LISTENERS: &str = "proxy.protocol.listeners";
    const ADDRESSES: &str = "proxy.protocol.addresses";
    let names = config.proxy_protocol_listeners();

    let mut warnings = Vec::new();
    for name in names {
        if !config.listeners().iter().any(|listener| listener.name.eq_ignore_ascii_case(name)) {
            warnings
                .push(format!("{LISTENERS} names {name}, which is not a listener of this node"));
        }
    }

    match (names, config.proxy_protocol_addresses()) {
        ([_, ..], []) => warnings.push(format!("{LISTENERS} has no effect without {ADDRESSES}")),
        ([], [_, ..]) => warnings.push(format!("{ADDRESSES} has no effect without {LISTENERS}")),
        _ => {}
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_without_effect_gets_a_warning() {
        let config = Config::combined([
            ("num.io.threads", "16"),
            ("queued.max.requests", "500"),
            ("remote.log.storage.manager.class.path", "/opt/*"),
            ("metric.reporters", ""),
            ("group.classic.heartbeat.wait.max.ms", "2500"),
            ("listener.name.plaintext.ssl.provider", "X"),
        ]);
        assert_eq!(
            no_effect_warnings(&config).collect::<Vec<_>>(),
            [
                "group.classic.heartbeat.wait.max.ms has no effect: heartbeats are answered at once",
                "listener.name.plaintext.ssl.provider has no effect: TLS is built in",
                "num.io.threads has no effect: Vltava sizes its threads, buffers and queues itself",
                "remote.log.storage.manager.class.path has no effect: tiered storage is built in",
            ]
        );
    }
}
