//! The entries of `DescribeConfigs`: the value of each setting, its source, and its other values by priority.
//!
//! Reads a [`Config`] and dynamic settings; sends nothing. Entries are sorted by name.
//!
//! Synonyms are listed as in Kafka, the strongest first, since tools show them to explain a value. The value of an
//! unknown key is kept secret, since it may be a password. So is every value that comes from Vault.

use std::collections::{BTreeMap, BTreeSet};

use crate::dynamic::Settings;
use crate::keys::{
    self, BROKER, CLIENT_METRICS, Fallback, GROUP, Key, Kind, QUOTA, TOPIC, UpdateMode,
};
use crate::log_config;
use crate::providers::{FROM_VAULT, from_vault};
use crate::server::Config;
use crate::strimzi;
use crate::topic_rules;
use crate::value::{self, Value};
use vltava_protocol::tenants;

/// The source of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigSource {
    /// Set for the topic.
    DynamicTopic,
    /// Set for the broker while it runs.
    DynamicBroker,
    /// Set for all brokers while they run.
    DynamicDefaultBroker,
    /// The broker's file, environment or command line.
    StaticBroker,
    /// The key's built-in default.
    Default,
    /// Set for a logger while the broker runs.
    DynamicBrokerLogger,
    /// Set for the client metrics subscription.
    ClientMetrics,
    /// Set for the group.
    Group,
}

impl ConfigSource {
    /// Kafka's name of the source with this number.
    pub const fn name_of(code: i8) -> &'static str {
        match code {
            1 => "DYNAMIC_TOPIC_CONFIG",
            2 => "DYNAMIC_BROKER_CONFIG",
            3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            4 => "STATIC_BROKER_CONFIG",
            5 => "DEFAULT_CONFIG",
            6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
            7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
            8 => "DYNAMIC_GROUP_CONFIG",
            _ => "UNKNOWN",
        }
    }

    /// The number on the wire.
    pub const fn code(self) -> i8 {
        match self {
            Self::DynamicTopic => 1,
            Self::DynamicBroker => 2,
            Self::DynamicDefaultBroker => 3,
            Self::StaticBroker => 4,
            Self::Default => 5,
            Self::DynamicBrokerLogger => 6,
            Self::ClientMetrics => 7,
            Self::Group => 8,
        }
    }
}

/// A value of a setting at one level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The key that it is set under.
    pub name: String,
    /// The value as text; none for secrets.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// One setting of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The setting's name.
    pub name: String,
    /// The value in force; none for secrets and for settings without a value.
    pub value: Option<String>,
    /// The source of the value in force.
    pub source: ConfigSource,
    /// Whether the value is a secret. Unknown keys count as secret.
    pub sensitive: bool,
    /// Whether the setting cannot be changed while the broker runs.
    pub read_only: bool,
    /// The setting's values at all levels, the effective one first.
    pub synonyms: Vec<Synonym>,
    /// The setting's type; none for an unknown key.
    pub kind: Option<Kind>,
    /// The setting's documentation; none for an unknown key.
    pub documentation: Option<&'static str>,
}

/// Every setting of this broker, including unknown keys that are set.
pub fn describe_broker(config: &Config) -> Vec<Entry> {
    let overlay = config.overlay_in_force();
    let public = BROKER.iter().filter(|key| !key.is_internal()).map(|key| key.name);
    let set = [config.originals(), &overlay.default, &overlay.broker]
        .into_iter()
        .flat_map(BTreeMap::keys);
    let names: BTreeSet<&str> = public.chain(set.map(String::as_str)).collect();
    names
        .into_iter()
        .filter(|name| *name != FROM_VAULT)
        .map(|name| broker_entry(config, name))
        .collect()
}

/// The settings that are set for all brokers, and no others.
pub fn describe_broker_default(config: &Config) -> Vec<Entry> {
    let only_default = |mut entry: Entry| {
        entry.synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        entry.source = ConfigSource::DynamicDefaultBroker;
        entry.value = entry.synonyms.first().and_then(|synonym| synonym.value.clone());
        entry
    };
    config
        .overlay_in_force()
        .default
        .keys()
        .map(|name| only_default(broker_entry(config, name)))
        .collect()
}

