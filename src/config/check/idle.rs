//! Keys that are set and do nothing here: a warning for each at the start.

use crate::keys::{Effect, Fallback, Kind, effect, find_setting, listener_key};
use crate::server::Config;
use crate::strimzi::takes_effect;
use crate::value::parse_value;

/// A warning for each key without effect that is set to something other than its default.
pub(super) fn idle(config: &Config) -> impl Iterator<Item = String> {
    config.originals().iter().filter_map(|(name, value)| {
        let Effect::Nothing(why) = effect(name) else { return None };
        let key = find_setting(listener_key(name).unwrap_or(name))?;
        let is_default = matches!(key.default, Fallback::Value(text) if text == value.trim());
        let asks =
            !is_default && !value.trim().is_empty() && !takes_effect(config, key.name, value);
        asks.then(|| format!("{name} has no effect: {why}"))
    })
}

/// A warning for each number or switch of one listener that is not valid. Earlier releases have started with them.
pub(super) fn unreadable_of_listeners(config: &Config) -> impl Iterator<Item = String> {
    config.originals().iter().filter_map(|(name, text)| {
        let key = listener_key(name)?;
        // A mechanism may stand before the key.
        let key = find_setting(key).or_else(|| find_setting(key.split_once('.')?.1))?;
        // Texts may be secret, and those who read them refuse wrong ones.
        let is_text = matches!(key.kind, Kind::String | Kind::Password | Kind::List | Kind::Class);
        parse_value(name, key.kind, key.validator, text).err().filter(|_| !is_text)
    })
}

/// Warnings for settings of the PROXY protocol by which no header is read.
pub(super) fn of_proxy_protocol(config: &Config) -> Vec<String> {
    const LISTENERS: &str = "proxy.protocol.listeners";
    const ADDRESSES: &str = "proxy.protocol.addresses";
    let names = config.proxy_protocol_listeners();
    let half = match (names, config.proxy_protocol_addresses()) {
        ([_, ..], []) => Some(format!("{LISTENERS} has no effect without {ADDRESSES}")),
        ([], [_, ..]) => Some(format!("{ADDRESSES} has no effect without {LISTENERS}")),
        _ => None,
    };
    let is_known =
        |name: &str| config.listeners().iter().any(|it| it.name.eq_ignore_ascii_case(name));
    let unknown = names.iter().filter(|name| !is_known(name));
    let warning = |name| format!("{LISTENERS} names {name}, which is not a listener of this node");
    unknown.map(warning).chain(half).collect()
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
            idle(&config).collect::<Vec<_>>(),
            [
                "group.classic.heartbeat.wait.max.ms has no effect: heartbeats are answered at once",
                "listener.name.plaintext.ssl.provider has no effect: TLS is built in",
                "num.io.threads has no effect: Vltava sizes its threads, buffers and queues itself",
                "remote.log.storage.manager.class.path has no effect: tiered storage is built in",
            ]
        );
    }
}
