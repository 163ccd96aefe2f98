//! The settings of `__remote_log_metadata`, which have the prefix `rlmm.config.`. Values only.

use std::collections::BTreeMap;

use crate::server::Config;
use vltava_protocol::types::Millis;

/// The prefixes of the keys that only Kafka needs: the settings of its clients, and its retries at startup.
const KAFKAS_OWN: [&str; 5] =
    ["common.client.", "producer.", "consumer.", "admin.", "initialization."];
const STEM: &str = "remote.log.metadata.";

/// The settings of the `__remote_log_metadata` topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataSettings {
    /// The topic's partition count. It can never change, because it decides where each record goes.
    pub partitions: u32,
    /// The topic's replication factor.
    pub replication_factor: i16,
    /// The topic's `retention.ms`.
    pub retention_ms: Millis,
    /// The topic's `min.insync.replicas`.
    pub min_isr: i16,
    /// How long a record may take until it is written and read back.
    pub wait_ms: Millis,
    /// A warning for each unknown key.
    pub warnings: Vec<String>,
}

impl MetadataSettings {
    /// Reads the settings from `config`. The error names the invalid key.
    pub fn from_config(config: &Config) -> Result<Self, String> {
        let prefix = config.remote_log_metadata_manager_impl_prefix();
        let mut keys = Keys { prefix, left: config.remote_metadata_settings() };
        let mut settings = Self {
            partitions: keys.number::<i32>("topic.num.partitions", 50, 1)?.unsigned_abs(),
            replication_factor: keys.number("topic.replication.factor", 3, 1)?,
            retention_ms: keys.number("topic.retention.ms", -1, -1)?,
            min_isr: keys.number("topic.min.isr", 2, 1)?,
            wait_ms: keys.number("consume.wait.ms", 120_000, 0)?,
            warnings: Vec::new(),
        };

        let is_kafkas = |key: &str| KAFKAS_OWN.iter().any(|start| key.starts_with(start));
        let unknown = keys.left.keys().filter(|key| !key.strip_prefix(STEM).is_some_and(is_kafkas));
        settings.warnings = unknown.map(|key| format!("unknown setting {prefix}{key}")).collect();
        Ok(settings)
    }
}

/// The `rlmm.config.` settings that have not been parsed yet.
struct Keys<'a> {
    prefix: &'a str,
    left: BTreeMap<String, String>,
}

impl Keys<'_> {
    /// Takes the number `key`, which must be at least `least`.
    fn number<N>(&mut self, key: &str, default: N, least: N) -> Result<N, String>
    where
        N: std::str::FromStr + PartialOrd + std::fmt::Display,
    {
        let Some(text) = self.left.remove(&format!("{STEM}{key}")) else { return Ok(default) };
        text.trim().parse().ok().filter(|number| *number >= least).ok_or_else(|| {
            let prefix = self.prefix;
            format!("Invalid value {text} for configuration {prefix}{STEM}{key}: Value must be a number, at least {least}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_left_to_kafka_or_reported() {
        let settings = MetadataSettings::from_config(&Config::combined([
            ("rlmm.config.remote.log.metadata.topic.num.partitions", " 5"),
            ("rlmm.config.remote.log.metadata.common.client.security.protocol", "SSL"),
            ("rlmm.config.remote.log.metadata.topic.partitions", "5"),
        ]));
        let settings = settings.expect("they are valid");
        assert_eq!((settings.partitions, settings.replication_factor), (5, 3));
        assert_eq!(
            settings.warnings,
            ["unknown setting rlmm.config.remote.log.metadata.topic.partitions"]
        );
        let none = [("rlmm.config.remote.log.metadata.topic.num.partitions", "0")];
        let refusal = MetadataSettings::from_config(&Config::combined(none)).expect_err("too few");
        assert!(
            refusal.contains("rlmm.config.remote.log.metadata.topic.num.partitions"),
            "{refusal}"
        );
    }
}