/// Describes the broker's setting `name`, which may be an unknown key.
fn broker_entry(config: &Config, name: &str) -> Entry {
    let key = keys::find_setting(name);
    // Topic rules and the settings of tenants have free names, so the table of keys lacks them.
    let is_rule_or_tenant = topic_rules::is_rule(name) || tenants::prefix_in(name).is_some();
    // The setting's type. An unknown key has none, and therefore counts as sensitive.
    let kind = broker_kind(name);

    // All names under which the setting may be given: with other units of time and, for a
    // listener's setting, without the listener's prefix. If any of them has a value from Vault, it
    // is kept secret.
    let includes_key_without_listener = true;
    let names = keys::broker_synonyms(name, includes_key_without_listener);
    let is_from_vault = from_vault(config.originals())
        .iter()
        .any(|secret| secret == name || names.contains(secret));
    let sensitive = is_sensitive(kind) || is_from_vault;
    let synonyms = synonyms(config, name, &names, sensitive);

    // Of the keys that the table lacks, only rules and quotas can be changed at run time.
    let read_only = match key {
        Some(key) => key.mode == UpdateMode::ReadOnly,
        None => !is_rule_or_tenant && keys::find(QUOTA, name).is_none(),
    };
    Entry {
        name: name.to_string(),
        value: if sensitive { None } else { config.get(name) },
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        sensitive,
        read_only,
        synonyms,
        kind,
        documentation: key.map(|key| key.documentation),
    }
}

fn broker_kind(name: &str) -> Option<Kind> {
    let is_text = topic_rules::is_rule(name)
        || tenants::prefix_in(name).is_some()
        || strimzi::is_public(name);
    keys::broker_kind(name).or(is_text.then_some(Kind::String))
}

/// Whether the value of a broker's setting is never shown.
pub fn is_broker_secret(name: &str) -> bool {
    is_sensitive(broker_kind(name))
}

/// Whether a value of this type is secret. An unknown key counts as secret.
fn is_sensitive(kind: Option<Kind>) -> bool {
    matches!(kind, None | Some(Kind::Password))
}

/// Lists the synonyms of the setting `name` for `DescribeConfigs`: each value that is set under any
/// of its `names`, which include `name`.
///
/// The order is this broker's dynamic settings, those for all brokers, the static configuration,
/// and the defaults. The values of a `sensitive` setting are left out.
fn synonyms(config: &Config, name: &str, names: &[String], sensitive: bool) -> Vec<Synonym> {
    let overlay = config.overlay_in_force();
    let mut values = Vec::new();
    for (settings, source) in [
        (&overlay.broker, ConfigSource::DynamicBroker),
        (&overlay.default, ConfigSource::DynamicDefaultBroker),
        (config.originals(), ConfigSource::StaticBroker),
    ] {
        for name in names {
            if let Some(text) = settings.get(name) {
                values.push(Synonym { name: name.clone(), value: Some(text.clone()), source });
            }
        }
    }
    for name in names {
        if let Some(Fallback::Value(text)) = keys::find_setting(name).map(|key| key.default) {
            let value = Some(text.to_string());
            values.push(Synonym { name: name.clone(), value, source: ConfigSource::Default });
        }
    }

    // As in Kafka, the list begins with the first value under `name` itself, and what precedes is
    // dropped.
    let mut values: Vec<Synonym> =
        values.into_iter().skip_while(|synonym| synonym.name != name).collect();
    if sensitive {
        for synonym in &mut values {
            synonym.value = None;
        }
    }
    values
}

