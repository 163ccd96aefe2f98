//! Keys that are set and do nothing here: a warning for each at the start.

use crate::keys::{Effect, Fallback, effect, find_setting, listener_key};
use crate::server::Config;
use crate::strimzi::takes_effect;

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