/// Every setting of a topic with these overrides.
pub fn describe_topic(config: &Config, overrides: &Settings) -> Vec<Entry> {
    let values = log_config::resolve(config, overrides);
    let mut entries = Vec::new();
    for key in TOPIC {
        let is_set = overrides.contains_key(key.name);
        if key.is_internal() && !is_set {
            continue;
        }

        let broker_keys = keys::topic_synonyms(key.name);
        let fallback = match broker_keys.first() {
            None => Vec::new(),
            Some(first) => {
                let names: Vec<String> =
                    broker_keys.iter().map(|synonym| synonym.name.to_string()).collect();
                synonyms(config, first.name, &names, false)
            }
        };
        let shown = values.get(key.name).map(Value::to_string);
        entries.push(resource_entry(key, shown, is_set, ConfigSource::DynamicTopic, fallback));
    }
    entries
}

/// Every setting of a group with these overrides.
pub fn describe_group(config: &Config, overrides: &Settings) -> Vec<Entry> {
    GROUP
        .iter()
        .filter(|key| !key.is_internal() || overrides.contains_key(key.name))
        .map(|key| group_entry(config, overrides, key))
        .collect()
}

/// Describes one setting of a group. Its value is the group's own, or else that of the broker's
/// setting with the same meaning, or else the default.
fn group_entry(config: &Config, overrides: &Settings, key: &'static Key) -> Entry {
    let broker_key = keys::group_synonym(key.name);
    let fallback = match (broker_key, default_text(key)) {
        (Some(name), _) => synonyms(config, name, &[name.to_string()], false),
        (None, Some(text)) => {
            vec![Synonym {
                name: key.name.to_string(),
                value: Some(text),
                source: ConfigSource::Default,
            }]
        }
        (None, None) => Vec::new(),
    };

    let overridden = override_text(key, overrides);
    let is_set = overridden.is_some();
    let shown = overridden
        .or_else(|| broker_key.and_then(|name| config.get(name)))
        .or_else(|| default_text(key));
    resource_entry(key, shown, is_set, ConfigSource::Group, fallback)
}

/// Every setting of a client metrics subscription with these overrides.
pub fn describe_client_metrics(overrides: &Settings) -> Vec<Entry> {
    let describe = |key: &'static Key| {
        let overridden = override_text(key, overrides);
        let shown = overridden.clone().or_else(|| default_text(key));
        resource_entry(key, shown, overridden.is_some(), ConfigSource::ClientMetrics, Vec::new())
    };
    CLIENT_METRICS.iter().map(describe).collect()
}

/// The level of every logger.
pub fn describe_loggers(levels: &Settings) -> Vec<Entry> {
    let describe = |(logger, level): (&String, &String)| Entry {
        name: logger.clone(),
        value: Some(level.clone()),
        source: ConfigSource::DynamicBrokerLogger,
        sensitive: false,
        read_only: false,
        synonyms: Vec::new(),
        kind: None,
        documentation: Some(""),
    };
    levels.iter().map(describe).collect()
}

/// The value that `overrides` has for `key`, in its normal form if it is valid.
fn override_text(key: &Key, overrides: &Settings) -> Option<String> {
    let text = overrides.get(key.name)?;
    Some(value::parse(key, text).map_or_else(|_| text.clone(), |value| value.to_string()))
}

fn default_text(key: &Key) -> Option<String> {
    match key.default {
        Fallback::Value(text) => Some(text.to_string()),
        _ => None,
    }
}

/// Describes one key of a topic, group or subscription. `shown` is the value in force. If the resource
/// `is_set` itself, that value is listed with `source` before the `fallback` values.
fn resource_entry(
    key: &'static Key,
    shown: Option<String>,
    is_set: bool,
    source: ConfigSource,
    fallback: Vec<Synonym>,
) -> Entry {
    let own = is_set.then(|| Synonym { name: key.name.to_string(), value: shown.clone(), source });
    let synonyms: Vec<Synonym> = own.into_iter().chain(fallback).collect();
    Entry {
        name: key.name.to_string(),
        value: shown,
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        sensitive: key.is_sensitive(),
        read_only: false,
        synonyms,
        kind: Some(key.kind),
        documentation: Some(key.documentation),
    }
}

#[cfg(test)]
mod tests;
